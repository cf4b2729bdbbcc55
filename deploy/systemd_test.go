package deploy_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The backup service passes on every setting that backup.env offers, including further flags.
func TestBackupServiceSettings(t *testing.T) {
	unit, err := os.ReadFile("rondo-backup.service")
	require.NoError(t, err)
	env, err := os.ReadFile("backup.env")
	require.NoError(t, err)
	// With all examples enabled, systemd would run this.
	settings := map[string]string{}
	for _, match := range regexp.MustCompile(`(?m)^#(\w+)=(.*)$`).FindAllStringSubmatch(string(env), -1) {
		settings[match[1]] = match[2]
	}
	line := regexp.MustCompile(`(?m)^ExecStart=.*$`).FindString(string(unit))
	command := os.Expand(line, func(name string) string { return settings[name] })
	for _, flag := range []string{" --keep ", " --encrypt-to ", " --users"} {
		assert.Contains(t, command, flag)
	}
	// In braces, the flags would be one argument, and an empty one if the setting is absent.
	if strings.Contains(line, "${BACKUP_FLAGS}") {
		t.Errorf("command: got %s, want $BACKUP_FLAGS without braces, which splits into words", line)
	}
}
