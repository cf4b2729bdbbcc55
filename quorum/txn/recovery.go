package txn

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
)

const (
	// sweepInterval is how long a slot must be unchanged before the sweeper deletes it.
	sweepInterval = 10 * time.Second

	// maxConcurrentSweeps limits the slots that the sweeper works on at the same time.
	maxConcurrentSweeps = 8

	// maxSweptSlots limits the slots of one sweep, and so its memory. A long backup can leave more.
	maxSweptSlots = 250_000
)

// ResolveLock releases a key if the attempt that holds it is decided. With abort, it first aborts an
// attempt that is not. It implements quorum.Config.ResolveLock, whose caller tries again after a failure.
func (m *Manager) ResolveLock(key ring.Key, holder register.TxnID, abort bool) {
	ctx, cancel := context.WithTimeout(m.ctx, cleanupTimeout)
	defer cancel()
	if e := m.resolveLock(ctx, key, holder, abort); e != nil {
		m.config.Logger.Debug("cannot resolve the lock of a transaction", "bucket", key.Bucket, "slot", holder.Slot, "error", e)
	}
}

func (m *Manager) resolveLock(ctx context.Context, key ring.Key, holder register.TxnID, abort bool) *request.Error {
	current, e := m.readSlot(ctx, holder)
	if e != nil {
		return e
	}
	if isUndecided := current.next == holder; isUndecided {
		if !abort {
			return nil
		}
		current, e = m.abort(ctx, holder)
		if e != nil {
			return e
		}
		if current.attempt == holder.Revision && !current.committed {
			m.updateStats(func(s *Stats) { s.Aborts++ })
		}
	}

	write := current.committedWrite(holder, key)
	if write != nil {
		// Each key of the transaction may have a waiter, and they must not all retain the whole record.
		write = new(*write)
		write.Version.Value = bytes.Clone(write.Version.Value)
	}
	return m.release(ctx, key, holder, write)
}

// release releases one key. In a bucket that has been dropped, there is nothing left to do.
func (m *Manager) release(ctx context.Context, key ring.Key, id register.TxnID, write *register.TxnWrite) *request.Error {
	e := m.registers.Release(ctx, key, id, write)
	if e != nil && m.config.Buckets.GenerationState(key.Bucket).HasEnded() {
		return nil
	}
	return e
}

// releaseAll releases the keys of a decided attempt in parallel, and returns those for which that has failed.
func (m *Manager) releaseAll(ctx context.Context, keys []ring.Key, id register.TxnID, decided *slot) (remaining []ring.Key) {
	var mu sync.Mutex
	m.inParallel(keys, func(i int) {
		e := m.release(ctx, keys[i], id, decided.committedWrite(id, keys[i]))
		mu.Lock()
		defer mu.Unlock()
		if e != nil {
			m.config.Logger.Debug("cannot release a key of a transaction", "bucket", keys[i].Bucket, "slot", id.Slot, "error", e)
			remaining = append(remaining, keys[i])
		}
	})
	return remaining
}

// sweepState is what one sweep leaves for the next.
type sweepState struct {
	slots map[register.TxnID]bool // those that it has listed

	// blockers are the IDs of the holds that may need the records in slots. A hold that began later does not, so
	// even overlapping backups cannot stop the sweeper.
	blockers []string
	holdAges holdAges

	// completed is nil unless the holds could not be read, so that any record may be needed. It then has the slots
	// whose writes are released.
	completed map[register.TxnID]bool
}

// Run recycles slots and sweeps until ctx ends: it completes the transactions in idle slots, and deletes those
// slots. Only one node sweeps, but it is safe if several believe that they are this node.
func (m *Manager) Run(ctx context.Context) {
	var recycler sync.WaitGroup
	defer recycler.Wait()
	recycler.Go(func() { m.recycleLoop(ctx) })

	state := sweepState{holdAges: holdAges{}}
	wasFailing := false
	for pacing.Sleep(ctx, sweepInterval) == nil {
		var err error
		if m.isSweeper() {
			err = m.sweep(ctx, &state)
		} else {
			state = sweepState{holdAges: holdAges{}}
		}
		m.updateStats(func(s *Stats) { s.Slots = len(state.slots) })

		if err != nil && !wasFailing && ctx.Err() == nil {
			m.config.Logger.Warn("cannot clean up after transactions; indexes and watchers may see interrupted ones late", "error", err)
		}
		wasFailing = err != nil
	}
}

// isSweeper reports whether this node is the first live owner of the first partition.
func (m *Manager) isSweeper() bool {
	members := m.config.Membership
	layout := members.Layout()
	if layout == nil {
		return false
	}
	owners := layout.Owners(0, request.DefaultBucket.N)
	first := slices.IndexFunc(owners, members.Alive)
	return first >= 0 && owners[first] == members.Self()
}

// sweep deletes the slots that are unchanged since the previous sweep, unless a backup may still need them.
func (m *Manager) sweep(ctx context.Context, state *sweepState) error {
	if len(state.blockers) > 0 {
		holds, err := m.liveHolds(ctx, state.holdAges)
		isBlocked := slices.ContainsFunc(holds, func(id string) bool { return slices.Contains(state.blockers, id) })
		if err != nil || isBlocked {
			return err
		}
	}

	previous := state.slots
	completed := state.completed
	seen, listErr := m.listSlots(ctx)
	var holdsErr error
	state.slots = seen
	state.blockers = nil
	if len(seen) > 0 {
		state.blockers, holdsErr = m.liveHolds(ctx, state.holdAges)
	}
	state.completed = nil
	if holdsErr != nil {
		state.completed = map[register.TxnID]bool{}
	}
	if completed != nil {
		return errors.Join(listErr, holdsErr, m.completeIdleSlots(ctx, state, previous, completed))
	}

	var deletions errgroup.Group
	deletions.SetLimit(maxConcurrentSweeps)
	for id := range seen {
		if previous[id] {
			deletions.Go(func() error { return m.deleteSlot(ctx, id) })
		}
	}
	return errors.Join(listErr, holdsErr, deletions.Wait())
}

// completeIdleSlots is the part of a sweep that deletes nothing. The register of holds has three replicas, so it may be
// unavailable while buckets with more are not, and their indexes and watchers must not wait for it.
func (m *Manager) completeIdleSlots(ctx context.Context, state *sweepState, previous, completed map[register.TxnID]bool) error {
	ctx, cancel := context.WithTimeout(ctx, sweepInterval)
	defer cancel()
	var failure error
	for id := range state.slots {
		if !completed[id] {
			if !previous[id] {
				continue
			}
			if _, err := m.completeSlot(ctx, id); err != nil {
				failure = err
				continue
			}
		}
		if state.completed != nil {
			state.completed[id] = true
		}
	}
	return failure
}

// CountSlots returns the number of slots in the cluster.
func (m *Manager) CountSlots(ctx context.Context) (int, error) {
	slots, err := m.listSlots(ctx)
	return len(slots), err
}

// listSlots returns about maxSweptSlots slots at most, with their revisions. After an error, it returns
// those that it has found.
func (m *Manager) listSlots(ctx context.Context) (map[register.TxnID]bool, error) {
	slots := map[register.TxnID]bool{}
	var errs []error
	for _, n := range m.config.Buckets.TxnReplicaCounts() {
		options := quorum.ListOptions{Limit: api.MaxPageKeys, Values: true, MaxBytes: api.MaxTxnWriteBytes}
		for len(slots) < maxSweptSlots {
			page, err := m.registers.ListSlots(ctx, bucket.TxnSlots(n), options)
			if err != nil {
				errs = append(errs, fmt.Errorf("list slots: %w", err))
				break
			}
			for i, name := range page.Keys {
				slots[register.TxnID{N: n, Slot: name, Revision: page.Objects[i].MaxTime()}] = true
			}
			if page.Cursor == "" {
				break
			}
			options.Cursor = page.Cursor
		}
	}
	return slots, errors.Join(errs...)
}

// completeSlot releases the writes in a slot. isIdle is false if the slot no longer has the revision of idle.
func (m *Manager) completeSlot(ctx context.Context, idle register.TxnID) (isIdle bool, err error) {
	current, e := m.readSlot(ctx, idle)
	if e != nil {
		return false, fmt.Errorf("read slot: %w", e)
	}
	if current.next != idle {
		return false, nil
	}

	decidedID := register.TxnID{N: idle.N, Slot: idle.Slot, Revision: current.attempt}
	var written []ring.Key
	for _, write := range current.writes {
		written = append(written, write.key)
	}
	if remaining := m.releaseAll(ctx, written, decidedID, current); len(remaining) > 0 {
		return false, fmt.Errorf("cannot release a key of bucket %s", ring.BucketName(remaining[0].Bucket))
	}
	return true, nil
}

// deleteSlot completes a slot and deletes it, unless it no longer has the revision of idle.
func (m *Manager) deleteSlot(ctx context.Context, idle register.TxnID) error {
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	if isIdle, err := m.completeSlot(ctx, idle); !isIdle {
		return err
	}

	_, e := m.registers.SwapSlot(ctx, slotKey(idle), idle.Revision, request.Value{Delete: true}, time.Time{})
	switch {
	case e == nil:
		m.updateStats(func(s *Stats) { s.SlotsDeleted++ })
	case e.Code != api.CodePreconditionFailed:
		return fmt.Errorf("delete slot: %w", e)
	}
	return nil
}
