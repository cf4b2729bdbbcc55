//go:build system

package faults

import (
	"context"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// A node that may not write to its data directory says why, exits with 1, and changes no file.
func TestServeRefusesUnwritableDirectory(t *testing.T) {
	t.Parallel()
	needMounts(t, "unshare", "setpriv")
	const (
		identity = `{"format":3,"id":"0123456789abcdef0123456789abcdef"}`
		// The scripts run in a private mount namespace, with the data directory as $0.
		readOnly  = `mount --bind -o ro "$0" "$0" && exec "$@"`
		otherUser = `exec setpriv --reuid 65534 --regid 65534 --clear-groups "$@"`
	)
	for name, test := range map[string]struct {
		script string
		fresh  bool
		want   string
	}{
		"read-only":           {script: readOnly, want: "read-only file system"},
		"read-only and fresh": {script: readOnly, fresh: true, want: "read-only file system"},
		"of another user":     {script: otherUser, want: "permission denied"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			require.NoError(t, os.Chmod(dir, 0o700))
			if !test.fresh {
				require.NoError(t, os.WriteFile(filepath.Join(dir, "node.json"), []byte(identity), 0o600))
			}
			// Another user must be able to reach the program and the directory.
			for _, parent := range []string{filepath.Dir(binary), filepath.Dir(dir)} {
				require.NoError(t, os.Chmod(parent, 0o755))
			}
			before := fileContents(t, dir)

			ctx, cancel := context.WithTimeout(t.Context(), readyTime)
			defer cancel()
			cmd := exec.CommandContext(ctx, "unshare", "--mount", "sh", "-c", test.script, dir,
				binary, "serve", "--data", dir, "--http", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--gossip", "127.0.0.1:0")
			out, err := cmd.CombinedOutput()

			var exit *exec.ExitError
			require.ErrorAs(t, err, &exit, "%s", out)
			assert.Equal(t, shell.ExitFailure, exit.ExitCode(), "%s", out)
			assert.Contains(t, string(out), "error: start node: ")
			assert.Contains(t, string(out), test.want)
			if after := fileContents(t, dir); !maps.Equal(before, after) {
				t.Errorf("the refused start changed the files from %v to %v", before, after)
			}
		})
	}
}

// fileContents returns the files of a directory that has no subdirectories, by name.
func fileContents(t *testing.T, dir string) map[string]string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	contents := map[string]string{}
	for _, entry := range entries {
		content, err := os.ReadFile(filepath.Join(dir, entry.Name()))
		require.NoError(t, err)
		contents[entry.Name()] = string(content)
	}
	return contents
}
