package budget

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

// Queue is a weighted semaphore that grants the same number of units to each waiting user, however many
// requests they have queued, and however large those are. It follows Golestani, "A self-clocked fair
// queueing scheme for broadband applications" (1994). It is safe for concurrent use.
type Queue struct {
	meter
	size int64

	mu    sync.Mutex // guards the fields below, and the flows
	free  int64
	clock int64            // virtual time in units: the latest finish of a granted request
	flows []*flow          // one for each user who is waiting
	held  map[string]int64 // units of Hold, by user; has no zero entries
}

// flow holds the waiting requests of one user, oldest first.
type flow struct {
	user    string
	start   int64 // virtual time of the first waiter
	waiters []waiter
}

type waiter struct {
	units   int64
	granted chan struct{}
	isHeld  bool // the units count in Queue.held
}

// finish returns the virtual time at which the first waiter is due.
func (f *flow) finish() int64 { return f.start + f.waiters[0].units }

// NewQueue returns a queue for size units.
func NewQueue(name string, size int64) *Queue {
	return &Queue{meter: meter{name: name}, size: size, free: size, held: map[string]int64{}}
}

// Acquire waits for n units, which must not exceed the size. If it returns nil, the caller must release
// them. It returns the Refusal if ctx ends first.
func (q *Queue) Acquire(ctx context.Context, user string, n int64) error {
	return q.await(ctx, user, waiter{units: n, granted: make(chan struct{})})
}

// Hold is Acquire for work that may stall, and waits only until the given time. A user other than "" gets no more
// units while holding two thirds of them. After a success, the caller must call release at least once.
func (q *Queue) Hold(ctx context.Context, until time.Time, user string, n int64) (release func(), _ error) {
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	if err := q.await(ctx, user, waiter{units: n, granted: make(chan struct{}), isHeld: true}); err != nil {
		return nil, err
	}
	return sync.OnceFunc(func() {
		q.mu.Lock()
		q.held[user] -= n
		if q.held[user] == 0 {
			delete(q.held, user)
		}
		q.mu.Unlock()
		q.Release(n)
	}), nil
}

func (q *Queue) await(ctx context.Context, user string, w waiter) error {
	f := q.enqueue(user, w)
	select {
	case <-w.granted:
		return nil
	case <-ctx.Done():
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(f.waiters, w)
	if i < 0 { // granted meanwhile
		return nil
	}
	f.waiters = slices.Delete(f.waiters, i, i+1)
	q.grant()
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		q.rejections.Add(1)
	}
	return q.Refusal()
}

func (q *Queue) enqueue(user string, w waiter) *flow {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.IndexFunc(q.flows, func(f *flow) bool { return f.user == user })
	if i < 0 {
		i = len(q.flows)
		q.flows = append(q.flows, &flow{user: user, start: q.clock})
	}
	f := q.flows[i]
	f.waiters = append(f.waiters, w)
	q.grant()
	return f
}

// Release returns n units.
func (q *Queue) Release(n int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.free += n
	q.grant()
}

// grant admits waiters in the order in which they are due. It stops at one that does not fit, which smaller
// ones could otherwise starve. The caller holds mu.
func (q *Queue) grant() {
	for {
		q.flows = slices.DeleteFunc(q.flows, func(f *flow) bool { return len(f.waiters) == 0 })
		f := q.nextFlow()
		if f == nil {
			return
		}
		w := f.waiters[0]
		if w.units > q.free {
			return
		}
		q.free -= w.units
		if w.isHeld {
			q.held[f.user] += w.units
		}
		f.start = f.finish()
		q.clock = max(q.clock, f.start)
		f.waiters = f.waiters[1:]
		close(w.granted)
	}
}

// nextFlow returns the flow that is due first among those that may have more, or nil. The caller holds mu.
func (q *Queue) nextFlow() (next *flow) {
	for _, f := range q.flows {
		hasEnough := f.user != "" && 3*q.held[f.user] >= 2*q.size
		if !hasEnough && (next == nil || f.finish() < next.finish()) {
			next = f
		}
	}
	return next
}
