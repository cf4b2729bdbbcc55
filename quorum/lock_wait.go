package quorum

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
)

// Requests for a locked key wait on its leader, the oldest first. An older transaction aborts a younger
// holder, so there are no deadlocks ("wound-wait": Rosenkrantz, Stearns and Lewis, "System Level
// Concurrency Control for Distributed Database Systems", 1978). Nothing in this file affects safety.

const (
	// lockPollInterval is how often the first waiter checks whether the holder has been decided.
	lockPollInterval = 100 * time.Millisecond

	// resolveAgainAfter is when a second attempt to resolve a lock starts beside one that hangs. The slot's
	// leader is often the coordinator that has just failed, and by then probeLeader has found that out.
	resolveAgainAfter = 2*slowLeaderDelay + lockPollInterval
)

// LockWaiters returns the number of requests that are waiting on this node for locked keys.
func (c *Coordinator) LockWaiters() int { return int(c.lockQueues.count.Load()) }

// proposeWhenUnlocked is runPaxosRound, but waits while the key is locked or older requests wait for it.
func (p *proposer) proposeWhenUnlocked(ctx context.Context) (api.Receipt, *request.Error) {
	// The queue may be waiting for a release, or for the end of a turn.
	skipsQueue := p.options.releasesKey() || p.c.turns.isActive(p.options.Turn)
	if skipsQueue || p.c.lockQueues.first(p.key) == nil {
		receipt, holder, e := p.tryPropose(ctx)
		if holder == nil {
			return receipt, e
		}
	}
	p.yieldTurn()
	return p.waitAndPropose(ctx)
}

// tryPropose performs one Paxos round. If that fails because the key is locked, it also returns the lock.
func (p *proposer) tryPropose(ctx context.Context) (api.Receipt, *register.Lock, *request.Error) {
	if p.leaveTurnQueue == nil {
		p.leaveTurnQueue = p.c.turns.admit(ctx, p.key, &p.options)
	}
	if p.options.locksKey() {
		step := *p.options.step
		p.c.lockClock.observe(step.Lock.Began)
		step.Lock.Since = p.c.lockClock.now()
		p.version.Step = &step
	}

	receipt, e := p.runPaxosRound(ctx)
	if e == nil {
		return receipt, nil, nil
	}
	if locked, ok := errors.AsType[*register.LockedError](e.Err); ok {
		return receipt, &locked.Holder, e
	}
	return receipt, nil, e
}

// yieldTurn gives up the write's place in turnQueues until its next round. Otherwise it could keep an older
// transaction from reaching the key and aborting the holder.
func (p *proposer) yieldTurn() {
	if p.leaveTurnQueue != nil {
		p.leaveTurnQueue()
		p.leaveTurnQueue = nil
	}
}

// waitAndPropose joins the queue of the key, and proposes once the write is first and the key is unlocked.
func (p *proposer) waitAndPropose(ctx context.Context) (api.Receipt, *request.Error) {
	queues := p.c.lockQueues
	waiter := p.newLockWaiter(ctx)
	if e := queues.join(waiter); e != nil {
		return api.Receipt{}, e
	}
	defer queues.leave(waiter)
	p.waiter = waiter
	p.c.config.Observer.Event(EventLockWait, 1)

	// Respond before the sender gives up, or it would take this leader for dead.
	deadline, _ := ctx.Deadline()
	waiting, cancel := context.WithTimeout(ctx, time.Until(deadline)*4/5)
	defer cancel()
	resolver := lockResolver{c: p.c, key: p.key}
	for waiting.Err() == nil && !p.c.tasks.closed.Load() {
		if queues.first(p.key) == waiter {
			if p.relocateReplicas() != nil || !p.mayLead() {
				e := request.Reject(api.CodeQuorumUnavailable, "the leader of this key has changed while it was locked: nothing was written")
				e.Retry = request.RetryWithNewBallot // run then steps down
				return api.Receipt{}, e
			}
			receipt, holder, e := p.tryPropose(ctx)
			if holder == nil {
				return receipt, e
			}
			p.yieldTurn()
			resolver.resolveIfDue(holder)
		}
		waiter.wake.Wait(waiting, lockPollInterval)
	}

	e := request.ContentionError()
	if p.c.tasks.closed.Load() {
		e.Retry = request.RetryOnOtherOwner
	}
	return api.Receipt{}, e
}

func (p *proposer) newLockWaiter(ctx context.Context) *lockWaiter {
	waiter := &lockWaiter{key: p.key, user: request.UserOf(ctx), size: len(p.version.Value.Bytes), wake: pacing.NewSignal()}
	if p.options.locksKey() {
		waiter.priority = p.options.step.Lock
		p.c.lockClock.observe(waiter.priority.Began)
	} else {
		waiter.priority.Began = p.c.lockClock.now()
	}
	return waiter
}

// admitNextWaiter is called once the write has created its version, on which the next one can build.
func (p *proposer) admitNextWaiter() {
	if p.waiter != nil {
		p.c.lockQueues.leave(p.waiter)
		return
	}
	if next := p.c.lockQueues.first(p.key); next != nil {
		next.wake.Notify()
	}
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
	c.lockClock.observe(holder.Since)
	age := time.Duration(c.lockClock.now() - holder.Since)
	abort := age >= holder.Patience || c.lockQueues.hasOlderTransaction(r.key, holder)
	if !abort && age < lockPollInterval {
		return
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
