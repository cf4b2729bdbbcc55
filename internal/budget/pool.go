package budget

import (
	"context"
	"errors"
	"sync"
	"time"
)

// ErrPoolExhausted is the error of Reservation.TryAdd.
var ErrPoolExhausted = errors.New("the memory pool is exhausted")

// Pool limits the memory of bulk work, which should wait rather than fail, and which learns how much it
// needs only as it proceeds.
//
// Reservations share the pool's bytes. One that does not fit queues for the overdraft, which lets one
// reservation at a time grow to any size. Its holder never waits, so there is no deadlock, and the queue
// is first come, first served, so there is no starvation. The total is at most the size of the pool plus
// the largest reservation.
//
// A nil Pool is unlimited. It is safe for concurrent use.
type Pool struct {
	meter
	size      int64
	overdraft chan struct{} // has an element while a reservation holds the overdraft

	mu      sync.Mutex
	used    int64 // by reservations without the overdraft
	waiting int   // reservations in the queue
}

// MaxTurn is the interval at which the holder of the overdraft is evicted if others are waiting.
const MaxTurn = time.Minute

// NewPool returns a pool of size bytes.
func NewPool(name string, size int64) *Pool {
	return &Pool{meter: meter{name: name}, size: size, overdraft: make(chan struct{}, 1)}
}

// tryAdd adds n bytes, which may be negative, to those in use, unless they do not fit.
func (p *Pool) tryAdd(n int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.used+n > p.size {
		return false
	}
	p.used += n
	return true
}

func (p *Pool) addWaiting(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting += n
}

func (p *Pool) hasWaiters() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.waiting > 0
}

// Reservation is the memory of one step of work, such as a page. Its release must not depend on the
// growth of another reservation in the same pool. A nil Reservation is unlimited. It is not safe for
// concurrent use.
type Reservation struct {
	pool  *Pool
	evict func()
	bytes int64         // its part of pool.used
	turn  chan struct{} // nil unless it holds the overdraft; closed when it returns that
}

// NewReservation returns an empty reservation. Work that a client can delay must pass evict, which is
// called on another goroutine after MaxTurn, and must lead to the release. Other work passes nil.
func (p *Pool) NewReservation(evict func()) *Reservation {
	if p == nil {
		return nil
	}
	return &Reservation{pool: p, evict: evict}
}

// TryAdd reserves n more bytes without blocking, or returns ErrPoolExhausted.
func (r *Reservation) TryAdd(n int64) error {
	if r == nil || r.turn != nil {
		return nil
	}
	if r.pool.tryAdd(n) {
		r.bytes += n
		return nil
	}
	select {
	case r.pool.overdraft <- struct{}{}:
		r.beginTurn()
		return nil
	default:
		return ErrPoolExhausted
	}
}

// Add reserves n more bytes, and waits if necessary. It fails only if ctx ends meanwhile.
func (r *Reservation) Add(ctx context.Context, n int64) error {
	if r.TryAdd(n) == nil {
		return nil
	}
	return r.AwaitOverdraft(ctx)
}

// AwaitOverdraft waits until the reservation may grow to any size. It fails only if ctx ends meanwhile.
func (r *Reservation) AwaitOverdraft(ctx context.Context) error {
	if r == nil || r.turn != nil {
		return nil
	}
	r.pool.addWaiting(1)
	defer r.pool.addWaiting(-1)
	select {
	case r.pool.overdraft <- struct{}{}:
		r.beginTurn()
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// HasOverdraft reports whether the reservation holds the overdraft of its pool.
func (r *Reservation) HasOverdraft() bool { return r != nil && r.turn != nil }

// beginTurn moves the reservation's bytes to the overdraft, which it has just taken.
func (r *Reservation) beginTurn() {
	r.Release()
	r.turn = make(chan struct{})
	if r.evict != nil {
		go r.evictIfOverdue(r.turn)
	}
}

func (r *Reservation) evictIfOverdue(turn <-chan struct{}) {
	for {
		select {
		case <-turn:
			return
		case <-time.After(MaxTurn):
		}
		if r.pool.hasWaiters() {
			r.pool.rejections.Add(1)
			r.evict()
			return
		}
	}
}

// Shrink reduces the reservation to a total of bytes. It returns the overdraft if they fit into the pool.
func (r *Reservation) Shrink(bytes int64) {
	if r == nil || !r.pool.tryAdd(bytes-r.bytes) {
		return
	}
	r.bytes = bytes
	if r.turn != nil {
		close(r.turn)
		r.turn = nil
		<-r.pool.overdraft
	}
}

// Release returns all memory. The reservation may be used again.
func (r *Reservation) Release() { r.Shrink(0) }

type reservationKey struct{}

// WithReservation returns a context for a read whose size only a lower layer learns. That layer adds to
// the reservation before it allocates, and the caller releases it when it is done with the result.
func WithReservation(ctx context.Context, r *Reservation) context.Context {
	return context.WithValue(ctx, reservationKey{}, r)
}

// ReservationOf returns the reservation of a context, or nil.
func ReservationOf(ctx context.Context) *Reservation {
	r, _ := ctx.Value(reservationKey{}).(*Reservation)
	return r
}
