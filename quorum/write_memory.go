package quorum

import (
	"context"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/peer/message"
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
)

// reserveReplaced waits until there is memory to read the key from all replicas, judging by the local one.
// The write must not wait for another write until it has called releaseReplaced.
func (w *write) reserveReplaced(ctx context.Context) *request.Error {
	if w.replacedBytes > 0 {
		return nil
	}
	size := w.storedSize(ctx)
	if size < minReplacedBytes {
		return nil
	}
	return w.reserveReplacedSize(ctx, int64(size))
}

// localRegisterSize is storedSize for a prepare phase. A write that finishes a transaction waits only briefly
// for the disk.
func (p *proposer) localRegisterSize(ctx context.Context) int64 {
	if !p.options.register.finishesTxn {
		return int64(p.storedSize(ctx))
	}
	ctx, cancel := context.WithTimeout(ctx, 4*knownVersionTimeout)
	defer cancel()
	return int64(p.storedSize(ctx))
}

// reserveRegister is reserveReplacedSize for a prepare phase. Other requests may be waiting for a write that
// finishes a transaction, so among those, only the release of a large value waits. A slot is reused, so
// the record that it replaces may be that of another user's transaction.
func (p *proposer) reserveRegister(ctx context.Context, size int64) *request.Error {
	options := &p.options.register
	releasesLargeValue := options.step != nil && size >= message.SmallObject
	if size < minReplacedBytes || options.finishesTxn && !releasesLargeValue {
		return nil
	}
	return p.reserveReplacedSize(ctx, size)
}

// reserveReplacedSize is reserveReplaced for an object of a known size, and replaces a smaller reservation.
func (w *write) reserveReplacedSize(ctx context.Context, size int64) (e *request.Error) {
	if w.replacedBytes >= replacedBytesFor(w.target, size) {
		return nil
	}
	w.releaseReplaced()
	w.replacedBytes, e = awaitReplacedMemory(ctx, w.lane().replaced, w.target, size)
	return e
}

// awaitReplacedMemory reserves the memory to read an object from all replicas, and to write it back. The
// caller must release the bytes that it returns.
func awaitReplacedMemory(ctx context.Context, memory *budget.Queue, t *target, size int64) (int64, *request.Error) {
	bytes := replacedBytesFor(t, size)
	if e := awaitMemory(ctx, memory, bytes); e != nil {
		return 0, e
	}
	return bytes, nil
}

// awaitMemory waits for bytes of a queue, for half of the remaining time. Work that starts later would time out,
// and a write would then have an unknown outcome. One that gives up here is not applied.
func awaitMemory(ctx context.Context, memory *budget.Queue, bytes int64) *request.Error {
	ctx, cancel := withHalfDeadline(ctx)
	defer cancel()
	if err := memory.Acquire(ctx, request.UserOf(ctx), bytes); err != nil {
		return request.LimitError(err)
	}
	return nil
}

func replacedBytesFor(t *target, size int64) int64 {
	return min(size*replacedCopies(t), maxReplacedBytes)
}

// replacedCopies returns how often the old object is read: by each replica, and by the store to update it.
func replacedCopies(t *target) int64 { return int64(len(t.replicas) + 1) }

// reservedSize returns the size of the object for which the write has reserved memory.
func (w *write) reservedSize() int64 { return w.replacedBytes / replacedCopies(w.target) }

// read reads the write's key. The local replica may be stale, so the others can have a far larger object than
// reserveReplaced has expected. They then report its size first, as for any read.
func (w *write) read(ctx context.Context, options ReadOptions) (ReadResult, *request.Error) {
	options.forWrite = w
	if size := w.reservedSize(); size >= message.SmallObject {
		options.size = size
	}
	return w.c.get(ctx, w.key, options)
}

// releaseReplaced undoes reserveReplaced.
func (w *write) releaseReplaced() {
	if w.replacedBytes > 0 {
		w.lane().replaced.Release(w.replacedBytes)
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
	size, err := runDiskWork(ctx, w.c, func() (int, error) { return w.c.store.ReadSize(w.key), nil })
	if err != nil { // the disk stalls, and the write must reach its update, which leaves it to another owner
		return 0
	}
	return size
}
