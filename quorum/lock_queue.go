package quorum

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
)

// The limits of the requests that wait on one leader. A forwarded request occupies a worker and memory
// of the peer server meanwhile, so these limits are well below the server's.
const (
	maxWaitingLocks    = 1024
	maxWaitingRequests = 192 // for single keys
	maxWaitersPerKey   = 128
	maxWaitingBytes    = 16 << 20
)

// lockWaiter is a request in the queue of a locked key.
type lockWaiter struct {
	key  ring.Key
	user string // see request.WithUser
	size int    // of the value that it writes, in bytes

	// priority is the lock that a transaction wants. For any other request, only Began is set.
	priority register.Lock

	wake     pacing.Signal // notified when the waiter should look at the key again
	reserved int64         // of lockQueues.bytes
}

func (w *lockWaiter) isTransaction() bool { return w.priority.Txn != register.TxnID{} }

// lockQueues holds the requests that wait for each key, the oldest first. It is safe for concurrent use.
type lockQueues struct {
	locks    *budget.Quota
	requests *budget.Quota
	bytes    *budget.Budget

	// count is the number of waiters. While it is 0, writes need not take mu.
	count atomic.Int64

	mu     sync.Mutex
	queues map[ring.Key][]*lockWaiter // has no empty queues
}

func newLockQueues() *lockQueues {
	return &lockQueues{
		locks:    budget.NewQuota(maxWaitingLocks),
		requests: budget.NewQuota(maxWaitingRequests),
		bytes:    budget.New(maxWaitingBytes),
		queues:   map[ring.Key][]*lockWaiter{},
	}
}

func (q *lockQueues) placesFor(w *lockWaiter) *budget.Quota {
	if w.isTransaction() {
		return q.locks
	}
	return q.requests
}

// join adds a waiter to the queue of its key. If it returns nil, the caller must call leave.
func (q *lockQueues) join(w *lockWaiter) *request.Error {
	q.mu.Lock()
	defer q.mu.Unlock()
	queue := q.queues[w.key]
	if len(queue) >= maxWaitersPerKey {
		return request.OverloadedError(fmt.Sprintf("%d requests waiting for this locked key", maxWaitersPerKey))
	}
	reserved, ok := q.bytes.TryAcquire(int64(w.size), 0)
	if !ok || !q.placesFor(w).TryAcquire(w.user, 1) {
		q.bytes.Release(reserved)
		return request.OverloadedError("too many requests waiting for locked keys")
	}
	w.reserved = reserved

	position := len(queue)
	for position > 0 && w.priority.IsOlderThan(&queue[position-1].priority) {
		position--
	}
	queue = slices.Insert(queue, position, w)
	q.queues[w.key] = queue
	q.count.Add(1)
	if position > 0 && slices.IndexFunc(queue, (*lockWaiter).isTransaction) == position {
		queue[0].wake.Notify() // it may have to abort the holder on behalf of w
	}
	return nil
}

// leave removes a waiter, unless it has left already.
func (q *lockQueues) leave(w *lockWaiter) {
	q.mu.Lock()
	defer q.mu.Unlock()
	queue := q.queues[w.key]
	position := slices.Index(queue, w)
	if position < 0 {
		return
	}
	q.count.Add(-1)
	q.placesFor(w).Release(w.user, 1)
	q.bytes.Release(w.reserved)

	queue = slices.Delete(queue, position, position+1)
	if len(queue) == 0 {
		delete(q.queues, w.key)
		return
	}
	q.queues[w.key] = queue
	queue[0].wake.Notify()
}

// first returns the oldest waiter for a key, or nil.
func (q *lockQueues) first(key ring.Key) *lockWaiter {
	if q.count.Load() == 0 {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if queue := q.queues[key]; len(queue) > 0 {
		return queue[0]
	}
	return nil
}

// hasOlderTransaction reports whether a transaction that has priority over holder waits for a key.
func (q *lockQueues) hasOlderTransaction(key ring.Key, holder *register.Lock) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.ContainsFunc(q.queues[key], func(w *lockWaiter) bool {
		return w.isTransaction() && w.priority.IsOlderThan(holder)
	})
}
