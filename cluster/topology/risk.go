package topology

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/ring"
)

// describeRedundancy describes whether any partition has fewer replicas during or after the change,
// for the default replica count.
func (s *planner) describeRedundancy(next, end *ring.Layout) string {
	if next.IsForcedFailover() && !next.IsRebuild() {
		return fmt.Sprintf("only the replicas in %s remain, %d of every partition", regionNames(end.Regions()), len(end.Owners(0, api.DefaultReplicas)))
	}
	singleRegion := len(next.Regions()) == 1 && len(end.Regions()) == 1
	if singleRegion && next.Regions()[0].Name == end.Regions()[0].Name {
		return s.describeRegionRedundancy(next, end, next.Regions()[0], end.Regions()[0])
	}

	var out []string
	for _, after := range end.Regions() {
		text := fmt.Sprintf("gets %s of every partition", humanize.Plural(min(api.DefaultReplicas, after.Members), "replica"))
		if before, existed := ring.FindRegion(next.Regions(), after.Name); existed {
			text = s.describeRegionRedundancy(next, end, before, after)
		}
		out = append(out, "region "+after.Name+": "+text)
	}
	return strings.Join(out, "; ")
}

// describeRegionRedundancy is redundancy for a region that exists before and after the change.
func (s *planner) describeRegionRedundancy(next, end *ring.Layout, before, after ring.Region) string {
	replicasBefore := min(api.DefaultReplicas, before.Members)
	replicasAfter := min(api.DefaultReplicas, after.Members)

	minLive := replicasBefore // the lowest number of live replicas of any partition
	degraded := 0             // partitions that have only minLive, if that is below replicasBefore
	for p := range next.Partitions() {
		live := 0
		for _, id := range next.FilterByRegion(next.Owners(p, api.DefaultReplicas), before.Name) {
			if s.node(id).Alive {
				live++
			}
		}
		switch {
		case live < minLive:
			minLive = live
			degraded = 1
		case live == minLive && live < replicasBefore:
			degraded++
		}
	}

	out := "every partition keeps all its replicas throughout"
	if degraded > 0 {
		out = fmt.Sprintf("until the change completes, %s with %d of %d replicas live: %s", humanize.Plural(degraded, "partition"), minLive, replicasBefore, describeFaultTolerance(minLive, replicasBefore))
	}
	switch {
	case replicasAfter < replicasBefore:
		out += fmt.Sprintf("; replicas afterwards: %d, as there are no more members", replicasAfter)
	case replicasAfter > replicasBefore || degraded > 0 && s.allAlive(end):
		out += fmt.Sprintf("; replicas afterwards: %d", replicasAfter)
	}
	return out
}

// describeFaultTolerance describes what one more failure would do to partitions with so many live
// replicas.
func describeFaultTolerance(live, replicas int) string {
	quorum := replicas/2 + 1
	spare := live - quorum
	switch {
	case live == 0:
		return "they cannot be read"
	case spare < 0:
		return "quorum requests already fail there"
	case spare == 0 && live == 1:
		return "another failure would stop quorum requests for them, and may lose data"
	case spare == 0:
		return "another failure would stop quorum requests for them, but lose no write that a quorum acknowledged"
	default:
		return fmt.Sprintf("quorum requests tolerate %s", humanize.Plural(spare, "more failure"))
	}
}

const noKnownRisk = "none known: the change pauses if a node fails"

// describeRisks describes what can go wrong with the change from next to its final layout, end.
func (s *planner) describeRisks(next, end *ring.Layout) []string {
	if next.IsRebuild() {
		return s.describeRebuildRisk(next)
	}
	if next.IsForcedFailover() {
		return s.describeFailoverRisk(next)
	}
	var dead []string
	for _, m := range next.AllMembers() {
		if !s.node(m.ID).Alive && !slices.Contains(next.LostMembers(), m.ID) {
			dead = append(dead, m.Name)
		}
	}

	var out []string
	if loss := cmp.Or(s.describeLossRisk(next), s.describeSloppyLossRisk(next)); loss != "" {
		out = append(out, loss)
	}
	if lost := lostPrimaryMembers(next); len(lost) > 0 {
		out = append(out, fmt.Sprintf("writes that only %s may hold are lost if they were acknowledged by less than a quorum of owners, as with w=1 or sloppy=true", joinNames(s.names(lost))))
	}
	if len(dead) > 0 {
		out = append(out, fmt.Sprintf("the change cannot complete while %s dead", namesWithIsOrAre(dead)))
	}
	for _, region := range end.Regions() {
		before := countZones(next.Members(), region.Name)
		after := countZones(end.Members(), region.Name)
		if after < min(before, api.DefaultReplicas) {
			out = append(out, fmt.Sprintf("replicas%s are spread over %s instead of %d", regionSuffix(end, region.Name), humanize.Plural(after, "zone"), before))
		}
	}
	out = append(out, s.describeRegionRisks(next)...)
	if len(out) == 0 {
		out = append(out, noKnownRisk)
	}
	return append(out, "you can cancel the change until it completes")
}

// lostPrimaryMembers returns the lost members in primary regions. A read replica counts for no
// write, so it never has the only replica of an acknowledged one.
func lostPrimaryMembers(next *ring.Layout) []ring.NodeID {
	return slices.DeleteFunc(slices.Clone(next.LostMembers()), func(id ring.NodeID) bool {
		region, _ := ring.FindRegion(next.Regions(), next.RegionOf(id))
		return region.ReadReplica
	})
}

func (s *planner) allAlive(l *ring.Layout) bool {
	return !slices.ContainsFunc(l.Members(), func(m ring.Member) bool { return !s.node(m.ID).Alive })
}

// countZones counts the zones of a region.
func countZones(members []ring.Member, region string) int {
	seen := map[string]bool{}
	for _, m := range members {
		if m.Region == region {
			seen[m.Zone] = true
		}
	}
	return len(seen)
}
