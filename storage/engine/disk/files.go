package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/syndtr/goleveldb/leveldb/storage"
)

// Files are the files of a database in a directory. It can sync the directory, and removes large
// files in the background.
type Files struct {
	storage.Storage
	dir  *os.File // stays open, so that a sync never fails for lack of file handles
	gone *removal
}

// OpenFiles opens the files of a database. It calls fault if a file cannot be removed.
func OpenFiles(path string, fault func(error)) (Files, error) {
	files, err := storage.OpenFile(path, false)
	if err != nil {
		return Files{}, fmt.Errorf("open database files: %w", err)
	}
	dir, err := os.Open(path)
	if err != nil {
		return Files{}, errors.Join(fmt.Errorf("open database directory: %w", err), files.Close())
	}
	gone, err := openRemoval(path, fault)
	if err != nil {
		return Files{}, errors.Join(err, dir.Close(), files.Close())
	}
	return Files{files, dir, gone}, nil
}

// SyncDir syncs the names of the files.
func (f Files) SyncDir() error { return syncNames(f.dir) }

// Remove deletes a file. It removes large files in the background.
func (f Files) Remove(fd storage.FileDesc) error {
	if f.gone.take(fd) {
		return nil
	}
	return f.Storage.Remove(fd)
}

// RemoveNow deletes a file immediately.
func (f Files) RemoveNow(fd storage.FileDesc) error { return f.Storage.Remove(fd) }

// Close waits until all files are removed.
func (f Files) Close() error {
	f.gone.close()
	return errors.Join(f.dir.Close(), f.Storage.Close())
}

// FileID distinguishes a file from its copy. A copy has another inode, or was created later if the
// inode has been reused.
type FileID struct {
	Inode uint64 `json:"inode,omitempty"`
	Born  int64  `json:"born,omitempty"` // nanoseconds since 1970; 0 if unknown
}

// IDOf returns the ID of an open file.
func IDOf(f *os.File) (FileID, error) {
	info, err := f.Stat()
	if err != nil {
		return FileID{}, err
	}
	return FileID{inode(info), birth(f)}, nil
}

// Differs reports whether two IDs belong to different files. Unknown values do not differ.
func (a FileID) Differs(b FileID) bool {
	if a.Born != 0 && b.Born != 0 { // some file systems renumber inodes at each mount
		return a.Born != b.Born
	}
	return a.Inode != b.Inode
}

// Room returns the free bytes available to this process, and the total size, of the volume that
// contains dir. The error wraps errors.ErrUnsupported if the system cannot tell.
func Room(dir string) (free, total int64, err error) {
	// If the directory does not exist yet, ask for its parent.
	for {
		free, total, err = statVolume(dir)
		parent := filepath.Dir(dir)
		if err == nil || !errors.Is(err, fs.ErrNotExist) || parent == dir {
			if err != nil {
				err = fmt.Errorf("look at the volume of %s: %w", dir, err)
			}
			return free, total, err
		}
		dir = parent
	}
}
