package client

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"
	"uuid"

	"github.com/rondodb/rondo/api"
)

const (
	idempotencyKeyHeader = "Idempotency-Key"

	// maxClockCorrections limits how often one write is resent with a corrected clock.
	maxClockCorrections = 3
	// dateError is how far the middle of the second in a Date header can be from the node's clock.
	dateError = 500 * time.Millisecond
	// ticksPerMilli is the resolution of the time in a UUID.
	ticksPerMilli = 1 << 12
	// maxLead is how far, in ticks, a sender's UUIDs may run ahead of the clock to keep growing.
	maxLead = 100 * ticksPerMilli
)

// sender is a sequence of writes. A linearizable key remembers only the last write of each sender,
// so a sender has one write in flight at a time, and its UUIDs increase. It is owned by the
// goroutine that took it from the pool.
type sender struct {
	name string // "" = not used yet
	last uint64 // the time in its last UUID, in ticks since 1970
}

// senderPool issues idempotency keys of the form sender/UUID. It is safe for concurrent use.
type senderPool struct {
	client string // random

	mu     sync.Mutex
	idle   []*sender
	named  int           // how many names were given out
	offset time.Duration // the cluster's clock minus this machine's
}

// acquire returns an idle sender. The caller must return it with release.
func (p *senderPool) acquire() *sender {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 {
		return &sender{}
	}
	s := p.idle[len(p.idle)-1]
	p.idle = p.idle[:len(p.idle)-1]
	return s
}

func (p *senderPool) release(s *sender) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, s)
}

// nextIdempotencyKey returns the idempotency key of the sender's next write. It has a UUID of
// version 7 (RFC 9562, section 5.7), with a fraction of the millisecond after the version (section
// 6.2, method 3).
func (p *senderPool) nextIdempotencyKey(s *sender) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now().Add(p.offset)
	ticks := uint64(now.UnixMilli())*ticksPerMilli + uint64(now.Nanosecond()%1e6)*ticksPerMilli/1e6

	// After the clock was set back, the UUIDs could only grow by staying in the future, where nodes
	// refuse them. So the old name is retired.
	if s.name == "" || s.last > ticks+maxLead {
		p.named++
		*s = sender{name: fmt.Sprintf("%s-%d", p.client, p.named)}
	}
	s.last = max(s.last+1, ticks)

	b := binary.BigEndian.AppendUint64(nil, s.last/ticksPerMilli<<16|7<<12|s.last%ticksPerMilli)
	b = binary.BigEndian.AppendUint64(b, 2<<62|rand.Uint64()>>2)
	return fmt.Sprintf(`"%s/%s"`, s.name, uuid.UUID(b))
}

// correctClock adopts the time of a Date header that has just arrived, unless that is zero or agrees
// with the present offset.
func (p *senderPool) correctClock(date time.Time) {
	if date.IsZero() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	measured := time.Until(date.Add(dateError))
	if (measured - p.offset).Abs() > dateError {
		p.offset = measured
	}
}

// isRevision reports whether a context belongs to a linearizable bucket, where contexts are
// numbers.
func isRevision(context string) bool {
	return context != "" && strings.Trim(context, "0123456789") == ""
}

// idempotentWrite is one write to a linearizable bucket, across all its attempts.
type idempotentWrite struct {
	sender    *sender
	key       string
	issued    time.Time // when key was issued; the write was not applied before
	uncertain bool      // an attempt may have been applied, or may still be, so key must stay
}

// doIdempotent is Do for a write to a linearizable bucket. It adds an idempotency key, so that the
// write can be retried and is still applied at most once.
func (c *Client) doIdempotent(ctx context.Context, r Request, out api.Response) (err error) {
	// The slot comes first, so that the idempotency key does not age in the queue.
	held := &slot{limiter: &c.limiters.requests, bytes: uploadBytes(r.Body)}
	deadline, err := c.admit(ctx, held.bytes)
	if err != nil {
		return err
	}
	defer func() { held.release(err) }()
	write := &idempotentWrite{sender: c.senders.acquire()}
	defer c.senders.release(write.sender)
	return c.retryIdempotentWrite(ctx, deadline, held, write, r, out)
}

// patchExisting sends a patch with the condition Exists. That needs an idempotency key to be retried in a
// linearizable bucket, but a merge bucket refuses one. The client learns the type from the responses.
func (c *Client) patchExisting(ctx context.Context, r Request, out *api.Object) error {
	bucket, _, _ := strings.Cut(strings.TrimPrefix(r.Path, keysPath), "/")
	if _, isMerge := c.mergeBuckets.Load(bucket); !isMerge {
		err := c.doIdempotent(ctx, r, out)
		e, ok := errors.AsType[*Error](err)
		if !ok || e.Reason != api.ReasonNotLinearizable {
			return err
		}
		c.mergeBuckets.Store(bucket, true)
		r.Header.Del(idempotencyKeyHeader) // attempts without a response were refused too
	}
	if err := c.Do(ctx, r, out); err != nil {
		return err
	}
	if isRevision(out.Context) {
		c.mergeBuckets.Delete(bucket) // it was dropped and created again
	}
	return nil
}

// retryIdempotentWrite sends a write until it gets a definite response, at most maxTries times, and
// until the deadline. Like any other request, it fails immediately if no node is reachable. held is nil
// for the renewal or release of a lock, which treats overload like any temporary error.
func (c *Client) retryIdempotentWrite(ctx context.Context, deadline time.Time, held *slot, write *idempotentWrite, r Request, out api.Response) error {
	r.slot = held
	corrections := 0
	for try := 1; ; try++ {
		if !write.uncertain {
			// Nodes forget old keys, so a key is kept only for as long as it is needed.
			write.key = c.senders.nextIdempotencyKey(write.sender)
			write.issued = time.Now()
		}
		r.Header.Set(idempotencyKeyHeader, write.key)
		r.keyIssued = write.issued.Round(0)
		began := time.Now()
		err := c.sendRound(ctx, c.roundLimit(deadline), r, out)
		var e *Error
		if !errors.As(err, &e) {
			return err
		}
		if write.uncertain {
			e.markUncertain(r)
		}
		if e.isIdempotencyKeyRejected() {
			c.senders.correctClock(e.date)
			if !e.followsUncertain && corrections < maxClockCorrections {
				corrections++
				// If a correction has not helped, the key is under heavy contention.
				if corrections > 1 && !waitBriefly(ctx, deadline, try, e) {
					return err
				}
				continue
			}
		}
		if e.Outcome == api.Unknown {
			write.uncertain = true
		}
		var canRetry bool
		switch {
		case e.Code == api.CodeOverloaded && held != nil:
			try-- // only the deadline limits these rounds
			e.roundTime = time.Since(began)
			canRetry = held.waitOutOverload(ctx, deadline, e)
		case !IsTemporary(err) || e.Code == CodeUnreachable || try >= maxTries:
			return err
		default:
			canRetry = waitBriefly(ctx, deadline, try, e)
		}
		if !canRetry {
			e.Err = cmp.Or(e.Err, context.Cause(ctx))
			return err
		}
		if write.uncertain && r.isTooOldToResend() {
			return err
		}
	}
}

// roundLimit returns the time for one round of a write that can be retried. It leaves half of a long time
// limit for further rounds, so that a silent node cannot use it up.
func (c *Client) roundLimit(deadline time.Time) time.Duration {
	left := time.Until(deadline)
	return min(max(left/2, usualNodeTimeout), left, c.timeLimit())
}

// isIdempotencyKeyRejected reports whether a node found the time in the idempotency key too far in
// the past or in the future.
func (e *Error) isIdempotencyKeyRejected() bool {
	return e.Code == api.CodeOutcomeExpired || e.Code == api.CodeIdempotencyKeyAhead
}

// markUncertain adjusts the error of one attempt to describe the whole write, given that another
// attempt may still be applied.
func (e *Error) markUncertain(r Request) {
	e.followsUncertain = true
	if e.Outcome == api.Unknown || e.isRevisionSuperseded(r) {
		return // a superseded revision never returns, so the other attempt fails too
	}
	e.Outcome = api.Unknown
	if e.Code == CodeUnreachable {
		e.Code = CodeNoAnswer
	} else if e.Raw != nil {
		e.Raw, _ = json.Marshal(&e.Problem) // it was decoded from JSON, so it encodes
	}
}

// isRevisionSuperseded reports whether the request required a revision that its key no longer has.
// The condition that a key does not exist is different, because it can become true again.
func (e *Error) isRevisionSuperseded(r Request) bool {
	for _, failed := range e.Failed {
		inRange := failed.Index >= 0 && failed.Index < len(r.txn)
		if inRange && failed.Code == api.CodePreconditionFailed && isRevision(r.txn[failed.Index].Context) {
			return true
		}
	}
	revision := isRevision(strings.Trim(r.Header.Get("If-Match"), `"`)) || isRevision(r.Header.Get("Rondo-Context"))
	return e.Code == api.CodePreconditionFailed && revision
}
