package quorum

import (
	"context"
	"sync"
	"time"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
)

const (
	maxReproposalWorkers = 64
	maxQueuedReproposals = 50_000
)

// Repropose has the leader of a register propose its current value again, in the background. That
// brings all owners up to date under the current ballot, deletes a value that has expired, and
// resolves a lock. Repropose does not block. If too many registers are queued it does nothing, and
// anti-entropy asks again later.
func (l *Linearizable) Repropose(key ring.Key) {
	if !l.c.tasks.tryAdd() {
		return
	}
	defer l.c.tasks.done()
	needsWorker := l.reproposals.push(key)
	if needsWorker {
		l.c.tasks.run(l.reproposeQueued)
	}
}

// reproposeQueued is a worker. It runs until the queue is empty or the coordinator is closed.
func (l *Linearizable) reproposeQueued() {
	for {
		key, ok := l.reproposals.pop()
		if !ok || l.c.tasks.closed.Load() {
			return
		}
		l.repropose(context.Background(), key)
	}
}

// repropose rewrites one register. If its lock cannot be resolved, it is rewritten with the lock: the ring
// change that would give the lock's slot a majority again may be waiting for this.
func (l *Linearizable) repropose(ctx context.Context, key ring.Key) {
	ctx, cancel := context.WithTimeout(ctx, l.c.config.Timeout)
	defer cancel()
	_, e := l.readThroughLeader(ctx, key, time.Time{})
	if isKeyBusy(e) {
		nobody := register.TxnID{N: 1} // a release by another attempt than the holder changes nothing
		e = l.c.TxnRegisters().Release(ctx, key, nobody, nil)
	}
	if e != nil {
		l.c.config.Logger.Debug("cannot repropose a linearizable key", "bucket", key.Bucket, "error", e)
	}
}

// reproposalQueue is a FIFO queue of keys without duplicates. The zero value is ready to use. It is
// safe for concurrent use.
type reproposalQueue struct {
	mu      sync.Mutex
	order   []ring.Key
	queued  map[ring.Key]bool
	workers int // goroutines that call pop
}

// push adds a key. If it returns true, the caller must start a worker.
func (q *reproposalQueue) push(key ring.Key) (needsWorker bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.queued[key] || len(q.order) >= maxQueuedReproposals {
		return false
	}
	if q.queued == nil {
		q.queued = map[ring.Key]bool{}
	}
	q.queued[key] = true
	q.order = append(q.order, key)

	if q.workers == maxReproposalWorkers {
		return false
	}
	q.workers++
	return true
}

// pop removes the oldest key. If there is none, the calling worker must exit.
func (q *reproposalQueue) pop() (key ring.Key, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.order) == 0 {
		// Release the memory.
		q.order = nil
		q.queued = nil
		q.workers--
		return ring.Key{}, false
	}
	key = q.order[0]
	q.order = q.order[1:]
	delete(q.queued, key)
	return key, true
}
