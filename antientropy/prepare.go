package antientropy

import (
	"fmt"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// PrepareLayout durably stops serving the groups whose local data may be stale under the next
// layout; see GroupsToSync. old is the current layout, or nil if there is none. It also records
// whether this node was removed in its absence; see removalRecord.
//
// It must be called before next is persisted or activated on this node, and next must not be
// activated if it fails. It is idempotent. The store must already know the number of partitions.
func (r *Repairer) PrepareLayout(old, next *ring.Layout) error {
	groups := GroupsToSync(old, next, r.self)

	r.transfer.evictMu.Lock()
	defer r.transfer.evictMu.Unlock()
	// This stops evictions that were decided under an older layout.
	r.transfer.preparedVersion = max(r.transfer.preparedVersion, next.Version())
	if err := r.recordRemoval(old, next); err != nil {
		return fmt.Errorf("prepare ring %d: %w", next.Version(), err)
	}
	if len(groups) == 0 {
		return nil
	}

	reason := fmt.Sprintf("ring %d", next.Version())
	if err := r.config.Store.SetState(groups, storage.Transferring, reason); err != nil {
		return fmt.Errorf("prepare ring %d: %w", next.Version(), err)
	}
	r.recovery.mu.Lock()
	defer r.recovery.mu.Unlock()
	r.recovery.reload()
	return nil
}

// GroupsToSync returns, sorted, the groups that a node must sync before it may serve them, when it
// moves from the layout old (nil if it has none) to the newer layout next:
//
//   - Every group that it newly gains, even if it still has data from an earlier ownership. A group
//     that it was already gaining keeps its state from one phase of a change to the next, and when
//     another change supersedes the current one.
//   - Every group that it owns, if it missed the end of a ring change (see Layout.MinVersion). That
//     change did not wait for this node, so quorums may have been reached without it.
//   - Every group that it owns, if a forced failover started from an older ring than this node had
//     reached. The node may have evicted groups that the failover assumes it still has.
func GroupsToSync(old, next *ring.Layout, self ring.NodeID) []ring.ReplicaGroup {
	if next.Version() == 1 { // a new cluster has no data
		return nil
	}
	missedChange := old == nil || old.Version() < next.MinVersion()
	aheadOfFailover := old != nil && old.Epoch() != next.Epoch() && old.Version() > next.ForkVersion()
	allStale := missedChange || aheadOfFailover
	sameChange := !allStale && continuesRingChange(old, next)

	var groups []ring.ReplicaGroup
	for group := range groupsInPartitions(0, next.Partitions()) {
		alreadyGaining := sameChange && isGainingGroup(old, group, self)
		newlyGained := isGainingGroup(next, group, self) && !alreadyGaining
		if newlyGained || allStale && isOwner(next, group, self) {
			groups = append(groups, group)
		}
	}
	return groups
}

// continuesRingChange reports whether next directly follows old within a ring change: it is the
// next or the previous phase of the same change, or belongs to a change that supersedes it. A
// canceled change always passes through a stable version, so it never continues.
func continuesRingChange(old, next *ring.Layout) bool {
	if old == nil || old.Phase() == ring.Stable || next.Phase() == ring.Stable {
		return false
	}
	return next.Version() == old.Version()+1
}
