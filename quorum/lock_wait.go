package quorum

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/redact"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// Requests for a locked key wait on its leader, the oldest first. An older transaction aborts a younger
// holder, so there are no deadlocks ("wound-wait": Rosenkrantz, Stearns and Lewis, "System Level
// Concurrency Control for Distributed Database Systems", 1978). Reads wait only for the current holder.

const (
	// lockPollInterval is how often the first waiter checks whether the holder has been decided.
	lockPollInterval = 100 * time.Millisecond

	// resolveAgainAfter is when a second attempt to resolve a lock starts beside one that hangs. The slot's
	// leader is often the coordinator that has just failed, and by then probeLeader has found that out.
	resolveAgainAfter = 2*slowLeaderDelay + lockPollInterval

	// busyKeyLogInterval is the shortest time between two warnings about busy keys.
	busyKeyLogInterval = 10 * time.Second

	// minLoggedWaiters keeps out of the log the keys that are held only while their transaction waits for a busy one.
	minLoggedWaiters = 4
)

// WaitLimit returns when a request that begins now stops waiting for busy keys: after two thirds of its
// time. If it got a key at the last moment, it would fail anyway, and would have delayed all others. In an
// overloaded queue, that would happen to every request.
//
// Its time ends with the deadline that ctx must have, or with startBy, if that is set and earlier.
// startBy is by the clock of this machine; see deadline.ToLocal.
func WaitLimit(ctx context.Context, startBy time.Time) time.Time {
	deadline, _ := ctx.Deadline()
	timeLeft := time.Until(deadline)
	if !startBy.IsZero() {
		timeLeft = min(timeLeft, time.Until(startBy))
	}
	return time.Now().Add(timeLeft - timeLeft/3)
}

// LockWaiters returns the number of requests that are waiting on this node for locked keys.
func (l *Linearizable) LockWaiters() int { return int(l.lockQueues.waiters.Load()) }

// proposeWhenUnlocked is runPaxosRound, but waits while the key is held or older requests wait for it.
func (p *proposer) proposeWhenUnlocked(ctx context.Context) (api.Receipt, *request.Error) {
	queues := p.c.linearizable.lockQueues
	if p.skipsQueue() || queues.countWriters(p.key) == 0 {
		receipt, e := p.tryPropose(ctx)
		if !isKeyBusy(e) {
			return receipt, e
		}
	}
	return p.waitAndPropose(ctx)
}

// skipsQueue reports whether the request goes before the writes that wait for its key.
func (p *proposer) skipsQueue() bool {
	turn := p.options.register.turn
	return !p.options.register.competesForKey() || turn != 0 && p.c.linearizable.lockQueues.activeTurn(p.key) == turn
}

// competesForKey is false for reads, and for releases and the barrier that ends a turn.
func (o *registerOptions) competesForKey() bool { return !o.barrier || o.locksKey() || o.beginsTurn }

func isKeyBusy(e *request.Error) bool { return e != nil && e.Code == api.CodeContention }

// tryPropose performs one Paxos round, and passes its result to the reads that were waiting.
func (p *proposer) tryPropose(ctx context.Context) (api.Receipt, *request.Error) {
	if p.options.register.locksKey() {
		step := *p.options.register.step
		p.c.linearizable.lockClock.observe(step.Lock.Began)
		step.Lock.Since = p.c.linearizable.lockClock.now()
		p.version.Step = &step
	}

	p.readers = nil
	receipt, e := p.runPaxosRound(ctx)
	if e != nil || len(p.readers) == 0 {
		return receipt, e
	}

	// These reads arrived before the version was proposed, so its acceptance proves what a barrier of their
	// own would. The first reader is answered last, because it wakes its successor.
	answer := &chosenVersion{object: p.object, receipt: receipt}
	answer.receipt.Replicas = nil
	for _, reader := range slices.Backward(p.readers) {
		reader.answer.Store(answer)
		reader.wake.Notify()
	}
	return receipt, nil
}

// createProposal is createVersion for a register. The store calls it for one write of a key at a time, so
// this is where the key passes from one request to the next.
func (p *proposer) createProposal(stored vclock.Object, timestampFloor uint64) (vclock.Object, error) {
	queues := p.c.linearizable.lockQueues
	if p.options.register.competesForKey() && !p.mayTakeKey() {
		return vclock.Object{}, request.ContentionError(p.key)
	}
	object, err := p.createVersion(stored, timestampFloor)
	if err != nil || p.proposals.IsWriteBack() {
		return object, err
	}
	if p.unlockAccepts != nil && counterOf(object) == counterOf(stored) {
		p.unlockAccepts() // reads and failed conditions create no version that the next write must wait for
	}

	switch {
	case p.options.register.beginsTurn:
		queues.beginTurn(p.key, p.options.register.turn)
	case p.options.register.turn != 0:
		queues.endTurn(p.key, p.options.register.turn)
	}
	// A read stays first until it is done, because its round answers the other reads too.
	if p.waiter != nil && !p.waiter.isRead {
		queues.leave(p.waiter)
	}
	if object.IsLocked() {
		return object, nil
	}
	readers := queues.announceUnlocked(p.key)
	if len(readers) > 0 && !version.NeedsLeader(object, p.c.config.Now()) { // its value may have expired
		p.readers = readers
	}
	return object, nil
}

// mayTakeKey is false during another request's turn, and for a lock or turn that nobody would release.
func (p *proposer) mayTakeKey() bool {
	if turn := p.c.linearizable.lockQueues.activeTurn(p.key); turn != 0 && turn != p.options.register.turn {
		return false
	}
	keepsKey := p.options.register.locksKey() || p.options.register.beginsTurn
	return !keepsKey || !p.isAbandoned()
}

// isAbandoned reports whether the node that sent the request has given it up, or has gone silent. A request
// that has not waited, or has no lease, counts as wanted.
func (p *proposer) isAbandoned() bool {
	return p.c.linearizable.grantedLeases.hasLapsed(p.options.register.leaseID, 0)
}

// waitAndPropose joins the queue of the key, and proposes once the write is first and the key is free.
func (p *proposer) waitAndPropose(ctx context.Context) (api.Receipt, *request.Error) {
	c := p.c
	waiter := p.newLockWaiter(ctx)
	p.memory.Release() // the holder of the key may need it
	if e := c.linearizable.lockQueues.join(waiter); e != nil {
		c.linearizable.logBusyKey(p.key, c.linearizable.lockQueues.countWriters(p.key))
		return api.Receipt{}, e
	}
	defer c.linearizable.lockQueues.leave(waiter)
	detach := c.linearizable.grantedLeases.attach(p.options.register.leaseID, waiter)
	defer detach()
	p.waiter = waiter
	c.config.Observer.Event(EventLockWait, 1)

	resolver := lockResolver{c: c, key: p.key}
	for ctx.Err() == nil && !p.isAbandoned() && !c.tasks.closed.Load() {
		if c.linearizable.lockQueues.isFirst(waiter) && waiter.answer.Load() == nil {
			if p.keepsHistory() && c.linearizable.lockQueues.isLikelyToHangUp(waiter) {
				break
			}
			receipt, e := p.tryProposeAgain(ctx)
			if !isKeyBusy(e) {
				return receipt, e
			}
			if locked, ok := errors.AsType[*register.LockedError](e.Err); ok {
				resolver.resolveIfDue(&locked.Holder)
			}
		}
		if answer := waiter.answer.Load(); answer != nil {
			return p.adoptAnswer(ctx, answer)
		}
		timeLeft := time.Until(p.options.register.waitUntil)
		if timeLeft <= 0 {
			c.linearizable.logBusyKey(p.key, c.linearizable.lockQueues.countWriters(p.key))
			break
		}
		waiter.wake.Wait(ctx, min(timeLeft, lockPollInterval))
	}

	if errors.Is(ctx.Err(), context.Canceled) || p.isAbandoned() {
		c.linearizable.lockQueues.recordHangUp(waiter)
	}
	e := request.ContentionError(p.key)
	if c.tasks.closed.Load() {
		e.Retry = request.RetryOnOtherOwner
	}
	return api.Receipt{}, e
}

// tryProposeAgain is tryPropose after a wait, during which the ring or the leader may have changed.
func (p *proposer) tryProposeAgain(ctx context.Context) (api.Receipt, *request.Error) {
	if p.relocateReplicas() != nil || !p.mayLead() {
		e := request.Reject(api.CodeQuorumUnavailable, "the leader of this key has changed while it was locked: nothing was written")
		e.Retry = request.RetryWithNewBallot // run then steps down
		return api.Receipt{}, e
	}
	return p.tryPropose(ctx)
}

// adoptAnswer completes a read with the result of another request's round.
func (p *proposer) adoptAnswer(ctx context.Context, answer *chosenVersion) (api.Receipt, *request.Error) {
	if err := p.memory.Grow(ctx, int64(len(answer.object))); err != nil { // for the response
		return api.Receipt{}, request.LimitError(err)
	}
	p.object = answer.object
	return answer.receipt, nil
}

func (p *proposer) newLockWaiter(ctx context.Context) *lockWaiter {
	waiter := &lockWaiter{
		key:    p.key,
		user:   request.UserOf(ctx),
		size:   len(p.version.Value.Bytes),
		isRead: !p.options.register.competesForKey(), // a release never waits
		since:  time.Now(),
		wake:   pacing.NewSignal(),
	}
	if p.options.register.locksKey() {
		waiter.priority = p.options.register.step.Lock
		p.c.linearizable.lockClock.observe(waiter.priority.Began)
	} else {
		waiter.priority.Began = p.c.linearizable.lockClock.now()
	}
	return waiter
}

// logBusyKey tells operators, who do not see the errors of applications, which key has caused one.
func (l *Linearizable) logBusyKey(key ring.Key, waiters int) {
	if waiters < minLoggedWaiters {
		return
	}
	now := time.Now().UnixNano()
	last := l.lastBusyKeyWarning.Load()
	isDue := now < last || now-last >= int64(busyKeyLogInterval)
	if !isDue || ring.IsHiddenBucket(key.Bucket) || !l.lastBusyKeyWarning.CompareAndSwap(last, now) {
		return
	}
	l.c.config.Logger.Warn("requests are waiting too long for a busy key", "bucket", ring.BucketName(key.Bucket), "key", redact.Key(key.Name), "waiters", waiters)
}

// lockResolver calls Config.ResolveLock for one waiter. The calls run in the background, so that the waiter
// can proceed as soon as the holder releases the key itself, and so that they outlast a short timeout.
type lockResolver struct {
	c   *Coordinator
	key ring.Key

	// These describe the latest call.
	holder    register.TxnID
	aborts    bool
	startedAt time.Time
	finished  *atomic.Bool
}

// resolveIfDue starts to resolve the key's lock, unless it is too early for that.
func (r *lockResolver) resolveIfDue(holder *register.Lock) {
	c := r.c
	c.linearizable.lockClock.observe(holder.Since)
	age := time.Duration(c.linearizable.lockClock.now() - holder.Since)
	abort := age >= holder.Patience || c.linearizable.lockQueues.hasOlderTransaction(r.key, holder)
	if !abort && age < lockPollInterval {
		return
	}
	lease := leaseOfAttempt(holder.Txn)
	abort = abort || c.linearizable.grantedLeases.hasLapsed(lease, age)
	if abort {
		c.linearizable.grantedLeases.revoke(lease)
	}
	isRepetition := holder.Txn == r.holder && abort == r.aborts
	if isRepetition && !r.finished.Load() && time.Since(r.startedAt) < resolveAgainAfter {
		return
	}

	finished := new(atomic.Bool)
	r.holder = holder.Txn
	r.aborts = abort
	r.startedAt = time.Now()
	r.finished = finished
	c.tasks.run(func() {
		c.config.ResolveLock(r.key, holder.Txn, abort)
		finished.Store(true)
	})
}

// lockClock provides the times in locks, in nanoseconds since 1970. It follows the fastest clock that it
// has seen. Otherwise the transactions of the node with that clock would always be the youngest. It never
// goes back, and ignores jumps of the wall clock. It is safe for concurrent use.
type lockClock struct {
	mu    sync.Mutex
	value uint64
	setAt time.Time // when it had that value
}

func (c *lockClock) now() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.value + uint64(time.Since(c.setAt))
}

// observe moves the clock forward to a time from another node, if that is later.
func (c *lockClock) observe(seen uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	c.value = max(seen, c.value+uint64(now.Sub(c.setAt)))
	c.setAt = now
}
