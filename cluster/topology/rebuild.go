package topology

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/ring"
)

// A rebuild replaces the dead members of a ring that has lost its majority. It is a forced failover
// (see failover.go) to the members that respond, however few, and to new nodes. The new nodes keep
// their own ids. A lost member that returns is therefore fenced, and is never mistaken for its
// replacement.

// The requests that messages recommend.
const (
	previewRebuildRequest = `POST /v1/cluster/ring {"rebuild":true,"dry_run":true}`
	startRebuildRequest   = `POST /v1/cluster/ring {"rebuild":true,"accept_loss":true} (rondo ring rebuild)`
)

// rebuild is a planned rebuild.
type rebuild struct {
	from       *ring.Layout  // the layout that it is based on
	regions    []ring.Region // the regions that may have members afterwards, with their roles
	members    []ring.Member // the survivors and the new nodes
	unreplaced []ring.Member // the dead members whose place no new node takes
	fencedBy   ring.Epoch    // see planner.fencedBy
}

// firstLayout returns the first layout of the rebuild. If both sides of a network partition are
// rebuilt, the later one wins when it heals.
func (r *rebuild) firstLayout(now time.Time) (*ring.Layout, error) {
	firstSurvivor := slices.IndexFunc(r.from.Members(), func(m ring.Member) bool { return r.includes(m.ID) })
	order := epochOrderAt(now)/ring.MaxMembers*ring.MaxMembers + uint64(firstSurvivor)
	next, err := r.from.Rebuild(r.members, r.fencedBy, order)
	if err != nil {
		return nil, newError(Conflict, "cannot build the new ring").withCause(err)
	}
	return next, nil
}

func (r *rebuild) includes(id ring.NodeID) bool {
	return slices.ContainsFunc(r.members, func(m ring.Member) bool { return m.ID == id })
}

// add adds a member with the role of its region. It returns false if the region does not remain, or the
// name is taken.
func (r *rebuild) add(member ring.Member) bool {
	region, remains := ring.FindRegion(r.regions, member.Region)
	isTaken := func(m ring.Member) bool { return m.Name == member.Name || m.ID == member.ID }
	if !remains || slices.ContainsFunc(r.members, isTaken) {
		return false
	}
	member.ReadReplica = region.ReadReplica
	r.members = append(r.members, member)
	return true
}

// replace gives the place of each unreplaced member to the first unused node that fits.
func (r *rebuild) replace(nodes []Node, fits func(dead ring.Member, n Node) bool) {
	r.unreplaced = slices.DeleteFunc(r.unreplaced, func(dead ring.Member) bool {
		for _, n := range nodes {
			if n.Region != dead.Region || !fits(dead, n) {
				continue
			}
			added := r.add(ring.Member{ID: n.ID, Name: n.Name, Region: n.Region, Zone: cmp.Or(n.Zone, dead.Zone), Weight: dead.Weight})
			if added {
				return true
			}
		}
		return false
	})
}

// shortage returns how many more nodes a region needs. It must regain its size, unless the change in
// progress was about to shrink it.
func (r *rebuild) shortage(region string) int {
	before, _ := ring.FindRegion(r.from.Regions(), region)
	needed := before.Members
	if r.from.Phase() != ring.Stable {
		after, _ := ring.FindRegion(r.from.PendingRegions(), region)
		needed = min(needed, after.Members)
	}
	for _, m := range r.members {
		if m.Region == region {
			needed--
		}
	}
	return max(needed, 0)
}

// planRebuild returns what a rebuild would do, and how to begin it. This node need not be a member,
// because a load balancer may send the request to one of the new nodes.
func (m *Manager) planRebuild(ctx context.Context, c api.RingChange) (*api.RingPlan, *rebuild, error) {
	others := len(c.Add) + len(c.Remove) + len(c.Replace) + len(c.Set) + len(c.Regions)
	if others > 0 || c.Promote != "" || c.Force {
		return nil, nil, newError(Invalid, "rebuild can be combined only with accept_loss, plan and dry_run")
	}
	v, err := m.requireView()
	if err != nil {
		return nil, nil, err
	}
	if m.config.OutOfService() && m.config.Membership.FencedBy() == 0 {
		return nil, nil, errOutOfService()
	}

	var ids []ring.NodeID
	for _, n := range v.nodes {
		if n.Alive && m.config.Membership.IsFencedFrom(n.ID) {
			return nil, nil, newError(Conflict, "this node is fenced, and %s still runs in the cluster that has excluded it: see GET /v1/cluster/health there, and only if that cluster cannot be recovered, stop all its nodes and try again", v.name(n.ID))
		}
		if n.Alive || v.inLayout(n.ID) {
			ids = append(ids, n.ID)
		}
	}
	s := m.probeEpoch(ctx, v, ids)
	if err := s.checkRebuildApplies(); err != nil {
		return nil, nil, err
	}
	r := s.chooseRebuiltMembers()
	next, err := r.firstLayout(time.UnixMilli(0)) // the plan's id must not depend on the time
	if err != nil {
		return nil, nil, err
	}

	m.gatherDataFacts(ctx, s)
	p := s.buildPlan(next)
	s.warnOfPartialTransactions(p, next)
	s.checkFreeSpace(&resolvedChange{}, p)
	p.Refused = append(p.Refused, s.rebuildObstacles(r)...)
	setPlanID(p, next, c.Plan)
	return p, r, nil
}

// fencedBy returns the newest epoch that has fenced a responding node, or 0.
func (s *planner) fencedBy() (epoch ring.Epoch) {
	for _, report := range s.probeReports {
		epoch = max(epoch, report.FencedBy)
	}
	return epoch
}

// checkRebuildApplies returns an error if the ring needs no rebuild, or has nothing to rebuild from.
func (s *planner) checkRebuildApplies() error {
	responding := 0
	for _, voter := range s.layout.Voters() {
		if s.responded(voter.ID) {
			responding++
		}
	}
	voters := len(s.layout.Voters())
	isMissing := func(m ring.Member) bool { return !s.isLost(m.ID) && !s.responded(m.ID) }
	anyMissing := slices.ContainsFunc(s.layout.AllMembers(), isMissing)

	switch {
	case responding == 0:
		return newError(Conflict, "no %s responds, and a rebuild needs one: bring one back%s", voterNoun(s.layout), cmp.Or(s.failoverAdvice(), restoreAdvice))
	case s.fencedBy() != 0:
		return nil // even a majority cannot continue in this epoch
	case s.layout.IsRebuild() && !anyMissing:
		return newError(Conflict, "a rebuild is already in progress: follow it with GET /v1/cluster/health")
	case s.layout.IsRebuild() || 2*responding <= voters:
		return nil
	case !anyMissing:
		return newError(Conflict, "no rebuild is needed, because the members respond: see GET /v1/cluster/health")
	}
	return newError(Conflict, "no rebuild is needed, because %d of the %s respond, which is a majority: %s", responding, humanize.Plural(voters, voterNoun(s.layout)), s.adviceWithMajority())
}

// chooseRebuiltMembers keeps the members and the joining nodes that respond, and replaces the other
// members: first by new nodes with their names, then by joining nodes, then by any that ask to join.
func (s *planner) chooseRebuiltMembers() *rebuild {
	r := &rebuild{from: s.layout, regions: s.layout.Regions(), fencedBy: s.fencedBy()}
	if s.layout.IsForcedFailover() { // unlike other changes, it cannot be abandoned
		r.regions = s.layout.PendingRegions()
	}
	for _, member := range s.layout.Members() {
		if s.responded(member.ID) {
			r.add(member)
		} else {
			r.unreplaced = append(r.unreplaced, member)
		}
	}

	var joining, waiting []Node
	for _, n := range s.nodes {
		switch {
		case !s.responded(n.ID) || s.layout.IsMember(n.ID):
		case s.inLayout(n.ID):
			joining = append(joining, n)
		case !n.Draining && !s.probeReports[n.ID].WasInRing: // a former member may hold deleted values
			waiting = append(waiting, n)
		}
	}
	r.replace(slices.Concat(joining, waiting), func(dead ring.Member, n Node) bool { return n.Name == dead.Name })
	for _, n := range joining {
		member, _ := s.layout.Member(n.ID)
		r.add(member)
	}
	r.replace(waiting, func(dead ring.Member, n Node) bool { return n.WantsToJoin && r.shortage(dead.Region) > 0 })
	return r
}

// rebuildObstacles lists the reasons why a rebuild cannot begin now.
func (s *planner) rebuildObstacles(r *rebuild) (reasons []string) {
	if reasons := s.signsOfNewerRing(); len(reasons) > 0 {
		return reasons
	}
	for _, n := range s.nodes {
		report := s.probeReports[n.ID]
		isCurrent := report.Epoch == s.layout.Epoch() && report.Revision == s.layout.Revision()
		awaitsRing := report.Ring == 0 && r.fencedBy != 0 // a new node does not follow a fenced ring
		switch {
		case s.inLayout(n.ID) && n.Alive && !s.responded(n.ID):
			reasons = append(reasons, fmt.Sprintf("%s does not respond, but is not known to be dead yet: try again in a few seconds", s.name(n.ID)))
		case r.includes(n.ID) && !isCurrent && !awaitsRing:
			reasons = append(reasons, fmt.Sprintf("%s has a different ring revision from this node: try again in a moment", s.name(n.ID)))
		}
	}

	// Only the proposer learns the outcome, and a fenced one would not pass it on.
	if !r.includes(s.self) && s.mayHoldData(s.self) {
		reasons = append(reasons, "the rebuild would fence this node, which has held data but is not a member: send the request to "+r.members[0].Name)
	}

	for _, region := range r.regions {
		if r.shortage(region.Name) == 0 {
			continue
		}
		if s.hasRingConflict {
			return append(reasons, "too few new nodes respond: "+conflictAdvice)
		}
		var names []string
		for _, dead := range r.unreplaced {
			if dead.Region == region.Name {
				names = append(names, dead.Name)
			}
		}
		slices.Sort(names)
		names = names[:min(len(names), r.shortage(region.Name))]
		reasons = append(reasons, fmt.Sprintf("too few new nodes respond%s: only if the data is permanently lost, %s, and try again", regionSuffix(s.layout, region.Name), startEmptyAdvice(names)))
	}
	return reasons
}

// mayHoldData reports whether a responding node is fenced by a rebuild that does not include it.
func (s *planner) mayHoldData(id ring.NodeID) bool {
	return s.probeReports[id].WasInRing || s.inLayout(id)
}

// signsOfNewerRing lists the evidence that the cluster has continued without this node. A rebuild from
// its outdated ring would fence that cluster. Only a fenced node may do that, once it sees none of it alive.
func (s *planner) signsOfNewerRing() (signs []string) {
	for _, n := range s.nodes {
		switch {
		case s.probeReports[n.ID].OutOfService && s.probeReports[s.self].FencedBy == 0:
			signs = append(signs, s.describeOutOfService(n.ID))
		case n.Alive && n.Ring > s.layout.Version():
			signs = append(signs, fmt.Sprintf("%s has a newer ring, so the cluster may have continued without this node: send the request to %[1]s, or check that this node can reach its replica port", s.name(n.ID)))
		}
	}
	return signs
}

// startRebuild begins a rebuild, and returns its plan and first version.
func (m *Manager) startRebuild(ctx context.Context, c api.RingChange) (*api.RingPlan, uint64, error) {
	p, r, err := m.planRebuild(ctx, c)
	if err != nil {
		return nil, 0, err
	}
	if !c.AcceptLoss {
		p.Refused = append(p.Refused, "a rebuild may lose data: read the risk in the plan, and accept it with "+startRebuildRequest)
	}
	if len(p.Refused) > 0 {
		return nil, 0, planRefusedError(p)
	}
	next, err := r.firstLayout(time.Now())
	if err != nil {
		return nil, 0, err
	}
	chosen, err := m.proposeFailover(ctx, r.from, next)
	if err != nil {
		return nil, 0, err
	}

	// A concurrent or interrupted attempt with the same nodes is as good as this one.
	if !chosen.IsRebuild() || !isSameChange(chosen, next) {
		return nil, 0, newError(Conflict, "another change was agreed on first, %s: see GET /v1/cluster/health, and repeat the request if it is still needed", describeLayout(chosen))
	}

	// Only this node knows the outcome so far, and no other one would complete the rebuild if it failed.
	m.AwaitLayoutPropagation(ctx)
	return p, chosen.Version(), nil
}
