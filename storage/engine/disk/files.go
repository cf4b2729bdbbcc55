package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/syndtr/goleveldb/leveldb/storage"
)

// probeName is the file that Files.Probe writes. The SyncMark follows its first byte. goleveldb ignores it.
const probeName = "PROBE"

// Files is a storage.Storage for the files of a database in a directory. It can sync the directory,
// deletes large files in the background, and restores those that another program has deleted.
type Files struct {
	storage.Storage

	// CheckDirectory, unless nil, is called when a deleted journal is synced, and its error fails that sync.
	// It must be set before the database is opened.
	CheckDirectory func() error

	dir     *os.File // stays open, so that a sync never fails for lack of file descriptors
	probe   *os.File // likewise
	deleter *fileDeleter

	mu         sync.Mutex // guards the fields below
	restorable map[storage.FileDesc]*restorableFile
	manifest   storage.FileDesc // the newest
}

// OpenFiles opens the files of a database. It calls onError if a file cannot be deleted in the
// background.
func OpenFiles(path string, onError func(error)) (*Files, error) {
	if err := os.MkdirAll(path, privateDir); err != nil {
		return nil, fmt.Errorf("create database directory: %w", err)
	}
	files, err := storage.OpenFile(path, false)
	if err != nil {
		return nil, fmt.Errorf("open database files: %w", err)
	}
	dir, err := os.Open(path)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open database directory: %w", err), files.Close())
	}
	deleter, err := newFileDeleter(path, onError)
	if err != nil {
		return nil, errors.Join(err, dir.Close(), files.Close())
	}
	probe, err := os.OpenFile(filepath.Join(path, probeName), os.O_RDWR|os.O_CREATE, privateFile)
	if err != nil {
		deleter.close()
		return nil, errors.Join(fmt.Errorf("open database files: %w", err), dir.Close(), files.Close())
	}
	return &Files{Storage: files, dir: dir, probe: probe, deleter: deleter, restorable: map[storage.FileDesc]*restorableFile{}}, nil
}

// SyncDir syncs the directory entries of the files.
func (f *Files) SyncDir() error { return syncOpenDir(f.dir) }

// Probe overwrites one byte and syncs it. An fsync with nothing to write may not reach the device.
func (f *Files) Probe() error {
	if _, err := f.probe.WriteAt([]byte{0}, 0); err != nil {
		return err
	}
	return f.probe.Sync()
}

// WriteSyncMark stores an encoded SyncMark, without an fsync.
func (f *Files) WriteSyncMark(mark []byte) error {
	_, err := f.probe.WriteAt(mark, 1)
	return err
}

// ReadSyncMark reads what WriteSyncMark has stored.
func (f *Files) ReadSyncMark(mark []byte) error {
	_, err := f.probe.ReadAt(mark, 1)
	return err
}

// Remove deletes a file. It removes large files in the background.
func (f *Files) Remove(fd storage.FileDesc) error {
	if err := f.release(fd); err != nil {
		return err
	}
	if f.deleter.enqueue(fd) {
		return nil
	}
	err := f.Storage.Remove(fd)
	if fd.Type == storage.TypeJournal && errors.Is(err, fs.ErrNotExist) {
		return nil // another program was faster, and the records are in a table by now
	}
	return err
}

// RemoveNow deletes a file immediately.
func (f *Files) RemoveNow(fd storage.FileDesc) error { return f.Storage.Remove(fd) }

// Close waits until all queued files are deleted, and closes the directory.
func (f *Files) Close() error {
	f.deleter.close()
	var err error
	for fd := range f.restorable {
		err = errors.Join(err, f.release(fd))
	}
	return errors.Join(err, f.probe.Close(), f.dir.Close(), f.Storage.Close())
}

// FileID distinguishes a file from a copy of it. A copy has another inode, or a later birth time if
// the inode has been reused.
type FileID struct {
	Inode     uint64 `json:"inode,omitempty"`
	BirthTime int64  `json:"born,omitempty"` // nanoseconds since 1970; 0 if unknown
}

// FileIDOf returns the ID of an open file.
func FileIDOf(f *os.File) (FileID, error) {
	info, err := f.Stat()
	if err != nil {
		return FileID{}, err
	}
	return FileID{inode(info), creationTime(f)}, nil
}

// Differs reports whether two IDs belong to different files. Unknown values do not differ.
func (a FileID) Differs(b FileID) bool {
	if a.BirthTime != 0 && b.BirthTime != 0 { // some file systems renumber inodes at each mount
		return a.BirthTime != b.BirthTime
	}
	return a.Inode != b.Inode
}

// VolumeSpace returns the bytes available to this process, and the total size, of the volume that
// contains dir. If dir does not exist yet, it uses the nearest parent that does. The error wraps
// errors.ErrUnsupported if the operating system cannot report the sizes.
func VolumeSpace(dir string) (free, total int64, err error) {
	free, total, err = statVolume(dir)
	if err == nil {
		return free, total, nil
	}
	if parent := filepath.Dir(dir); errors.Is(err, fs.ErrNotExist) && parent != dir {
		return VolumeSpace(parent)
	}
	return 0, 0, fmt.Errorf("measure the volume of %s: %w", dir, err)
}
