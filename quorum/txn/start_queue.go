package txn

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// An attempt that does not get a busy key costs almost as many writes as a commit, because it has locked its
// other keys. So a coordinator starts only a few transactions per key. The others wait, or fail, in memory.
const (
	maxStartedPerKey = 4   // enough that the leader always has a successor for the holder
	maxQueuedPerKey  = 256 // one key must leave room in the node's limits for others

	// overloadPause is how long a transaction keeps its place on a key whose lock was refused as overloaded.
	// That takes no time, and its successors would follow it as fast as they can write.
	overloadPause = 250 * time.Millisecond
)

// startQueues orders the transactions of this node that share keys. All queues have their waiters in the
// same order, so there are no deadlocks. It is safe for concurrent use.
type startQueues struct {
	mu    sync.Mutex
	byKey map[ring.Key][]*queuePlace // sorted by rank, and then by arrival; has no empty queues
}

// queuePlace is the place of a transaction in the queues of all its keys.
type queuePlace struct {
	keys []ring.Key
	wake pacing.Signal
	rank rank // written under startQueues.mu, only for its own transaction
}

type rank uint8

const (
	rankStarted rank = iota
	rankWaiting
	rankLate // has used half of its time to wait, and would probably give up in the leader's queue
	rankNone // in no queue
)

// move puts a place behind all others of a rank. The caller must hold mu.
func (q *startQueues) move(place *queuePlace, to rank) {
	place.rank = to
	for _, key := range place.keys {
		queue := slices.DeleteFunc(q.byKey[key], func(other *queuePlace) bool { return other == place })
		position := len(queue)
		for position > 0 && queue[position-1].rank > to {
			position--
		}
		if to != rankNone {
			queue = slices.Insert(queue, position, place)
		}
		q.byKey[key] = queue
		if len(queue) == 0 {
			delete(q.byKey, key)
		}
		for _, next := range queue[:min(len(queue), maxStartedPerKey)] {
			next.wake.Notify()
		}
	}
}

// tryStart starts a transaction if its place is at the front of all its queues, and then returns a length of 0. Otherwise
// the place stays queued with the given rank, and the result is the longest queue that holds it back.
func (q *startQueues) tryStart(place *queuePlace, waitAs rank) (busyKey ring.Key, length int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if place.rank != waitAs {
		q.move(place, waitAs)
	}
	for _, key := range place.keys {
		if queue := q.byKey[key]; len(queue) > length && slices.Index(queue, place) >= maxStartedPerKey {
			busyKey = key
			length = len(queue)
		}
	}
	if length == 0 {
		q.move(place, rankStarted)
	}
	return busyKey, length
}

func (q *startQueues) leave(place *queuePlace) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.move(place, rankNone)
}

// keepOnly gives up the place of a started transaction on all but some of its keys.
func (q *startQueues) keepOnly(place *queuePlace, keys []ring.Key) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.move(place, rankNone)
	place.keys = keys
	q.move(place, rankStarted)
}

// awaitStart waits until the transaction may lock its keys, and writes nothing. A replay needs no keys, so it
// gets its recorded token at once. In any case, the caller must remove the place from the queues.
func (t *transaction) awaitStart(ctx context.Context, place *queuePlace) (token vclock.Object, e *request.Error) {
	queues := &t.m.startQueues
	lateAt := time.Now().Add(time.Until(t.keepPlaceUntil) / 2)
	key, length := queues.tryStart(place, rankWaiting)
	if length == 0 {
		return token, nil
	}
	if length > maxQueuedPerKey {
		queues.leave(place)
	}
	if t.hasToken() {
		token, e = t.read(ctx, t.keys[t.token])
		if e != nil || isRecorded(token) {
			return token, e
		}
	}
	if length > maxQueuedPerKey {
		t.m.registers.LogBusyKey(key, length)
		return token, quorum.QueueFullError(key, "too many transactions are already waiting for it on this node")
	}

	t.m.updateStats(func(s *Stats) { s.Waiting++ })
	defer t.m.updateStats(func(s *Stats) { s.Waiting-- })
	for ctx.Err() == nil && time.Now().Before(t.waitUntil) {
		waitAs := rankWaiting
		until := lateAt
		if !time.Now().Before(lateAt) {
			waitAs = rankLate
			until = t.waitUntil
		}
		key, length = queues.tryStart(place, waitAs)
		if length == 0 {
			return token, nil
		}
		t.slowestKey = key
		place.wake.Wait(ctx, time.Until(until))
	}
	if ctx.Err() == nil {
		t.m.registers.LogBusyKey(key, length)
	}
	return token, request.ContentionError(key)
}
