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

// maxGroupSize bounds how long the first write of a group waits for the others.
const maxGroupSize = 128

// grouper passes the items that arrive together to one call of perform, on another goroutine. An item never waits for
// an earlier group. It is safe for concurrent use.
type grouper[T any] struct {
	tasks   *taskGroup
	perform func([]T)

	mu   sync.Mutex
	open *[]T // the group whose goroutine has not begun yet, or nil
}

// add does not block. The caller must be running as a task.
func (g *grouper[T]) add(item T) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.open != nil && len(*g.open) < maxGroupSize {
		*g.open = append(*g.open, item)
		return
	}
	group := &[]T{item}
	g.open = group
	g.tasks.run(func() {
		runtime.Gosched() // goroutines that are ready to run may have items too
		g.mu.Lock()
		if g.open == group {
			g.open = nil
		}
		g.mu.Unlock()
		g.perform(*group)
	})
}

// groupedUpdate is the local part of write.updateAndReplicate. It holds one unit of its lane's diskWork.
type groupedUpdate struct {
	ctx    context.Context
	write  *write
	round  *fanOut
	update updateFunc
}

// startInGroup is startDiskWork for an update that joins a group.
func (c *Coordinator) startInGroup(u groupedUpdate) error {
	if err := u.write.lane().diskWork.TryAcquire("", 1); err != nil {
		return err
	}
	c.updates.add(u)
	return nil
}

// performUpdates creates the versions of a group, and sends them to the other replicas.
func (c *Coordinator) performUpdates(group []groupedUpdate) {
	updates := make([]storage.Write, len(group))
	for i, u := range group {
		updates[i] = storage.Write{Key: u.write.key, Update: u.update, Overwriter: &u.write.version}
	}
	c.store.WriteAll(updates)
	for i, u := range group {
		limit := u.write.lane().diskWork
		u.write.replicateUpdate(u.ctx, u.round, updates[i].Object, updates[i].Err, nil)
		limit.Release("", 1)
	}
}

// mergeInGroup passes a write to the local replica. It holds one unit of diskWork until the store has it.
func (c *Coordinator) mergeInGroup(w message.Write) {
	if err := c.diskWork.TryAcquire("", 1); err != nil {
		w.Done(false, err)
		return
	}
	c.merges.add(w)
}

// performMerges passes a group of writes to the local replica.
func (c *Coordinator) performMerges(group []message.Write) {
	c.replica.WriteAll(c.self, group)
	for range group {
		c.diskWork.Release("", 1)
	}
}
