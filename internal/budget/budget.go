// Package budget bounds the memory that requests take.
package budget

import "sync"

// Budget bounds a sum of bytes. Safe for concurrent use. Amounts up to a 4096th of the limit are
// not counted, which saves the lock: the number of requests bounds those. A nil Budget counts
// nothing.
type Budget struct {
	mu     sync.Mutex
	freed  sync.Cond
	limit  int64
	used   int64
	held   int64 // of used, by callers that wait for more
	excess int64 // of used, what accounts hold beyond their fair share; see Account
	closed bool
}

// New returns a budget of limit bytes.
func New(limit int64) *Budget {
	b := &Budget{limit: limit}
	b.freed.L = &b.mu
	return b
}

// TryAcquire takes n bytes, if they are free, for a request that has taken before bytes already. As
// long as other requests have less than half, any amount is free. The caller must give back what
// was taken, which may be nothing.
func (b *Budget) TryAcquire(n, before int64) (taken int64, ok bool) {
	if b == nil || n <= b.limit/4096 {
		return 0, true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.free(n, before) {
		return 0, false
	}
	b.used += n
	return n, true
}

func (b *Budget) free(n, before int64) bool {
	used := b.used - b.excess
	return used+n <= b.limit || used-before < b.limit/2
}

// Account is what the requests of one user hold of a budget. Together they get a fair share: less
// than remains free, so half of the budget for the first user, and half of the rest for the second.
// A request that is alone in its account may take more, or large values could never be read or
// written. That excess does not count against others, so some room always remains for them.
//
// The zero value is ready. An account must be used with only one budget, whose lock guards it.
type Account struct {
	used   int64
	excess int64 // of used
}

// tryAcquireFor is TryAcquire for a share, which may have an account.
func (b *Budget) tryAcquireFor(s *Share, n int64) (taken int64, ok bool) {
	a := s.account
	before := s.Taken
	if a == nil || b == nil || n <= b.limit/4096 {
		return b.TryAcquire(n, before)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	// An account's own excess does count against it, or a request could take any number of shares.
	if !b.free(n+a.excess, before-a.excess) {
		return 0, false
	}
	alone := a.used == s.first().total
	remaining := b.limit - (b.used - b.excess) - n
	if !alone && a.used+n >= remaining {
		return 0, false
	}
	b.charge(s, n)
	return n, true
}

// charge adds n bytes, which may be negative, to a share's request and account. The caller holds mu.
func (b *Budget) charge(s *Share, n int64) {
	a := s.account
	counted := a.used - a.excess
	others := b.used - b.excess - counted
	// Just below half, so that free still admits a large request beside the first one.
	fair := (b.limit - others - 1) / 2
	// What was within the fair share stays so when others take more.
	excess := max(0, a.used+n-max(fair, counted))
	if n < 0 {
		excess = max(0, a.excess+n)
	}
	b.excess += excess - a.excess
	b.used += n
	a.excess = excess
	a.used += n
	s.first().total += n
}

// releaseFor is Release for all of a share, which may have an account.
func (b *Budget) releaseFor(s *Share) {
	if s.account == nil || s.Taken == 0 {
		b.Release(s.Taken)
		return
	}
	b.mu.Lock()
	b.charge(s, -s.Taken)
	b.freed.Broadcast()
	b.mu.Unlock()
}

// Acquire takes n bytes, however few, for a request that has taken before bytes already, once they
// are free. If only waiting requests have taken any, one of them goes on: otherwise nobody would
// ever give anything back. It returns false, and takes nothing, if the budget is closed.
func (b *Budget) Acquire(n, before int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.held += before
	for !b.closed && !b.free(n, before) && (before == 0 || b.held < b.used) {
		b.freed.Wait()
	}
	b.held -= before
	if b.closed {
		return false
	}
	b.used += n
	return true
}

// Release returns n bytes.
func (b *Budget) Release(n int64) {
	if n == 0 {
		return
	}
	b.mu.Lock()
	b.used -= n
	b.freed.Broadcast()
	b.mu.Unlock()
}

// Share is what one request has taken of a budget. Not safe for concurrent use.
type Share struct {
	of      *Budget
	account *Account // nil = none
	origin  *Share   // the first share of the same request; nil = this one
	total   int64    // in a first share with an account: of all the request's shares; guarded by of.mu
	Taken   int64    // read-only
}

// first returns the first share of the same request.
func (s *Share) first() *Share {
	if s.origin != nil {
		return s.origin
	}
	return s
}

// Share returns an empty share.
func (b *Budget) Share() Share { return Share{of: b} }

// ShareFor returns an empty share that is charged to an account. It must not be used with Wait.
func (b *Budget) ShareFor(a *Account) Share { return Share{of: b, account: a} }

// Another returns one more empty share for the same request. s must not be moved or overwritten
// until that is released.
func (s *Share) Another() Share {
	if s == nil {
		return Share{}
	}
	return Share{of: s.of, account: s.account, origin: s.first()}
}

// Grow extends the share to bytes in all, if that is free, and reports whether it has. A nil Share
// may have any size.
func (s *Share) Grow(bytes int64) bool {
	if s == nil {
		return true
	}
	taken, ok := s.of.tryAcquireFor(s, bytes-s.Taken)
	s.Taken += taken
	return ok
}

// Wait extends the share to bytes in all, once that is free. It returns false if the budget is
// closed.
func (s *Share) Wait(bytes int64) bool {
	if !s.of.Acquire(bytes-s.Taken, s.Taken) {
		return false
	}
	s.Taken = bytes
	return true
}

// Release gives everything back.
func (s *Share) Release() {
	s.of.releaseFor(s)
	s.Taken = 0
}

// Close ends all waits, now and later.
func (b *Budget) Close() {
	b.mu.Lock()
	b.closed = true
	b.freed.Broadcast()
	b.mu.Unlock()
}

// Used returns how many bytes are taken.
func (b *Budget) Used() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used
}
