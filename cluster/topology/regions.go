package topology

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/ring"
)

// maxNamedBuckets is how many buckets a plan names.
const maxNamedBuckets = 20

// applyRegionChanges applies the part of a change that is about whole regions.
func (s *planner) applyRegionChanges(change *resolvedChange, c api.RingChange) error {
	change.roles = map[string]api.RegionRole{}
	for _, m := range change.after {
		change.roles[m.Region] = api.RoleOf(m.ReadReplica)
	}
	for _, name := range slices.Sorted(maps.Keys(c.Regions)) {
		if err := s.applyRegionChange(change, name, c.Regions[name]); err != nil {
			return err
		}
	}
	if c.Promote == "" {
		return nil
	}
	if change.roles[c.Promote] == "" {
		return noSuchRegionError(c.Promote, s.layout)
	}
	for name := range change.roles {
		if c.Regions[name].Role != "" {
			return newError(Invalid, "promote sets the role of every region: leave out the role of %s", name)
		}
		change.roles[name] = api.RoleOf(name != c.Promote)
	}
	return nil
}

// applyRegionChange adds or removes one region, or sets its role.
func (s *planner) applyRegionChange(change *resolvedChange, name string, c api.RegionChange) error {
	exists := change.roles[name] != ""                 // after the change in progress
	established := hasRegion(s.layout.Regions(), name) // before it
	switch {
	case c.Role != "" && c.Role != api.RolePrimary && c.Role != api.RoleReplica:
		return newError(Invalid, "region %s: %q is not a role: use primary or replica", name, c.Role)
	case c == api.RegionChange{}, c.Remove && c != api.RegionChange{Remove: true}:
		return newError(Invalid, "region %s: either add it, remove it, or set its role", name)
	case c.Add && exists && !established:
		return newError(Conflict, "region %s is already being added: follow the change with GET /v1/cluster/ring (rondo ring status --watch)", name)
	case c.Add && exists:
		return newError(Conflict, `region %s exists already: add nodes to it with %s, or change its role with POST /v1/cluster/ring {"regions":{%[1]q:{"role":"ROLE"}}} (rondo region set)`, name, addRequest("NAME"))
	case c.Add:
		return s.addRegion(change, name, cmp.Or(c.Role, api.RolePrimary))
	case !exists:
		return noSuchRegionError(name, s.layout)
	case c.Remove:
		delete(change.roles, name)
		maps.DeleteFunc(change.after, func(_ ring.NodeID, m ring.Member) bool { return m.Region == name })
		return nil
	}
	change.roles[name] = c.Role
	return nil
}

// addRegion adds all live nodes that were started in a new region.
func (s *planner) addRegion(change *resolvedChange, name string, role api.RegionRole) error {
	change.roles[name] = role
	added := 0
	for _, n := range s.nodes {
		if _, member := change.before[n.ID]; member || n.Region != name || !n.Alive {
			continue
		}
		if err := s.addMember(change, string(n.ID), nil, false); err != nil {
			return err
		}
		added++
	}
	if added > 0 {
		return nil
	}
	fenced := ""
	if s.layout.Epoch() != 0 {
		fenced = "; nodes that were fenced must be restarted with empty data directories"
	}
	return newError(NotFound, "no new node is running in region %s: start its nodes with --region %s (RONDO_REGION) and --join (RONDO_JOIN) first%s", name, name, fenced)
}

// assignRoles gives the members after the change the roles of their regions.
func (c *resolvedChange) assignRoles() error {
	regions := map[string]bool{}
	hasPrimary := false
	for id, m := range c.after {
		m.ReadReplica = c.roles[m.Region] == api.RoleReplica
		c.after[id] = m
		regions[m.Region] = true
		hasPrimary = hasPrimary || !m.ReadReplica
	}
	if len(regions) > ring.MaxRegions {
		return newError(Conflict, "a cluster has at most %d regions: remove one first", ring.MaxRegions)
	}
	if !hasPrimary {
		return newError(Conflict, `no primary region would be left: promote another region first with POST /v1/cluster/ring {"promote":"REGION"} (rondo region promote)`)
	}
	return nil
}

// failoverAdvice returns a suffix for messages that names the command to use if this node's region
// has a live majority and another one does not. Otherwise it returns "".
func (v *view) failoverAdvice() string {
	gone := regionsWithoutMajority(v.layout, func(id ring.NodeID) bool { return v.node(id).Alive })
	own := v.node(v.self).Region
	if self, inRing := v.layout.Member(v.self); inRing {
		own = self.Region
	}
	if len(gone) == 0 || !hasRegion(v.layout.Regions(), own) || slices.Contains(gone, own) {
		return ""
	}
	if v.hasRingConflict {
		return "; " + conflictAdvice
	}
	if !needsNoFailover(v.layout, gone) {
		return fmt.Sprintf(`; if region %s is permanently gone, and not just cut off from this node, preview a failover with POST /v1/cluster/ring {"promote":%q,"force":true,"dry_run":true} (rondo region promote %[2]s --force)`, joinNames(gone), own)
	}
	for _, name := range gone {
		if v.layout.Phase() == ring.Stable || hasRegion(v.layout.PendingRegions(), name) {
			return fmt.Sprintf("; if region %s is permanently gone, remove it with %s", name, removeRegionRequest(name))
		}
	}
	return "" // they are being removed already
}

// needsNoFailover reports whether the regions that are down are all read replicas, which the voters
// can remove without loss. During a ring change, one of them may be about to become the primary
// region.
func needsNoFailover(l *ring.Layout, gone []string) bool {
	isPrimaryAndGone := func(r ring.Region) bool { return !r.ReadReplica && slices.Contains(gone, r.Name) }
	return !slices.ContainsFunc(l.Regions(), isPrimaryAndGone) && !slices.ContainsFunc(l.PendingRegions(), isPrimaryAndGone)
}

// regionsWithoutMajority lists the regions in which at most half of the members are up.
func regionsWithoutMajority(l *ring.Layout, isUp func(ring.NodeID) bool) (names []string) {
	for _, region := range l.Regions() {
		if up, members := l.CountInRegion(region.Name, isUp); 2*up <= members {
			names = append(names, region.Name)
		}
	}
	return names
}

// addsPrimaryRegion reports whether a change results in several primary regions, and more than before.
func addsPrimaryRegion(next *ring.Layout) bool {
	primaries := func(regions []ring.Region) (n int) {
		for _, r := range regions {
			if !r.ReadReplica {
				n++
			}
		}
		return n
	}
	return primaries(next.PendingRegions()) > primaries(next.Regions())
}

// describeRegionRisks describes what a change of regions means for requests.
func (s *planner) describeRegionRisks(next *ring.Layout) (risks []string) {
	if addsPrimaryRegion(next) {
		risk := "requests with the level quorum, which is the default, will wait for another region, and so will linearizable buckets"
		if names := s.crossRegionBuckets; len(names) > 0 {
			if len(names) > maxNamedBuckets {
				names = append(names[:maxNamedBuckets:maxNamedBuckets], fmt.Sprintf("%d more", len(names)-maxNamedBuckets))
			}
			risk += " (affected buckets: " + joinNames(names) + ")"
		}
		risks = append(risks, risk+`: to keep the latency of a bucket that is not linearizable, use PATCH /v1/buckets/NAME {"r":"local","w":"local"} (rondo buckets set NAME --consistency local)`)
	}
	for _, name := range regionsWithoutMajority(next, next.IsSurvivingMember) {
		if !hasRegion(next.PendingRegions(), name) {
			risks = append(risks, fmt.Sprintf("if region %s is only cut off, it does not learn of its removal: stop its nodes, and do not force a failover there, which would fence this cluster", name))
		}
	}
	for _, after := range next.PendingRegions() {
		before, existed := ring.FindRegion(next.Regions(), after.Name)
		if after.Members < s.maxReplicaCount && (!existed || before.ReadReplica && !after.ReadReplica) {
			risks = append(risks, fmt.Sprintf("region %s has %s, so it holds fewer than n=%d replicas", after.Name, humanize.Plural(after.Members, "member"), s.maxReplicaCount))
		}
	}
	return risks
}

// planRegions describes the regions before and after a change, by name.
func planRegions(next *ring.Layout) []api.PlanRegion {
	byName := map[string]api.PlanRegion{}
	for _, r := range next.Regions() {
		byName[r.Name] = api.PlanRegion{Region: r.Name, RoleBefore: api.RoleOf(r.ReadReplica), NodesBefore: r.Members}
	}
	for _, r := range next.PendingRegions() {
		p := byName[r.Name]
		p.Region = r.Name
		p.RoleAfter = api.RoleOf(r.ReadReplica)
		p.NodesAfter = r.Members
		byName[r.Name] = p
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b api.PlanRegion) int { return cmp.Compare(a.Region, b.Region) })
}

// describeRoles says which roles the change in progress changes.
func describeRoles(l *ring.Layout) (changes []string) {
	for _, r := range planRegions(l) {
		if r.RoleBefore != "" && r.RoleAfter != "" && r.RoleBefore != r.RoleAfter {
			changes = append(changes, fmt.Sprintf("makes region %s a %s", r.Region, r.RoleAfter))
		}
	}
	return changes
}

// regionSuffix returns " in region NAME" for a message, or "" if there is only one region.
func regionSuffix(l *ring.Layout, name string) string {
	if len(l.Regions()) == 1 && len(l.PendingRegions()) <= 1 {
		return ""
	}
	return " in region " + name
}

// voterNoun is what messages call a voter.
func voterNoun(l *ring.Layout) string {
	if len(l.Voters()) == len(l.Members()) {
		return "member"
	}
	return "voting member"
}

func regionNames(regions []ring.Region) string {
	var names []string
	for _, r := range regions {
		names = append(names, r.Name)
	}
	return joinNames(names)
}

func noSuchRegionError(name string, l *ring.Layout) *Error {
	return newError(NotFound, "there is no region %q: the cluster has %s", name, regionNames(l.Regions()))
}

// unknownRegionReason says why a node cannot join automatically. A misspelled --region must not add a
// region.
func unknownRegionReason(n Node, regions []ring.Region) string {
	return fmt.Sprintf(`region %s is not part of the cluster, which has %s: correct --region (RONDO_REGION), or start all nodes of the new region and use POST /v1/cluster/ring {"regions":{%q:{"add":true}}} (rondo region add %[1]s)`, n.Region, regionNames(regions), n.Region)
}

func hasRegion(regions []ring.Region, name string) bool {
	_, found := ring.FindRegion(regions, name)
	return found
}

// crossRegionBuckets lists the buckets whose default consistency levels need replicas in more than
// one region, sorted by name. A plan that adds a primary region warns about them.
func (m *Manager) crossRegionBuckets(ctx context.Context) []string {
	sizes, _ := m.BucketSizes(ctx) // an incomplete list is still useful advice
	names := slices.Collect(maps.Keys(sizes))
	names = slices.AppendSeq(names, maps.Keys(m.config.Buckets.All()))
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool {
		_, settings := m.config.Buckets.Resolve(name)
		return !settings.SpansRegions()
	})
}
