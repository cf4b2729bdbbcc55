//go:build unix

package cli

import (
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// A mistyped path must not give away somebody's directory. deploy.TestCompose covers the empty one,
// which needs root.
func TestBackupPrepareKeepsDirectoryWithFiles(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "notes"), nil, 0o600))

	_, stderr, code := rondo(t, newFake(t), "", "backup", "prepare", dir, "--owner", strconv.Itoa(os.Getuid()+1))
	require.Equal(t, shell.ExitOK, code, stderr)
	info, err := os.Stat(dir)
	require.NoError(t, err)
	assert.EqualValues(t, os.Getuid(), info.Sys().(*syscall.Stat_t).Uid)
}
