package quorum

import (
	"context"
	"fmt"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/ring"
)

// typicalBatchKeys bounds the room for keys that a message allocates at once.
const typicalBatchKeys = 64

// readRound carries the requests of many read attempts in one message per node, and the replies back. The
// attempts decide what to ask, as they do for single reads. It is not safe for concurrent use.
type readRound struct {
	c       *Coordinator
	limit   *responseLimit
	batches []*readBatch // the messages of the current round

	// keysPerBatch is the room with which a message begins.
	keysPerBatch int
}

// run sends the requests that the attempts need next, and waits for the replies. It returns
// false if there are none to send, or there is no memory for them.
func (r *readRound) run(ctx context.Context, attempts []*batchedRead) bool {
	r.batches = nil
	r.keysPerBatch = min(len(attempts), typicalBatchKeys)
	for _, a := range attempts {
		if a.postponed == 0 {
			a.sendNextRequests(ctx)
		}
		for i := range a.postponed.All() {
			a.enqueue(i, a.askedForObject.Has(i))
		}
	}
	if len(r.batches) == 0 || ctx.Err() != nil || !reserveRound(ctx, r.batches, heldBytes(attempts), r.limit) {
		return false
	}
	r.c.sendReadBatches(ctx, r.batches, r.limit.memory)
	return true
}

// readBatch holds the reads for one node that have the same ring layout and bucket.
type readBatch struct {
	to      ring.NodeID
	layout  *ring.Layout
	request replica.ReadBatchRequest

	// These are parallel to request.Keys.
	reads   []*batchedRead
	indexes []int // of the node in each read's target

	objects int64 // how many are requested

	// These are the sizes that the node has reported for postponed keys.
	expectedBytes int64 // of the requested objects
	largest       int64 // of one of those
	digestBytes   int64 // of the objects that it must read for their digests
}

// enqueue adds the request to the replica with the given index to the next round.
func (a *batchedRead) enqueue(index int, withObject bool) {
	batch := a.round.batchFor(&a.target, index)
	batch.request.Keys = append(batch.request.Keys, replica.BatchKey{Key: a.target.key, WithObject: withObject})
	batch.reads = append(batch.reads, a)
	batch.indexes = append(batch.indexes, index)

	var size int64
	if a.postponed.Has(index) {
		size = int64(a.item.size)
		a.postponed &^= 1 << index
	}
	if !withObject {
		batch.digestBytes += size
		return
	}
	batch.objects++
	batch.expectedBytes += size
	batch.largest = max(batch.largest, size)
}

// batchFor returns the message for the replica with the given index, which it creates if needed.
func (r *readRound) batchFor(t *target, index int) *readBatch {
	to := t.replicas[index]
	for _, batch := range r.batches {
		if batch.to == to && batch.layout == t.layout && batch.request.Bucket == t.key.Bucket {
			return batch
		}
	}
	batch := &readBatch{to: to, layout: t.layout, request: replica.ReadBatchRequest{Bucket: t.key.Bucket}}
	batch.request.Keys = make([]replica.BatchKey, 0, r.keysPerBatch)
	batch.reads = make([]*batchedRead, 0, r.keysPerBatch)
	batch.indexes = make([]int, 0, r.keysPerBatch)
	r.batches = append(r.batches, batch)
	return batch
}

// reserveRound reserves memory for the responses to batches, and sets their limits. It waits for the sizes that
// replicas have reported. For all other objects, it takes what the stage can spare. held is the size
// of the objects that unfinished reads have received.
func reserveRound(ctx context.Context, batches []*readBatch, held int64, limit *responseLimit) bool {
	var expected, objects int64
	for _, batch := range batches {
		expected += batch.expectedBytes
		objects += batch.objects
	}
	room := min(limit.room(), api.MaxBatchBytes)
	var needed int64
	for _, batch := range batches {
		if expected > room {
			batch.expectedBytes = max(batch.largest, batch.expectedBytes*room/expected)
		}
		needed += batch.expectedBytes
	}
	if limit.reserve(ctx, held+needed) != nil {
		return false
	}

	spare := limit.memory.GrowSpare(min(objects*spareBytesPerObject, room))
	spare = max(spare, objects*freeBytesPerObject)
	for _, batch := range batches {
		bytes := batch.expectedBytes + spare*batch.objects/max(objects, 1)
		batch.request.MaxBytes = int(max(1, min(bytes, api.MaxBatchBytes)))
	}
	return true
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
			a.item.size = max(a.item.size, reply.Size, len(reply.Object))
			if reply.Size > 0 && a.item.size < replica.LargeObject {
				a.postponed |= 1 << reply.index
				continue
			}
			a.isTooLarge = a.isTooLarge || reply.Size > 0
		}
		a.recordReply(reply)
	}
}

// sendReadBatches sends the messages, and records the replies that arrive in time. A node that
// is slow counts as failed for these reads, if they can do without it or half of the time has passed.
//
// Only a node that has just reported large sizes gets extra time for them, so a dead one is replaced early.
func (c *Coordinator) sendReadBatches(ctx context.Context, batches []*readBatch, memory *budget.Grant) {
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
	defer func() {
		var abandoned int64
		for batch := range open {
			readBatchReply{batch: batch, err: context.DeadlineExceeded, took: time.Since(start)}.record()
			abandoned += int64(batch.request.MaxBytes)
		}
		retainUntilReplies(c, memory, abandoned, replies, len(open))
	}()
	isOverdue := false
	giveUpAt := halfway(start, callCtx.at)
	for len(open) > 0 {
		if isOverdue && canDoWithout(open) {
			return
		}
		select {
		case reply := <-replies:
			delete(open, reply.batch)
			reply.record()
		case <-timer.C:
			if isOverdue {
				return
			}
			if extra := min(time.Until(start.Add(maxWait+longestTransfer(open))), time.Until(giveUpAt)); extra > 0 {
				timer.Reset(min(extra, maxWait)) // the large response may arrive before a small one
				continue
			}
			isOverdue = true
			for batch := range open {
				c.health.Of(batch.to).RecordSlow(time.Now(), "read", maxWait)
			}
			timer.Reset(time.Until(giveUpAt))
		case <-ctx.Done():
			return
		}
	}
}

// longestTransfer returns the extra time to which the sizes that their nodes have reported entitle messages.
func longestTransfer(batches map[*readBatch]bool) (longest time.Duration) {
	for batch := range batches {
		longest = max(longest, transferTime(batch.expectedBytes+min(batch.digestBytes, replica.MaxDigestBytes)))
	}
	return longest
}

// canDoWithout reports whether giving up on overdue messages is likely to save time: their reads have other
// replicas to ask, or are few. Otherwise each key would be requested again from the same nodes.
func canDoWithout(overdue map[*readBatch]bool) bool {
	stranded := 0
	for batch := range overdue {
		for _, a := range batch.reads {
			silent := a.tally.InFlight() &^ a.postponed
			if a.included&silent != 0 {
				return false
			}
			others := a.ranking.usableSet &^ (a.tally.Failed | silent)
			if !a.target.sloppy && a.target.need.Shortfall(others) != 0 {
				stranded++
			}
		}
	}
	return stranded <= maxSingleReads
}

// callReadBatch sends one message, or reads from the local replica. It returns one result per key.
func (c *Coordinator) callReadBatch(ctx context.Context, batch *readBatch) ([]replica.BatchReadResult, error) {
	if batch.to == c.self {
		return c.replica.ReadBatch(withoutGrant(ctx), batch.layout.Version(), &batch.request)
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
