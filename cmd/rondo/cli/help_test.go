package cli

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/node"
)

// offlineOutput returns the output of a command that needs no cluster.
func offlineOutput(t *testing.T, args ...string) string {
	var stdout, stderr strings.Builder
	noVariables := func(string) (string, bool) { return "", false }
	code := Main(t.Context(), args, strings.NewReader(""), &stdout, &stderr, noVariables)
	require.Zero(t, code, stderr.String())
	return stdout.String()
}

func TestVersionFlag(t *testing.T) {
	assert.Equal(t, "rondo "+node.Version()+"\n", offlineOutput(t, "--version"))
}

func TestHelpListsCommandsBeforeExitCodes(t *testing.T) {
	assert.Regexp(t, `(?s)nightly backups.*Run nodes:.*Exit codes`, offlineOutput(t, "--help"))
}

func TestHelpOfServeIsGroupedAndWrapped(t *testing.T) {
	help := offlineOutput(t, "serve", "--help")
	for _, setting := range node.Settings() {
		require.NotEmpty(t, setting.Group, setting.Name)
		assert.Regexp(t, setting.Group+` flags:\n(.+\n)* {6}--`+setting.Name+" ", help)
	}
	for line := range strings.SplitSeq(help, "\n") {
		assert.LessOrEqual(t, utf8.RuneCountInString(line), 100, line)
	}
}

func TestSizesInDecimalUnits(t *testing.T) {
	assert.Regexp(t, `cache +1GB +flag`, offlineOutput(t, "config", "print", "--cache", "1GB"))
	assert.Regexp(t, `cache +2MB +flag`, offlineOutput(t, "config", "print", "--cache", "2000000"))
}
