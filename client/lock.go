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

const (
	// defaultLease is Options.TTL for locks.
	defaultLease = 30 * time.Second
	// maxLockPoll limits one long poll, during which a waiter cannot detect that its node has
	// stalled.
	maxLockPoll = 5 * time.Second
	// acquireGrace is how long an attempt to take a lock may continue after its caller has given up.
	acquireGrace = time.Second
)

// Lock is a lease-based distributed lock, stored as a key in a linearizable bucket. See
// Client.Lock.
type Lock struct {
	// Token is a fencing token that increases with each holder. Pass it to the protected resource,
	// which should reject tokens lower than one it has seen. That stops a paused process that does
	// not know yet that it has lost the lock.
	Token uint64

	client *Client
	put    Request // without a condition
	get    Request
	ttl    time.Duration
	sender *sender

	// Client.Lock owns these fields first, then renewLoop, and then Unlock.
	revision    string    // of the key
	lastWrite   time.Time // a lower bound for the time of the last write; the key expires ttl later
	streakBegan time.Time // see streak

	ctx    context.Context
	cancel context.CancelCauseFunc
	stop   chan struct{} // closed to stop renewLoop
	done   chan struct{} // closed when renewLoop has returned
	unlock sync.Once
	err    error // the result of Unlock
}

// Lock blocks until it has acquired the lock, by creating the key with value, which should identify
// the holder. It renews the lease until Unlock. If this process dies, the key expires after
// Options.TTL (30 s by default), and another client can acquire the lock.
//
// ctx limits only the wait, not how long the lock is held. Lock keeps waiting through temporary
// errors. Clients that have waited longer usually go first, but the order is not strict. If ctx ends
// during an attempt to create the key, Lock waits up to a second for the response, and may succeed.
//
// Lock refuses the options IfAbsent, IfMatch, Context, ReturnValue and FullReceipt, and a negative
// TTL. After an error, this process may still hold the lock until the key expires.
func (c *Client) Lock(ctx context.Context, bucket, key string, value []byte) (*Lock, error) {
	if err := c.options.checkLock(); err != nil {
		return nil, err
	}
	options := c.options
	options.TTL = cmp.Or(options.TTL, defaultLease)
	l := &Lock{
		client: c.With(options),
		ttl:    options.TTL,
		sender: c.senders.acquire(),
		stop:   make(chan struct{}),
		done:   make(chan struct{}),
	}
	if c.timeout == 0 || c.timeout > l.attemptTimeout() {
		l.client.timeout = l.attemptTimeout()
	}
	l.put = l.client.newPutRequest(bucket, key, value)
	l.get = l.client.newKeyRequest(http.MethodGet, bucket, key)
	l.get.Query.Del("ttl")

	if err := l.acquire(ctx); err != nil {
		c.senders.release(l.sender)
		return nil, fmt.Errorf("wait for lock %s/%s: %w", bucket, key, err)
	}
	l.ctx, l.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	go l.renewLoop()
	return l, nil
}

// Context returns a context that ends with Unlock, or when the lock may be lost: context.Cause then
// wraps ErrLockLost. Use it for the work that needs the lock. It has the values of the context
// given to Client.Lock, but does not end with it.
func (l *Lock) Context() context.Context { return l.ctx }

// Unlock releases the lock. It returns ErrLockLost if the lock was lost earlier, in which case
// another client may have done the same work. After any other error, the lease expires.
func (l *Lock) Unlock() error {
	l.unlock.Do(func() {
		close(l.stop)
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
func (l *Lock) safeLeaseDuration() time.Duration { return l.ttl * 3 / 4 }

// acquire takes the lock. It fails only when ctx ends, or on a permanent error.
func (l *Lock) acquire(ctx context.Context) error {
	began := time.Now()
	streakBegan, yield := l.client.streaks.resume(l.put.Path)
	if !sleep(ctx, yield) {
		return context.Cause(ctx)
	}

	write := &idempotentWrite{sender: l.sender}
	for failures := 0; ; {
		err := l.tryAcquire(ctx, write)
		if err == nil {
			l.streakBegan = cmp.Or(streakBegan, time.Now())
			return nil
		}
		streakBegan = time.Time{}

		var e *Error
		switch {
		case !errors.As(err, &e):
			return err
		case IsPreconditionFailed(err):
			failures = 0
			if time.Since(write.issued) > l.ttl {
				write.uncertain = false // an attempt that old is no longer expected to arrive
			}
			l.awaitRelease(ctx, write, began)
		case e.isIdempotencyKeyRejected() && e.followsUncertain:
			// The outcome of the earlier attempt is unknowable. If it took the lock, the lease
			// expires.
			write.uncertain = false
		case IsTemporary(err):
			failures++
			waitToRetry(ctx, failures, e)
		default:
			return err
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%w; last attempt: %w", context.Cause(ctx), err)
		}
	}
}

// tryAcquire tries to create the key.
func (l *Lock) tryAcquire(ctx context.Context, write *idempotentWrite) error {
	// An interrupted attempt may still create the key, which would block everyone for a whole lease.
	ctx, cancel := withGrace(ctx, acquireGrace)
	defer cancel()
	if err := l.sendAndRecordRevision(ctx, write, withHeader(l.put, "If-None-Match", "*")); err != nil {
		return err
	}
	token, err := strconv.ParseUint(l.revision, 10, 64)
	if err != nil {
		return fmt.Errorf("parse revision: %w", err)
	}
	l.Token = token
	if time.Since(l.lastWrite) < l.renewAfter() {
		return nil
	}

	// The answer may be the replay of a much earlier attempt, whose key has expired or soon will.
	// Only a renewal proves that the lock is still ours.
	write.uncertain = false
	for time.Since(l.lastWrite) >= l.renewAfter() {
		if err := l.updateIfUnchanged(ctx, l.put); err != nil {
			return err
		}
	}
	return nil
}

// awaitRelease long-polls the key, and returns when it is worth trying to take it again.
func (l *Lock) awaitRelease(ctx context.Context, write *idempotentWrite, waitingSince time.Time) {
	poll := l.get
	for revision := ""; ; {
		var held api.Object
		err := l.client.Do(ctx, poll, &held)
		var e *Error
		errors.As(err, &e)
		switch {
		case e != nil && e.Code == api.CodeKeyNotFound:
			sleep(ctx, handoffDelay(time.Since(waitingSince)))
			return
		case e != nil && e.Status == http.StatusNotModified:
			return
		case err != nil || held.Context == revision:
			// Fall back to polling: the user may not read the key, or the node has too many long
			// polls.
			sleep(ctx, min(l.ttl/20, retryBackoff.Max))
			return
		case write.uncertain && revision != "":
			return // the new holder may be our own earlier attempt
		}
		revision = held.Context
		poll = withHeader(l.get, "If-None-Match", `"`+revision+`"`)
		poll.Query = maps.Clone(poll.Query)
		poll.Query.Set("wait", min(l.ttl/10, maxLockPoll).String())
	}
}

// renewLoop renews the lease until Unlock. The lock is lost if renewals fail for too long, or if
// the key has changed.
func (l *Lock) renewLoop() {
	defer close(l.done)
	for {
		select {
		case <-l.stop:
			return
		case <-time.After(time.Until(l.lastWrite.Add(l.renewAfter()))):
		}
		// Unlock does not interrupt a renewal, because that would leave the revision unknown.
		ctx, cancel := context.WithDeadline(l.ctx, l.lastWrite.Add(l.safeLeaseDuration()))
		err := l.updateIfUnchanged(ctx, l.put)
		cancel()
		if err != nil {
			l.cancel(fmt.Errorf("%w: %w", ErrLockLost, err))
			return
		}
	}
}

// release deletes the key, unless the lock is lost.
func (l *Lock) release() error {
	if errors.Is(context.Cause(l.ctx), ErrLockLost) {
		return ErrLockLost
	}
	l.cancel(nil)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(l.ctx), l.renewAfter())
	defer cancel()

	r := l.put
	r.Method = http.MethodDelete
	r.Body = nil
	began := time.Now()
	err := l.updateIfUnchanged(ctx, r)
	if IsPreconditionFailed(err) {
		return ErrLockLost
	}
	l.client.streaks.recordRelease(l.put.Path, l.streakBegan, time.Since(began))
	return err
}

// updateIfUnchanged writes or deletes the key if its revision is unchanged. It retries temporary
// errors until ctx ends.
func (l *Lock) updateIfUnchanged(ctx context.Context, r Request) error {
	r = withHeader(r, "If-Match", `"`+l.revision+`"`)
	write := &idempotentWrite{sender: l.sender}
	for try := 1; ; try++ {
		err := l.sendAndRecordRevision(ctx, write, r)
		var e *Error
		if !errors.As(err, &e) || !IsTemporary(err) || !waitToRetry(ctx, try, e) {
			return err
		}
	}
}

// sendAndRecordRevision writes the key, and records the new revision and the earliest possible time
// of the write.
func (l *Lock) sendAndRecordRevision(ctx context.Context, write *idempotentWrite, r Request) error {
	ctx, cancel := context.WithTimeout(ctx, l.attemptTimeout())
	defer cancel()
	var written api.Object
	if err := l.client.retryIdempotentWrite(ctx, write, r, &written); err != nil {
		return err
	}
	l.revision = written.Context
	l.lastWrite = write.issued
	return nil
}

// withGrace returns a context that ends some time after its parent.
func withGrace(parent context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(parent))
	stop := context.AfterFunc(parent, func() {
		sleep(ctx, grace)
		cancel(context.Cause(parent))
	})
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// withHeader returns a copy of a request with one more header.
func withHeader(r Request, name, value string) Request {
	r.Header = r.Header.Clone()
	r.Header.Set(name, value)
	return r
}
