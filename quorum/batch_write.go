package quorum

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// Limits on the writes of batches that are performed singly at the same time. Each takes a few round trips
// and a worker of its leader, so a batch gets more than its own slots only while few others need them.
const (
	maxSingleWrites = 64  // for each batch
	maxShortWrites  = 4   // instead, for a short one
	spareWriteSlots = 128 // in addition, for all batches of a node together
)

// putBatch performs the writes of a batch. It coordinates those of which this node is an owner
// together, and forwards the others with one message per owner. Writes that cannot be batched, for
// example because the ring is changing, are performed singly. No write waits for another one, which
// may be waiting for a stalled node.
func (c *Coordinator) putBatch(ctx context.Context, writes []*Write, memory *budget.Grant) {
	var wg sync.WaitGroup
	// A semaphore instead of an errgroup, whose Go would block the caller and with it the batched
	// writes.
	ownSlots := maxSingleWrites
	if len(writes) <= maxShortKeys {
		ownSlots = maxShortWrites
	}
	slots := make(chan struct{}, ownSlots)
	putSingly := func(w *Write) {
		wg.Go(func() {
			release := takeSlot(slots, c.spareWrites)
			defer release()
			w.setResult(c.put(ctx, w.Key, w.Value, w.Options))
		})
	}

	var local, remote []*Write
	for _, w := range writes {
		t, e := c.writeTarget(w.Key, w.Options)
		switch {
		case t != nil && t.bucket.Linearizable: // it may need several rounds
			putSingly(w)
		case e == nil && c.shouldForward(t):
			remote = append(remote, w)
		default:
			local = append(local, w)
		}
	}
	wg.Go(func() { c.forwardBatch(ctx, remote, putSingly) })
	c.coordinateBatch(ctx, local, memory, putSingly)
	wg.Wait()

	for _, w := range writes {
		c.reportBatchItem("write", w.Err)
	}
}

// batchedWrite is a write that is coordinated together with others.
type batchedWrite struct {
	*write
	item *Write
}

// batchProgress is shared by the writes of one coordinateBatch. Only the store's goroutine uses it.
type batchProgress struct {
	// lastStart is when a third of the time has passed. After half of it, the disk is considered stalled.
	lastStart time.Time

	bytes int // of the objects and index entries so far; replicas judge them together
}

// isTooLateForBatch reports whether earlier writes to an indexed bucket have used up the time of the batch.
// Even a delete can change thousands of index entries, which countForStep cannot foresee. A batch that has
// written little is late only because of other requests, and goes on.
func (w *write) isTooLateForBatch() bool {
	const littleBytes = 1 << 10 // a few dozen deletes at most
	followsOthers := w.batch != nil && w.batch.bytes > littleBytes
	return followsOthers && w.version.Indexes != "" && time.Now().After(w.batch.lastStart)
}

func batchOverdueError() *request.Error {
	return request.OverloadedError("spent a third of the timeout on earlier writes of the batch")
}

// coordinateBatch coordinates writes with one update of the local store and one message per
// replica. It calls putSingly, possibly from several goroutines, for each write that it has not
// started. The objects that the writes read first are charged to the request of memory or, if that is
// nil, to the coordinator's stage.
func (c *Coordinator) coordinateBatch(ctx context.Context, items []*Write, memory *budget.Grant, putSingly func(*Write)) {
	baseMemory := c.config.Memory.Coordinator.NewGrant(request.UserOf(ctx))
	if memory != nil {
		baseMemory = memory.NewSibling()
	}
	defer baseMemory.Release()

	plans := c.planBatch(ctx, items, &baseMemory, putSingly)
	size := 0
	for _, p := range plans {
		size += len(p.item.Value.Bytes)
	}
	diskMemory, err := c.reserveForDisk(ctx, size)
	if err != nil {
		for _, p := range plans {
			putSingly(p.item)
		}
		return
	}

	writes := make([]batchedWrite, 0, len(plans))
	updates := make([]storage.Write, 0, len(plans)) // parallel to writes
	progress := &batchProgress{}
	user := request.UserOf(ctx)
	for _, p := range plans {
		w := c.newWrite(&p.writePlan, c.config.Memory.Coordinator.NewGrant(user))
		w.version.Base = p.base
		w.batch = progress
		update, e := w.beginUpdate(&w.firstRound, w.createVersion)
		if e != nil {
			w.release()
			putSingly(p.item)
			continue
		}
		writes = append(writes, batchedWrite{write: w, item: p.item})
		updates = append(updates, storage.Write{Key: w.key, Update: update, Overwriter: &w.version})
	}
	if len(writes) == 0 {
		diskMemory.Release()
		return
	}

	pending := slices.Clone(writes) // updateInSteps clears its slice
	err = c.startDiskWork(c.diskWork, diskMemory, func() { c.updateInSteps(ctx, pending, updates, progress) })
	if err != nil {
		for _, w := range writes {
			w.firstRound.cohort.Leave()
			w.release()
			putSingly(w.item)
		}
		return
	}

	completeBatch(ctx, writes, putSingly)
}

// completeBatch waits for the quorums of writes, and clears the slice. The writes share their messages, so they
// usually succeed together. Only those that need more work, or a sixteenth of the time, get their own goroutines.
func completeBatch(ctx context.Context, writes []batchedWrite, putSingly func(*Write)) {
	deadline, _ := ctx.Deadline()
	usualTime, cancel := context.WithTimeout(ctx, time.Until(deadline)/16)
	defer cancel()

	var wg sync.WaitGroup
	for i, w := range writes {
		writes[i] = batchedWrite{} // a finished write has released its memory
		if f := &w.firstRound; w.awaitPlainSuccess(usualTime, f) {
			w.object = f.object
			w.finishInBatch(ctx, roundResult{receipt: f.receipt(w.options.FullReceipt)}, nil, putSingly)
			continue
		}
		wg.Go(func() {
			ack, e := w.awaitQuorum(ctx, &w.firstRound)
			w.finishInBatch(ctx, ack, e, putSingly)
		})
	}
	wg.Wait()
}

// awaitPlainSuccess reports whether a round reaches its quorum before ctx ends, and needs neither a hint nor
// another round. If not, awaitQuorum continues where it has stopped.
func (w *write) awaitPlainSuccess(ctx context.Context, f *fanOut) bool {
	for !f.isDecided() {
		select {
		case reply := <-f.replies:
			if reply.index == wakeUp || reply.err != nil {
				f.replies <- reply // the channel has room for all of them
				return false
			}
			f.sending.Lock() // waits until send has finished
			f.recordReply(reply)
			f.sending.Unlock()
		case <-ctx.Done():
			return false
		}
	}
	if f.localErr != nil || f.tally.Verdict() != tally.Won {
		return false
	}
	f.drainReplies()
	return f.needHint == 0 && f.hadMore == 0 && w.c.config.Clocks.Jumps() == w.clockJumps
}

// updateInSteps stores and sends the writes of a batch. That takes one step, unless they replace large
// values: reading all of those could take so long that no write would be acknowledged. It refuses the
// writes that are left after a third of the time. It clears the finished entries of both slices, because
// a write's memory is released once it has reached its quorum.
func (c *Coordinator) updateInSteps(ctx context.Context, writes []batchedWrite, updates []storage.Write, progress *batchProgress) {
	deadline, _ := ctx.Deadline()
	progress.lastStart = time.Now().Add(time.Until(deadline) / 3)
	for len(writes) > 0 {
		count := c.countForStep(updates)
		c.store.WriteAll(updates[:count])
		if time.Now().After(progress.lastStart) {
			for ; count < len(updates); count++ {
				updates[count].Err = batchOverdueError()
			}
		}

		out := &writeBatcher{c: c, count: count, seed: writes[0].key.Token}
		for i := range count {
			out.size += len(updates[i].Object)
		}
		for i, w := range writes[:count] {
			w.replicateUpdate(ctx, &w.firstRound, updates[i].Object, updates[i].Err, out)
		}
		out.flush()
		clear(writes[:count])
		clear(updates[:count])
		writes = writes[count:]
		updates = updates[count:]
	}
}

// countForStep returns how many of the updates replace about api.MaxBatchBytes, which is at least one.
func (c *Coordinator) countForStep(updates []storage.Write) int {
	size := 0
	for i := range updates {
		size += c.store.ReadSize(updates[i].Key)
		if size >= api.MaxBatchBytes {
			return i + 1
		}
	}
	return len(updates)
}

// finishInBatch takes the outcome of the first round, and stores the result of the write in its item.
func (w batchedWrite) finishInBatch(ctx context.Context, ack roundResult, e *request.Error, putSingly func(*Write)) {
	if e != nil && e.Retry != request.NoRetry || w.lacksMemory(e) { // nothing was written
		w.release()
		putSingly(w.item)
		return
	}

	var result WriteResult
	if e == nil {
		result, e = w.finish(ctx, ack)
		result.objectBytes = len(w.object) + w.version.EntryBytes
	}
	w.item.setResult(result, e)
	if !w.abandoned {
		w.release()
	}
}

// batchPlan is the plan of a write that can be coordinated together with others.
type batchPlan struct {
	writePlan
	item *Write
	base version.ReadBase // if the write has to read first
}

// planBatch returns the writes that need only one more round, and calls putSingly for the others.
// It reads the documents for writes in merge buckets, with one message per replica.
func (c *Coordinator) planBatch(ctx context.Context, items []*Write, memory *budget.Grant, putSingly func(*Write)) (plans []*batchPlan) {
	var reads []*Read
	awaitingRead := map[*Read]*batchPlan{}
	for _, item := range items {
		p, e := c.planWrite(ctx, item.Key, item.Value, item.Options)
		switch {
		case e != nil || !c.canBatch(&p):
			putSingly(item)
		case p.target.bucket.Merge, checksAgainstQuorum(&p.value, &p.options):
			read := &Read{Key: p.target.key, Options: baseReadOptions(p.target, &p.value, &p.options)}
			reads = append(reads, read)
			awaitingRead[read] = &batchPlan{writePlan: p, item: item}
		default:
			plans = append(plans, &batchPlan{writePlan: p, item: item})
		}
	}

	limit := newResponseLimit(memory, api.MaxBatchBytes)
	unresolved := c.tryBatchedReads(ctx, reads, limit, func(read *Read, current ReadResult) {
		p := awaitingRead[read]
		if limit.add(ctx, current.Object) != nil {
			putSingly(p.item)
			return
		}
		if c.isExpiredByAnyClock(current) || c.shouldPruneRemovedCounters(p.target, &p.options, current.Object) {
			putSingly(p.item) // it has to read again: see readBase
			return
		}
		p.base = c.newDocumentBase(p.target.key, current)
		plans = append(plans, p)
	})
	for _, read := range unresolved {
		putSingly(awaitingRead[read].item)
	}
	c.config.Clocks.Await(ctx) // the reads may have shown that this node's time is behind
	return plans
}

// canBatch reports whether this node can coordinate a write without Paxos, and without the read
// that write.mustReadFirst may ask for.
func (c *Coordinator) canBatch(p *writePlan) bool {
	if p.role != rolePreferred || p.target.bucket.Linearizable {
		return false
	}
	return c.store.CheckRecovered(p.target.replicaGroup()) == nil && len(p.value.OlderSiblings()) == 0
}

// writeBatcher collects the replica writes of a batch, so that each node gets one message.
type writeBatcher struct {
	c       *Coordinator
	count   int    // of all objects
	size    int    // of all objects, in bytes
	seed    uint64 // for chooseDistributor, so that a message depends on few distributors
	batches []*replicaBatch
}

// replicaBatch holds the writes for one node that have the same ring layout and durability.
type replicaBatch struct {
	to       ring.NodeID
	layout   *ring.Layout
	deadline time.Time
	request  replica.WriteBatchRequest
	waiters  []batchWaiter // parallel to request.Objects
	payload  func() []byte // the encoded request; set by flush
}

// hasSameRequest reports whether two nodes get the same message.
func (b *replicaBatch) hasSameRequest(other *replicaBatch) bool {
	return b.request.Sync == other.request.Sync && slices.EqualFunc(b.request.Objects, other.request.Objects, func(x, y message.Object) bool {
		return x.Key == y.Key && bytes.Equal(x.Data, y.Data)
	})
}

func (b *replicaBatch) encode() []byte {
	size := 16
	for _, o := range b.request.Objects {
		size += len(o.Key.Bucket) + len(o.Key.Name) + len(o.Data) + 16
	}
	return message.Encode(&b.request, size)
}

// batchWaiter says where the reply to one write of a replicaBatch goes.
type batchWaiter struct {
	index    int // of the replica in the write's target
	replies  chan<- writeReply
	delivery *delivery // see replicaWrite
}

// add is like Coordinator.sendWrite, but the message is not sent until flush.
func (o *writeBatcher) add(f *fanOut, w replicaWrite) error {
	t := f.target
	to := t.replicas[w.index]
	if !o.c.config.Membership.Alive(to) {
		o.c.trackLag(t.layout, to, f.sentAt).done(errNotAlive)
		return errNotAlive
	}

	i := slices.IndexFunc(o.batches, func(b *replicaBatch) bool {
		return b.to == to && b.layout == t.layout && b.request.Sync == w.sync
	})
	if i < 0 {
		i = len(o.batches)
		room := min(o.count, shortPageKeys) // in a large cluster, a node gets only a few of the objects
		o.batches = append(o.batches, &replicaBatch{
			to:       to,
			layout:   t.layout,
			deadline: f.deadline,
			request:  replica.WriteBatchRequest{Sync: w.sync, Objects: make([]message.Object, 0, room)},
			waiters:  make([]batchWaiter, 0, room),
		})
	}
	batch := o.batches[i]
	batch.request.Objects = append(batch.request.Objects, message.Object{Key: t.key, Data: w.object})
	batch.waiters = append(batch.waiters, batchWaiter{index: w.index, replies: f.replies, delivery: w.delivery})
	return nil
}

// flush sends the collected messages in the background.
func (o *writeBatcher) flush() {
	for i, batch := range o.batches {
		if i > 0 && batch.hasSameRequest(o.batches[i-1]) {
			batch.payload = o.batches[i-1].payload
		} else {
			batch.payload = sync.OnceValue(batch.encode)
		}
		o.c.tasks.run(func() { o.c.sendReplicaBatch(batch) })
	}
}

// sendReplicaBatch sends one message, and passes each result to the write that waits for it.
func (c *Coordinator) sendReplicaBatch(batch *replicaBatch) {
	start := time.Now()
	replicated := c.trackLag(batch.layout, batch.to, start)
	results, err := c.callWriteBatch(batch)

	took := time.Since(start)
	var lastErr error
	for i, waiter := range batch.waiters {
		reply := writeReply{index: waiter.index, synced: batch.request.Sync}
		reply.took = took
		reply.err = err
		if err == nil {
			reply.more = results[i].More
			reply.err = results[i].Err
		}
		if reply.err != nil {
			lastErr = reply.err
		}
		waiter.replies <- reply
	}
	replicated.done(lastErr)
}

// transmitBatch sends one message, and returns the encoded response.
func (c *Coordinator) transmitBatch(batch *replicaBatch) ([]byte, error) {
	ctx := deadlineContext{batch.deadline}
	if slices.ContainsFunc(batch.waiters, func(w batchWaiter) bool { return w.delivery != nil }) {
		return c.callDistributedBatch(ctx, batch)
	}
	return c.callNode(ctx, peer.OpWriteBatch, batch.to, batch.layout.Version(), batch.payload())
}

// callWriteBatch sends one message, and returns one result per object.
func (c *Coordinator) callWriteBatch(batch *replicaBatch) ([]replica.BatchWriteResult, error) {
	encoded, err := c.transmitBatch(batch)
	if err != nil {
		return nil, err
	}

	response, err := message.Decode(encoded, replica.WriteBatchResponse{})
	if err != nil {
		return nil, err
	}
	if len(response.Results) != len(batch.waiters) {
		return nil, fmt.Errorf("%w: wrong number of results for a batch", message.ErrMalformed)
	}
	return response.Results, nil
}
