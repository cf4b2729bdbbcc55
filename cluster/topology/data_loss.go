package topology

import (
	"fmt"
	"maps"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/ring"
)

// recoveringGroups is the set of replica groups in which a member is recovering: it has lost data
// and has not synced since. It has one bit mask per partition, in which bit n stands for replica
// count n.
type recoveringGroups []uint8

func (u recoveringGroups) has(g ring.ReplicaGroup) bool { return u[g.Partition]>>g.N&1 != 0 }

// describeLossRisk describes the partitions in which the change might lose acknowledged data (see
// ring.MayLoseData), or returns "" if there are none. That includes moving a partition away from a
// sole owner that is recovering: that owner knows that its "not found" cannot be trusted, but a new
// owner that copies from it does not. For a forced failover, see describeLostPartitions.
func (s *planner) describeLossRisk(next *ring.Layout) string {
	if next.IsForcedFailover() {
		return s.describeLostPartitions(next)
	}
	for _, n := range s.replicaCounts() {
		partitions := 0
		anyLost := false
		recovering := map[ring.NodeID]bool{}
		for p := range next.Partitions() {
			lost, owners := s.ownersAtRisk(next, ring.ReplicaGroup{Partition: p, N: n})
			if lost+len(owners) == 0 {
				continue
			}
			partitions++
			anyLost = anyLost || lost > 0
			for _, id := range owners {
				recovering[id] = true
			}
		}
		if partitions == 0 {
			continue
		}

		affected := fmt.Sprintf("%s (n=%d)", humanize.Plural(partitions, "partition"), n)
		if !anyLost {
			return fmt.Sprintf("%s would be copied from their only owners, which have lost data (%s): the missing keys would read as never written; restore the old data, or accept the loss (--accept-loss, accept_loss)", affected, s.describeRecovering(recovering))
		}
		orRecovering := ""
		if len(recovering) > 0 {
			orRecovering = fmt.Sprintf(" or have lost data (%s)", s.describeRecovering(recovering))
		}
		where := ""
		if len(next.Regions()) > 1 {
			where = " in a primary region"
		}
		return fmt.Sprintf("%s would lose more than half of their owners%s, which are dead%s: acknowledged writes may exist only there; start %s, or accept the loss (--accept-loss, accept_loss)", affected, where, orRecovering, oneOf(s.names(next.LostMembers())))
	}
	return ""
}

// describeSloppyLossRisk names a sloppy bucket whose acknowledged writes may exist only on the lost members,
// or returns "" if there is none. Any members of a region can form a sloppy quorum, whatever they own.
func (s *planner) describeSloppyLossRisk(next *ring.Layout) string {
	if next.IsForcedFailover() {
		return "" // the operator has given up the writes that only the lost members have
	}
	for _, region := range next.Regions() {
		lost := slices.DeleteFunc(lostPrimaryMembers(next), func(id ring.NodeID) bool { return next.RegionOf(id) != region.Name })
		for _, name := range slices.Sorted(maps.Keys(s.buckets)) {
			b := s.buckets[name]
			hasFallbacks := b.Sloppy && region.Members > b.N
			// A write on a single disk is at risk with or without fallbacks: see describeWeakWrites.
			if hasFallbacks && len(lost) >= max(acknowledgingDisks(b), 2) {
				return fmt.Sprintf("bucket %s uses sloppy quorums, so acknowledged writes may exist only on %s, which are dead: start them, or accept the loss (--accept-loss, accept_loss)", name, joinNames(s.names(lost)))
			}
		}
	}
	return ""
}

// warnOfPartialTransactions adds a risk to a plan that may lose acknowledged writes. Each key loses them
// independently, which breaks the atomicity of transactions.
func (s *planner) warnOfPartialTransactions(p *api.RingPlan, next *ring.Layout) {
	if s.usesTransactions && (next.IsForcedFailover() || s.describeLossRisk(next) != "") {
		p.Risk = append(p.Risk, "this cluster uses transactions, and only part of a transaction may survive: check the invariants of your application afterward")
	}
}

// describeLostPartitions describes the partitions that a forced failover leaves without any replica,
// or returns "" if there are none. To force a failover accepts only the loss of unreplicated writes.
// Partitions that the failover in progress has already given up do not count.
func (s *planner) describeLostPartitions(next *ring.Layout) string {
	affected := s.describePartitionsWhere(next, func(owners []ring.NodeID) bool {
		givenUp := s.layout.IsForcedFailover() && !slices.ContainsFunc(owners, s.layout.IsSurvivingMember)
		return !givenUp && !slices.ContainsFunc(owners, next.IsSurvivingMember)
	})
	if affected == "" {
		return ""
	}
	return fmt.Sprintf("no replica of %s would survive, so all their keys are lost, however old: start %s, or accept the loss (--accept-loss, accept_loss)", affected, joinNames(s.names(s.newlyLostInSurvivingRegions(next))))
}

// newlyLostInSurvivingRegions lists the members that a forced failover excludes although their region
// survives, except for those that are fenced already.
func (s *planner) newlyLostInSurvivingRegions(next *ring.Layout) []ring.NodeID {
	return slices.DeleteFunc(slices.Clone(next.LostMembers()), func(id ring.NodeID) bool {
		fenced := s.layout.IsForcedFailover() && s.isLost(id)
		return fenced || !hasRegion(next.PendingRegions(), next.RegionOf(id))
	})
}

// describePartitionsWhere counts, for each replica count, the partitions whose owners match. It returns
// "" if there are none.
func (s *planner) describePartitionsWhere(l *ring.Layout, matches func(owners []ring.NodeID) bool) string {
	var counts []string
	for _, n := range s.replicaCounts() {
		partitions := 0
		for p := range l.Partitions() {
			if matches(l.Owners(p, n)) {
				partitions++
			}
		}
		if partitions > 0 {
			counts = append(counts, fmt.Sprintf("%s (n=%d)", humanize.Plural(partitions, "partition"), n))
		}
	}
	if len(counts) == 0 {
		return ""
	}
	return joinNames(counts)
}

// ownersAtRisk finds a primary region in which a change might lose acknowledged data of a replica
// group. It returns how many of the owners there are lost, and which are recovering. If there is no
// such region, it returns 0 and nil.
func (s *planner) ownersAtRisk(next *ring.Layout, g ring.ReplicaGroup) (lost int, recovering []ring.NodeID) {
	dataMoves := len(next.NewOwners(g.Partition, g.N)) > 0 || next.StayingOwnersMustSync()
	for _, owners := range next.PrimaryOwners(g.Partition, g.N) {
		notOwner := func(id ring.NodeID) bool { return !slices.Contains(owners, id) }
		lost = len(slices.DeleteFunc(slices.Clone(next.LostMembers()), notOwner))
		recovering = slices.DeleteFunc(s.recoveringOwners(next, g), notOwner)
		if ring.MayLoseData(len(owners), lost, len(recovering)) && (lost > 0 || dataMoves) {
			return lost, recovering
		}
	}
	return 0, nil
}

// recoveringOwners lists the live owners of a replica group that may have lost data. That includes
// owners that did not respond.
func (s *planner) recoveringOwners(l *ring.Layout, g ring.ReplicaGroup) []ring.NodeID {
	if s.recovering == nil {
		return nil
	}
	var out []ring.NodeID
	for _, id := range l.Owners(g.Partition, g.N) {
		groups, responded := s.recovering[id]
		if s.node(id).Alive && (!responded || groups.has(g)) {
			out = append(out, id)
		}
	}
	return out
}

// describeRecovering lists recovering owners for a message, and marks those that did not respond.
func (s *planner) describeRecovering(owners map[ring.NodeID]bool) string {
	var out []string
	for id := range owners {
		name := s.name(id)
		if _, responded := s.recovering[id]; !responded {
			name += ", which does not respond"
		}
		out = append(out, name)
	}
	slices.Sort(out)
	return joinNames(out)
}

// replicaCounts lists the replica counts that matter: the default, those with which keys may have
// been written, and those of existing data.
func (s *planner) replicaCounts() []int {
	out := append([]int{api.DefaultReplicas}, s.usedReplicaCounts...)
	for _, sizes := range s.sizes {
		for _, size := range sizes {
			if size.Objects > 0 && !slices.Contains(out, size.ReplicaGroup.N) {
				out = append(out, size.ReplicaGroup.N)
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}
