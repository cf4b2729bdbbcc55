package txn

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

const (
	// politeAttempts is how many attempts take a new start time. A retry that kept its priority would abort
	// the transactions that hold its keys now, which would then do the same. Later attempts do keep it, and
	// so eventually become the oldest.
	politeAttempts = 4

	// The range of register.Lock.Patience. It doubles after each attempt that took longer, or slow disks
	// could prevent all progress.
	minPatience = time.Second
	maxPatience = 8 * time.Second

	// maxAttemptWait is how long one attempt waits for its locks. After that, the sweeper might delete its
	// slot, and it would get the locks in vain.
	maxAttemptWait = sweepInterval - maxSlotIdleTime - time.Second

	// maxUnreservedValue is the size in bytes up to which a lock returns its value before memory is reserved
	// for it. maxKeysInFlight bounds the total.
	maxUnreservedValue = 64 << 10

	// lockCopies is the number of copies of a larger value: it is copied for every replica, by its lock and
	// again by its release.
	lockCopies = 4
)

// runWithLocks waits behind this node's other transactions on the same keys, and then makes attempts.
func (t *transaction) runWithLocks(ctx context.Context) (Result, *request.Error) {
	t.keepPlaceUntil = t.waitUntil
	if hangUpAt, isKnown := t.m.hangUps.predict(t.keys); isKnown {
		t.keepPlaceUntil = t.m.waitLimit(ctx, hangUpAt)
	}
	defer t.recordHangUp(ctx, time.Now())

	place := &queuePlace{keys: t.keys[:len(t.request.Operations)], wake: pacing.NewSignal(), rank: rankNone}
	token, e := t.awaitStart(ctx, place)
	leave := func() { t.m.startQueues.leave(place) }
	switch {
	case e != nil:
		leave()
		return Result{}, notApplied(e)
	case isRecorded(token):
		leave()
		return t.replay(ctx, token)
	}

	result, e := t.makeAttempts(ctx)
	if e != nil && len(t.refusedKeys) > 0 {
		t.m.startQueues.keepOnly(place, t.refusedKeys)
		time.AfterFunc(overloadPause, leave)
	} else {
		leave()
	}
	return result, e
}

// makeAttempts makes attempts until one is not defeated by other requests, or until waitUntil.
func (t *transaction) makeAttempts(ctx context.Context) (Result, *request.Error) {
	backoff := pacing.Backoff{Initial: time.Millisecond, Max: 200 * time.Millisecond}
	lock := register.Lock{Patience: minPatience}
	for {
		if !time.Now().Before(t.keepPlaceUntil) {
			// Its client may be more patient than predicted, so the transaction does not fail.
			lock.Began = t.m.registers.LockTime()
			t.keepPlaceUntil = t.waitUntil
		}
		t.receipt.Attempts++
		// A transaction that has already waited for long keeps its place in the queues.
		if t.receipt.Attempts <= politeAttempts && lock.Patience == minPatience {
			lock.Began = cmp.Or(t.began, t.m.registers.LockTime())
		}
		start := time.Now()
		result, e := t.attempt(ctx, lock)
		if e == nil || e.Code != api.CodeContention {
			return result, e
		}

		if time.Since(start) >= lock.Patience {
			lock.Patience = min(2*lock.Patience, maxPatience)
		}
		delay := rand.N(backoff.Next())
		if delay >= time.Until(t.waitUntil) || pacing.Sleep(ctx, delay) != nil {
			return Result{}, e
		}
	}
}

// recordHangUp records how long the client has waited, if it has hung up. A hedged copy does not count,
// because it is canceled when the original has succeeded.
func (t *transaction) recordHangUp(ctx context.Context, began time.Time) {
	if errors.Is(ctx.Err(), context.Canceled) && !t.isDuplicate {
		t.m.hangUps.record(t.slowestKey, time.Since(began))
	}
}

// lockRound is the first round of an attempt.
type lockRound struct {
	t         *transaction
	lock      register.Lock
	lease     *quorum.Lease
	waitUntil time.Time

	mu      sync.Mutex      // guards the fields below, t.slowestKey, t.refusedKeys and t.lockedAt
	objects []vclock.Object // parallel to t.keys; empty for the keys that are not locked
	sizes   []int           // of their values, as far as they are known
	locked  []ring.Key      // the keys that are worth releasing, even after a failure
	failure *request.Error

	// awaitsToken delays a withdrawal, because the token may show that the transaction has already committed.
	awaitsToken bool
}

// lockAll locks all keys in parallel, and returns their registers. Even after an error, it returns the keys
// that are worth releasing.
func (t *transaction) lockAll(ctx context.Context, lock register.Lock, lease *quorum.Lease) (objects []vclock.Object, locked []ring.Key, _ *request.Error) {
	r := lockRound{
		t:           t,
		lock:        lock,
		lease:       lease,
		waitUntil:   time.Now().Add(min(time.Until(t.waitUntil), time.Until(t.keepPlaceUntil), maxAttemptWait)),
		objects:     make([]vclock.Object, len(t.keys)),
		sizes:       make([]int, len(t.keys)),
		awaitsToken: t.hasToken(),
	}

	if t.hasToken() && t.receipt.Attempts > 1 {
		r.lockToken(ctx, r.waitUntil)
	}

	// A lock rewrites and returns its value. So a large one is only measured at first, and its memory reserved.
	r.lockRemaining(ctx, min(maxUnreservedValue, api.MaxTxnReadBytes/len(t.keys)))
	r.reserveMeasured(ctx)
	r.lockRemaining(ctx, api.MaxTxnReadBytes)
	t.isDuplicate = t.hasToken() && (r.objects[t.token].Empty() || isRecorded(r.objects[t.token]))
	return r.objects, r.locked, r.failure
}

// hasNothingToLock reports whether no key is left that is worth locking.
func (r *lockRound) hasNothingToLock() bool {
	isReplay := r.t.hasToken() && isRecorded(r.objects[r.t.token])
	return r.failure != nil || isReplay || !slices.ContainsFunc(r.objects, vclock.Object.Empty)
}

// lockRemaining locks the keys that are not locked yet, except for values of more than maxSize bytes.
func (r *lockRound) lockRemaining(ctx context.Context, maxSize int) {
	if r.hasNothingToLock() {
		return
	}
	r.t.m.inParallel(r.t.keys, func(i int) {
		switch {
		case !r.objects[i].Empty():
		case i == r.t.token:
			r.lockToken(ctx, time.Now())
		default:
			r.lockKey(ctx, i, r.lock, quorum.LockOptions{Lease: r.lease, WaitUntil: r.waitUntil, MaxSize: maxSize})
		}
	})
}

// lockToken locks the token. If another copy of the transaction holds it, this one must not also queue for the
// keys. So it either does not wait for the token, or waits before it asks for anything else. That cannot
// deadlock, and it need not abort the other copy.
func (r *lockRound) lockToken(ctx context.Context, waitUntil time.Time) {
	youngest := register.Lock{Txn: r.lock.Txn, Began: r.t.m.registers.LockTime(), Patience: maxPatience}
	r.lockKey(ctx, r.t.token, youngest, quorum.LockOptions{Lease: r.lease, WaitUntil: waitUntil})

	r.mu.Lock()
	defer r.mu.Unlock()
	r.awaitsToken = false
	if r.failure != nil || isRecorded(r.objects[r.t.token]) {
		r.lease.End()
	}
}

// lockKey locks one key, and records the result. A failure withdraws the requests that are still waiting.
func (r *lockRound) lockKey(ctx context.Context, i int, lock register.Lock, options quorum.LockOptions) {
	key := r.t.keys[i]
	lock.Unawaited = lock.Unawaited && r.t.request.Operations[i].Writes // never set for a token
	object, e := r.t.m.registers.Lock(ctx, key, lock, options)

	r.mu.Lock()
	defer r.mu.Unlock()
	if i != r.t.token {
		r.t.slowestKey = key
	}
	if e == nil || e.Outcome != api.NotApplied {
		r.locked = append(r.locked, key)
	}
	switch {
	case e == nil:
		r.objects[i] = object
		r.t.lockedAt[i] = time.Now()
		r.t.admission.Charge(key.Bucket, 2*len(object.Siblings[0].Value)) // the lock and its release rewrite it
		e = r.recordSize(i, len(object.Siblings[0].Value))
	case e.ValueSize > 0:
		e = r.recordSize(i, e.ValueSize)
	case e.Code == api.CodeOverloaded && i != r.t.token:
		r.t.refusedKeys = append(r.t.refusedKeys, key)
	}
	if e == nil {
		return
	}

	if !r.awaitsToken {
		r.lease.End()
	}
	// Report what a retry is least likely to cure. The contention of a withdrawn request is only a consequence.
	replacesContention := r.failure != nil && r.failure.Code == api.CodeContention && e.Code != api.CodeContention
	if r.failure == nil || replacesContention || e.Code == api.CodeTooLarge {
		r.failure = e
	}
}

// recordSize records the size of a value, and checks the total. The caller must hold mu.
func (r *lockRound) recordSize(i, size int) *request.Error {
	r.sizes[i] = size
	if r.totalSize() > api.MaxTxnReadBytes {
		return readLimitError()
	}
	return nil
}

func (r *lockRound) totalSize() (total int) {
	for _, size := range r.sizes {
		total += size
	}
	return total
}

// reserveMeasured waits for the memory to lock the values that were only measured. A refusal would let the next
// transaction on these keys measure them in vain too.
func (r *lockRound) reserveMeasured(ctx context.Context) {
	if r.hasNothingToLock() {
		return
	}
	ctx, cancel := context.WithDeadline(ctx, r.waitUntil) // it holds locks meanwhile
	defer cancel()
	t := r.t
	if t.lockMemory.Held() == 0 {
		t.lockMemory = t.request.Memory.NewSibling()
	}
	size := int64(r.totalSize())
	t.request.Memory.Expect(t.baseMemory + lockCopies*size)
	err := t.lockMemory.Grow(ctx, (lockCopies-1)*size)
	if err == nil {
		err = t.request.Memory.Grow(ctx, t.baseMemory+size)
	}
	if err != nil {
		r.failure = request.LimitError(err)
	}
}

// abortedError returns the error of an attempt that had all its locks. Its slot does not say who aborted it.
func (t *transaction) abortedError() *request.Error {
	return request.Reject(api.CodeContention, "other requests for its keys aborted the transaction, which had waited longest for %s: try again, or send fewer concurrent requests for these keys", request.DescribeKey(t.slowestKey))
}
