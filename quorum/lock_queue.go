package quorum

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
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
	maxWaitersPerKey   = 128 // and as many reads

	// shortQueue is how many requests for a key may wait beyond maxWaitingRequests, up to a quarter more in all,
	// so that hot keys get no others refused.
	shortQueue = 4

	// lockQueueUser holds the values of all waiters in the coordinator's stage. No single user can fill a stage,
	// so the holders of the keys can always finish.
	lockQueueUser = "(lock queues)"
)

// lockWaiter is a request in the queue of a locked key.
type lockWaiter struct {
	key    ring.Key
	user   string // see request.WithUser
	size   int    // of the value that it writes, in bytes
	isRead bool
	since  time.Time

	// priority is the lock that a transaction wants. For any other request, only Began is set.
	priority register.Lock

	wake    pacing.Signal // notified when the waiter should look at the key again
	memory  budget.Grant  // for its value
	hasLeft atomic.Bool

	// answer is set for a read once the round of another request has provided its result.
	answer atomic.Pointer[chosenVersion]
}

// chosenVersion is a version of a register that a majority has accepted.
type chosenVersion struct {
	object  []byte
	receipt api.Receipt
}

func (w *lockWaiter) isTransaction() bool { return w.priority.Txn != register.TxnID{} }
func (w *lockWaiter) isSingleWrite() bool { return !w.isRead && !w.isTransaction() }
func (w *lockWaiter) isWaiting() bool     { return !w.hasLeft.Load() }

// waiterList has the oldest waiter first. Only that one looks at the key.
type waiterList []*lockWaiter

func (l waiterList) wakeFirst() {
	if len(l) > 0 {
		l[0].wake.Notify()
	}
}

// keyQueue is the state of a busy key.
type keyQueue struct {
	writers waiterList // locks, turns and writes
	readers waiterList // wait only for the current holder
	turn    Turn       // the one that holds the key, or zero

	hangUps hangUps
}

// hangUps describes the recent writes whose clients have left while they were waiting for a key.
type hangUps struct {
	count    int
	lastAt   time.Time
	patience time.Duration // how long the last one had waited
}

// countRecent returns the count, which starts again after a pause.
func (h *hangUps) countRecent() int {
	if time.Since(h.lastAt) > 2*time.Second {
		return 0
	}
	return h.count
}

func (k *keyQueue) listFor(w *lockWaiter) *waiterList {
	if w.isRead {
		return &k.readers
	}
	return &k.writers
}

// lockQueues holds the requests that wait for each key. It is safe for concurrent use.
type lockQueues struct {
	locks    *budget.Limit
	requests *budget.Limit
	memory   *budget.Stage

	waiters  atomic.Int64
	busyKeys atomic.Int64 // the length of queues; while it is 0, writes need not take mu

	mu     sync.Mutex
	queues map[ring.Key]*keyQueue // only of keys with a waiter or a turn
}

func newLockQueues(memory *budget.Stage) *lockQueues {
	return &lockQueues{
		locks:    budget.NewDividedLimit("waiting_locks", maxWaitingLocks),
		requests: budget.NewDividedLimit("waiting_requests", maxWaitingRequests),
		memory:   memory,
		queues:   map[ring.Key]*keyQueue{},
	}
}

func (q *lockQueues) placesFor(w *lockWaiter) *budget.Limit {
	if w.isTransaction() {
		return q.locks
	}
	return q.requests
}

// queueOf returns the queue of a key, and creates it if necessary. The caller must hold mu.
func (q *lockQueues) queueOf(key ring.Key) *keyQueue {
	if q.queues[key] == nil {
		q.queues[key] = &keyQueue{}
		q.busyKeys.Add(1)
	}
	return q.queues[key]
}

// ifBusy calls f under mu if a key has a queue, and removes the queue if f leaves it empty.
func (q *lockQueues) ifBusy(key ring.Key, f func(*keyQueue)) {
	if q.busyKeys.Load() == 0 {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	queue := q.queues[key]
	if queue == nil {
		return
	}
	f(queue)
	if len(queue.writers) == 0 && len(queue.readers) == 0 && queue.turn == 0 {
		delete(q.queues, key)
		q.busyKeys.Add(-1)
	}
}

// join adds a waiter to the queue of its key. If it returns nil, the caller must call leave.
func (q *lockQueues) join(w *lockWaiter) *request.Error {
	q.mu.Lock()
	defer q.mu.Unlock()
	length := 0
	if queue := q.queues[w.key]; queue != nil {
		length = len(*queue.listFor(w))
	}
	if length >= maxWaitersPerKey {
		return QueueFullError(w.key, fmt.Sprintf("%d requests are already waiting for it", maxWaitersPerKey))
	}
	w.memory = q.memory.NewGrant(lockQueueUser)
	if !w.memory.TryGrow(int64(w.size)) {
		return QueueFullError(w.key, q.memory.Refuse().Error()+" on its leader")
	}
	acquire := q.placesFor(w).TryAcquire
	if length < shortQueue && !w.isTransaction() {
		acquire = q.placesFor(w).TryAcquireShort
	}
	if err := acquire(w.user, 1); err != nil {
		w.memory.Release()
		return QueueFullError(w.key, err.Error()+" on its leader")
	}
	q.waiters.Add(1)

	list := q.queueOf(w.key).listFor(w)
	position := len(*list)
	for position > 0 && w.priority.IsOlderThan(&(*list)[position-1].priority) {
		position--
	}
	*list = slices.Insert(*list, position, w)
	if position > 0 && slices.IndexFunc(*list, (*lockWaiter).isTransaction) == position {
		list.wakeFirst() // it may have to abort the holder on behalf of w
	}
	return nil
}

// QueueFullError refuses a request that has no room to wait for a busy key.
func QueueFullError(key ring.Key, reason string) *request.Error {
	e := request.Reject(api.CodeOverloaded, "%s is busy, and %s: send fewer concurrent requests for it", request.DescribeKey(key), reason)
	e.RetryAfter = time.Second
	return e
}

// leave removes a waiter, unless it has left already.
func (q *lockQueues) leave(w *lockWaiter) {
	if w.hasLeft.Swap(true) {
		return
	}
	q.ifBusy(w.key, func(queue *keyQueue) {
		q.waiters.Add(-1)
		q.placesFor(w).Release(w.user, 1)
		w.memory.Release()

		list := queue.listFor(w)
		position := slices.Index(*list, w)
		*list = slices.Delete(*list, position, position+1)
		if position == 0 {
			list.wakeFirst()
		}
	})
}

func (q *lockQueues) isFirst(w *lockWaiter) (isFirst bool) {
	q.ifBusy(w.key, func(queue *keyQueue) { isFirst = slices.Index(*queue.listFor(w), w) == 0 })
	return isFirst
}

// recordHangUp notes that the client of a waiter has left.
func (q *lockQueues) recordHangUp(w *lockWaiter) {
	if !w.isSingleWrite() {
		return
	}
	q.ifBusy(w.key, func(queue *keyQueue) {
		queue.hangUps = hangUps{count: queue.hangUps.countRecent() + 1, lastAt: time.Now(), patience: time.Since(w.since)}
	})
}

// isLikelyToHangUp reports whether a write should leave the key to those behind it. Where each write takes a round trip
// and clients hang up, each would otherwise get its turn just as its client leaves.
func (q *lockQueues) isLikelyToHangUp(w *lockWaiter) (isLikely bool) {
	// A few hasty clients must not get the others refused.
	const (
		minHangUps  = 8
		minPatience = 500 * time.Millisecond
	)
	q.ifBusy(w.key, func(queue *keyQueue) {
		isOverloaded := queue.hangUps.countRecent() >= minHangUps && len(queue.writers) > 1
		isLikely = isOverloaded && w.isSingleWrite() && time.Since(w.since) > max(queue.hangUps.patience, minPatience)/4
	})
	return isLikely
}

func (q *lockQueues) countWriters(key ring.Key) (count int) {
	q.ifBusy(key, func(queue *keyQueue) { count = len(queue.writers) })
	return count
}

// announceUnlocked is called when a key gets a version without a lock. It wakes the next writer, which can
// build on that version at once, and returns the reads that it can answer once it is chosen.
func (q *lockQueues) announceUnlocked(key ring.Key) (readers waiterList) {
	q.ifBusy(key, func(queue *keyQueue) {
		queue.writers.wakeFirst()
		readers = slices.Clone(queue.readers)
	})
	return readers
}

// hasOlderTransaction reports whether a transaction that has priority over holder waits for a key.
func (q *lockQueues) hasOlderTransaction(key ring.Key, holder *register.Lock) (found bool) {
	q.ifBusy(key, func(queue *keyQueue) {
		found = slices.ContainsFunc(queue.writers, func(w *lockWaiter) bool {
			return w.isTransaction() && w.priority.IsOlderThan(holder)
		})
	})
	return found
}
