package quorum

import (
	"context"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
)

// A leader usually builds on a version that only it has, and one majority then commits both. But the other replicas
// never see the first, so they cannot record it. In a bucket with history, a register therefore changes only once its
// last change is on a majority:
//
//   - The accept phases that create versions of a key run one at a time, each until a majority has its version.
//   - A leader gives up its ballot after one that falls short, so every version under its current ballot is chosen.
//   - It writes back a version from an earlier ballot, or from before the history, before it changes it, unless a
//     majority has reported that change.

func (p *proposer) keepsHistory() bool { return p.target.bucket.KeepHistory != 0 }

// acceptInOrder is accept for a bucket with history.
func (p *proposer) acceptInOrder(ctx context.Context) (api.Receipt, *request.Error) {
	l := p.c.linearizable
	group := p.target.replicaGroup()
	promise := p.proposals.Promise
	unlock, e := p.lockAccepts(ctx)
	if e != nil {
		return api.Receipt{}, e
	}
	p.unlockAccepts = unlock
	if !l.ballots.isCurrent(group, promise) {
		unlock()
		e := request.Reject(api.CodeQuorumUnavailable, "the previous write of this key has not reached a majority: nothing was written")
		e.Retry = request.RetryWithNewBallot
		return api.Receipt{}, e
	}

	p.proposals.HistorySince = p.c.config.Buckets.Histories()[p.key.Bucket].Since + replicaClockTolerance
	receipt, e := p.accept(ctx)
	for e == nil && p.proposals.IsWriteBack() {
		p.proposals.OnMajority = p.proposals.WriteBack
		receipt, e = p.accept(ctx)
	}

	finish := func(isChosen bool) {
		if !isChosen {
			l.ballots.retire(group, promise)
		}
		unlock()
	}
	round := p.lastRound
	switch {
	case e != nil && e.Outcome == api.NotApplied:
		unlock()
	case p.abandoned || round.localErr != nil:
		finish(false)
	case round.tally.Verdict() == tally.Pending:
		p.c.tasks.run(func() { finish(round.awaitLateVotes()) })
	default:
		finish(round.tally.Verdict() == tally.Won)
	}
	return receipt, e
}

// lockAccepts waits until no other accept phase of the key is open. Of the writes that queue for it, only the first
// waits here. The others fail as if the key were locked, and so join that queue, which has limits and leases.
func (p *proposer) lockAccepts(ctx context.Context) (unlock func(), _ *request.Error) {
	if !p.skipsQueue() {
		waitUntil := time.Now()
		if p.waiter != nil && p.waiter.isWaiting() {
			waitUntil = p.options.register.waitUntil
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, waitUntil)
		defer cancel()
	}
	unlock, ok := p.c.linearizable.accepts.lock(ctx, p.key)
	if !ok {
		return nil, request.ContentionError(p.key)
	}
	return sync.OnceFunc(unlock), nil
}

// awaitLateVotes reports whether a round that its request has left reaches a quorum before its messages time out.
func (f *fanOut) awaitLateVotes() bool {
	timeout := f.c.startTimer(time.Until(f.deadline))
	defer f.c.stopTimer(timeout)
	for f.tally.Verdict() == tally.Pending {
		select {
		case reply := <-f.replies:
			f.recordReply(reply)
		case <-timeout.C:
			return false
		}
	}
	return f.tally.Verdict() == tally.Won
}

// keyLocks has a mutex for each key. The zero value is ready to use. It is safe for concurrent use.
type keyLocks struct {
	mu    sync.Mutex
	locks map[ring.Key]*keyLock // only those that are held
}

type keyLock struct {
	held  chan struct{} // has an element while the lock is held, and serves waiters in order
	users int           // the holder and the waiters; guarded by keyLocks.mu
}

// lock locks a key. It fails only if it has to wait, and ctx ends.
func (k *keyLocks) lock(ctx context.Context, key ring.Key) (unlock func(), ok bool) {
	lock := k.addUsers(key, 1)
	unlock = func() {
		<-lock.held
		k.addUsers(key, -1)
	}
	select {
	case lock.held <- struct{}{}:
		return unlock, true
	default:
	}
	select {
	case lock.held <- struct{}{}:
		return unlock, true
	case <-ctx.Done():
		k.addUsers(key, -1)
		return nil, false
	}
}

// addUsers changes the number of a lock's users. The lock exists while it has any.
func (k *keyLocks) addUsers(key ring.Key, count int) *keyLock {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.locks == nil {
		k.locks = map[ring.Key]*keyLock{}
	}
	lock := k.locks[key]
	if lock == nil {
		lock = &keyLock{held: make(chan struct{}, 1)}
		k.locks[key] = lock
	}
	lock.users += count
	if lock.users == 0 {
		delete(k.locks, key)
	}
	return lock
}
