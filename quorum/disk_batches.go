package quorum

import (
	"context"
	"runtime"
	"sync"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/storage"
)

// Small writes of registers that reach the local store together share one of its batches, whether they belong to one
// transaction or to many. Their messages then leave together, so each replica gets them in one read, and
// also stores them with one batch and one fsync.

// maxSharedBatch limits the writes in one batch, and so the delay of the first.
const maxSharedBatch = 128

// batcher passes the items that arrive together to one call of perform, on another goroutine. An item never waits for
// an earlier batch. It is safe for concurrent use.
type batcher[T any] struct {
	tasks   *taskGroup
	perform func([]T)

	mu   sync.Mutex
	open *[]T // the batch whose goroutine has not begun yet, or nil
}

// add does not block. The caller must be running as a task.
func (g *batcher[T]) add(item T) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.open != nil && len(*g.open) < maxSharedBatch {
		*g.open = append(*g.open, item)
		return
	}
	batch := &[]T{item}
	g.open = batch
	g.tasks.run(func() {
		runtime.Gosched() // goroutines that are ready to run may have items too
		g.mu.Lock()
		if g.open == batch {
			g.open = nil
		}
		g.mu.Unlock()
		g.perform(*batch)
	})
}

// batchedUpdate is the local part of write.updateAndReplicate. It holds one unit of its lane's diskWork.
type batchedUpdate struct {
	ctx    context.Context
	write  *write
	round  *fanOut
	update updateFunc
}

// startInBatch is startDiskWork for an update that shares a batch.
func (c *Coordinator) startInBatch(u batchedUpdate) error {
	if err := u.write.lane().diskWork.TryAcquire("", 1); err != nil {
		return err
	}
	c.updates.add(u)
	return nil
}

// performUpdates creates the versions of a batch, and sends them to the other replicas.
func (c *Coordinator) performUpdates(batch []batchedUpdate) {
	updates := make([]storage.Write, len(batch))
	for i, u := range batch {
		updates[i] = storage.Write{Key: u.write.key, Update: u.update, Overwriter: &u.write.version}
	}
	c.store.WriteAll(updates)
	for i, u := range batch {
		limit := u.write.lane().diskWork
		u.write.replicateUpdate(u.ctx, u.round, updates[i].Object, updates[i].Err, nil)
		limit.Release("", 1)
	}
}

// mergeInBatch passes a write to the local replica. It holds one unit of diskWork until the store has it.
func (c *Coordinator) mergeInBatch(w message.Write) {
	if err := c.diskWork.TryAcquire("", 1); err != nil {
		w.Done(false, err)
		return
	}
	c.merges.add(w)
}

// performMerges passes a batch of writes to the local replica.
func (c *Coordinator) performMerges(batch []message.Write) {
	c.replica.WriteAll(c.self, batch)
	for range batch {
		c.diskWork.Release("", 1)
	}
}
