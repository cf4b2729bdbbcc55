package quorum

import (
	"math/rand/v2"
	"time"

	"github.com/rondodb/rondo/ring"
)

// Turn identifies one read-modify-write of a linearizable key, during which the leader delays other
// writes to that key. Without it, a node that is far from the leader loses every compare-and-set against
// a nearer one that keeps writing. A read with ReadOptions.Turn begins the turn, and a write with
// WriteOptions.Turn ends it. The zero value means none.
//
// Writes wait for a turn as they do for a lock. But it exists only in the leader's memory, and expires. The
// write must therefore still be conditional.
type Turn uint64

// NewTurn returns a random Turn.
func NewTurn() Turn { return Turn(rand.Uint64() | 1) }

// maxTurnDuration limits a turn, in case the node that holds it has crashed. A turn needs one
// round trip from the leader to a majority, and one to that node.
const maxTurnDuration = time.Second

// activeTurn returns the turn that holds a key, or zero.
func (q *lockQueues) activeTurn(key ring.Key) (turn Turn) {
	q.ifBusy(key, func(queue *keyQueue) { turn = queue.turn })
	return turn
}

// beginTurn gives a key to a turn, until endTurn or for maxTurnDuration.
func (q *lockQueues) beginTurn(key ring.Key, turn Turn) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.queueOf(key).turn = turn
	time.AfterFunc(maxTurnDuration, func() { q.endTurn(key, turn) })
}

// endTurn ends a turn, if it holds the key.
func (q *lockQueues) endTurn(key ring.Key, turn Turn) {
	q.ifBusy(key, func(queue *keyQueue) {
		if queue.turn == turn {
			queue.turn = 0
			queue.writers.wakeFirst()
		}
	})
}
