package quorum

import (
	"context"
	"errors"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/request"
)

// minReservedBytes is the size below which the copies of an object need no reservation. Batches may have thousands
// of such writes and repairs in progress.
const minReservedBytes = 16 << 10

// forwardedUser holds the messages of forwarded writes in the replica's stage.
const forwardedUser = "(forwarded writes)"

// adoptMessage takes over the memory of a forwarded message from the grant of ctx. The caller must release the
// result, which may be nil.
//
// The message has arrived in the replica's stage, but its writes wait for the coordinator's, and for the replica's
// stage of other nodes. That is against their order. So it gets a user of its own, as no single user can stop the
// others. It then no longer holds back further messages either, so those are refused at some point.
func (c *Coordinator) adoptMessage(ctx context.Context) (*budget.Grant, error) {
	received := budget.GrantOf(ctx)
	stage := c.config.Memory.Replica
	if received.Held() == 0 || stage == nil {
		return nil, nil
	}
	if stage.Used()-received.Held() > 2*stage.Size() {
		return nil, &message.Refusal{Text: stage.Refuse().Error(), Kind: health.Overloaded}
	}
	memory := stage.NewGuaranteedGrant(forwardedUser)
	memory.TryGrow(received.Held())
	received.Release()
	return &memory, nil
}

// copiesOfWrite returns the memory of a write: its value once, and its object once for each replica.
func copiesOfWrite(t *target, valueBytes, objectBytes int) int64 {
	return int64(valueBytes + objectBytes*len(t.replicas))
}

// reserveForWrite waits until a grant holds a total of bytes.
func (c *Coordinator) reserveForWrite(ctx context.Context, options *WriteOptions, memory *budget.Grant, bytes int64) *request.Error {
	if memory.TryGrow(bytes) {
		return nil
	}
	// A forwarded write occupies a worker of the peer server meanwhile. Those of transactions have their own.
	if options.isForwarded && c.laneFor(options).op == peer.OpCoordinate {
		user := request.UserOf(ctx)
		if err := c.waitingForwards.TryAcquire(user, 1); err != nil {
			return request.LimitError(err)
		}
		defer c.waitingForwards.Release(user, 1)
	}
	if err := memory.Grow(ctx, bytes); err != nil {
		return request.LimitError(err)
	}
	return nil
}

// reserveCopies reserves the memory for a new object, without waiting.
func (w *write) reserveCopies(objectBytes int) *request.Error {
	needed := copiesOfWrite(w.target, len(w.version.Value.Bytes), objectBytes) - w.options.ReservedBytes
	if w.memory.TryGrow(needed) {
		return nil
	}
	w.neededMemory = needed
	return request.LimitError(errNoMemoryForCopies)
}

var errNoMemoryForCopies = errors.New("the memory for the copies of writes is used up")

// lacksMemory reports whether a write has failed only because of reserveCopies, and may start again.
func (w *write) lacksMemory(e *request.Error) bool {
	return e != nil && !w.abandoned && w.neededMemory > 0 && e.Code == api.CodeOverloaded && e.Outcome == api.NotApplied
}

// reserveReplaced waits until there is memory to read the key from all replicas, judging by the local one. That
// object may be far larger than the request. The write must not wait for another write until it has called
// releaseReplaced.
func (w *write) reserveReplaced(ctx context.Context) *request.Error {
	if w.replacedSize > 0 {
		return nil
	}
	size := w.storedSize(ctx)
	if size < minReservedBytes {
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
	if size < minReservedBytes || options.finishesTxn && !releasesLargeValue {
		return nil
	}
	return p.reserveReplacedSize(ctx, size)
}

// reserveReplacedSize is reserveReplaced for an object of a known size, and replaces a smaller reservation.
func (w *write) reserveReplacedSize(ctx context.Context, size int64) *request.Error {
	if w.replacedSize >= size {
		return nil
	}
	w.releaseReplaced()
	w.replaced = w.memory.NewSibling()
	if e := w.c.reserveForWrite(ctx, &w.options, &w.replaced, replacedCopies(w.target)*size); e != nil {
		return e
	}
	w.replacedSize = size
	return nil
}

// replacedCopies returns the number of copies of the old object: one for each replica, and one for the store.
func replacedCopies(t *target) int64 { return int64(len(t.replicas) + 1) }

// read reads the write's key. The local replica may be stale, so the others can have a far larger object than
// reserveReplaced has expected. They then report its size first, as for any read.
func (w *write) read(ctx context.Context, options ReadOptions) (ReadResult, *request.Error) {
	options.forWrite = w
	if w.replacedSize >= message.SmallObject {
		options.size = w.replacedSize
	}
	return w.c.get(ctx, w.key, options)
}

// releaseReplaced undoes reserveReplaced.
func (w *write) releaseReplaced() {
	w.replaced.Release()
	w.replacedSize = 0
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
