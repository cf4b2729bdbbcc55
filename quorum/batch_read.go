package quorum

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// maxSingleReads bounds how many reads of one batch are performed singly at the same time.
const maxSingleReads = 16

// getBatch performs the reads of a batch, each with the guarantees of Get. It first asks each node
// once for all its keys, which completes the reads whose replicas agree. It repeats the others
// singly, so that they can wait, ask other replicas, or repair.
func (c *Coordinator) getBatch(ctx context.Context, reads []*Read, memory *budget.Share) {
	limit := &responseLimit{memory: memory}
	if memory != nil {
		limit.baseline = memory.Taken
	}
	fail := func(r *Read, e *request.Error) {
		e.Outcome = ""
		r.Err = e
	}
	succeed := func(r *Read, result ReadResult) {
		result.Object = c.VisibleObject(result.Object)
		if e := limit.add(result.Object); e != nil {
			fail(r, e)
			return
		}
		r.Result = result
		c.reportSiblings(result.Object)
	}

	var singles errgroup.Group
	singles.SetLimit(maxSingleReads)
	inFlight := semaphore.NewWeighted(api.MaxBatchBytes)
	for _, r := range c.tryBatchedReads(ctx, reads, succeed) {
		size := min(int64(r.size), api.MaxBatchBytes)
		_ = inFlight.Acquire(context.WithoutCancel(ctx), size) // cannot fail; the reads that it waits for end with ctx
		singles.Go(func() error {
			defer inFlight.Release(size)
			if limit.isReached() {
				fail(r, responseFullError())
				return nil
			}
			share := memory.NewSibling()
			options := r.Options
			options.Memory = &share
			result, e := c.get(ctx, r.Key, options)
			share.Release()
			if e != nil {
				fail(r, e)
			} else {
				succeed(r, result)
			}
			return nil
		})
	}
	_ = singles.Wait() // errors are reported per read

	for _, r := range reads {
		c.reportBatchItem("read", r.Err)
	}
}

// responseLimit limits the objects that a batch returns to api.MaxBatchBytes, and charges them to
// the request's memory. The first object may be larger. It is safe for concurrent use.
type responseLimit struct {
	mu       sync.Mutex
	memory   *budget.Share
	baseline int64 // bytes of memory that the request held before the reads
	bytes    int64 // of the objects so far
	refused  bool  // an object did not fit, so reading more would probably be in vain
}

func (l *responseLimit) isReached() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.refused || l.bytes >= api.MaxBatchBytes
}

// add accounts for an object. If it returns an error, the object does not fit, and the client must
// read it again.
func (l *responseLimit) add(object vclock.Object) *request.Error {
	size := int64(vclock.EncodedSize(object))
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.bytes > 0 && l.bytes+size > api.MaxBatchBytes {
		l.refused = true
		return responseFullError()
	}
	if !l.memory.TryGrow(l.baseline + l.bytes + size) {
		return request.MemoryError()
	}
	l.bytes += size
	return nil
}

func responseFullError() *request.Error {
	return request.Reject(api.CodeTooLarge, "not read: the response to this batch has reached its limit of %d MiB; request this key again", api.MaxBatchBytes>>20)
}

// batchedRead is the attempt to perform a read as part of a batch.
type batchedRead struct {
	readAttempt
	item *Read
}

// tryBatchedReads asks a quorum for each key, with one message per node. It calls succeed for the
// reads whose replicas agree, and returns the others.
func (c *Coordinator) tryBatchedReads(ctx context.Context, reads []*Read, succeed func(*Read, ReadResult)) (unresolved []*Read) {
	if len(reads) < 2 {
		return reads
	}

	var batches []*readBatch
	var attempts []*batchedRead
	now := time.Now()
	for _, r := range reads {
		t, e := c.readTarget(r.Key, r.Options)
		if e != nil || c.config.Buckets.AwaitReadable(ctx, r.Key.Bucket) != nil {
			unresolved = append(unresolved, r)
			continue
		}
		a := &batchedRead{item: r, readAttempt: c.newReadAttempt(&t, r.Options)}
		a.start = now
		a.options.Memory = nil
		a.ranking = c.rankForRead(&a.target, now, a.op)
		if t.need.Shortfall(a.ranking.usableSet) != 0 {
			unresolved = append(unresolved, r)
			continue
		}

		attempts = append(attempts, a)
		withObject := true // only from the first replica
		for i := a.replacementReplica(a.progress()); i >= 0; i = a.replacementReplica(a.progress()) {
			a.tally.RecordRequest(i)
			a.results[i].sentAt = now
			batches = addToReadBatch(batches, a, i, withObject)
			withObject = false
		}
	}

	c.sendReadBatches(ctx, batches)
	for _, a := range attempts {
		result, ok := a.result(ctx)
		if !ok {
			unresolved = append(unresolved, a.item)
			continue
		}
		c.hedges.CreditRead()
		succeed(a.item, result)
	}
	return unresolved
}

// result returns the result of the read if it needs no further messages: a quorum holds the same
// object on disk, and Get would return that object.
func (a *batchedRead) result(ctx context.Context) (ReadResult, bool) {
	needsSync := a.dirty != 0 && !a.options.forWrite
	if a.tally.Verdict() != tally.Won || !a.tally.ReplicasAgree() || needsSync {
		return ReadResult{}, false
	}
	object := a.tally.Merged()
	if !a.satisfiesSession(object) || !a.isValidUnderCurrentRing() || a.needsLeader(object, nil) {
		return ReadResult{}, false
	}
	result, e := a.repairAndRespond(ctx, object) // there is nothing to repair
	return result, e == nil
}

// readBatch holds the reads for one node that have the same ring layout and bucket.
type readBatch struct {
	to      ring.NodeID
	layout  *ring.Layout
	request replica.ReadBatchRequest

	// These are parallel to request.Keys.
	reads   []*batchedRead
	indexes []int // of the node in each read's target
}

// addToReadBatch adds a read to the batch for the replica with the given index, and returns the
// batches.
func addToReadBatch(batches []*readBatch, a *batchedRead, index int, withObject bool) []*readBatch {
	t := &a.target
	to := t.replicas[index]
	i := slices.IndexFunc(batches, func(b *readBatch) bool {
		return b.to == to && b.layout == t.layout && b.request.Bucket == t.key.Bucket
	})
	if i < 0 {
		i = len(batches)
		batches = append(batches, &readBatch{to: to, layout: t.layout, request: replica.ReadBatchRequest{Bucket: t.key.Bucket}})
	}
	batch := batches[i]
	batch.request.Keys = append(batch.request.Keys, replica.BatchKey{Key: t.key, WithObject: withObject})
	batch.reads = append(batch.reads, a)
	batch.indexes = append(batch.indexes, index)
	return batches
}

// readBatchReply is a node's response to a readBatch.
type readBatchReply struct {
	batch   *readBatch
	results []replica.BatchReadResult
	err     error
	took    time.Duration
}

// record passes the results to their reads.
func (r readBatchReply) record() {
	for i, a := range r.batch.reads {
		reply := readReply{index: int32(r.batch.indexes[i]), took: r.took, err: r.err}
		if r.err == nil {
			reply.ReadResult = r.results[i].ReadResult
			reply.full = r.results[i].HasObject
			reply.err = r.results[i].Err
			a.item.size = max(a.item.size, r.results[i].Size)
		}
		a.recordReply(reply)
	}
}

// sendReadBatches sends the messages, and records the replies that arrive in time. It does not
// replace or hedge: the reads of a node that fails or is slow are repeated singly, and quorumCall
// does that for them.
func (c *Coordinator) sendReadBatches(ctx context.Context, batches []*readBatch) {
	start := time.Now()
	var maxWait time.Duration
	for _, batch := range batches {
		diskTime := time.Duration(len(batch.reads)/replica.MaxDiskReads) * time.Millisecond // 1 ms per read
		maxWait = max(maxWait, health.ReadFailureTimeout(c.health.Of(batch.to).HedgeDelay())+diskTime)
	}
	// The messages have a later deadline than maxWait. Otherwise a node that is merely slow would
	// time out, and its circuit breaker would open.
	callCtx := deadlineContext{start.Add(c.config.Timeout)}
	if deadline, ok := ctx.Deadline(); ok {
		maxWait = min(maxWait, time.Until(deadline)/2)
		callCtx = deadlineContext{deadline}
	}

	replies := make(chan readBatchReply, len(batches))
	open := map[*readBatch]bool{}
	for _, batch := range batches {
		open[batch] = true
		c.tasks.run(func() {
			results, err := c.callReadBatch(callCtx, batch)
			replies <- readBatchReply{batch: batch, results: results, err: err, took: time.Since(start)}
		})
	}

	timer := c.startTimer(maxWait)
	defer c.stopTimer(timer)
	for len(open) > 0 {
		select {
		case reply := <-replies:
			delete(open, reply.batch)
			reply.record()
		case <-timer.C:
			for batch := range open {
				c.health.Of(batch.to).RecordSlow(time.Now(), "read", maxWait)
			}
			return
		case <-ctx.Done():
			return
		}
	}
}

// callReadBatch sends one message, or reads from the local replica. It returns one result per key.
func (c *Coordinator) callReadBatch(ctx context.Context, batch *readBatch) ([]replica.BatchReadResult, error) {
	if batch.to == c.self {
		return c.replica.ReadBatch(ctx, batch.layout.Version(), &batch.request), nil
	}
	size := 32 + len(batch.request.Bucket)
	for _, k := range batch.request.Keys {
		size += len(k.Key.Name) + 4
	}
	encoded, err := c.callNode(ctx, peer.OpReadBatch, batch.to, batch.layout.Version(), message.Encode(&batch.request, size))
	if err != nil {
		return nil, err
	}

	response, err := message.Decode(encoded, replica.ReadBatchResponse{})
	if err != nil {
		return nil, err
	}
	if len(response.Results) != len(batch.reads) {
		return nil, fmt.Errorf("%w: wrong number of results for a batch", message.ErrMalformed)
	}
	return response.Results, nil
}
