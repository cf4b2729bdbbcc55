package quorum

import (
	"context"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/rondodb/rondo/ring"
)

// Turn identifies one read-modify-write of a linearizable key, during which the leader delays other
// writes to that key. Without it, a node that is far from the leader loses every compare-and-set against
// a nearer one that keeps writing. A read with ReadOptions.Turn begins the turn, and a write with
// WriteOptions.Turn ends it. The zero value means none.
//
// A turn only affects the order of writes, and is not a lock: it expires, a new leader does not know
// it, and no write waits until its deadline. The write must therefore still be conditional.
type Turn uint64

// NewTurn returns a random Turn.
func NewTurn() Turn { return Turn(rand.Uint64() | 1) }

// maxTurnDuration limits a turn, in case the node that holds it has crashed. A turn needs one
// round trip from the leader to a majority, and one to that node.
const maxTurnDuration = time.Second

// The weights with which a keyQueue is acquired. Writes run concurrently, and a turn runs alone.
const (
	writeWeight = 1
	turnWeight  = math.MaxInt64
)

// turnQueues admits the writes and turns of each key at its leader, in the order of their arrival. The
// zero value is ready to use. It is safe for concurrent use.
type turnQueues struct {
	mu     sync.Mutex
	queues map[ring.Key]*keyQueue // of the keys that are in use

	active sync.Map // Turn -> the func() that ends it
}

type keyQueue struct {
	semaphore *semaphore.Weighted
	users     int // holding or awaiting the semaphore; guarded by turnQueues.mu
}

// admit waits until a write may proceed. The caller must call release once the write has failed or,
// unless it begins a turn, has created its version. release may be called repeatedly and concurrently.
func (q *turnQueues) admit(ctx context.Context, key ring.Key, options *WriteOptions) (release func()) {
	if options.beginsTurn {
		return q.begin(ctx, key, options.Turn)
	}
	if end, isActive := q.active.Load(options.Turn); isActive {
		return end.(func())
	}
	if options.Barrier && !options.locksKey() { // reads and releases never wait
		return func() {}
	}
	release, _ = q.acquire(ctx, key, writeWeight)
	return release
}

// isActive reports whether a turn, which may be zero, has begun and not ended.
func (q *turnQueues) isActive(turn Turn) bool {
	_, isActive := q.active.Load(turn)
	return isActive
}

// begin waits for a turn, and returns the function that ends it.
func (q *turnQueues) begin(ctx context.Context, key ring.Key, turn Turn) (end func()) {
	release, acquired := q.acquire(ctx, key, turnWeight)
	if !acquired {
		return release
	}
	end = sync.OnceFunc(func() {
		q.active.Delete(turn)
		release()
	})
	q.active.Store(turn, end)
	time.AfterFunc(maxTurnDuration, end)
	return end
}

// acquire waits in a key's queue for at most half of the remaining time. A write that timed out here
// would make its sender take the leader for dead. release may be called in either case.
func (q *turnQueues) acquire(ctx context.Context, key ring.Key, weight int64) (release func(), acquired bool) {
	queue := q.join(key)
	if !queue.semaphore.TryAcquire(weight) {
		ctx, cancel := withHalfDeadline(ctx)
		defer cancel()
		if queue.semaphore.Acquire(ctx, weight) != nil {
			q.leave(key, queue)
			return func() {}, false
		}
	}
	return sync.OnceFunc(func() {
		queue.semaphore.Release(weight)
		q.leave(key, queue)
	}), true
}

func (q *turnQueues) join(key ring.Key) *keyQueue {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.queues == nil {
		q.queues = map[ring.Key]*keyQueue{}
	}
	queue := q.queues[key]
	if queue == nil {
		queue = &keyQueue{semaphore: semaphore.NewWeighted(turnWeight)}
		q.queues[key] = queue
	}
	queue.users++
	return queue
}

func (q *turnQueues) leave(key ring.Key, queue *keyQueue) {
	q.mu.Lock()
	defer q.mu.Unlock()
	queue.users--
	if queue.users == 0 {
		delete(q.queues, key)
	}
}
