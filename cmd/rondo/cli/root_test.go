package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestOnlyClientCommandsHaveClientFlags(t *testing.T) {
	isClient := map[string]bool{"serve": false, "dev": false, "config print": true, "version": false, "get": true, "user add": true}
	for name, want := range isClient {
		path := strings.Fields(name)
		cmd, _, err := Commands().Find(path)
		require.NoError(t, err)
		for _, flag := range []string{"--node", "--user", "--password-file", "--ca"} {
			assert.Equal(t, want, reachesAction(t, path, flag, "x"), "whether %s accepts %s", name, flag)
			assert.Equal(t, want, strings.Contains(cmd.UsageString(), "  "+flag+" "), "whether %s lists %s", name, flag)
		}
	}
	assert.True(t, reachesAction(t, []string{"serve"}, "--secret-file", "x"), "serve must accept its own --secret-file")
}

func TestReferencePagesShowOneDefault(t *testing.T) {
	for name, page := range referencePages() {
		for line := range strings.Lines(page) {
			assert.LessOrEqual(t, strings.Count(line, "default:"), 1, "defaults in this line of %s: %s", name, line)
		}
	}
}
