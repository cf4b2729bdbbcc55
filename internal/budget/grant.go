package budget

import (
	"context"
	"fmt"
	"time"
)

const (
	// maxUncounted is the most bytes that a grant need not count, which keeps small requests away from the lock.
	// The limits on concurrent requests bound their total.
	maxUncounted = 24 << 10

	// maxWorkTime is how much of its deadline a waiting request keeps for its work, unless that is more than half.
	maxWorkTime = 5 * time.Second

	// sameDeadline is how much two conversions of one deadline to the local clock may differ.
	sameDeadline = 10 * time.Millisecond

	// maxWaiters limits the medium and large requests of one user that wait. They keep their places in other
	// limits meanwhile, and must leave some to small requests.
	maxWaiters = 768

	// MaxTurn is how long an evictable grant may keep others waiting.
	MaxTurn = time.Minute
)

// Grant is the memory that one piece of work holds in a stage. A nil or zero Grant is unlimited. Except for
// NewSibling, its methods are not safe for concurrent use.
type Grant struct {
	stage   *Stage
	user    string
	held    int64
	request *request // nil until it is needed; guarded by stage.mu
}

// request is what a grant and its siblings have in common. The stage's lock guards it.
type request struct {
	user       string
	held       int64
	class      sizeClass
	expected   int64 // see Grant.Expect
	waiters    int
	guaranteed bool

	// The request stops waiting for memory at waitUntil, for as long as its deadline stays the same.
	deadline, waitUntil time.Time

	evict    func()
	eviction *time.Timer // runs while the request is evictable and large
}

// NewGrant returns an empty grant for a user. The user "" is exempt from fair shares, and may use the whole stage.
func (s *Stage) NewGrant(user string) Grant { return Grant{stage: s, user: user} }

// NewGuaranteedGrant is NewGrant for work that limits its own memory, and that clients must not be able to
// starve. The grant and its siblings are counted, but never wait.
func (s *Stage) NewGuaranteedGrant(user string) Grant {
	return Grant{stage: s, user: user, request: &request{user: user, guaranteed: true}}
}

// NewEvictableGrant is NewGrant for work that a client can delay indefinitely. If it has held much for MaxTurn
// while other requests of the user wait, evict is called on another goroutine, and must lead to the release.
func (s *Stage) NewEvictableGrant(user string, evict func()) *Grant {
	if s == nil {
		return nil
	}
	return &Grant{stage: s, user: user, request: &request{user: user, evict: evict}}
}

// scheduleEviction starts or stops the eviction timer of a request. The caller holds mu.
func (s *Stage) scheduleEviction(r *request) {
	isAtRisk := r.evict != nil && s.classOf(r.held) == large
	switch {
	case isAtRisk && r.eviction == nil:
		r.eviction = time.AfterFunc(MaxTurn, func() { s.evictIfInTheWay(r) })
	case !isAtRisk && r.eviction != nil:
		r.eviction.Stop()
		r.eviction = nil
	}
}

func (s *Stage) evictIfInTheWay(r *request) {
	s.mu.Lock()
	isInTheWay := r.eviction != nil && r.waiters == 0 && s.accounts[r.user].hasWaiters()
	if r.eviction != nil && !isInTheWay {
		r.eviction.Reset(MaxTurn)
	}
	s.mu.Unlock()
	if isInTheWay {
		r.evict()
	}
}

// lock locks the stage, and returns the grant's request.
func (g *Grant) lock() *request {
	g.stage.mu.Lock()
	if g.request == nil {
		g.request = &request{user: g.user}
	}
	return g.request
}

// NewSibling returns one more empty grant for the same request, which may outlive g. While one of them waits,
// none counts as being at work, so they never wait for each other. The caller must limit their number.
func (g *Grant) NewSibling() Grant {
	if g.isUnlimited() {
		return Grant{}
	}
	r := g.lock()
	defer g.stage.mu.Unlock()
	return Grant{stage: g.stage, user: g.user, request: r}
}

// Held returns how many bytes the grant is charged with.
func (g *Grant) Held() int64 {
	if g == nil {
		return 0
	}
	return g.held
}

// IsLarge reports whether the grant holds enough to be evicted.
func (g *Grant) IsLarge() bool { return g.Held() > 0 && g.stage.classOf(g.held) == large }

func (g *Grant) isUnlimited() bool { return g == nil || g.stage == nil }

func (g *Grant) uncounted() int64 { return min(g.stage.size/4096, maxUncounted) }

// covers reports whether the grant need not grow for a total of bytes.
func (g *Grant) covers(bytes int64) bool { return g.isUnlimited() || bytes-g.held <= g.uncounted() }

// Expect announces the total that the request will reach in steps, so that it does not pass for a small one.
func (g *Grant) Expect(bytes int64) {
	if !g.covers(bytes) {
		g.lock().expected = bytes
		g.stage.mu.Unlock()
	}
}

// Grow extends the grant to a total of bytes. It waits for as long as the deadline of ctx leaves time for the
// work, and then returns the error of Stage.Refuse.
func (g *Grant) Grow(ctx context.Context, bytes int64) error {
	if g.covers(bytes) {
		return nil
	}
	granted := g.acquire(bytes-g.held, func(w *waiter) {
		var timeout <-chan time.Time
		if deadline, ok := ctx.Deadline(); ok {
			timeout = time.After(time.Until(g.waitLimit(w, deadline)))
		}
		select {
		case <-w.served:
		case <-timeout:
		case <-ctx.Done():
		}
	})
	if !granted {
		return g.stage.Refuse()
	}
	return nil
}

// waitLimit returns when a request stops waiting. Its first wait decides that, or many would use up its time.
func (g *Grant) waitLimit(w *waiter, deadline time.Time) time.Time {
	r := g.lock()
	defer g.stage.mu.Unlock()
	flows := &w.account.flows
	if w.class != small && r.held == 0 && len(flows[medium].waiters)+len(flows[large].waiters) > maxWaiters {
		return time.Now()
	}
	if deadline.Sub(r.deadline).Abs() > sameDeadline {
		r.deadline = deadline
		r.waitUntil = deadline.Add(-min(time.Until(deadline)/2, maxWorkTime))
	}
	return r.waitUntil
}

// TryGrow is Grow for work that cannot wait, and reports whether it has succeeded. It counts no rejection.
func (g *Grant) TryGrow(bytes int64) bool {
	return g.covers(bytes) || g.acquire(bytes-g.held, func(*waiter) {})
}

// Refuse is Stage.Refuse, for work that fails because TryGrow has.
func (g *Grant) Refuse() error { return g.stage.Refuse() }

// Add reserves more bytes, however few, for work that should wait rather than fail. It returns an error
// only if ctx ends meanwhile, and then its cause.
func (g *Grant) Add(ctx context.Context, bytes int64) error {
	if g.isUnlimited() || bytes <= 0 {
		return nil
	}
	granted := g.acquire(bytes, func(w *waiter) {
		select {
		case <-w.served:
		case <-ctx.Done():
		}
	})
	if !granted {
		return context.Cause(ctx)
	}
	return nil
}

// acquire asks for more bytes, calls wait unless it gets them at once, and reports whether it has them.
func (g *Grant) acquire(bytes int64, wait func(*waiter)) bool {
	s := g.stage
	r := g.lock()
	defer s.mu.Unlock()
	if r.guaranteed {
		s.charge(r, bytes)
		g.held += bytes
		return true
	}

	w := s.enqueue(r, bytes)
	s.serve()
	select {
	case <-w.served:
	default:
		s.mu.Unlock()
		wait(w)
		s.mu.Lock()
		if r.eviction != nil {
			r.eviction.Reset(MaxTurn) // its turn begins now
		}
		if s.dequeue(w) {
			s.serve() // it may have been in the way
			return false
		}
	}
	g.held += bytes
	return true
}

// GrowSpare reserves up to n more bytes that the request may turn out not to need, and returns how many it
// may use. It never waits or fails. Such guesses only come from the first quarter of the stage, and each gets
// an eighth of what is left of that, but at least the amount that is not counted.
func (g *Grant) GrowSpare(n int64) int64 {
	if g.covers(g.Held() + n) {
		return n
	}
	s := g.stage
	r := g.lock()
	defer s.mu.Unlock()
	n = min(n, (s.size/4-s.used())/8)
	if n <= g.uncounted() {
		return g.uncounted()
	}
	s.charge(r, n)
	g.held += n
	return n
}

// Shrink returns what the grant holds beyond a total of bytes.
func (g *Grant) Shrink(bytes int64) {
	bytes = max(bytes, 0)
	if g.Held() <= bytes {
		return
	}
	r := g.lock()
	defer g.stage.mu.Unlock()
	g.stage.charge(r, bytes-g.held)
	g.held = bytes
	g.stage.serve()
}

// Release returns all memory. The grant may be used again.
func (g *Grant) Release() { g.Shrink(0) }

// MoveTo passes all bytes of the grant to one of its siblings.
func (g *Grant) MoveTo(sibling *Grant) {
	if g.held > 0 {
		sibling.held += g.held
		g.held = 0
	}
}

// Retain returns a new grant of n bytes for the same user, for reserved work that goes on without its
// request. It cannot be refused, because the memory is in use already.
func (g *Grant) Retain(n int64) Grant {
	if g.isUnlimited() {
		return Grant{}
	}
	retained := g.stage.NewGuaranteedGrant(g.user)
	retained.TryGrow(n)
	return retained
}

// Shortage is the error of a lower layer that cannot wait for the grant of its context. Its caller should wait for
// a total of Bytes, and try again.
type Shortage struct{ Bytes int64 }

func (s Shortage) Error() string { return fmt.Sprintf("%d bytes of memory are not available", s.Bytes) }

type grantKey struct{}

// WithGrant returns a context for work whose size only a lower layer learns. That layer grows the grant
// before it allocates, and the caller releases it when it is done with the result.
func WithGrant(ctx context.Context, g *Grant) context.Context {
	return context.WithValue(ctx, grantKey{}, g)
}

// GrantOf returns the grant of a context, or nil.
func GrantOf(ctx context.Context) *Grant {
	g, _ := ctx.Value(grantKey{}).(*Grant)
	return g
}
