package quorum

import (
	"context"

	"github.com/rondodb/rondo/quorum/request"
)

// Some writes read the object that they replace, which may be far larger than their request. They reserve
// memory for it first. Unlike with Config.Memory, they wait if there is none, because the writes of one
// batch would otherwise refuse each other.
const (
	// maxReplacedBytes limits that memory on one node. A write that needs more runs alone.
	maxReplacedBytes = 96 << 20

	// minReplacedBytes is the size below which an object needs no reservation. Batches may have thousands of
	// such writes in progress.
	minReplacedBytes = 16 << 10

	// negligibleOnDisk spares small values a disk read for their size. Only one that compresses well can be
	// larger than minReplacedBytes, and go unnoticed.
	negligibleOnDisk = 128 << 10
)

// reserveReplaced waits until there is memory to read the key from all replicas, judging by the local one.
// The write must not wait for another write until it has called releaseReplaced.
func (w *write) reserveReplaced(ctx context.Context) *request.Error {
	if w.replacedBytes > 0 || w.options.register.finishesTxn { // the latter must not queue behind clients; see lane
		return nil
	}
	size := w.storedSize(ctx)
	if size < minReplacedBytes {
		return nil
	}

	// A write that starts too late would time out with an unknown outcome. One that gives up here is not applied.
	ctx, cancel := withHalfDeadline(ctx)
	defer cancel()
	bytes := min(int64(size)*w.replacedCopies(), maxReplacedBytes)
	if err := w.c.replacedMemory.Acquire(ctx, request.UserOf(ctx), bytes); err != nil {
		return request.LimitError(err)
	}
	w.replacedBytes = bytes
	return nil
}

// replacedCopies returns how often the old object is read: by each replica, and by the store to update it.
func (w *write) replacedCopies() int64 { return int64(len(w.target.replicas) + 1) }

// releaseReplaced undoes reserveReplaced.
func (w *write) releaseReplaced() {
	if w.replacedBytes > 0 {
		w.c.replacedMemory.Release(w.replacedBytes)
		w.replacedBytes = 0
	}
}

// storedSize returns the size of the local object; see replica.Local.ReadSize. A fallback replica has only hints.
func (w *write) storedSize(ctx context.Context) int {
	if w.target.self < 0 {
		return w.c.store.HintedSize(w.key)
	}
	if object, _, cached := w.c.store.TryGet(w.key, false); cached {
		return len(object)
	}
	ctx, cancel := withHalfDeadline(ctx)
	defer cancel()
	size, err := runDiskWork(ctx, w.c, func() (int, error) { return w.c.store.ReadSize(w.key, negligibleOnDisk), nil })
	if err != nil { // the disk stalls, and the write must reach its update, which leaves it to another owner
		return 0
	}
	return size
}
