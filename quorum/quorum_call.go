package quorum

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/tally"
)

// errNoQuorum is returned by quorumCall.collectReplies if too many replicas have failed, or if one has
// refused the ring version and this node has since learned a newer one.
var errNoQuorum = errors.New("too few replicas responded")

// quorumCall asks the replicas of one replica group until enough have responded. It replaces a
// replica that fails with the next one in the ranking, and sends a hedged request if a replica is
// slow (Dean and Barroso, "The Tail at Scale", 2013).
//
// It decides only whom to ask and when. Its user sends the requests, interprets the replies, and
// reports the progress. It is not safe for concurrent use.
type quorumCall[Reply any] struct {
	c      *Coordinator
	target target

	// op is the name of the peer.Op, under which latencies are recorded.
	op string

	// ranking holds the replicas that may be asked. If it is empty, only the replicas that the user
	// has asked itself take part.
	ranking ranking

	// results has one entry per replica. The user must set sentAt when it sends a request.
	results []replicaResult

	// replies must have room for every reply that can arrive, even after the call has ended.
	replies chan Reply

	// scansRange means that the requests read a range of keys. That is expensive, so hedging is more
	// conservative than for a single key.
	scansRange bool

	start      time.Time
	hedgeTimer *time.Timer // nil until it is needed

	// hedgeIsImminent means that hedgeTimer fires within maxCancelDelay, and before the deadline.
	hedgeIsImminent bool
}

// quorumProgress is the state of a quorumCall, as its user sees it.
type quorumProgress struct {
	// verdict is tally.Won to end the call, tally.Lost if it cannot succeed, and otherwise
	// tally.Pending.
	verdict tally.Verdict

	asked tally.Set // a request was sent to these
	open  tally.Set // a reply from these is outstanding

	// needRequests holds the members of each quorum that cannot be reached even if all open replies
	// arrive.
	needRequests tally.Set

	// needResponses holds the members of each quorum that has not been reached yet.
	needResponses tally.Set
}

// collectReplies calls send for each further replica to ask, and record for each reply, until check
// reports a verdict. It returns nil, errNoQuorum, or the error of ctx. The caller may have sent
// requests before, and must call releaseTimer afterwards.
func (q *quorumCall[Reply]) collectReplies(ctx context.Context, check func() quorumProgress, send func(i int), record func(Reply)) error {
	for {
		p := q.sendReplacements(check, send)
		if p.verdict == tally.Won {
			return nil
		}
		if p.verdict == tally.Lost || p.open == 0 {
			return errNoQuorum
		}
		if err := q.awaitReplyOrHedge(ctx, p, send, record); err != nil {
			return err
		}
	}
}

// sendReplacements asks replicas until check reports a verdict, or no other one is needed and left. It returns
// the last result of check.
func (q *quorumCall[Reply]) sendReplacements(check func() quorumProgress, send func(i int)) quorumProgress {
	for {
		p := check()
		if p.verdict == tally.Won || p.verdict == tally.Lost {
			return p
		}
		next := q.replacementReplica(p)
		if next < 0 {
			return p
		}
		send(next)
	}
}

// replacementReplica returns the replica that must be asked because too few were asked or some have
// failed. It returns -1 if none is needed, or none is left.
func (q *quorumCall[Reply]) replacementReplica(p quorumProgress) int {
	return q.ranking.firstUsable(p.needRequests &^ p.asked)
}

// nextReplica returns the next replica to ask, or -1 if there is none. If no replacement is needed,
// it prefers a replica whose quorum has not been reached yet, and otherwise takes any.
func (q *quorumCall[Reply]) nextReplica(p quorumProgress) int {
	if p.needRequests != 0 {
		return q.replacementReplica(p)
	}
	if i := q.ranking.firstUsable(p.needResponses &^ p.asked); i >= 0 {
		return i
	}
	if q.scansRange {
		return -1
	}
	return q.ranking.firstUsable(^p.asked)
}

// awaitReplyOrHedge waits for one event: it records a reply, or sends a hedged request, or returns
// errNoQuorum or the error of ctx. It meets the deadline of ctx, but may notice a cancellation
// maxCancelDelay late.
func (q *quorumCall[Reply]) awaitReplyOrHedge(ctx context.Context, p quorumProgress, send func(i int), record func(Reply)) error {
	select {
	case reply := <-q.replies: // it has arrived already, which saves the timers
		record(reply)
		return nil
	default:
	}

	var overdue <-chan time.Time
	next := q.nextReplica(p)
	if next >= 0 {
		if q.hedgeTimer == nil {
			q.startHedgeTimer(ctx, q.hedgeDelay(p, next))
		}
		overdue = q.hedgeTimer.C
	}

	// Most calls end before their hedge timer fires. Waiting for ctx as well would cost them a second
	// timer; see package deadline.
	var ended <-chan struct{}
	if overdue == nil || !q.hedgeIsImminent {
		ended = ctx.Done()
	}

	select {
	case reply := <-q.replies:
		record(reply)
	case <-overdue:
		q.hedgeIsImminent = false
		if err := ctx.Err(); err != nil {
			return err
		}
		if q.shouldHedge(p, next) {
			send(next)
		}
	case <-q.nextRingCheck():
		if q.c.hasRingAfter(q.target.layout.Version()) {
			return errNoQuorum // the caller finds the ring conflict in the results, and starts over
		}
	case <-ended:
		return ctx.Err()
	}
	return nil
}

// nextRingCheck is ringConflict.nextRingCheck for the replies so far.
func (q *quorumCall[Reply]) nextRingCheck() <-chan time.Time {
	return q.target.ringConflict(q.results, q.target.allReplicas()).nextRingCheck()
}

// maxCancelDelay is how long a call may keep waiting for replicas after it was canceled.
const maxCancelDelay = 20 * time.Millisecond

func (q *quorumCall[Reply]) startHedgeTimer(ctx context.Context, delay time.Duration) {
	q.hedgeTimer = q.c.startTimer(delay)
	deadline, hasDeadline := ctx.Deadline()
	firesBeforeDeadline := !hasDeadline || delay < time.Until(deadline)
	q.hedgeIsImminent = delay <= maxCancelDelay && firesBeforeDeadline && ctx.Err() == nil
}

// hedgeDelay returns how long to wait before asking the replica next.
func (q *quorumCall[Reply]) hedgeDelay(p quorumProgress, next int) time.Duration {
	if q.scansRange {
		return scanLatencyFactor * q.expectedLatency(p, next)
	}
	return q.expectedLatency(p, next)
}

// A range scan takes about scanLatencyFactor times as long as a read of at least minScanLatency.
const (
	scanLatencyFactor = 4
	minScanLatency    = 3 * time.Millisecond
)

// expectedLatency returns the read latency on which hedging is based. A read of one key is hedged as
// soon as the replica next would usually have responded. A range scan is hedged only when even the
// slowest replica that was asked is overdue, which may be in another region.
func (q *quorumCall[Reply]) expectedLatency(p quorumProgress, next int) time.Duration {
	if !q.scansRange {
		return q.readLatency(next)
	}
	slowest := minScanLatency
	for i := range p.open.All() {
		slowest = max(slowest, q.readLatency(i))
	}
	return slowest
}

// readLatency returns the time within which a replica usually responds to a read.
func (q *quorumCall[Reply]) readLatency(i int) time.Duration {
	return q.c.health.Of(q.target.replicas[i]).HedgeDelay()
}

// shouldHedge is called when the replica next would have responded by now. It reports whether to
// ask that replica, and restarts the timer.
//
// A hedged request needs budget, and never goes to a replica that is known to be catching up. Once the
// open replicas have been silent for so long that they count as failed, the request is a replacement,
// and neither rule applies.
func (q *quorumCall[Reply]) shouldHedge(p quorumProgress, next int) bool {
	now := time.Now()
	for i := range p.open.All() {
		result := &q.results[i]
		node := cmp.Or(result.fallback, q.target.replicas[i])
		q.c.health.Of(node).RecordSlow(now, q.op, now.Sub(result.sentAt))
	}

	untilFailed := health.ReadFailureTimeout(q.expectedLatency(p, next)) - now.Sub(q.start)
	if untilFailed > 0 {
		if q.ranking.freshness[next] != message.CaughtUp || !q.c.hedges.TrySpend() {
			q.hedgeTimer.Reset(untilFailed)
			return false
		}
		q.c.config.Observer.Event(EventHedge, 1)
	}

	p.asked |= 1 << next
	p.open |= 1 << next
	if following := q.nextReplica(p); following >= 0 {
		q.hedgeTimer.Reset(q.hedgeDelay(p, following))
	}
	return true
}

// releaseTimer releases the timer.
func (q *quorumCall[Reply]) releaseTimer() {
	if q.hedgeTimer != nil {
		q.c.stopTimer(q.hedgeTimer)
		q.hedgeTimer = nil
	}
}
