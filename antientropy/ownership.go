package antientropy

import (
	"fmt"
	"iter"
	"slices"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// peerAccess is what the initiator of an exchange may do to one of the responder's groups. Higher
// values include the lower ones.
type peerAccess uint8

const (
	accessNone peerAccess = iota

	// accessHandover lets a non-owner push its objects to an owner under a stable ring. It receives no
	// objects, and cannot remove any.
	accessHandover

	// accessFull applies if both nodes are current or pending owners.
	accessFull
)

// initiatorAccess returns the access that the initiator has to a group on the responder, self.
func initiatorAccess(layout *ring.Layout, group ring.ReplicaGroup, self, initiator ring.NodeID) peerAccess {
	switch {
	case !isOwnerOrPending(layout, group, self):
		return accessNone
	case isOwnerOrPending(layout, group, initiator):
		return accessFull
	case layout.Phase() == ring.Stable:
		return accessHandover
	}
	return accessNone
}

// mayExchange reports whether self may initiate an exchange of a group with a peer in this role.
func (r exchangeRole) mayExchange(layout *ring.Layout, group ring.ReplicaGroup, self, peer ring.NodeID) bool {
	if !isOwner(layout, group, peer) {
		return false
	}
	switch r {
	case rolePendingOwner:
		return isGainingGroup(layout, group, self) || mustCatchUp(layout, group, self) || keepsShrinkingGroup(layout, group, self)
	case roleFormerOwner:
		return layout.Phase() == ring.Stable && !isOwner(layout, group, self)
	}
	return isOwner(layout, group, self)
}

// notSharedReason returns the error text for a group that two nodes may not exchange.
func notSharedReason(group ring.ReplicaGroup) string {
	return fmt.Sprintf("partition %d with n=%d is not owned by both nodes", group.Partition, group.N)
}

// hasPartition reports whether the layout has the group's partition. Groups come from peers and
// from disk, so this cannot be assumed.
func hasPartition(layout *ring.Layout, group ring.ReplicaGroup) bool {
	return group.Partition >= 0 && group.Partition < layout.Partitions()
}

// isOwner reports whether a node is a current owner of a group.
func isOwner(layout *ring.Layout, group ring.ReplicaGroup, id ring.NodeID) bool {
	return hasPartition(layout, group) && layout.Owns(id, group.Partition, group.N)
}

// bothOwn reports whether both nodes are current owners of a group.
func bothOwn(layout *ring.Layout, group ring.ReplicaGroup, a, b ring.NodeID) bool {
	return isOwner(layout, group, a) && isOwner(layout, group, b)
}

// isOwnerOrPending reports whether a node is a current or a pending owner of a group.
func isOwnerOrPending(layout *ring.Layout, group ring.ReplicaGroup, id ring.NodeID) bool {
	return hasPartition(layout, group) && layout.OwnsOrWillOwn(id, group.Partition, group.N)
}

// isGainingGroup reports whether a node is a pending owner of a group, but not a current one.
func isGainingGroup(layout *ring.Layout, group ring.ReplicaGroup, id ring.NodeID) bool {
	return layout.Phase() != ring.Stable && isOwnerOrPending(layout, group, id) && !isOwner(layout, group, id)
}

// staysOwner reports whether a node owns a group both before and after the current ring change.
func staysOwner(layout *ring.Layout, group ring.ReplicaGroup, id ring.NodeID) bool {
	return isOwner(layout, group, id) && slices.Contains(layout.OwnersAfterChange(group.Partition, group.N), id)
}

// mustCatchUp reports whether a node keeps a group, but must sync it with all other owners because
// the set of primary regions changes, or a loss was accepted. See ring.Layout.StayingOwnersMustSync.
func mustCatchUp(layout *ring.Layout, group ring.ReplicaGroup, id ring.NodeID) bool {
	return layout.StayingOwnersMustSync() && staysOwner(layout, group, id)
}

// keepsShrinkingGroup reports whether a node keeps a group that has fewer owners after the ring change. It
// must catch up too, because a quorum of the remaining owners may lack an acknowledged write. Only the
// groups of hidden buckets can shrink while they hold keys.
func keepsShrinkingGroup(layout *ring.Layout, group ring.ReplicaGroup, id ring.NodeID) bool {
	return len(layout.RegionsShrunkBelow(group.N)) > 0 && staysOwner(layout, group, id)
}

// syncPriority returns the priority of an exchange of a group that the given node has initiated. It
// restores lost redundancy if that node is an owner, which may have missed writes, or if an owner is lost.
func syncPriority(layout *ring.Layout, group ring.ReplicaGroup, initiator ring.NodeID) pacing.Priority {
	if isOwner(layout, group, initiator) || hasLostOwner(layout, group) {
		return pacing.Repair
	}
	return pacing.Rebalancing
}

// hasLostOwner reports whether the current ring change removes a dead owner of a group.
func hasLostOwner(layout *ring.Layout, group ring.ReplicaGroup) bool {
	return slices.ContainsFunc(layout.LostMembers(), func(id ring.NodeID) bool { return isOwner(layout, group, id) })
}

// changeStartVersion returns the oldest ring version whose exchanges count for the current ring
// change. Each phase of a change has its own version, so in the joint phase it is the previous one.
func changeStartVersion(layout *ring.Layout) uint64 {
	if layout.Phase() == ring.Joint {
		return layout.Version() - 1
	}
	return layout.Version()
}

// syncSources returns the nodes with which self must sync a group before it may serve. These are all
// other owners, because an acknowledged write is only guaranteed to be on w replicas, so any one of
// them may be the last to have it.
//
// A pending owner skips lost members, because it only becomes an owner once they are permanently
// removed. A current owner cannot skip them, because they remain owners if the change is canceled.
// That cannot happen to a rebuild.
func syncSources(layout *ring.Layout, group ring.ReplicaGroup, self ring.NodeID) []ring.NodeID {
	if !isGainingGroup(layout, group, self) && !layout.IsRebuild() {
		return otherOwners(layout, group, self)
	}
	return survivingOwners(layout, group, self)
}

// otherOwners returns the owners of a group, without the given node.
func otherOwners(layout *ring.Layout, group ring.ReplicaGroup, except ring.NodeID) []ring.NodeID {
	owners := slices.Clone(layout.Owners(group.Partition, group.N))
	return slices.DeleteFunc(owners, func(id ring.NodeID) bool { return id == except })
}

// survivingOwners returns the owners of a group, without lost members and the given node.
func survivingOwners(layout *ring.Layout, group ring.ReplicaGroup, except ring.NodeID) []ring.NodeID {
	return slices.DeleteFunc(otherOwners(layout, group, except), func(id ring.NodeID) bool {
		return slices.Contains(layout.LostMembers(), id)
	})
}

// coOwners returns the nodes that share a group with self in the partitions [first, end), for any
// replica count, in the order of layout.Members.
func coOwners(layout *ring.Layout, self ring.NodeID, first, end int) []ring.NodeID {
	isCoOwner := make(map[ring.NodeID]bool)
	for partition := first; partition < end; partition++ {
		for n := 1; n <= ring.MaxReplicas; n++ {
			if !layout.Owns(self, partition, n) {
				continue
			}
			for _, id := range layout.Owners(partition, n) {
				isCoOwner[id] = true
			}
		}
	}
	delete(isCoOwner, self)

	var ids []ring.NodeID
	for _, member := range layout.Members() {
		if isCoOwner[member.ID] {
			ids = append(ids, member.ID)
		}
	}
	return ids
}

// countOwnersAmong returns how many of the nodes are among the owners.
func countOwnersAmong(owners, nodes []ring.NodeID) int {
	count := 0
	for _, id := range nodes {
		if slices.Contains(owners, id) {
			count++
		}
	}
	return count
}

// groupsInPartitions yields the groups of the partitions [first, end) for every possible replica
// count, sorted.
func groupsInPartitions(first, end int) iter.Seq[ring.ReplicaGroup] {
	return func(yield func(ring.ReplicaGroup) bool) {
		for partition := first; partition < end; partition++ {
			for n := 1; n <= ring.MaxReplicas; n++ {
				if !yield(ring.ReplicaGroup{Partition: partition, N: n}) {
					return
				}
			}
		}
	}
}

// sortUnique sorts groups and removes duplicates, in place.
func sortUnique(groups []ring.ReplicaGroup) []ring.ReplicaGroup {
	slices.SortFunc(groups, ring.ReplicaGroup.Compare)
	return slices.Compact(groups)
}

func toSet(groups []ring.ReplicaGroup) map[ring.ReplicaGroup]bool {
	set := make(map[ring.ReplicaGroup]bool, len(groups))
	for _, group := range groups {
		set[group] = true
	}
	return set
}
