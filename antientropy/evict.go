package antientropy

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/cluster/topology"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// evictBatchSize is the number of objects that are deleted between checks of the client load.
const evictBatchSize = 32

// evictLeftovers deletes leftovers, and publishes the progress. A leftover is a group that this node
// stores but does not own, after a ring change that completed, was canceled, or happened while the
// node was down. layout must be stable: during a change, the new owners may need data that the old
// ones do not.
//
// The scheduler first runs exchanges in roleFormerOwner, which send every owner what it lacks and
// remove locally what an owner has garbage collected. Once a group has synced with all its owners, it
// stops serving and loses its timestamps, and its objects are deleted.
//
// No data is lost, even if eviction is interrupted: an object is deleted only after every owner has it
// on disk, or one has rejected it. A node that was removed in its absence first saves such an object;
// see offer.go. No deleted value is resurrected: an owner rejects garbage collected versions by its
// stable timestamp, which is at least as high as that of any former owner.
func (r *Repairer) evictLeftovers(ctx context.Context, layout *ring.Layout) {
	transfer := &r.transfer
	transfer.moves = r.leftoverMoves(layout)
	err := r.evictHandedOver(ctx, layout)
	if message.IsRingMismatch(err) || ctx.Err() != nil {
		return // the leftovers are recomputed for the next ring version
	}

	transfer.moves = r.leftoverMoves(layout)
	allEvicted := len(transfer.moves) == 0
	blocker := r.movesBlocker(transfer.moves, " owns some of the data, but is dead: restart it or remove it")
	if err != nil {
		blocker = err.Error()
		r.config.Logger.Warn("cannot delete data that this node no longer owns; will retry", "error", err)
	}
	hinted := r.countHintedObjects(layout)
	if allEvicted && hinted.count > 0 && !layout.IsMember(r.self) {
		blocker = r.hints.BlockedReason()
	}
	transfer.progress.update(func(status *topology.TransferStatus) {
		status.Leftovers = len(transfer.moves)
		status.Kept = hinted.count
		status.Error = blocker
	})

	// A removed node must also have delivered its hints before it may be shut down.
	_, isMember := layout.Member(r.self)
	hintsDelivered := hinted.known && hinted.count == 0
	if allEvicted && hintsDelivered {
		err := r.evictIfLayoutUnchanged(layout, func() error { return r.clearRemoval(layout) })
		if err != nil && !message.IsRingMismatch(err) {
			r.config.Logger.Warn("cannot clear the record of this node's removal; will retry", "error", err)
		}
	}
	if allEvicted && (isMember || hintsDelivered) {
		transfer.retiredVersion.Store(max(transfer.retiredVersion.Load(), layout.Version()))
	}
}

// leftoverMoves returns a move to all owners for each group that this node stores but does not own.
func (r *Repairer) leftoverMoves(layout *ring.Layout) []groupMove {
	var moves []groupMove
	for _, group := range r.config.Store.Groups() {
		if hasPartition(layout, group) && !isOwner(layout, group, r.self) {
			moves = append(moves, groupMove{group: group, peers: layout.Owners(group.Partition, group.N)})
		}
	}
	return moves
}

// evictHandedOver deletes the leftovers that have synced with all their owners.
func (r *Repairer) evictHandedOver(ctx context.Context, layout *ring.Layout) error {
	groups := r.handedOverGroups()
	if len(groups) > 0 {
		reason := fmt.Sprintf("ring %d: no longer owned by this node", layout.Version())
		err := r.evictIfLayoutUnchanged(layout, func() error {
			return r.config.Store.SetState(groups, storage.Evicting, reason)
		})
		if err != nil {
			return err
		}
	}

	total := 0
	task := r.config.Throttle.Begin(pacing.Rebalancing) // a node that leaves waits for this
	for _, group := range groups {
		deleted, err := r.deleteGroup(ctx, layout, group, task)
		if err != nil {
			return err
		}
		total += deleted
	}
	if total > 0 {
		r.config.Logger.Info("deleted data that this node no longer owns", "ring", layout.Version(), "partitions", ring.CountPartitions(groups), "objects", total)
	}
	return r.resetEvictedGroups(layout)
}

// handedOverGroups returns the groups of the completed moves.
func (r *Repairer) handedOverGroups() []ring.ReplicaGroup {
	r.recovery.mu.Lock()
	defer r.recovery.mu.Unlock()

	var groups []ring.ReplicaGroup
	for _, m := range r.transfer.moves {
		if r.isMoveDone(m) {
			groups = append(groups, m.group)
		}
	}
	return groups
}

// deleteGroup deletes all objects of an evicting group in small batches, and returns their number.
func (r *Repairer) deleteGroup(ctx context.Context, layout *ring.Layout, group ring.ReplicaGroup, task *pacing.Task) (int, error) {
	total := 0
	for more := true; more; {
		var deleted int
		err := r.evictIfLayoutUnchanged(layout, func() (err error) {
			deleted, more, err = r.config.Store.EvictGroup(group, evictBatchSize)
			return err
		})
		total += deleted
		if err := cmp.Or(err, task.YieldForWrite(ctx, deleted, 0)); err != nil {
			return total, err
		}
	}
	return total, nil
}

// resetEvictedGroups returns the groups that this node neither owns nor stores to the Serving state.
// They are never read, but a group in any other state would be reported as waiting for a sync. If the
// node gains such a group again, PrepareLayout takes it out of that state first.
func (r *Repairer) resetEvictedGroups(layout *ring.Layout) error {
	if len(r.config.Store.RecoveringGroups()) == 0 {
		return nil
	}
	return r.evictIfLayoutUnchanged(layout, func() error {
		nonEmpty := toSet(r.config.Store.Groups())
		evicted := slices.DeleteFunc(r.config.Store.RecoveringGroups(), func(group ring.ReplicaGroup) bool {
			if !hasPartition(layout, group) || isOwner(layout, group, r.self) {
				return true
			}
			return nonEmpty[group] || !r.config.Store.TreeReady(group)
		})
		if len(evicted) == 0 {
			return nil
		}
		return r.config.Store.SetState(evicted, storage.Serving, "")
	})
}

// evictIfLayoutUnchanged calls evict, and prevents a new layout from being prepared until it
// returns. If another layout is already active or prepared, it returns a stale-ring error instead.
func (r *Repairer) evictIfLayoutUnchanged(layout *ring.Layout, evict func() error) error {
	r.transfer.evictMu.Lock()
	defer r.transfer.evictMu.Unlock()

	if prepared := r.transfer.preparedVersion; prepared > layout.Version() {
		return message.StaleRingError(fmt.Sprintf("ring %d is being activated", prepared))
	}
	if err := message.CheckRingVersion(r.config.Membership.Layout(), layout.Version()); err != nil {
		return err
	}
	return evict()
}
