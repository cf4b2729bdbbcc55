//go:build unix

package store_test

import (
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/backup/store"
)

// Running out of file descriptors does not mark a file as unreadable.
func TestTooManyOpenFiles(t *testing.T) {
	folder := store.Dir(t.TempDir())
	must(t, folder.Put(t.Context(), "data/file", []byte("1")))
	var limit syscall.Rlimit
	must(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Max: limit.Max}))
	_, err := folder.Get(t.Context(), "data/file")
	must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit))
	require.ErrorIs(t, err, syscall.EMFILE)
	assert.NotErrorIs(t, err, store.ErrUnreadable)
}

func TestRootDoesNotLockOutTheOwner(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: only root can create files for another user")
	}
	const nodes = 65532
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(dir+"/backups", 0o700))
	require.NoError(t, os.Chown(dir+"/backups", nodes, nodes))
	require.NoError(t, store.Dir(dir).Put(t.Context(), "holds/file", []byte("x")))
	for _, name := range []string{"/holds", "/holds/file"} {
		info, err := os.Stat(dir + name)
		require.NoError(t, err)
		require.EqualValues(t, nodes, info.Sys().(*syscall.Stat_t).Uid, name)
	}
}

func TestListFollowsSymbolicLinks(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, store.Dir(dir).Put(t.Context(), "data/file", []byte("x")))
	require.NoError(t, os.Symlink("file", dir+"/data/link"))
	files, err := store.Dir(dir).List(t.Context(), "data")
	require.NoError(t, err)
	require.Len(t, files, 2)
	require.EqualValues(t, 1, files[1].Size)
}
