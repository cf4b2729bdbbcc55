//go:build unix

package shell

import (
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// An export has all values of a bucket, so it must not be more readable than the user allows.
func TestWriteFileAtomicallyHonorsUmask(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	defer syscall.Umask(syscall.Umask(0o027))
	wantMode := func(want os.FileMode) {
		t.Helper()
		if err := WriteFileAtomically(path, func(io.Writer) error { return nil }); err != nil {
			t.Fatal(err)
		}
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if info.Mode() != want {
			t.Errorf("got mode %v, want %v", info.Mode(), want)
		}
	}

	wantMode(0o640)
	if err := os.Chmod(path, 0o664); err != nil {
		t.Fatal(err)
	}
	wantMode(0o664) // an existing file keeps its permissions
}
