package budget

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
)

// Queue is a weighted semaphore that grants the same number of units to each waiting user, however many
// requests they have queued, and however large those are. It follows Golestani, "A self-clocked fair
// queueing scheme for broadband applications" (1994). It is safe for concurrent use.
type Queue struct {
	meter

	mu    sync.Mutex // guards the fields below, and the flows
	free  int64
	clock int64   // virtual time in units: the latest finish of a granted request
	flows []*flow // one for each user who is waiting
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
}

// finish returns the virtual time at which the first waiter is due.
func (f *flow) finish() int64 { return f.start + f.waiters[0].units }

// NewQueue returns a queue for size units.
func NewQueue(name string, size int64) *Queue {
	return &Queue{meter: meter{name: name}, free: size}
}

// Acquire waits for n units, which must not exceed the size. If it returns nil, the caller must release
// them. It returns the Refusal if ctx ends first.
func (q *Queue) Acquire(ctx context.Context, user string, n int64) error {
	w := waiter{units: n, granted: make(chan struct{})}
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
		if len(q.flows) == 0 {
			return
		}
		f := slices.MinFunc(q.flows, func(a, b *flow) int { return cmp.Compare(a.finish(), b.finish()) })
		w := f.waiters[0]
		if w.units > q.free {
			return
		}
		q.free -= w.units
		f.start = f.finish()
		q.clock = max(q.clock, f.start)
		f.waiters = f.waiters[1:]
		close(w.granted)
	}
}
