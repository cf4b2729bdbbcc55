package quorum

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/past"
	"github.com/rondodb/rondo/storage/vclock"
)

// readRepairs coalesces the reads that repair a key, so that only one runs at a time. Many reads
// may see a digest mismatch while a hot key is being written. If each of them fetched the whole
// object and wrote it to the stale replicas, they would slow down that write, and even more reads
// would see a mismatch.
type readRepairs struct {
	mu     sync.Mutex
	latest map[readRepairKey]*readRepair
}

// readRepairKey identifies reads that can share a repair.
type readRepairKey struct {
	key               ring.Key
	ringVersion       uint64
	need              tally.RequiredQuorums
	sloppy            bool
	absenceNeedsOwner bool
	level             request.Level // see syncsRepairs
	objectLimit       int           // a large object is repaired only for reads that have reserved it

	// size is that of a large object, which the repair copies more often than a read has reserved. It is 0
	// for the read of a write, which has reserved those copies.
	size int64
}

// readRepair is one shared, repairing read. It starts after all reads that wait for it, so its
// result is valid for each of them.
type readRepair struct {
	attempt readAttempt

	// started is guarded by readRepairs.mu. Reads that arrive once it is set wait for the next
	// repair.
	started bool

	// done is closed when outcome is set.
	done    chan struct{}
	outcome readOutcome
}

// joinReadRepair completes an attempt whose replicas differ, with the outcome of a shared read that repairs
// the key. That read first compares digests again, because usually a write was in progress and has since
// arrived. The outcome is still replicasDiffer if the shared read timed out while the caller has time left.
func (c *Coordinator) joinReadRepair(ctx context.Context, a *readAttempt) readOutcome {
	repair, isNew := c.enqueueReadRepair(ctx, a)
	a.options.detach()
	select {
	case <-repair.done:
	case <-ctx.Done():
		if isNew { // the repair goes on, and is charged once however many reads have waited for it
			retainUntilReplies(c, a.options.Memory, max(a.options.size, a.objectBytes), repair.done, 1)
		}
		return outcomeOf(ReadResult{}, a.newError(api.CodeQuorumTimeout, ctx.Err(), a.failedReplicas(nil), "the replicas hold different versions, and read repair did not finish in time: try again, or use a longer timeout"))
	}

	a.tally = repair.attempt.tally
	a.results = repair.attempt.results
	outcome := repair.outcome
	if outcome.kind == readFailed {
		if !isNew && outcome.err.Code == api.CodeQuorumTimeout && ctx.Err() == nil {
			return readOutcome{kind: replicasDiffer}
		}
		outcome.err = new(*outcome.err) // each caller modifies its own
	}
	if outcome.kind == readSucceeded && !a.satisfiesSession(outcome.result.Object) {
		return readOutcome{kind: behindSession}
	}
	if !a.options.FullReceipt {
		outcome.result.Receipt.Replicas = nil
	}
	return outcome
}

// enqueueReadRepair returns a repair of the attempt's key that has not started yet. It creates one
// if needed.
func (c *Coordinator) enqueueReadRepair(ctx context.Context, a *readAttempt) (_ *readRepair, isNew bool) {
	t := &a.target
	key := readRepairKey{key: t.key, ringVersion: t.layout.Version(), need: t.need, sloppy: t.sloppy, absenceNeedsOwner: t.absenceNeedsOwner, level: a.options.R, objectLimit: a.objectLimit}
	if a.options.forWrite == nil {
		key.size = a.options.size
	}
	c.readRepairs.mu.Lock()
	defer c.readRepairs.mu.Unlock()
	previous := c.readRepairs.latest[key]
	if previous != nil && !previous.started {
		return previous, false
	}

	repair := &readRepair{done: make(chan struct{}), attempt: c.newReadAttempt(t, ReadOptions{R: key.level, FullReceipt: true})}
	repair.attempt.repairsItself = true
	repair.attempt.objectLimit = key.objectLimit
	if c.readRepairs.latest == nil {
		c.readRepairs.latest = map[readRepairKey]*readRepair{}
	}
	c.readRepairs.latest[key] = repair

	timeout := c.config.Timeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = max(timeout, time.Until(deadline))
	}
	user := request.UserOf(ctx)
	c.tasks.run(func() { c.runReadRepair(key, repair, previous, user, timeout) })
	return repair, true
}

// runReadRepair runs a repair once the previous one, if any, has finished. It waits for memory as the
// user whose read has created it.
func (c *Coordinator) runReadRepair(key readRepairKey, repair, previous *readRepair, user string, timeout time.Duration) {
	if previous != nil {
		<-previous.done
	}
	c.readRepairs.mu.Lock()
	repair.started = true
	c.readRepairs.mu.Unlock()

	ctx, cancel := context.WithTimeout(request.WithUser(context.Background(), user), timeout)
	defer cancel()
	repair.outcome = c.runRepairAttempt(ctx, &repair.attempt, key.size)

	c.readRepairs.mu.Lock()
	if c.readRepairs.latest[key] == repair {
		delete(c.readRepairs.latest, key)
	}
	c.readRepairs.mu.Unlock()
	close(repair.done)
}

// runRepairAttempt runs the attempt of a repair, once there is memory for a large object of the given size.
func (c *Coordinator) runRepairAttempt(ctx context.Context, a *readAttempt, size int64) readOutcome {
	memory := c.config.Memory.Coordinator.NewGrant(request.UserOf(ctx))
	defer memory.Release()
	if err := memory.Grow(ctx, replacedCopies(&a.target)*size); err != nil {
		return outcomeOf(ReadResult{}, request.LimitError(err))
	}
	return a.run(ctx)
}

// repairAndRespond returns the merged object, after writing it to the stale replicas among those
// that were read. This is a blocking read repair: r replicas then hold what the read returns, so
// every later read with r > n/2 sees it too. If a write in progress has not reached their disks
// yet, they sync it first, so that a power loss cannot undo what was read.
func (a *readAttempt) repairAndRespond(ctx context.Context, merged vclock.Object) (ReadResult, *request.Error) {
	if a.options.purpose.isBaseRead() {
		return a.resultForWrite(merged), nil
	}
	observer := a.c.config.Observer
	result := ReadResult{Object: version.ResolveSiblings(a.target.bucket.Type(), merged), Receipt: a.receipt(), Omitted: a.omittedNodes()}
	result.latestTime = a.latestTime()
	if past.IsView(a.target.key.Bucket) { // anti-entropy repairs the entries behind it
		return result, nil
	}
	agreed := a.tally.ReplicasAgree()
	if result.Receipt.Fallbacks > 0 {
		observer.Event(EventFallbackRead, result.Receipt.Fallbacks)
	}
	if !agreed {
		observer.Event(EventDigestMismatch, 1)
	}
	// The object is empty despite a mismatch if all its versions were garbage collected during the
	// read.
	if agreed && a.dirty == 0 || result.Object.Empty() {
		return result, nil
	}

	a.options.detach()
	size := vclock.EncodedSize(merged)
	if !agreed && size >= minReservedBytes { // it may be several times as large as what the read has reserved
		memory := a.c.config.Memory.Finish.NewGrant(request.UserOf(ctx))
		defer memory.Release()
		if err := memory.Grow(ctx, int64(size)); err != nil {
			return ReadResult{}, request.LimitError(err)
		}
	}

	// The replicas decide whether to discard siblings, because this node may have missed the end of last-write-wins.
	encoded := vclock.AppendObject(make([]byte, 0, size), merged)
	e := a.writeBack(ctx, encoded)
	if agreed {
		a.repaired = 0 // the replicas only had to sync
	}
	if a.repaired > 0 {
		observer.Event(EventReadRepair, a.repaired)
	}
	if e != nil {
		return ReadResult{}, e
	}
	result.Receipt.Repaired = a.repaired
	return result, nil
}

// writeBack returns nil once a quorum holds the merged object, on disk unless the bucket's dw is 0.
// It writes only to the stale replicas that were read, and to another replica for each of those
// writes that fails or is slow.
//
// Fallback replicas are never written to. One that holds something else, or nothing, still counts,
// which weakens the guarantee of this read.
//
// A replica may refuse the object because it has garbage collected those versions. If the object
// has a visible value, that replica counts as failed. Otherwise it already knows everything in the
// object.
func (a *readAttempt) writeBack(ctx context.Context, encoded []byte) *request.Error {
	need := a.tally.RequiredQuorums
	upToDate := a.tally.ReplicasWithDigest(ring.Digest(encoded))
	fallbacks := a.tally.ObjectKnown & a.tally.Fallbacks
	done := upToDate &^ a.dirty
	if fallbacks != 0 {
		done |= fallbacks &^ upToDate
		need.PendingOwners = tally.Quorum{}
	}

	var sent, open tally.Set
	var localRefusal *request.Error
	replies := make(chan writeReply, len(a.results))
	now := time.Now()
	send := func(i int) {
		sent |= 1 << i
		open |= 1 << i
		write := replicaWrite{index: i, object: encoded, sync: a.syncsRepairs(), repair: true}
		if upToDate.Has(i) { // it only has to sync
			write.object = nil
			write.sync = true
		}
		writeCtx := ctx // nothing accounts for the object once the read has ended
		if i != a.target.self {
			writeCtx = deadlineContext{now.Add(backgroundTimeout)}
		}
		if err := a.c.sendWrite(writeCtx, &a.target, write, now, replies); err != nil {
			replies <- writeReply{index: i, replicaResult: replicaResult{err: err}}
		}
	}
	for i := range (a.tally.ObjectKnown &^ (fallbacks | done)).All() {
		send(i)
	}

	hedge := time.NewTimer(repairHedgeDelay(ctx, len(encoded)))
	defer hedge.Stop()
	for need.Shortfall(done) != 0 {
		if short := need.Shortfall(done | open); short != 0 {
			next := a.firstRepairable(short &^ (sent | done))
			if next < 0 && localRefusal != nil {
				return localRefusal
			}
			if next < 0 {
				return a.repairError(need, done, nil)
			}
			send(next)
			continue
		}

		select {
		case reply := <-replies:
			open &^= 1 << reply.index
			if refusal, ok := errors.AsType[*request.Error](reply.err); ok {
				localRefusal = refusal
			}
			if reply.err != nil {
				a.results[reply.index].err = reply.err
				continue
			}
			done |= 1 << reply.index
			a.repaired++
		case <-a.nextRingCheck():
			if a.c.hasRingAfter(a.target.layout.Version()) {
				return a.repairError(need, done, nil)
			}
		case <-hedge.C:
			if next := a.firstRepairable(need.Shortfall(done) &^ (sent | done)); next >= 0 {
				send(next)
			}
		case <-ctx.Done():
			for i := range open.All() {
				a.results[i].err = ctx.Err()
			}
			return a.repairError(need, done, ctx.Err())
		}
	}
	return nil
}

// repairHedgeDelay returns how long a read repair may take before one more owner is written to: 100
// ms plus the time to transfer size bytes, but at most a quarter of the remaining time.
func repairHedgeDelay(ctx context.Context, size int) time.Duration {
	delay := 100*time.Millisecond + transferTime(int64(size))
	if deadline, ok := ctx.Deadline(); ok {
		delay = min(delay, time.Until(deadline)/4)
	}
	return delay
}

// firstRepairable returns the best replica in a set that accepts repairs, or -1 if there is none.
// That includes replicas that cannot serve reads.
func (a *readAttempt) firstRepairable(among tally.Set) int {
	now := time.Now()
	for _, i := range a.ranking.order[:a.ranking.n] {
		if among.Has(int(i)) && a.c.checkUsable(&a.target, a.target.replicas[i], now, replica.ForRepair) == nil {
			return int(i)
		}
	}
	return -1
}

func (a *readAttempt) repairError(need tally.RequiredQuorums, done tally.Set, ctxErr error) *request.Error {
	short := a.target.shortfall(need, done)
	failed := a.c.failedReplicas(&a.target, a.results, done, nil)
	return a.newError(api.CodeQuorumTimeout, ctxErr, failed, short.explain("read repair", failed))
}

// syncsRepairs reports whether repaired replicas must have the object on disk. A restore reads at the level
// each, and does not write what it finds, such as the result of its own interrupted attempt.
func (a *readAttempt) syncsRepairs() bool {
	return a.target.bucket.DW != request.None || a.options.R == request.EachQuorum
}
