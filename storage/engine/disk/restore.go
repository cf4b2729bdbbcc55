package disk

import (
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb/storage"
)

// restorableFile is a journal or manifest that stays open for as long as the database needs it. If
// another program deletes it, such as a job that cleans up *.log, writes and fsyncs still succeed, and
// its contents are still readable through the descriptor.
type restorableFile struct {
	path  string
	fd    storage.FileDesc
	files *Files

	hasData atomic.Bool // a write has succeeded

	mu   sync.RWMutex // held exclusively while file is replaced, which also needs Files.mu
	file *os.File
}

func (r *restorableFile) Write(p []byte) (int, error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	n, err := r.file.Write(p)
	if n > 0 && err == nil {
		r.hasData.Store(true)
	}
	return n, err
}

// Sync also syncs the directory of a manifest, as goleveldb's own files do.
func (r *restorableFile) Sync() error {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if err := r.file.Sync(); err != nil {
		return err
	}
	if r.fd.Type == storage.TypeManifest {
		return r.files.SyncDir()
	}

	// A deleted journal can be restored, unless its directory is gone too.
	info, err := r.file.Stat()
	if err == nil && isUnlinked(info) && r.files.CheckDirectory != nil {
		return r.files.CheckDirectory()
	}
	return err
}

// Fd returns the descriptor for writeback.
func (r *restorableFile) Fd() uintptr {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.file.Fd()
}

// Close leaves the file open, because a full journal is needed until its memtable is flushed.
func (r *restorableFile) Close() error { return nil }

// isDeleted reports whether the file is gone, or an empty one has taken its place, as after log
// rotation. Other errors may be transient, and prove nothing.
func (r *restorableFile) isDeleted() bool {
	found, err := os.Stat(r.path)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	own, err := r.file.Stat()
	return err == nil && found.Size() == 0 && !os.SameFile(own, found)
}

// isEmptied reports whether the file was truncated in place, as by logrotate's copytruncate. Its size does
// not show that, because the next write restores it with a hole. But no record has a header of zeros.
func (r *restorableFile) isEmptied() bool {
	if !r.hasData.Load() {
		return false
	}
	var header, zeros [7]byte
	_, err := r.file.ReadAt(header[:], 0)
	return (err == nil || errors.Is(err, io.EOF)) && header == zeros
}

// restore continues with a copy of the file. The copy gets its name only when it is complete, because
// after a crash a part of it would hide the loss.
func (r *restorableFile) restore() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	restored, err := createFile(r.path + deletingSuffix) // so that the next start deletes a leftover
	if err != nil {
		return err
	}
	_, err = io.Copy(restored, io.NewSectionReader(r.file, 0, math.MaxInt64))
	if err == nil {
		err = restored.Sync()
	}
	if err == nil {
		err = os.Rename(restored.Name(), r.path)
	}
	if err != nil {
		return errors.Join(err, restored.Close(), os.Remove(restored.Name()))
	}
	deleted := r.file
	r.file = restored
	return errors.Join(r.files.SyncDir(), deleted.Close())
}

func createFile(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, privateFile)
}

// Create creates an empty file.
func (f *Files) Create(fd storage.FileDesc) (storage.Writer, error) {
	if fd.Type != storage.TypeJournal && fd.Type != storage.TypeManifest {
		return f.createTable(fd)
	}
	if err := f.release(fd); err != nil { // a salvage may use a number again
		return nil, err
	}
	file, err := createFile(filepath.Join(f.dir.Name(), fd.String()))
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if fd.Type == storage.TypeManifest {
		f.manifest = fd
	}
	f.restorable[fd] = &restorableFile{path: file.Name(), fd: fd, files: f, file: file}
	return f.restorable[fd], nil
}

// release closes a restorable file that is no longer needed. It ignores other files.
func (f *Files) release(fd storage.FileDesc) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := f.restorable[fd]
	if r == nil {
		return nil
	}
	delete(f.restorable, fd)
	return r.file.Close()
}

// RestoreDeleted writes the journals, the manifest and CURRENT again if another program has deleted
// them, and returns their names, also with an error. The database must have been opened.
func (f *Files) RestoreDeleted() (deleted []string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for fd, r := range f.restorable {
		if r.isDeleted() {
			deleted = append(deleted, fd.String())
			err = errors.Join(err, r.restore())
		}
	}
	if _, statErr := os.Stat(filepath.Join(f.dir.Name(), "CURRENT")); errors.Is(statErr, fs.ErrNotExist) {
		deleted = append(deleted, "CURRENT")
		err = errors.Join(err, f.SetMeta(f.manifest))
	}
	return deleted, err
}

// EmptiedJournals returns the names of the journals that another program has truncated. Their records are
// left only in the memtables.
func (f *Files) EmptiedJournals() (names []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for fd, r := range f.restorable {
		if fd.Type == storage.TypeJournal && r.isEmptied() {
			names = append(names, fd.String())
		}
	}
	return names
}
