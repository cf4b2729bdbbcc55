package topology

import (
	"cmp"
	"maps"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// refuseIfBlocked refuses a change that could not finish because a dead member stays. It would only
// pause garbage collection and keep other changes waiting, and an operator who is failing over would
// mistake it for progress.
func (s *planner) refuseIfBlocked(change *resolvedChange, c api.RingChange) {
	var dead []ring.Member
	var names []string
	for id, m := range change.after {
		if !s.node(id).Alive && !s.responded(id) {
			dead = append(dead, m)
			names = append(names, m.Name)
		}
	}
	if len(dead) == 0 || c.Promote == "" && s.isPartialRepair(change, dead) {
		return
	}
	slices.Sort(names)
	slices.SortFunc(dead, func(a, b ring.Member) int { return cmp.Compare(a.Name, b.Name) })

	// Without a majority, no ring command would help. The proposal then fails, and says why.
	if !s.hasMajority(s.layout) {
		if len(c.Regions) > 0 || c.Promote != "" {
			change.addRefusal("%s dead, and a change of regions needs every member: bring back the dead members first%s", namesWithIsOrAre(names), s.failoverAdvice())
		}
		return
	}

	remove := ""
	if removed := slices.Concat(names, c.Remove); s.isRemovalPossible(removed) {
		remove = ", remove it with " + removeRequest(removed...)
	}
	change.addRefusal("%s dead, and a ring change needs every member that stays: bring back every dead member%s, or replace it with %s%s", namesWithIsOrAre(names), remove, s.replacementAdvice(change, c, dead), s.failoverAdvice())
}

// isPartialRepair reports whether a change may begin although it drops only some of the dead members.
// Two failures may need different commands, and one of them has to go first. The change then waits
// until the next one supersedes it.
func (s *planner) isPartialRepair(change *resolvedChange, stillDead []ring.Member) bool {
	if s.layout.Phase() != ring.Stable { // it is blocked already
		return len(stillDead) < len(s.awaitedDeadNodes())
	}
	if s.automatic || len(change.lost) == 0 {
		return false
	}
	remaining := regionsOf(slices.Collect(maps.Values(change.after)))
	leavesWithRegion := func(id ring.NodeID) bool { return !slices.Contains(remaining, s.layout.RegionOf(id)) }
	lacksSuccessor := func(m ring.Member) bool { return !s.hasSuccessor(m) }
	return slices.ContainsFunc(change.lost, leavesWithRegion) || !slices.ContainsFunc(stillDead, lacksSuccessor)
}

// isRemovalPossible reports whether removing these members, and nothing else, drops all dead members
// and leaves enough in each region.
func (s *planner) isRemovalPossible(names []string) bool {
	change, err := s.resolveChange(api.RingChange{Remove: names})
	if err != nil {
		return false
	}
	after := slices.Collect(maps.Values(change.after))
	if slices.ContainsFunc(after, func(m ring.Member) bool { return !s.node(m.ID).Alive && !s.hasSuccessor(m) }) {
		return false
	}
	next, err := s.layout.BeginChange(after, change.lost)
	return err == nil && len(next.RegionsShrunkBelow(s.maxReplicaCount)) == 0
}

// replacementAdvice returns the request that replaces all dead members: those that would stay, and those
// that the refused change removes or replaces. NEW stands for a node that has yet to be started.
func (s *planner) replacementAdvice(change *resolvedChange, c api.RingChange, dead []ring.Member) string {
	replacements := slices.Clone(c.Replace)
	for _, id := range change.lost {
		if m := change.before[id]; slices.Contains(c.Remove, m.Name) || slices.Contains(c.Remove, string(id)) {
			dead = append(dead, m)
		}
	}

	unused := slices.Clone(c.Add)
	for _, m := range dead {
		added := slices.IndexFunc(unused, func(name string) bool {
			n, err := s.resolveNodeName(name, newNode)
			return err == nil && n.Region == m.Region
		})
		successor := "NEW"
		if s.hasSuccessor(m) {
			successor = m.Name
		} else if added >= 0 {
			successor = unused[added]
			unused = slices.Delete(unused, added, added+1)
		}
		replacements = append(replacements, api.Replacement{Old: m.Name, New: successor})
	}
	return replaceAllRequest(replacements)
}
