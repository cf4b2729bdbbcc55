package budget

import (
	"fmt"
	"sync"
	"sync/atomic"
)

// Limit is a counting semaphore that refuses instead of blocking, and counts its refusals. It is safe
// for concurrent use.
//
// A limit may be divided among users by the rule of IsFairShare. The user "" is exempt from that rule,
// and costs one atomic addition. docs/operations/limits.md lists the limits of a node.
type Limit struct {
	meter
	size  int
	inUse atomic.Int64 // includes, for a moment, units that are being refused

	mu     sync.Mutex     // guards the entries of byUser
	byUser map[string]int // nil unless the limit is divided; has no zero entries
}

// NewLimit returns a limit of size units that ignores users. name is a plural noun in snake case, which
// identifies the limit in errors and metrics.
func NewLimit(name string, size int) *Limit {
	return &Limit{meter: meter{name: name}, size: size}
}

// NewDividedLimit is NewLimit for a limit that is divided among users.
func NewDividedLimit(name string, size int) *Limit {
	return &Limit{meter: meter{name: name}, size: size, byUser: map[string]int{}}
}

// IsFairShare reports whether a user who holds some units may take n more of the free ones. A user may
// hold at most as much as remains free, but a first request is always allowed. The first user thus gets
// half of a limit, and the second one half of the rest. These are the dynamic thresholds of Choudhury
// and Hahne, "Dynamic queue length thresholds for shared-memory packet switches" (1998).
func IsFairShare[Units int | int64](held, n, free Units) bool {
	return held == 0 || held+n <= free-n
}

// TryAcquire takes n > 0 units for a user, without blocking. If it returns nil, the caller must call
// Release with the same arguments. Otherwise the error, which is meant for clients, names the limit.
func (l *Limit) TryAcquire(user string, n int) error { return l.tryAcquire(user, n, l.size) }

// TryAcquireShort is TryAcquire for brief work. That may exceed the limit by a quarter, so that long work of the
// same user does not get it refused.
func (l *Limit) TryAcquireShort(user string, n int) error {
	return l.tryAcquire(user, n, l.size+l.size/4)
}

func (l *Limit) tryAcquire(user string, n, size int) error {
	if user == "" || !l.IsDivided() {
		return l.take(n, size)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	free := size - l.InUse()
	// If there is no room for anybody, the error must not blame the user.
	if n <= free && !IsFairShare(l.byUser[user], n, free) {
		l.rejections.Add(1)
		return fmt.Errorf("this user's share of the limit of %d %s is used up", l.size, l.name)
	}
	if err := l.take(n, size); err != nil {
		return err
	}
	l.byUser[user] += n
	return nil
}

// take takes n units regardless of users.
func (l *Limit) take(n, size int) error {
	if l.inUse.Add(int64(n)) <= int64(size) {
		return nil
	}
	l.inUse.Add(-int64(n))
	l.rejections.Add(1)
	return fmt.Errorf("the limit of %d %s is reached", l.size, l.name)
}

// Release returns n units of a user.
func (l *Limit) Release(user string, n int) {
	l.inUse.Add(-int64(n))
	if user == "" || !l.IsDivided() {
		return
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.byUser[user] -= n
	if l.byUser[user] == 0 {
		delete(l.byUser, user)
	}
}

// Size returns how many units all users together may hold.
func (l *Limit) Size() int { return l.size }

// IsDivided reports whether the limit is divided among users.
func (l *Limit) IsDivided() bool { return l.byUser != nil }

// InUse returns how many units all users together hold.
func (l *Limit) InUse() int { return int(l.inUse.Load()) }
