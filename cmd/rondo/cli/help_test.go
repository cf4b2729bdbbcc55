package cli

import (
	"slices"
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
	output := offlineOutput(t, "--version")
	assert.Contains(t, output, "rondo "+node.Version()+"\n")
	assert.Equal(t, offlineOutput(t, "version"), output)
}

func TestHelpListsCommandsBeforeExitCodes(t *testing.T) {
	assert.Regexp(t, `(?s)nightly backups.*Run nodes:.*Exit codes`, offlineOutput(t, "--help"))
}

// docs/settings.md begins a section wherever the group changes, so each group must be in one piece.
func TestEverySettingHasAGroup(t *testing.T) {
	var groups []string
	for _, setting := range node.Settings() {
		require.NotEmpty(t, setting.Group, "the group of %s", setting.Name)
		if slices.Contains(groups, setting.Group) {
			assert.Equal(t, groups[len(groups)-1], setting.Group, "move %s to the other settings of its group", setting.Name)
		}
		groups = append(groups, setting.Group)
	}
}

func TestHelpOfSettingsIsGroupedAndWrapped(t *testing.T) {
	for _, args := range [][]string{{"serve", "--help"}, {"config", "print", "--help"}} {
		help := offlineOutput(t, args...)
		for _, setting := range node.Settings() {
			assert.Regexp(t, `\n`+setting.Group+`:\n(.+\n)* {6}--`+setting.Name+`[ \[]`, help)
		}
		for line := range strings.SplitSeq(help, "\n") {
			assert.LessOrEqual(t, utf8.RuneCountInString(line), 100, line)
		}
	}
}

func TestSizesInDecimalUnits(t *testing.T) {
	assert.Regexp(t, `cache +1GB +flag`, offlineOutput(t, "config", "print", "--cache", "1GB"))
	assert.Regexp(t, `cache +2MB +flag`, offlineOutput(t, "config", "print", "--cache", "2000000"))
}
