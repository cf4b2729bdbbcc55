package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
)

// ErrLockLost is the cause with which a lock's context ends when another client may hold the lock.
var ErrLockLost = errors.New("the lock was lost")

// ErrLockHeld is what Client.TryLock returns, wrapped, if another client holds the lock.
var ErrLockHeld = errors.New("another client holds the lock")

const (
	// defaultLease is Options.TTL for locks.
	defaultLease = 30 * time.Second
	// maxLockPoll limits one long poll, during which a waiter cannot detect that its node has
	// stalled.
	maxLockPoll = 5 * time.Second
)

// Lock is a lease-based distributed lock, stored as a key in a linearizable bucket. See
// Client.Lock.
type Lock struct {
	// Token is a fencing token that increases with each holder. Pass it to the protected resource,
	// which should reject tokens lower than one it has seen. That stops a paused process that does
	// not know yet that it has lost the lock.
	Token uint64

	caller *Client // with the application's timeout
	client *Client // with the timeout of one attempt
	put    Request // without a condition
	get    Request
	ttl    time.Duration
	sender *sender

	// Client.Lock owns these fields first, then renewLoop, and then Unlock. If it fails, abandon takes over.
	revision    string    // of the key
	lastWrite   time.Time // a lower bound for the time of the last write; the key expires ttl later
	streakBegan time.Time // see streak
	creation    lockWrite
	latest      *lockWrite // the last write that was sent; nil if there is none

	// unfinishedCreation gets the result of an attempt that has outlasted the caller's context. That attempt
	// owns the fields above until then.
	unfinishedCreation <-chan error

	ctx    context.Context
	cancel context.CancelCauseFunc
	done   chan struct{} // closed when renewLoop has returned
	unlock sync.Once
	err    error // the result of Unlock
}

// lockWrite is a write of a lock's key, which can be sent again until its outcome is known.
type lockWrite struct {
	idempotentWrite
	request  Request
	deadline time.Time // of the latest attempt
}

// Lock blocks until it has acquired the lock, by creating the key with value, which should identify
// the holder. It renews the lease until Unlock. If this process dies, the key expires after
// Options.TTL (30 s by default), and another client can acquire the lock.
//
// ctx limits only the wait, not how long the lock is held, and Config.Timeout only each attempt. Lock
// keeps waiting through temporary errors. Clients that have waited longer usually go first, but the
// order is not strict. If Lock fails during or after an attempt that may create the key, the client
// finishes that attempt and deletes the key in the background, and Close waits for both.
//
// Lock refuses the options IfAbsent, IfMatch, Context, ReturnValue and FullReceipt, and NoExpiry.
func (c *Client) Lock(ctx context.Context, bucket, key string, value []byte) (*Lock, error) {
	return c.lock(ctx, bucket, key, value, (*Lock).acquire)
}

// TryLock is like Lock, but makes only one attempt. If another client holds the lock, the error wraps
// ErrLockHeld.
func (c *Client) TryLock(ctx context.Context, bucket, key string, value []byte) (*Lock, error) {
	return c.lock(ctx, bucket, key, value, (*Lock).acquireIfFree)
}

func (c *Client) lock(ctx context.Context, bucket, key string, value []byte, acquire func(*Lock, context.Context) error) (*Lock, error) {
	if err := c.options.checkLock(); err != nil {
		return nil, err
	}
	options := c.options
	options.TTL = cmp.Or(options.TTL, defaultLease)
	l := &Lock{
		caller: c,
		client: c.With(options),
		ttl:    options.TTL,
		sender: c.senders.acquire(),
		done:   make(chan struct{}),
	}
	if c.timeout == 0 || c.timeout > l.attemptTimeout() {
		l.client.timeout = l.attemptTimeout()
	}
	l.put = l.client.newPutRequest(bucket, key, value)
	l.get = l.client.newKeyRequest(http.MethodGet, bucket, key)
	l.get.Query.Del("ttl")
	l.creation = l.newWrite(withHeader(l.put, "If-None-Match", "*"))

	if err := acquire(l, ctx); err != nil {
		l.abandon(ctx)
		return nil, fmt.Errorf("acquire lock %s/%s: %w", bucket, key, err)
	}
	l.streakBegan = cmp.Or(l.streakBegan, time.Now())
	l.ctx, l.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	go l.renewLoop()
	return l, nil
}

// Context returns a context that ends with Unlock, or when the lock may be lost: context.Cause then
// wraps ErrLockLost. Use it for the work that needs the lock. It has the values of the context
// given to Client.Lock, but does not end with it.
func (l *Lock) Context() context.Context { return l.ctx }

// Unlock releases the lock. It returns ErrLockLost if the lock was lost earlier, in which case
// another client may have done the same work. Any other error says only that the key could
// not be deleted, and is left to expire.
func (l *Lock) Unlock() error {
	l.unlock.Do(func() {
		l.cancel(nil)
		<-l.done
		l.err = l.release()
		l.client.senders.release(l.sender)
	})
	return l.err
}

// attemptTimeout limits one request, so that a renewal has time for several attempts.
func (l *Lock) attemptTimeout() time.Duration { return l.ttl / 6 }

// renewAfter is how long after a write the key is renewed.
func (l *Lock) renewAfter() time.Duration { return l.ttl / 3 }

// safeLeaseDuration is how long after a write the key cannot have expired, even with a clock skew of a
// quarter of the TTL.
func (l *Lock) safeLeaseDuration() time.Duration { return l.ttl / 4 * 3 }

// acquire takes the lock. It fails only when ctx ends, or on a permanent error.
func (l *Lock) acquire(ctx context.Context) error {
	began := time.Now()
	streakBegan, yield := l.client.streaks.resume(l.put.Path)
	if !sleep(ctx, yield) {
		return context.Cause(ctx)
	}

	for failures := 0; ; {
		err := l.tryAcquire(ctx)
		if err == nil {
			l.streakBegan = streakBegan
			return nil
		}
		streakBegan = time.Time{}

		var e *Error
		switch {
		case !errors.As(err, &e):
			return err
		case IsPreconditionFailed(err):
			failures = 0
			if time.Since(l.creation.issued) > l.ttl {
				l.creation.uncertain = false // an attempt that old is no longer expected to arrive
			}
			l.awaitRelease(ctx, began)
		case e.isIdempotencyKeyRejected() && e.followsUncertain:
			// The outcome of the earlier attempt is unknowable. If it took the lock, the lease
			// expires.
			l.creation.uncertain = false
		case IsTemporary(err):
			failures++
			sleep(ctx, retryDelay(failures, e))
		default:
			return err
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%w; last attempt: %w", context.Cause(ctx), err)
		}
	}
}

func (l *Lock) acquireIfFree(ctx context.Context) error {
	err := l.tryAcquire(ctx)
	if IsPreconditionFailed(err) {
		return fmt.Errorf("%w: %w", ErrLockHeld, err)
	}
	return err
}

// tryAcquire tries to create the key, and makes sure that its lease is fresh.
func (l *Lock) tryAcquire(ctx context.Context) error {
	if err := l.create(ctx); err != nil {
		return err
	}
	token, err := strconv.ParseUint(l.revision, 10, 64)
	if err != nil {
		return fmt.Errorf("parse revision: %w", err)
	}
	l.Token = token

	// The answer may be the replay of a much earlier attempt, whose key has expired or soon will.
	// Only a renewal proves that the lock is still ours.
	for time.Since(l.lastWrite) >= l.renewAfter() {
		if err := l.updateIfUnchanged(ctx, time.Now().Add(l.ttl), l.put); err != nil {
			return err
		}
	}
	return nil
}

// create makes one attempt to create the key.
//
// If ctx ends first, the attempt continues, and abandon takes it over. Its response then usually says
// whether it took the lock. An interrupted attempt would need a replay, which can overtake it, and which
// takes a free lock that nobody wants.
func (l *Lock) create(ctx context.Context) error {
	deadline, err := l.admitCreation(ctx)
	if e, ok := errors.AsType[*Error](err); ok && l.creation.uncertain {
		e.markUncertain(l.creation.request)
	}
	if err != nil {
		return err
	}

	result := make(chan error, 1)
	go func() {
		held := &slot{limiter: &l.client.limiters.requests, caller: ctx}
		err := l.send(context.WithoutCancel(ctx), deadline, held, &l.creation)
		held.release(err)
		result <- err
	}()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		l.unfinishedCreation = result
		return noResponseError("the cluster", l.put, CodeNoAnswer, context.Cause(ctx))
	}
}

// admitCreation takes a slot of limiters.requests, unless ctx has ended, and returns the deadline of the
// attempt.
func (l *Lock) admitCreation(ctx context.Context) (time.Time, error) {
	if ctx.Err() != nil {
		return time.Time{}, notSentError(context.Cause(ctx))
	}
	deadline, err := l.caller.admit(ctx, 0)
	if l.caller.timeout == 0 {
		deadline = time.Now().Add(defaultTimeout) // not that of ctx, which the attempt may outlast
	}
	return deadline, err
}

// abandon ends a failed acquisition. If that may have created the key, which would block everyone for a
// whole lease, it deletes the key in the background.
func (l *Lock) abandon(ctx context.Context) {
	done := make(chan struct{})
	l.client.cleanups.Store(done, nil)
	go func() {
		defer close(done)
		defer l.client.cleanups.Delete(done)
		defer l.client.senders.release(l.sender)
		// The caller already has an error. After another one, the lease expires.
		_ = l.undoAcquisition(context.WithoutCancel(ctx))
	}()
}

// undoAcquisition deletes the key if an attempt has created it, or may still create it.
func (l *Lock) undoAcquisition(ctx context.Context) error {
	if l.unfinishedCreation != nil {
		<-l.unfinishedCreation // its outcome is in the fields of l
	}
	mayOwnKey := l.revision != "" || l.latest != nil && l.latest.uncertain
	if !mayOwnKey {
		return nil
	}

	latestStart := l.creation.deadline.Add(deadlineMargin)
	err := l.deleteKey(ctx)
	if !IsPreconditionFailed(err) || !l.creation.uncertain {
		return err
	}
	// Another client holds the lock. After its release, a delayed attempt can still create the key, for as
	// long as nodes accept the attempt's deadline.
	time.Sleep(time.Until(latestStart))
	return l.deleteKey(ctx)
}

// awaitRelease long-polls the key, and returns when it is worth trying to take it again.
func (l *Lock) awaitRelease(ctx context.Context, waitingSince time.Time) {
	poll := l.get
	for revision := ""; ; {
		var held api.Object
		err := l.poll(ctx, poll, &held)
		var e *Error
		errors.As(err, &e)
		switch {
		case e != nil && e.Code == api.CodeKeyNotFound:
			sleep(ctx, handoffDelay(time.Since(waitingSince)))
			return
		case e != nil && e.Status == http.StatusNotModified:
			return
		case err != nil || held.Context == revision:
			// Fall back to polling: the user may not read the key, or there are too many long polls.
			sleep(ctx, min(l.ttl/20, retryBackoff.Max))
			return
		case l.creation.uncertain && revision != "":
			return // the new holder may be our own earlier attempt
		}
		revision = held.Context
		poll = withHeader(l.get, "If-None-Match", `"`+revision+`"`)
		poll.Query = maps.Clone(poll.Query)
		poll.Query.Set("wait", min(l.ttl/10, maxLockPoll).String())
	}
}

// errTooManyPolls means that limiters.polls has no slot.
var errTooManyPolls = errors.New("too many long polls")

// poll reads the key.
func (l *Lock) poll(ctx context.Context, r Request, held *api.Object) error {
	if r.longPollWait() == 0 {
		return l.client.Do(ctx, r, held)
	}
	polls := &l.client.limiters.polls
	if !polls.tryAcquire() {
		return errTooManyPolls
	}
	err := l.client.Do(ctx, r, held)
	polls.release(0, err)
	return err
}

// renewLoop renews the lease until Unlock. The lock is lost if renewals fail for too long, or if
// the key has changed.
func (l *Lock) renewLoop() {
	defer close(l.done)
	for {
		select {
		case <-l.ctx.Done():
			return
		case <-time.After(time.Until(l.lastWrite.Add(l.renewAfter()))):
		}
		// If Unlock interrupts this, the context keeps its cause, and deleteKey finds out the revision.
		err := l.updateIfUnchanged(l.ctx, l.lastWrite.Add(l.safeLeaseDuration()), l.put)
		if err != nil {
			l.cancel(fmt.Errorf("%w: %w", ErrLockLost, err))
			return
		}
	}
}

// release deletes the key, unless the lock is lost.
func (l *Lock) release() error {
	// After a pause of the process, Unlock can come before renewLoop has noticed that.
	hasRunOut := time.Since(l.lastWrite) >= l.safeLeaseDuration()
	if hasRunOut || errors.Is(context.Cause(l.ctx), ErrLockLost) {
		return ErrLockLost
	}

	began := time.Now()
	err := l.deleteKey(context.WithoutCancel(l.ctx))
	if IsPreconditionFailed(err) {
		return ErrLockLost
	}
	l.client.streaks.recordRelease(l.put.Path, l.streakBegan, time.Since(began))
	return err
}

// deleteKey deletes the key if it is still ours.
func (l *Lock) deleteKey(ctx context.Context) error {
	deadline := time.Now().Add(min(l.renewAfter(), l.caller.timeLimit()))
	if l.latest.uncertain {
		// Its replay reveals the revision. If the replay is applied, a delayed attempt no longer can be.
		if err := l.sendUntilAnswered(ctx, deadline, l.latest); err != nil {
			return err
		}
	}
	r := l.put
	r.Method = http.MethodDelete
	r.Body = nil
	return l.updateIfUnchanged(ctx, deadline, r)
}

func (l *Lock) newWrite(r Request) lockWrite {
	return lockWrite{idempotentWrite: idempotentWrite{sender: l.sender}, request: r}
}

// updateIfUnchanged writes or deletes the key if its revision is unchanged.
func (l *Lock) updateIfUnchanged(ctx context.Context, deadline time.Time, r Request) error {
	write := l.newWrite(withHeader(r, "If-Match", `"`+l.revision+`"`))
	return l.sendUntilAnswered(ctx, deadline, &write)
}

// sendUntilAnswered retries a write after temporary errors, until the deadline.
func (l *Lock) sendUntilAnswered(ctx context.Context, deadline time.Time, write *lockWrite) (err error) {
	leases := &l.client.limiters.leases
	if err := leases.acquire(ctx, &call{deadline: deadline}, 0); err != nil {
		return err
	}
	defer func() { leases.release(0, err) }()

	for try := 1; ; try++ {
		err := l.send(ctx, deadline, nil, write)
		var e *Error
		if !errors.As(err, &e) || !IsTemporary(err) || !waitBriefly(ctx, deadline, try, e) {
			return err
		}
	}
}

// send makes one attempt at a write, and records the new revision and the earliest possible time of the
// write.
func (l *Lock) send(ctx context.Context, deadline time.Time, held *slot, write *lockWrite) error {
	if limit := time.Now().Add(l.attemptTimeout()); limit.Before(deadline) {
		deadline = limit
	}
	l.latest = write
	write.deadline = deadline
	var written api.Object
	if err := l.client.retryIdempotentWrite(ctx, deadline, held, &write.idempotentWrite, write.request, &written); err != nil {
		return err
	}
	write.uncertain = false
	l.revision = written.Context
	l.lastWrite = write.issued
	return nil
}

// withHeader returns a copy of a request with one more header.
func withHeader(r Request, name, value string) Request {
	r.Header = r.Header.Clone()
	r.Header.Set(name, value)
	return r
}
