package directory

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"
)

// ErrDirectoryLost means that the directory no longer holds the files that this process has opened.
var ErrDirectoryLost = errors.New("the data directory was emptied or replaced while in use")

// removalState is the state of CheckPresent. It has its own lock, so that a check does not wait for
// an fsync of node.json.
type removalState struct {
	mu    sync.Mutex
	locks map[string]fs.FileInfo // the watched lock files, by path
	err   error                  // the removal, once it is detected
}

// WatchLock makes CheckPresent cover the lock file in a subdirectory. Lock files identify a directory
// well: they are never replaced, and no other file can get their inode while they are open.
func (d *Directory) WatchLock(subdirectory string) error {
	path := filepath.Join(d.Path, subdirectory, lockName)
	info, err := os.Stat(path)
	if err != nil {
		return fmt.Errorf("identify lock file: %w", err)
	}
	d.removal.mu.Lock()
	defer d.removal.mu.Unlock()
	d.removal.locks[path] = info
	return nil
}

// CheckPresent returns an error that wraps ErrDirectoryLost if node.json is gone, or if a watched lock file
// is gone or is another file. From then on, it always does. It ignores other errors of the file
// system, because they may be transient. It may be called after Close.
func (d *Directory) CheckPresent() error {
	d.removal.mu.Lock()
	defer d.removal.mu.Unlock()
	if d.removal.err == nil {
		d.removal.err = d.detectRemoval()
	}
	return d.removal.err
}

func (d *Directory) detectRemoval() error {
	identityPath := filepath.Join(d.Path, identityName)
	if _, err := os.Stat(identityPath); isMissing(err) {
		return fmt.Errorf("%w: %s is missing", ErrDirectoryLost, identityPath)
	}
	for path, original := range d.removal.locks {
		current, err := os.Stat(path)
		if isMissing(err) {
			return fmt.Errorf("%w: %s is missing", ErrDirectoryLost, path)
		}
		if err == nil && !os.SameFile(original, current) {
			return fmt.Errorf("%w: %s is another file", ErrDirectoryLost, path)
		}
	}
	return nil
}

func isMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}
