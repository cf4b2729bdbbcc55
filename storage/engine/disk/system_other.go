//go:build !(linux || darwin || freebsd || netbsd || openbsd || dragonfly)

package disk

import (
	"io/fs"
	"os"
)

// Lock opens a file without locking it. On this system, only goleveldb's lock in db/ protects the
// directory.
func Lock(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
}

func inode(fs.FileInfo) uint64 { return 0 }

// OpenFileLimit returns a conservative guess of how many files the process may open.
func OpenFileLimit() (int, error) { return 1 << 12, nil }

func syncOpenDir(*os.File) error { return nil }

// hasOtherLinks assumes that a file has other hard links, because they cannot be counted here.
func hasOtherLinks(fs.FileInfo) bool { return true }

// isUnlinked is false, because links cannot be counted here.
func isUnlinked(fs.FileInfo) bool { return false }
