package budget

import "sync"

// Quota is a counting semaphore that no single user can exhaust: a user may hold at most as much as
// remains free. That rule does not apply to a user's first request, nor to the user "", who stands for
// everybody. It is safe for concurrent use.
type Quota struct {
	mu     sync.Mutex
	free   int
	byUser map[string]int // has no zero entries
}

// NewQuota returns a quota of limit units.
func NewQuota(limit int) *Quota {
	return &Quota{free: limit, byUser: map[string]int{}}
}

// TryAcquire takes n > 0 units without blocking. If it returns true, the caller must call Release.
func (q *Quota) TryAcquire(user string, n int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	held := q.byUser[user]
	exceedsShare := user != "" && held > 0 && held+n > q.free-n
	if n > q.free || exceedsShare {
		return false
	}
	q.free -= n
	q.byUser[user] += n
	return true
}

// Release returns n units.
func (q *Quota) Release(user string, n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.free += n
	q.byUser[user] -= n
	if q.byUser[user] == 0 {
		delete(q.byUser, user)
	}
}
