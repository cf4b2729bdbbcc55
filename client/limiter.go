package client

import (
	"container/list"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
)

// limiters bound the sockets of a client. No request waits for a slot while it holds another, and none
// holds one while the application's code runs, so calls cannot deadlock. Watches take no slot.
type limiters struct {
	requests limiter
	leases   limiter // renewals and releases of locks, which a burst of other calls must not delay
	polls    limiter // long polls for locks; a waiter that gets no slot polls with ordinary requests
}

func newLimiters(slots int) *limiters {
	return &limiters{
		requests: limiter{free: slots},
		leases:   limiter{free: slots},
		polls:    limiter{free: slots},
	}
}

// limiter limits the requests in flight. It is safe for concurrent use.
type limiter struct {
	mu         sync.Mutex
	free       int       // slots
	lastServed time.Time // when a node last served a request while others were waiting

	// The queues hold a channel for each waiter. Calls that have started go first: otherwise, the write
	// of an update would wait behind a whole burst, and its read would be out of date.
	started list.List
	fresh   list.List
}

// tryAcquire takes a slot if one is free.
func (l *limiter) tryAcquire() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.free == 0 {
		return false
	}
	l.free--
	return true
}

// acquire waits for a slot until ctx ends or the call has too little time left. If it returns nil, the
// caller must call release.
func (l *limiter) acquire(ctx context.Context, call *call) error {
	if time.Until(call.deadline) <= 0 {
		return notSentError(context.DeadlineExceeded)
	}
	if !l.tryAcquire() {
		if err := l.wait(ctx, call); err != nil {
			return notSentError(err)
		}
	}
	if !call.hasStarted {
		call.hasStarted = true
		call.started = time.Now()
	}
	return nil
}

func (l *limiter) wait(ctx context.Context, call *call) error {
	if !call.hasDefaultLimit {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, maxWait(ctx, call.deadline, call.lastRound))
		defer cancel()
	}
	granted, leave := l.enqueue(call)
	for {
		select {
		case <-granted:
			l.extend(call)
			return nil
		case <-ctx.Done():
			leave()
			return context.Cause(ctx)
		case <-time.After(time.Until(call.deadline)):
		}
		l.extend(call)
		if time.Until(call.deadline) <= 0 {
			leave()
			return context.DeadlineExceeded
		}
	}
}

// enqueue returns a channel that is closed when the call has a slot, and a function that gives up the
// place in the queue, or that slot.
func (l *limiter) enqueue(call *call) (granted chan struct{}, leave func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	queue := &l.fresh
	if call.hasStarted {
		queue = &l.started
	}
	granted = make(chan struct{})
	place := queue.PushBack(granted)
	if l.free > 0 { // it was released a moment ago
		l.free--
		l.passOnLocked()
	}

	return granted, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		select {
		case <-granted:
			l.passOnLocked()
		default:
			queue.Remove(place)
		}
	}
}

// extend keeps a queue that is moving from using up the default time limit of a call that has not started.
func (l *limiter) extend(call *call) {
	if !call.hasDefaultLimit || call.hasStarted {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if extended := l.lastServed.Add(defaultTimeout); extended.After(call.deadline) {
		call.deadline = extended
	}
}

// release frees the slot of a request that has ended with err, which may be nil.
func (l *limiter) release(err error) {
	e, isRequestError := errors.AsType[*Error](err)
	wasServed := err == nil || isRequestError && !e.isNodeFailure()

	l.mu.Lock()
	defer l.mu.Unlock()
	if wasServed && l.fresh.Len() > 0 {
		l.lastServed = time.Now()
	}
	l.passOnLocked()
}

// passOnLocked gives a slot to the next waiter, or frees it.
func (l *limiter) passOnLocked() {
	for _, queue := range [...]*list.List{&l.started, &l.fresh} {
		if next := queue.Front(); next != nil {
			close(queue.Remove(next).(chan struct{}))
			return
		}
	}
	l.free++
}

// slot is an acquired slot of a limiter, which its request gives up while it waits after overload.
type slot struct {
	limiter    *limiter
	isReleased bool

	// caller is set if the request outlives its caller's context. The wait after overload does not.
	caller context.Context
}

// release is limiter.release, unless the slot is already released.
func (s *slot) release(err error) {
	if !s.isReleased {
		s.isReleased = true
		s.limiter.release(err)
	}
}

// waitOutOverload lends the slot to other calls during waitAfterOverload, and reports whether it is back in
// time. The request queues like a new call, so that it starves none, but its deadline is not extended.
func (s *slot) waitOutOverload(ctx context.Context, deadline time.Time, refusal *Error) bool {
	s.release(refusal)
	if s.caller != nil {
		ctx = s.caller
	}
	if !waitAfterOverload(ctx, deadline, refusal.RetryAfter, refusal.roundTime) {
		return false
	}
	queued := time.Now()
	if s.limiter.acquire(ctx, &call{deadline: deadline, lastRound: refusal.roundTime}) != nil {
		refusal.roundTime += time.Since(queued) // so that an update or a transaction gives up too
		return false
	}
	s.isReleased = false
	return true
}

func notSentError(cause error) *Error {
	return &Error{Problem: api.Problem{Code: CodeNotSent, Outcome: api.NotApplied}, Err: cause}
}
