package topology

import (
	"cmp"
	"maps"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// buildPlan returns the plan of a change that begins with layout next.
func (s *planner) buildPlan(next *ring.Layout) *api.RingPlan {
	p := &api.RingPlan{
		Ring:       s.layout.Version(),
		Partitions: next.Partitions(),
		Nodes:      []api.PlanNode{},
		Zones:      []api.PlanZone{},
		Refused:    []string{},
		Unknown:    []string{},
	}
	after := next.TargetLayout()
	at := s.addNodesToPlan(p, next, after)

	for part := range next.Partitions() {
		for _, id := range next.Owners(part, api.DefaultReplicas) {
			p.Nodes[at[id]].PartitionsBefore++
		}
		for _, id := range next.OwnersAfterChange(part, api.DefaultReplicas) {
			p.Nodes[at[id]].PartitionsAfter++
		}
		p.Moves += len(next.NewOwners(part, api.DefaultReplicas))
	}
	for _, n := range p.Nodes {
		p.MinimumMoves += max(0, n.PartitionsAfter-n.PartitionsBefore)
	}

	s.estimateMoves(p, next, at)
	p.Regions = planRegions(next)
	s.addZonesToPlan(p, after)
	p.Balance = api.Balance{
		Before: maxLoadRatio(p.Nodes, next, func(n api.PlanNode) int { return n.PartitionsBefore }),
		After:  maxLoadRatio(p.Nodes, after, func(n api.PlanNode) int { return n.PartitionsAfter }),
	}
	p.Redundancy = s.describeRedundancy(next, after)
	p.Risk = s.describeRisks(next, after)

	for _, m := range s.layout.Members() {
		if _, responded := s.sizes[m.ID]; !responded {
			p.Unknown = append(p.Unknown, m.Name)
		}
	}
	slices.Sort(p.Unknown)
	return p
}

// addNodesToPlan adds all nodes to the plan, and returns their indexes in p.Nodes.
func (s *planner) addNodesToPlan(p *api.RingPlan, next, after *ring.Layout) map[ring.NodeID]int {
	at := map[ring.NodeID]int{}
	for _, m := range next.AllMembers() {
		n := api.PlanNode{
			Name:   m.Name,
			ID:     string(m.ID),
			State:  "stays",
			Region: m.Region,
			Zone:   m.Zone,
			Weight: m.Weight,
		}
		final, inFinalRing := after.Member(m.ID)
		switch {
		case inFinalRing:
			n.Zone = final.Zone
			n.Weight = final.Weight
			if !next.IsMember(m.ID) {
				n.State = "joins"
			}
		case slices.Contains(next.LostMembers(), m.ID):
			n.State = "lost"
		default:
			n.State = "leaves"
		}
		p.Nodes = append(p.Nodes, n)
	}
	slices.SortFunc(p.Nodes, func(a, b api.PlanNode) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
	for i, n := range p.Nodes {
		at[ring.NodeID(n.ID)] = i
	}
	return at
}

// estimateMoves estimates how much data will move. The senders are not known yet, so all live owners
// are assumed to send equal parts. index maps each node to its position in p.Nodes.
func (s *planner) estimateMoves(p *api.RingPlan, next *ring.Layout, index map[ring.NodeID]int) {
	sizes := s.meanGroupSizes(next)
	for _, g := range slices.SortedFunc(maps.Keys(sizes), ring.ReplicaGroup.Compare) {
		size := sizes[g]
		owners := next.Owners(g.Partition, g.N)
		for _, id := range owners {
			p.Nodes[index[id]].BytesBefore += size.Bytes
		}
		for _, id := range next.OwnersAfterChange(g.Partition, g.N) {
			p.Nodes[index[id]].BytesAfter += size.Bytes
		}

		receivers := next.NewOwners(g.Partition, g.N)
		moved := size.Bytes * int64(len(receivers))
		p.Bytes += moved
		p.Objects += size.Objects * int64(len(receivers))
		for _, id := range receivers {
			p.Nodes[index[id]].ReceivesBytes += size.Bytes
		}

		senders := slices.DeleteFunc(slices.Clone(owners), func(id ring.NodeID) bool {
			return !s.node(id).Alive
		})
		for i, id := range senders {
			share := moved / int64(len(senders))
			if i == 0 {
				share += moved % int64(len(senders))
			}
			p.Nodes[index[id]].SendsBytes += share
		}
	}
}

// meanGroupSizes returns the size of each replica group: the rounded mean of what its owners have
// reported.
func (s *planner) meanGroupSizes(l *ring.Layout) map[ring.ReplicaGroup]GroupSize {
	out := map[ring.ReplicaGroup]GroupSize{}
	reporters := map[ring.ReplicaGroup]int64{}
	for id, sizes := range s.sizes {
		for _, size := range sizes {
			g := size.ReplicaGroup
			if g.Partition < 0 || g.Partition >= l.Partitions() || !l.Owns(id, g.Partition, g.N) {
				continue
			}
			sum := out[g]
			sum.Objects += size.Objects
			sum.Bytes += size.Bytes
			out[g] = sum
			reporters[g]++
		}
	}
	for g, sum := range out {
		n := reporters[g]
		out[g] = GroupSize{ReplicaGroup: g, Objects: (sum.Objects + n/2) / n, Bytes: (sum.Bytes + n/2) / n}
	}
	return out
}

// expectedBytes returns how many bytes each node will receive for the change in progress, as
// estimated by the owners.
func (s *planner) expectedBytes() map[ring.NodeID]int64 {
	out := map[ring.NodeID]int64{}
	for g, size := range s.meanGroupSizes(s.layout) {
		for _, id := range s.layout.NewOwners(g.Partition, g.N) {
			out[id] += size.Bytes
		}
	}
	return out
}

// addZonesToPlan adds the totals of each zone to the plan, sorted by region and zone.
func (s *planner) addZonesToPlan(p *api.RingPlan, after *ring.Layout) {
	zones := map[string]*api.PlanZone{}
	zone := func(m ring.Member) *api.PlanZone {
		name := m.Region + "\x00" + m.Zone
		if zones[name] == nil {
			zones[name] = &api.PlanZone{Region: m.Region, Zone: m.Zone}
		}
		return zones[name]
	}
	for _, n := range p.Nodes {
		if m, ok := s.layout.Member(ring.NodeID(n.ID)); ok {
			z := zone(m)
			z.NodesBefore++
			z.PartitionsBefore += n.PartitionsBefore
		}
		if m, ok := after.Member(ring.NodeID(n.ID)); ok {
			z := zone(m)
			z.NodesAfter++
			z.PartitionsAfter += n.PartitionsAfter
		}
	}
	for _, name := range slices.Sorted(maps.Keys(zones)) {
		p.Zones = append(p.Zones, *zones[name])
	}
}

// maxLoadRatio returns the highest ratio between a member's partitions and its fair share by weight,
// within its region.
func maxLoadRatio(nodes []api.PlanNode, l *ring.Layout, partitionsOf func(api.PlanNode) int) float64 {
	highest := 0.0
	for _, region := range l.Regions() {
		maxPerWeight := 0.0
		slots := 0
		weights := 0
		for _, n := range nodes {
			m, _ := l.Member(ring.NodeID(n.ID))
			if !l.IsMember(m.ID) || m.Region != region.Name {
				continue
			}
			slots += partitionsOf(n)
			weights += m.Weight
			maxPerWeight = max(maxPerWeight, float64(partitionsOf(n))/float64(m.Weight))
		}
		highest = max(highest, maxPerWeight*float64(weights)/float64(slots))
	}
	return highest
}
