package quorum

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/storage/vclock"
)

// fanOut is one round of a write: the local store creates an object, and the coordinator sends it
// to all other replicas and counts their replies.
//
// The disk may stall, so the store is called on another goroutine, which also sends the object. The
// fanOut belongs to that goroutine until state is stateSent, and from then on to the request.
type fanOut struct {
	c      *Coordinator
	target *target

	// state is one of the constants below.
	state atomic.Int32

	// sending is held while the object is being sent, because replies may arrive before that is done.
	sending sync.Mutex

	// cohort registers the write with the replica.WriteGate while the store creates the object, so that
	// a ring change can wait for the writes that began under an older ring version.
	cohort *replica.Cohort

	// storeStarted means that the store called the updateFunc while the request was still waiting.
	storeStarted bool

	// object is the encoded result of the local update. If there is none, localErr says why.
	object   []byte
	localErr *request.Error

	sentAt         time.Time
	clientDeadline time.Time // when the client stops waiting
	deadline       time.Time // when the replica writes time out, which may be later

	tally   tally.Write
	results []replicaResult // one per replica
	replies chan writeReply // has room for one reply per replica, and a wake-up

	// fallbacks is nil unless the quorum is sloppy.
	fallbacks *fallbackCandidates

	// needHint holds the replicas that are down, have no fallback, and have not been given a hint
	// yet.
	needHint tally.Set

	// hadMore holds the replicas of the quorum that have, or may have had, versions that object lacks.
	hadMore tally.Set

	// refusedAsStale means that a replica of the quorum refused the write as stale: it has promised a
	// higher ballot, or it has a different ring version.
	refusedAsStale bool

	// endsIfPreempted is set for Paxos proposals, which retry at once instead of waiting for a
	// quorum.
	endsIfPreempted bool

	dropsLargeVersion bool // see write

	// forwarder, unless empty, is the owner that adds the last vote itself, when it gets the response.
	forwarder tally.Set

	// omitted is forwarder if it gets the object only with the response, and otherwise empty.
	omitted tally.Set
}

// The states of a fanOut. The request and the store's goroutine race for the transitions out of
// stateQueued, which decides whether a timed-out write is api.NotApplied.
const (
	stateQueued    int32 = iota // waiting for the store, which has not changed anything
	stateWriting                // the store has called the updateFunc, and may be writing its result
	stateSent                   // the object was sent, or there is none
	stateAbandoned              // the request no longer waits
)

// wakeUp is the index of a pseudo-reply that only makes the request check the fanOut again.
const wakeUp = -1

// errRingChanged aborts an update that would create a version under an old ring.
var errRingChanged = errors.New("the ring has changed")

// updateFunc creates the new object of a key from the stored one. See replica.Local.Overwrite.
type updateFunc = func(stored vclock.Object, timestampFloor uint64) (vclock.Object, error)

// roundResult is the result of a round that has reached its quorum, or lacks only fanOut.forwarder.
type roundResult struct {
	receipt api.Receipt
	hadMore tally.Set // see fanOut; the indexes are those of write.target

	// votes, unless empty, are the durable replicas of a round whose object the forwarder still has to store.
	votes tally.Set
}

// initFanOut initializes a zero fanOut for the current target.
func (w *write) initFanOut(f *fanOut) {
	t := w.target
	f.c = w.c
	f.target = t
	f.tally = tally.Write{RequiredQuorums: t.need, Sloppy: t.sloppy}
	f.results = make([]replicaResult, len(t.replicas))
	f.replies = make(chan writeReply, len(t.replicas)+1)
	f.endsIfPreempted = w.version.Proposals != nil
	f.dropsLargeVersion = w.dropsLargeVersion
}

// beginUpdate enters the write gate (see replica.WriteGate) and initializes f. It returns fn
// wrapped in the checks that the store must make under the key's lock: that the request still
// waits, and that the ring has not changed.
//
// A node that is no longer an owner may have dropped the key since the write began. A version
// created after that would cover more of this node's dots than the write replaces, and the owners
// would discard those versions.
func (w *write) beginUpdate(f *fanOut, fn updateFunc) (updateFunc, *request.Error) {
	ringVersion := w.target.layout.Version()
	cohort := w.c.gate.Enter(ringVersion)
	if cohort == nil {
		return nil, w.translateLocalError(errRingChanged)
	}
	w.initFanOut(f)
	f.cohort = cohort

	return func(stored vclock.Object, timestampFloor uint64) (vclock.Object, error) {
		f.storeStarted = f.state.CompareAndSwap(stateQueued, stateWriting)
		if !f.storeStarted {
			return vclock.Object{}, errNoResponse
		}
		layout := w.c.config.Membership.Layout()
		sameRing := layout != nil && layout.Version() == ringVersion
		if !sameRing || !w.c.config.Buckets.AllowsWrite(layout, w.key.Bucket, &w.target.bucket) {
			return vclock.Object{}, errRingChanged
		}
		return fn(stored, timestampFloor)
	}, nil
}

// replicateUpdate runs on the store's goroutine with the result of the update. It leaves the
// gate, and sends the object or reports the error. In a batch, the messages are collected in out.
func (w *write) replicateUpdate(ctx context.Context, f *fanOut, object []byte, err error, out *writeBatcher) {
	// The store may have failed without calling the updateFunc.
	if !f.storeStarted && !f.state.CompareAndSwap(stateQueued, stateWriting) {
		return // the request has canceled the round, and has left the write gate
	}
	f.cohort.Leave()
	if err != nil {
		f.localErr = w.translateLocalError(err)
	}
	abandoned := f.send(ctx, object, out)
	if abandoned {
		w.release()
	}
}

// resend starts a round that sends an existing object, without a local update.
func (w *write) resend(ctx context.Context, object []byte) *fanOut {
	f := new(fanOut)
	w.initFanOut(f)
	f.send(ctx, object, nil)
	return f
}

// awaitQuorum waits until a quorum holds the object of a round. If the replicas have a newer
// ring, it sends the same object to the replicas under that ring. That is safe, because merging is
// idempotent.
func (w *write) awaitQuorum(ctx context.Context, f *fanOut) (roundResult, *request.Error) {
	var localErr *request.Error
	isRetry := false
	w.c.retryUnderNewRing(ctx, func() ringConflict {
		if isRetry {
			if w.relocateReplicas() != nil {
				return ringConflict{}
			}
			f = w.resend(ctx, w.object)
		}
		isRetry = true

		localErr = w.awaitReplies(ctx, f)
		if localErr != nil {
			return ringConflict{}
		}
		f.drainReplies()
		f.storeHints(ctx)
		w.object = f.object
		if f.tally.Verdict() == tally.Won || f.isPreemptedProposal() || f.lacksOnlyForwarder() || ctx.Err() != nil {
			return ringConflict{}
		}
		return f.ringConflict()
	})

	switch {
	case localErr != nil:
		return roundResult{}, localErr
	case f.tally.Verdict() == tally.Won && f.omitted == 0:
		return roundResult{receipt: f.receipt(w.options.FullReceipt), hadMore: f.hadMore}, nil
	case f.lacksOnlyForwarder():
		return roundResult{receipt: f.receipt(false), votes: f.tally.Durable}, nil
	case f.isPreemptedProposal() && ctx.Err() == nil:
		e := f.quorumError(nil)
		e.Retry = request.RetryWithNewBallot
		return roundResult{}, e
	}
	return roundResult{}, f.quorumError(ctx.Err())
}

// ringConflict reports whether a replica of the quorum has refused the round as stale.
func (f *fanOut) ringConflict() ringConflict {
	return f.target.ringConflict(f.results, f.tally.CountedReplicas()&^f.tally.Acked)
}

// awaitReplies records replies until the round is decided, ctx ends, or the round should be repeated
// under a newer ring. It returns an error only if the local update failed, or did not finish in time.
func (w *write) awaitReplies(ctx context.Context, f *fanOut) *request.Error {
	deadline, _ := ctx.Deadline()
	halfTime := w.c.startTimer(time.Until(deadline) / 2)
	defer w.c.stopTimer(halfTime)

	var ringCheck <-chan time.Time
	for !f.isDecided() {
		select {
		case reply := <-f.replies:
			f.sending.Lock() // waits until send has finished
			f.recordReply(reply)
			f.sending.Unlock()
			if f.needHint != 0 {
				f.storeHints(ctx)
			}
			if f.refusedAsStale {
				ringCheck = f.ringConflict().nextRingCheck()
			}

		case <-ringCheck:
			if w.c.hasRingAfter(f.target.layout.Version()) {
				return nil
			}
			ringCheck = f.ringConflict().nextRingCheck()

		case <-halfTime.C:
			// If the store has not even started, leave the other half of the time to another owner.
			canForward := f == &w.firstRound && w.c.hasOtherCoordinator(w.target, time.Now())
			if canForward && w.cancelIfQueued(f) {
				e := w.diskStalledError(api.NotApplied, nil, "nothing was written")
				e.Retry = request.RetryOnOtherOwner
				return e
			}

		case <-ctx.Done():
			if w.cancelIfQueued(f) {
				return w.diskStalledError(api.NotApplied, ctx.Err(), "nothing was written")
			}
			w.abandoned = f.state.CompareAndSwap(stateWriting, stateAbandoned)
			if w.abandoned {
				return w.diskStalledError(api.Unknown, ctx.Err(), "the write may still be applied")
			}
			return f.localErr
		}
	}
	return f.localErr
}

// isDecided reports whether further replies cannot change the result of the round.
func (f *fanOut) isDecided() bool {
	if f.state.Load() != stateSent {
		return false
	}
	return f.localErr != nil || f.tally.Verdict() != tally.Pending || f.isPreemptedProposal() || f.lacksOnlyForwarder()
}

// lacksOnlyForwarder reports whether there is a forwarder, and the round has a quorum with its vote.
func (f *fanOut) lacksOnlyForwarder() bool {
	return f.forwarder&^f.tally.Failed != 0 && f.tally.Shortfall(f.tally.Durable|f.forwarder) == 0
}

func (f *fanOut) isPreemptedProposal() bool { return f.endsIfPreempted && f.refusedAsStale }

// cancelIfQueued cancels a round that the store has not started, and reports whether it did. The
// store then never applies the write.
func (w *write) cancelIfQueued(f *fanOut) bool {
	if !f.state.CompareAndSwap(stateQueued, stateAbandoned) {
		return false
	}
	w.version.Value.Bytes = nil // the stalled goroutine must not retain them
	f.cohort.Leave()
	return true
}

// send sends the object to every other replica and, if dw requires it, syncs the local store at the
// same time. In a batch, the messages are collected in out. send reports whether the request has
// already stopped waiting.
func (f *fanOut) send(ctx context.Context, object []byte, out *writeBatcher) (abandoned bool) {
	f.sending.Lock()
	f.object = object
	f.sentAt = time.Now()
	f.clientDeadline, _ = ctx.Deadline()
	f.deadline = f.sentAt.Add(backgroundTimeout)
	if f.clientDeadline.After(f.deadline) {
		f.deadline = f.clientDeadline
	}
	if f.target.sloppy {
		f.fallbacks = f.c.newFallbackCandidates(f.target)
	}
	for i := range f.results {
		f.results[i].sentAt = f.sentAt
	}
	if f.localErr == nil {
		f.sendToReplicas(out)
	}

	mustWakeUp := f.localErr != nil || f.needHint != 0 || f.tally.Verdict() != tally.Pending
	abandoned = f.state.Swap(stateSent) == stateAbandoned // from here on, f belongs to the request
	f.sending.Unlock()
	if mustWakeUp {
		f.replies <- writeReply{index: wakeUp}
	}
	return abandoned
}

// sendToReplicas is the part of send that counts the local replica and contacts the others.
func (f *fanOut) sendToReplicas(out *writeBatcher) {
	t := f.target
	durable := t.need.Owners.NeedDurable > 0
	switch {
	case t.self >= 0 && durable:
		f.tally.RecordAckPendingSync(t.self)
	case t.self >= 0:
		f.tally.RecordAck(t.self, false)
	}

	// Replicas with protocol 12 may refuse a small write to a large object, unless it is a repair. Those are sent directly.
	asRepair := f.dropsLargeVersion && len(f.object) < message.SmallObject
	var deliveries []*delivery
	if !asRepair {
		deliveries = f.planDeliveries(out)
	}
	ctx := context.Context(deadlineContext{f.deadline}) // converted once, which saves allocations
	for i := range t.replicas {
		if i == t.self || f.omitted.Has(i) {
			continue
		}
		// A pending owner that is still receiving data need not sync. It syncs everything before any
		// quorum depends on it.
		write := replicaWrite{index: i, object: f.object, sync: durable && t.readableReplicas().Has(i), repair: asRepair}
		if deliveries != nil {
			write.delivery = deliveries[i]
		}
		var err error
		if out != nil {
			err = out.add(f, write)
		} else {
			err = f.c.sendWrite(ctx, t, write, f.sentAt, f.replies)
		}
		if err != nil {
			// Recorded at once, because a replica that is down needs a fallback or a hint.
			f.recordReply(writeReply{index: i, synced: write.sync, replicaResult: replicaResult{err: err}})
		}
	}

	if t.self >= 0 && durable {
		replies := f.replies
		sentAt := f.sentAt
		f.c.syncLocal(t.key, func(err error) {
			replies <- writeReply{index: t.self, synced: true, replicaResult: replicaResult{err: err, took: time.Since(sentAt)}}
		})
	}
}

// recordReply counts a reply. If an owner is down and a fallback replica is asked in its place,
// another reply follows for the same index.
func (f *fanOut) recordReply(reply writeReply) {
	i := reply.index
	if i == wakeUp {
		return
	}
	if reply.fallback == "" && isDown(reply.err) {
		if f.sendToFallback(reply) {
			return
		}
		f.needHint |= 1 << i
	}

	reply.sentAt = f.sentAt
	f.results[i] = reply.replicaResult
	if f.tally.CountedReplicas().Has(i) {
		if reply.more {
			f.hadMore |= 1 << i
		}
		f.refusedAsStale = f.refusedAsStale || message.OutcomeOf(reply.err) == health.Stale
	}
	if reply.err != nil {
		f.tally.RecordFailure(i)
		return
	}
	f.tally.RecordAck(i, reply.synced)
	if reply.fallback != "" {
		f.tally.Fallbacks |= 1 << i
	}
}

// drainReplies records the replies that have already arrived, so that the receipt includes them.
func (f *fanOut) drainReplies() {
	for {
		select {
		case reply := <-f.replies:
			f.recordReply(reply)
		default:
			return
		}
	}
}

// storeHints stores a hint for each replica that is known to be down. A replica whose failure
// becomes known only after the request has returned is left to anti-entropy.
func (f *fanOut) storeHints(ctx context.Context) {
	t := f.target
	for i := range f.needHint.All() {
		// A pending owner that is still receiving data gets the write through that transfer.
		if t.self >= 0 && t.readableReplicas().Has(i) {
			f.c.storeHint(ctx, t.replicas[i], t.key)
		}
	}
	f.needHint = 0
}
