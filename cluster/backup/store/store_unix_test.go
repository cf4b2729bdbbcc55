//go:build unix

package store_test

import (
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
