//go:build unix

package shell

import (
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// An export has all values of a bucket, so other users must not be able to read it.
func TestWriteFileAtomicallyCreatesPrivateFiles(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	defer syscall.Umask(syscall.Umask(0o022))
	wantMode := func(want os.FileMode) {
		t.Helper()
		err := WriteFileAtomically(path, func(io.Writer) error { return nil })
		require.NoError(t, err)
		info, err := os.Stat(path)
		require.NoError(t, err)
		if info.Mode() != want {
			t.Errorf("got mode %v, want %v", info.Mode(), want)
		}
	}

	wantMode(0o600)
	require.NoError(t, os.Chmod(path, 0o664))
	wantMode(0o664) // an existing file keeps its permissions
}
