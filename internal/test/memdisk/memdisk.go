// Package memdisk is in-memory storage for goleveldb that simulates power failures. Crash returns
// the disk as it would be after one: the synced part of each file, the synced directory entries,
// and as much unsynced data as requested. Tests can also inject an error before any operation, make
// an fsync lose data, fill the disk, corrupt files, and Detach the disk from a killed process whose
// goroutines are still running. For tests only.
//
// This package never sleeps, and inside a testing/synctest bubble a Fault should not either:
// goleveldb holds its mutexes during storage calls, and virtual time does not advance while a
// goroutine waits for a mutex. Use Hang, which blocks only where that is safe.
//
// As in goleveldb's file storage, the directory is synced only by SyncDir, by SetMeta, and by
// syncing a manifest.
package memdisk

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"sync"
	"syscall"

	"github.com/syndtr/goleveldb/leveldb/storage"
)

// Op names a disk operation.
type Op string

// Operations for which a Fault is called.
const (
	OpCreate  Op = "create"
	OpWrite   Op = "write"
	OpSync    Op = "sync"
	OpRemove  Op = "remove"
	OpRename  Op = "rename"
	OpSetMeta Op = "setmeta"
	OpSyncDir Op = "syncdir"
	OpOpen    Op = "open"
	OpRead    Op = "read"
)

// Disk is the storage. It implements storage.Storage and SyncDir. It is safe for concurrent use.
type Disk struct {
	mu       sync.Mutex
	live     directory // as the running system sees it
	durable  directory // as it was at the last sync of the directory
	pending  []rename  // changes since then, in order
	locked   bool
	detached bool
	injected []*Fault      // never modified in place
	resumed  chan struct{} // closed by Resume; nil unless the disk hangs
	capacity int64         // bytes; 0 = no limit

	mark, durableMark []byte // see WriteSyncMark; never modified in place
}

// directory maps names to contents.
type directory struct {
	files map[storage.FileDesc]*inode
	meta  storage.FileDesc
}

// list returns the files of these types, sorted by type and number so that seeded runs are
// reproducible.
func (d directory) list(ft storage.FileType) []storage.FileDesc {
	var out []storage.FileDesc
	for fd := range d.files {
		if fd.Type&ft != 0 {
			out = append(out, fd)
		}
	}
	slices.SortFunc(out, func(a, b storage.FileDesc) int {
		return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Num, b.Num))
	})
	return out
}

func (d directory) clone() directory { return directory{maps.Clone(d.files), d.meta} }

// inode is the content of a file. Files only grow.
type inode struct {
	data   []byte
	synced int    // bytes that were synced
	lost   []span // ranges of synced bytes that a failed fsync never wrote to disk
}

// span is a range of bytes of a file.
type span struct{ from, to int }

// rename is one directory change: it removes the entry from, and points the entry to at node. from
// is zero for a create, and to is zero for a remove.
type rename struct {
	from, to storage.FileDesc
	node     *inode
}

func (r rename) apply(d directory) {
	if !r.from.Zero() {
		delete(d.files, r.from)
	}
	if !r.to.Zero() {
		d.files[r.to] = r.node
	}
}

// New returns an empty disk.
func New() *Disk {
	return &Disk{
		live:    directory{files: map[storage.FileDesc]*inode{}},
		durable: directory{files: map[storage.FileDesc]*inode{}},
	}
}

// begin runs the injected faults. If it returns nil, the disk is locked and the caller must unlock
// it.
func (d *Disk) begin(op Op, fd storage.FileDesc) error {
	err := d.checkFaults(op, fd)
	d.mu.Lock()
	switch {
	case d.detached:
		err = ErrDetached
	case err == nil:
		return nil
	}
	d.mu.Unlock()
	return opError(op, fd, err)
}

// opError wraps an error with its operation and file.
func opError(op Op, fd storage.FileDesc, err error) error {
	return fmt.Errorf("%s %s: %w", op, fd, err)
}

// change applies one change of the directory.
func (d *Disk) change(r rename) {
	r.apply(d.live)
	d.pending = append(d.pending, r)
}

func (d *Disk) syncDirLocked() {
	d.durable = d.live.clone()
	d.pending = nil
}

// SyncDir makes the directory entries durable.
func (d *Disk) SyncDir() error {
	if err := d.begin(OpSyncDir, storage.FileDesc{}); err != nil {
		return err
	}
	defer d.mu.Unlock()
	d.syncDirLocked()
	return nil
}

// Probe is an OpSync of no file: it meets the faults, and makes only the sync mark durable.
func (d *Disk) Probe() error {
	if err := d.checkFaults(OpSync, storage.FileDesc{}); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.durableMark = d.mark
	return nil
}

// WriteSyncMark stores a few bytes outside the files. It meets no faults.
func (d *Disk) WriteSyncMark(mark []byte) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.detached {
		return ErrDetached
	}
	d.mark = slices.Clone(mark)
	return nil
}

// ReadSyncMark reads what WriteSyncMark has stored, if anything.
func (d *Disk) ReadSyncMark(mark []byte) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	copy(mark, d.mark)
	return nil
}

// Room returns the free space and the capacity in bytes. The capacity is 0 if there is no limit.
func (d *Disk) Room() (free, total int64, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.detached {
		return 0, 0, ErrDetached
	}
	return max(0, d.capacity-d.used()), d.capacity, nil
}

type locker struct{ d *Disk }

func (l locker) Unlock() {
	l.d.mu.Lock()
	l.d.locked = false
	l.d.mu.Unlock()
}

// Lock locks the disk for one database.
func (d *Disk) Lock() (storage.Locker, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.detached {
		return nil, ErrDetached
	}
	if d.locked {
		return nil, storage.ErrLocked
	}
	d.locked = true
	return locker{d}, nil
}

// Log does nothing.
func (d *Disk) Log(string) {}

// SetMeta durably records which manifest is current.
func (d *Disk) SetMeta(fd storage.FileDesc) error {
	if err := d.begin(OpSetMeta, fd); err != nil {
		return err
	}
	defer d.mu.Unlock()
	if d.capacity > 0 && d.used() >= d.capacity { // on a real disk this writes a small file
		return opError(OpSetMeta, fd, syscall.ENOSPC)
	}
	d.live.meta = fd
	d.syncDirLocked()
	return nil
}

// GetMeta returns the current manifest.
func (d *Disk) GetMeta() (storage.FileDesc, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.detached {
		return storage.FileDesc{}, ErrDetached
	}
	if _, there := d.live.files[d.live.meta]; !there {
		return storage.FileDesc{}, os.ErrNotExist
	}
	return d.live.meta, nil
}

// List lists the files of these types.
func (d *Disk) List(ft storage.FileType) ([]storage.FileDesc, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.detached {
		return nil, ErrDetached
	}
	return d.live.list(ft), nil
}

// Remove deletes a directory entry.
func (d *Disk) Remove(fd storage.FileDesc) error {
	if err := d.begin(OpRemove, fd); err != nil {
		return err
	}
	defer d.mu.Unlock()
	if d.live.files[fd] == nil {
		return os.ErrNotExist
	}
	d.change(rename{from: fd})
	return nil
}

// Rename renames a file.
func (d *Disk) Rename(from, to storage.FileDesc) error {
	if err := d.begin(OpRename, from); err != nil {
		return err
	}
	defer d.mu.Unlock()
	node := d.live.files[from]
	if node == nil {
		return os.ErrNotExist
	}
	d.change(rename{from: from, to: to, node: node})
	return nil
}

// Close does nothing: the disk can be used again.
func (d *Disk) Close() error { return nil }

// Create creates an empty file.
func (d *Disk) Create(fd storage.FileDesc) (storage.Writer, error) {
	if !storage.FileDescOk(fd) {
		return nil, storage.ErrInvalidFile
	}
	if err := d.begin(OpCreate, fd); err != nil {
		return nil, err
	}
	defer d.mu.Unlock()
	w := &writer{d: d, fd: fd, node: &inode{}}
	d.change(rename{to: fd, node: w.node})
	return w, nil
}

// Open opens a file for reading. The reader does not see data that is appended later.
func (d *Disk) Open(fd storage.FileDesc) (storage.Reader, error) {
	if err := d.begin(OpOpen, fd); err != nil {
		return nil, err
	}
	defer d.mu.Unlock()
	node := d.live.files[fd]
	if node == nil {
		return nil, os.ErrNotExist
	}
	return &reader{io.NewSectionReader(content{d, fd, node}, 0, int64(len(node.data)))}, nil
}

type writer struct {
	d    *Disk
	fd   storage.FileDesc
	node *inode
	done bool // closed
}

var errClosed = errors.New("file is closed")

// Write appends as much as fits.
func (w *writer) Write(p []byte) (int, error) {
	if err := w.d.begin(OpWrite, w.fd); err != nil {
		return 0, err
	}
	defer w.d.mu.Unlock()
	if w.done {
		return 0, errClosed
	}
	fits := len(p)
	if w.d.capacity > 0 {
		fits = int(max(0, min(int64(fits), w.d.capacity-w.d.used())))
	}
	w.node.data = append(w.node.data, p[:fits]...)
	if fits < len(p) {
		return fits, opError(OpWrite, w.fd, syscall.ENOSPC)
	}
	return fits, nil
}

// Sync makes the written bytes durable. If a fault makes it fail, the bytes are marked as synced
// without reaching the disk, as on Linux: later syncs succeed, and after a power failure these
// bytes read as zeros.
func (w *writer) Sync() error {
	fault := w.d.checkFaults(OpSync, w.fd)
	w.d.mu.Lock()
	defer w.d.mu.Unlock()
	switch {
	case w.d.detached:
		return opError(OpSync, w.fd, ErrDetached)
	case w.done:
		return errClosed
	}
	node := w.node
	if fault != nil && node.synced < len(node.data) {
		node.lost = append(node.lost, span{node.synced, len(node.data)})
	}
	node.synced = len(node.data)
	if fault != nil {
		return opError(OpSync, w.fd, fault)
	}
	if w.fd.Type == storage.TypeManifest {
		w.d.syncDirLocked()
	}
	return nil
}

func (w *writer) Close() error {
	w.d.mu.Lock()
	defer w.d.mu.Unlock()
	if w.done {
		return errClosed
	}
	w.done = true
	return nil
}

type reader struct{ *io.SectionReader }

func (reader) Close() error { return nil }

// content reads a file.
type content struct {
	d    *Disk
	fd   storage.FileDesc
	node *inode
}

func (c content) ReadAt(p []byte, off int64) (int, error) {
	if err := c.d.begin(OpRead, c.fd); err != nil {
		return 0, err
	}
	defer c.d.mu.Unlock()
	if off >= int64(len(c.node.data)) {
		return 0, io.EOF
	}
	n := copy(p, c.node.data[off:])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}
