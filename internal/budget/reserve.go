package budget

import (
	"context"
	"slices"
	"time"
)

// This file lets a request reserve memory before it uses it. Without knowing its need, it takes what the budget
// can spare. Once it knows, it waits for that amount, and later returns what it has not used.

// maxWait is the longest that a request waits for memory. It occupies its place in other limits meanwhile.
const maxWait = 2 * time.Second

// WaitDeadline returns until when a request may wait for memory, which leaves it half of its time to use that.
func WaitDeadline(ctx context.Context) time.Time {
	wait := maxWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2)
	}
	return time.Now().Add(wait)
}

// growth is a call of Share.Grow that is waiting.
type growth struct {
	share   *Share
	bytes   int64         // in addition to what the share holds
	granted chan struct{} // closed once they are reserved
}

// Grow is TryGrow, but waits for the memory until the given time, or until ctx ends.
func (s *Share) Grow(ctx context.Context, until time.Time, bytes int64) bool {
	if s == nil || s.budget.isUncounted(bytes-s.Taken) {
		return true
	}
	b := s.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.blocked == 0 && b.tryGrow(s, bytes-s.Taken, 0) {
		return true
	}
	if b.mayWait(s) && b.awaitGrowth(ctx, until, s, bytes-s.Taken) {
		return true
	}
	b.rejections.Add(1)
	return false
}

// mayWait keeps the waiting requests of an account from holding more than a quarter of the budget. They could
// otherwise fill their share, and all wait for each other. The caller holds mu.
func (b *Budget) mayWait(s *Share) bool {
	own := s.usage().charged
	var others int64
	for _, g := range b.waiting {
		if g.share.account == s.account && g.share.request != s.request {
			others += g.share.request.charged
		}
	}
	return own == 0 || others == 0 || own+others <= b.limit/4
}

// awaitGrowth reports whether a share got n more bytes in time. The caller holds mu, which is released meanwhile.
func (b *Budget) awaitGrowth(ctx context.Context, until time.Time, s *Share, n int64) bool {
	// Requests that hold more go first: they are closer to their end, and have more work to lose.
	position := len(b.waiting)
	for position > 0 && b.waiting[position-1].share.request.total() < s.request.total() {
		position--
	}
	g := &growth{share: s, bytes: n, granted: make(chan struct{})}
	b.waiting = slices.Insert(b.waiting, position, g)

	b.mu.Unlock()
	select {
	case <-g.granted:
	case <-time.After(time.Until(until)):
	case <-ctx.Done():
	}
	b.mu.Lock()

	i := slices.Index(b.waiting, g)
	if i >= 0 {
		b.waiting = slices.Delete(b.waiting, i, i+1)
	}
	return i < 0
}

// wakeWaiters offers released bytes to the callers of Acquire and Grow. The caller holds mu.
func (b *Budget) wakeWaiters() {
	b.freed.Broadcast()
	b.grantGrowth()
}

// grantGrowth serves the waiting callers of Grow. It skips those that do not fit, so a user who has used up
// their share delays nobody else. The caller holds mu.
func (b *Budget) grantGrowth() {
	if b.blocked > 0 {
		return // or the bytes would be gone whenever Acquire wakes up
	}
	b.waiting = slices.DeleteFunc(b.waiting, func(g *growth) bool {
		fits := b.tryGrow(g.share, g.bytes, 0)
		if fits {
			close(g.granted)
		}
		return fits
	})
}

// GrowSpare reserves up to n more bytes that the request may turn out not to need, and returns how many it
// may use. It never waits or fails. Such guesses only come from the first quarter of the budget, and each gets
// an eighth of what is left of that, but at least the amount that is not counted.
func (s *Share) GrowSpare(n int64) int64 {
	if s == nil || s.budget.isUncounted(n) {
		return n
	}
	b := s.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	n = min(n, (b.limit/4-b.used)/8)
	if !b.isUncounted(n) && b.tryGrow(s, n, 0) {
		return n
	}
	return b.limit / uncountedFraction
}

// Shrink returns to the budget what the share holds beyond a total of bytes. The share may be nil.
func (s *Share) Shrink(bytes int64) {
	if s == nil || s.Taken <= bytes {
		return
	}
	b := s.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	surplus := s.Taken - bytes
	borrowed := min(surplus, s.borrowed)
	b.charge(s, borrowed-surplus)
	b.borrow(s, -borrowed)
	s.Taken = bytes
	b.wakeWaiters()
}

// MoveTo passes all bytes of the share to one of its siblings.
func (s *Share) MoveTo(sibling *Share) {
	if s.Taken == 0 {
		return
	}
	sibling.Taken += s.Taken
	sibling.borrowed += s.borrowed
	s.Taken = 0
	s.borrowed = 0
}

// Retain returns a new share of n bytes in the same account, for reserved work that goes on without its
// request. It cannot be refused, because the memory is in use already. s may be nil.
func (s *Share) Retain(n int64) Share {
	if s == nil {
		return Share{}
	}
	retained := s.budget.NewGuaranteedShare(s.account)
	retained.TryGrow(n)
	return retained
}

type shareKey struct{}

// WithShare returns a context for a handler that must reserve the memory of its response. The caller
// releases the share once it has sent that.
func WithShare(ctx context.Context, s *Share) context.Context {
	return context.WithValue(ctx, shareKey{}, s)
}

// ShareOf returns the share of a context, or nil.
func ShareOf(ctx context.Context) *Share {
	s, _ := ctx.Value(shareKey{}).(*Share)
	return s
}
