package memdisk

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"syscall"

	"github.com/syndtr/goleveldb/leveldb/storage"
)

// Fault is called before an operation. An error makes the operation fail without effect, except as
// Sync describes. It is called without a lock, by several goroutines at once, and may use the disk,
// for example to call Crash.
type Fault func(op Op, fd storage.FileDesc) error

// ErrDetached is the error of every operation after Detach.
var ErrDetached = errors.New("disk is detached")

// Inject adds a fault after the existing ones, and returns a function that removes it at any time.
// An operation fails with the first error that a fault returns.
func (d *Disk) Inject(f Fault) (remove func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.injected = append(slices.Clip(d.injected), &f)
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.injected = slices.DeleteFunc(slices.Clone(d.injected), func(other *Fault) bool {
			return other == &f
		})
	}
}

// checkFaults calls the injected faults in order, and returns the first error.
func (d *Disk) checkFaults(op Op, fd storage.FileDesc) error {
	d.mu.Lock()
	injected := d.injected
	resumed := d.resumed
	d.mu.Unlock()
	mayHang := (op == OpWrite || op == OpSync) && fd.Type != storage.TypeManifest
	if resumed != nil && mayHang {
		<-resumed
	}
	for _, f := range injected {
		if err := (*f)(op, fd); err != nil {
			return err
		}
	}
	return nil
}

// Hang blocks writes and fsyncs until Resume or Detach. Those of manifests are exempt, because
// goleveldb holds a sync.Mutex during them, which would stop virtual time.
func (d *Disk) Hang() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.resumed == nil {
		d.resumed = make(chan struct{})
	}
}

// Resume ends a Hang, if there is one.
func (d *Disk) Resume() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.resumed != nil {
		close(d.resumed)
		d.resumed = nil
	}
}

// FailSync makes the nth sync from now of a file of these types fail once with syscall.EIO; 1 is
// the next one. Several calls count independently, but do not count syncs that have already failed.
func (d *Disk) FailSync(types storage.FileType, nth int) {
	var syncs atomic.Int64
	d.Inject(func(op Op, fd storage.FileDesc) error {
		if op == OpSync && fd.Type&types != 0 && syncs.Add(1) == int64(nth) {
			return syscall.EIO
		}
		return nil
	})
}

// SetCapacity limits the total size of all files, in bytes; 0 = no limit. It may be called at any
// time, also with less than is already used. A write beyond the limit appends what fits, and fails
// with syscall.ENOSPC. SetMeta fails too while nothing is free. Removing or replacing a file frees
// its bytes at once.
func (d *Disk) SetCapacity(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.capacity = bytes
}

// Used returns the total size of all files.
func (d *Disk) Used() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.used()
}

func (d *Disk) used() (sum int64) {
	for _, node := range d.live.files {
		sum += int64(len(node.data))
	}
	return sum
}

// Edit simulates corruption: it calls fn with a copy of a file's contents, and replaces them with
// the result. A nil result removes the file. Open readers see the change immediately, and changes
// to synced bytes survive a Crash. Edit reports whether the file exists.
func (d *Disk) Edit(fd storage.FileDesc, fn func([]byte) []byte) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	node := d.live.files[fd]
	if node == nil {
		return false
	}
	data := fn(bytes.Clone(node.data)) // other disks may share the bytes
	if data == nil {
		delete(d.live.files, fd)
		delete(d.durable.files, fd)
		return true
	}
	node.data = data
	node.synced = min(node.synced, len(data))
	return true
}

// Rot is like Edit, but fn modifies the contents in place.
func (d *Disk) Rot(fd storage.FileDesc, fn func([]byte)) bool {
	return d.Edit(fd, func(b []byte) []byte { fn(b); return b })
}

// FlipBit flips a random bit in a random non-empty file of these types, and returns the file and
// the bit's position. Positions count from the start of the file, least significant bit first. ok
// is false if there is no such file.
func (d *Disk) FlipBit(rng *rand.Rand, types storage.FileType) (fd storage.FileDesc, bit int64, ok bool) {
	fds := slices.DeleteFunc(d.Files(), func(fd storage.FileDesc) bool { return fd.Type&types == 0 })
	for _, i := range rng.Perm(len(fds)) {
		d.Rot(fds[i], func(data []byte) {
			ok = len(data) > 0
			if ok {
				fd = fds[i]
				bit = rng.Int64N(int64(len(data)) * 8)
				data[bit/8] ^= 1 << (bit % 8)
			}
		})
		if ok {
			break
		}
	}
	return fd, bit, ok
}

// Detach disconnects the disk from the process that uses it. Every later operation fails with
// ErrDetached, so the goroutines of a "killed" process cannot change it. When Detach returns, no
// operation is in progress. Crash, Clone, Files, Edit, FlipBit and Used still work.
func (d *Disk) Detach() {
	d.mu.Lock()
	d.detached = true
	d.mu.Unlock()
	d.Resume()
}
