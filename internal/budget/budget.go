// Package budget limits the number of in-flight requests and the memory that they use, with a fair share
// for each user, and the memory of bulk work such as backups.
package budget

import "sync"

// maxModestRequest is the most bytes that a request may need in total to use the headroom of a Budget.
const maxModestRequest = 768 << 10

// uncountedFraction divides the limit of a Budget to give the largest amount that it does not count.
const uncountedFraction = 4096

// Budget is a weighted semaphore of bytes. Amounts up to 1/4096 of the limit are not counted, which
// avoids the lock for small requests; the limit on concurrent requests bounds those. A nil Budget
// is unlimited. It is safe for concurrent use.
type Budget struct {
	meter
	mu     sync.Mutex // guards the fields below, except limit
	freed  sync.Cond  // signaled when bytes are released
	limit  int64
	used   int64
	held   int64 // the part of used that belongs to callers blocked in Acquire
	excess int64 // the part of used that accounts hold beyond their fair share, including borrowed
	closed bool

	waiting []*growth // in the order in which they are served
	blocked int       // callers in Acquire, which go before those

	headroom     int64 // see NewWithHeadroom
	headroomBase int64 // where the headroom begins while the limit is overdrawn
	borrowed     int64 // the part of the headroom that accounts hold
}

// New returns a budget of limit bytes.
func New(name string, limit int64) *Budget {
	b := &Budget{meter: meter{name: name}, limit: limit}
	b.freed.L = &b.mu
	return b
}

// NewWithHeadroom is New for a budget in which large requests cannot starve modest ones. Those may use an
// eighth of the limit on top of it and of any overdraft. Accounts divide it by the rule of IsFairShare.
func NewWithHeadroom(name string, limit int64) *Budget {
	b := New(name, limit)
	b.headroom = limit / 8
	return b
}

// TryAcquire reserves n more bytes for a request that already holds before bytes, without blocking.
// Any amount is granted as long as other requests hold less than half of the limit. The caller must
// release taken, which may be 0.
func (b *Budget) TryAcquire(n, before int64) (taken int64, ok bool) {
	if b.isUncounted(n) {
		return 0, true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.admit(n, before, 0) {
		b.rejections.Add(1)
		return 0, false
	}
	b.used += n
	return n, true
}

func (b *Budget) isUncounted(n int64) bool { return b == nil || n <= b.limit/uncountedFraction }

// canGrant reports whether a request that holds before bytes may have n more. The caller holds mu.
func (b *Budget) canGrant(n, before int64) bool {
	used := b.used - b.excess
	return used+n <= b.limit || used-before < b.limit/2
}

// admit is canGrant with the headroom, for a request that will need later bytes after these n. The caller
// holds mu, and must take the bytes if they are admitted.
func (b *Budget) admit(n, before, later int64) bool {
	used := b.used - b.excess
	if b.canGrant(n, before) {
		b.headroomBase = used + n
		return true
	}
	// Grants from the headroom never raise its base, which bounds them.
	b.headroomBase = min(b.headroomBase, used)
	isModest := before+n+later <= maxModestRequest
	return isModest && used+n <= max(b.limit, b.headroomBase)+b.headroom-b.borrowed
}

// Account tracks the memory of one user's requests. Together they may hold less than remains free:
// half of the budget for the first user, and half of the rest for the second. A request that is
// alone in its account may exceed that, or large values could never be read or written. The excess
// does not count against other users, so there is always room for them.
//
// Modest requests borrow from the headroom before they use that share. So they and a large request of
// the same user do not get each other refused.
//
// The zero value is ready to use. An account must be used with only one budget, whose lock guards
// it.
type Account struct {
	used     int64
	excess   int64 // of used
	borrowed int64 // from the headroom, in addition to used
}

// tryGrow adds n bytes to a share, if they are admitted. later is as for admit. The caller holds mu.
func (b *Budget) tryGrow(s *Share, n, later int64) bool {
	if b.canBorrow(s, n, later) {
		b.borrow(s, n)
		s.Taken += n
		return true
	}
	// A share that outgrows the headroom leaves it, or large requests of unknown size would fill it.
	moved := s.borrowed
	if !b.admitShare(s, moved+n, later) {
		return false
	}
	b.borrow(s, -moved)
	b.charge(s, moved+n)
	s.Taken += n
	return true
}

// canBorrow reports whether a share may have n more bytes from its account's part of the headroom. The
// caller holds mu.
func (b *Budget) canBorrow(s *Share, n, later int64) bool {
	request := s.usage()
	if s.account == nil || request.guaranteed || request.total()+n+later > maxModestRequest {
		return false
	}
	withoutAccount := max(0, b.used-b.excess-max(b.limit, b.headroomBase))
	free := b.headroom - b.borrowed - withoutAccount
	return n <= free && IsFairShare(int(s.account.borrowed), int(n), int(free))
}

// borrow is charge for bytes of the headroom. The caller holds mu.
func (b *Budget) borrow(s *Share, n int64) {
	if n == 0 {
		return // the share may have no account
	}
	s.borrowed += n
	s.usage().borrowed += n
	s.account.borrowed += n
	b.borrowed += n
	b.excess += n
	b.used += n
}

// admitShare is admit for a share. Its siblings are not other requests: if they counted as such, a
// request could be refused on an idle node, however often it was retried. The caller holds mu.
func (b *Budget) admitShare(s *Share, n, later int64) bool {
	if s.usage().guaranteed {
		return true
	}
	before := s.usage().charged
	a := s.account
	if a == nil {
		return b.admit(n, before, later)
	}
	// An account's own excess does count against it.
	if !b.canGrant(n+a.excess, before-a.excess) {
		return false
	}
	alone := a.used == before
	remaining := b.limit - (b.used - b.excess) - n
	return alone || a.used+n < remaining
}

// charge adds n bytes, which may be negative, to a share's request and account. The caller holds mu.
func (b *Budget) charge(s *Share, n int64) {
	s.usage().charged += n
	a := s.account
	if a == nil {
		b.used += n
		return
	}
	counted := a.used - a.excess
	others := b.used - b.excess - counted
	fair := (b.limit - others - 1) / 2 // Just below half, so that canGrant still admits a second large request.
	// What was within the fair share stays so when others take more.
	excess := max(0, a.used+n-max(fair, counted))
	if n <= 0 {
		excess = max(0, a.excess+n)
	}
	b.excess += excess - a.excess
	b.used += n
	a.excess = excess
	a.used += n
}

// Acquire blocks until it can reserve n more bytes for a request that already holds before bytes.
// It counts small amounts too. If all reserved bytes belong to blocked requests, one of them
// proceeds, to avoid a deadlock. It returns false, and reserves nothing, if the budget is closed.
func (b *Budget) Acquire(n, before int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.held += before
	b.blocked++
	for !b.closed && !b.canGrant(n, before) && (before == 0 || b.held < b.used) {
		b.freed.Wait()
	}
	b.held -= before
	b.blocked--
	defer b.grantGrowth()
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
	b.wakeWaiters()
	b.mu.Unlock()
}

// Share is one request's reservation in a Budget. It is not safe for concurrent use.
type Share struct {
	budget   *Budget
	account  *Account      // nil = none
	request  *requestUsage // nil until it is needed; guarded by budget.mu
	Taken    int64         // read-only
	borrowed int64         // the part of Taken that is from the headroom; 0 without an account
}

// requestUsage is common to all shares of one request. The budget's lock guards it.
type requestUsage struct {
	charged    int64 // bytes; see Budget.charge
	borrowed   int64 // bytes; see Budget.borrow
	guaranteed bool  // see NewGuaranteedShare
}

func (u *requestUsage) total() int64 { return u.charged + u.borrowed }

// usage returns the usage of the share's request. The caller holds the budget's lock.
func (s *Share) usage() *requestUsage {
	if s.request == nil {
		s.request = &requestUsage{}
	}
	return s.request
}

// NewShare returns an empty share.
func (b *Budget) NewShare() Share { return Share{budget: b} }

// NewShareFor returns an empty share that is charged to an account. It must not be used with
// GrowBlocking.
func (b *Budget) NewShareFor(a *Account) Share { return Share{budget: b, account: a} }

// NewGuaranteedShare is NewShareFor for work that limits its own memory, and that clients must not be
// able to starve. The share and its siblings are counted, but never refused.
func (b *Budget) NewGuaranteedShare(a *Account) Share {
	return Share{budget: b, account: a, request: &requestUsage{guaranteed: true}}
}

// NewSibling returns one more empty share for the same request, which may outlive s. It may be called
// concurrently with the other methods. Together, the shares of a request get as much as a single one
// would, so the caller must limit their number.
func (s *Share) NewSibling() Share {
	if s == nil || s.budget == nil {
		return Share{}
	}
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	return Share{budget: s.budget, account: s.account, request: s.usage()}
}

// RequestTotal returns the bytes that the share and its siblings hold.
func (s *Share) RequestTotal() int64 {
	if s.budget == nil {
		return 0
	}
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	return s.usage().total()
}

// TryGrow extends the share to a total of bytes without blocking, and reports whether it could. A nil
// Share is unlimited.
func (s *Share) TryGrow(bytes int64) bool { return s.TryGrowToward(bytes, bytes) }

// TryGrowToward is TryGrow for one step toward a total of final bytes. It keeps the first steps of a large
// request out of the headroom.
func (s *Share) TryGrowToward(bytes, final int64) bool {
	if s == nil || s.budget.isUncounted(bytes-s.Taken) {
		return true
	}
	b := s.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.tryGrow(s, bytes-s.Taken, final-bytes) {
		b.rejections.Add(1)
		return false
	}
	return true
}

// GrowBlocking blocks until it has extended the share to a total of bytes. It returns false if the
// budget is closed.
func (s *Share) GrowBlocking(bytes int64) bool {
	if !s.budget.Acquire(bytes-s.Taken, s.Taken) {
		return false
	}
	s.budget.mu.Lock()
	s.usage().charged += bytes - s.Taken
	s.budget.mu.Unlock()
	s.Taken = bytes
	return true
}

// Release returns all bytes of the share to the budget.
func (s *Share) Release() { s.Shrink(0) }

// Close makes all current and future calls of Acquire return false.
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
