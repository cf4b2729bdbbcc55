package quorum

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// Turn identifies one read-modify-write of a linearizable key, during which the leader delays other
// writes to that key. Without it, a node that is far from the leader loses every compare-and-set against
// a nearer one that keeps writing. The zero value means none.
//
// Writes wait for a turn as they do for a lock. But it exists only in the leader's memory, and expires. The
// write must therefore still be conditional.
type Turn uint64

// maxTurnDuration limits a turn, in case the node that holds it has crashed. A turn needs one
// round trip from the leader to a majority, and one to that node.
const maxTurnDuration = time.Second

// BeginTurn reads a linearizable key through its leader, and begins a turn. The caller ends the turn
// with PutInTurn or, if it has nothing to write, with EndTurn.
//
// It counts as a read for the concurrency limit and metrics, but waits for admission as a write. Errors
// are of type *request.Error, and the turn is then zero.
func (c *Coordinator) BeginTurn(ctx context.Context, key ring.Key) (ReadResult, Turn, error) {
	turn := Turn(rand.Uint64() | 1) // never zero
	var result ReadResult
	ticket := c.admission.newTicket(ctx, Write{Key: key})
	err := c.serveClientWrite(ctx, &c.reads, ticket, func(ctx context.Context) (e *request.Error) {
		result, e = c.linearizable.readWithBarrier(ctx, key, WriteOptions{register: registerOptions{turn: turn, beginsTurn: true}})
		return e
	})
	if err != nil {
		return ReadResult{}, 0, err
	}
	return result, turn, nil
}

// PutInTurn is Put for the write that ends a turn, which must not be zero. It does not wait for admission,
// because it holds the key, and has waited in BeginTurn.
func (c *Coordinator) PutInTurn(ctx context.Context, key ring.Key, turn Turn, value request.Value, options WriteOptions) (result WriteResult, err error) {
	options.register.turn = turn
	err = c.serveClientOperation(ctx, &c.writes, func(ctx context.Context) (e *request.Error) {
		result, e = c.put(ctx, key, value, options)
		return e
	})
	c.admission.newTicket(ctx, Write{Key: key}).Charge(key.Bucket, result.objectBytes)
	return result, err
}

// EndTurn ends a turn without changing the key, so that other writes need not wait until it expires.
//
// It counts as a write for the concurrency limit and metrics. Errors are of type *request.Error.
func (c *Coordinator) EndTurn(ctx context.Context, key ring.Key, turn Turn) error {
	return c.serveClientOperation(ctx, &c.writes, func(ctx context.Context) *request.Error {
		_, e := c.linearizable.putBarrier(ctx, key, WriteOptions{register: registerOptions{turn: turn}})
		return e
	})
}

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
