package topology

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/paxos"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/ring"
)

// A forced failover continues without regions that are down, even if they had the majority of the
// votes. The voters cannot agree on its first step, so that step begins a new epoch of the ring (see
// ring.Layout.ForceFailover). The members of one surviving region choose it with Paxos instead. No
// node adopts it before that, so an interrupted attempt cannot compete with its own retry. All later
// steps are those of any ring change, with the survivors as voters.

// failoverRegister is the Paxos register in which the members of a region agree on a forced
// failover. A failover from revision r of the layout uses instance r+1.
const failoverRegister = "failover"

func errOutOfService() *Error {
	return newError(Conflict, "this node is fenced or its ring is superseded, so the cluster continues without it: send the request to a node that is ready")
}

// epoch returns the epoch of the current layout, or 0 if there is none.
func (m *Manager) epoch() ring.Epoch {
	if l := m.config.Membership.Layout(); l != nil {
		return l.Epoch()
	}
	return 0
}

// planFailover returns what a forced failover would do, and how to begin it.
func (m *Manager) planFailover(ctx context.Context, c api.RingChange) (*api.RingPlan, *failover, error) {
	v, err := m.requireView()
	if err != nil {
		return nil, nil, err
	}
	if err := m.validateFailoverRequest(v, c); err != nil {
		return nil, nil, err
	}
	var members []ring.NodeID
	for _, member := range v.layout.Members() {
		members = append(members, member.ID)
	}

	s := m.probeEpoch(ctx, v, members)
	f, err := s.chooseSurvivors(c.Promote)
	if err != nil {
		return nil, nil, err
	}
	next, err := f.firstLayout(time.UnixMilli(0)) // the plan's id must not depend on the time
	if err != nil {
		return nil, nil, err
	}

	m.gatherDataFacts(ctx, s)
	p := s.buildPlan(next)
	s.warnOfPartialTransactions(p, next)
	p.Refused = append(p.Refused, s.failoverObstacles(f)...)
	if loss := s.describeLossRisk(next); loss != "" && !c.AcceptLoss {
		p.Refused = append(p.Refused, loss)
	}
	setPlanID(p, next, c.Plan)
	return p, f, nil
}

// probeEpoch returns a planner that knows which of the nodes respond, and are not in an earlier epoch.
// It also asks those that gossip considers dead, because this node's view may be outdated.
func (m *Manager) probeEpoch(ctx context.Context, v *view, ids []ring.NodeID) *planner {
	s := &planner{view: v, probeReports: m.fetchProgressReports(ctx, ids)}
	maps.DeleteFunc(s.probeReports, func(_ ring.NodeID, r progressReport) bool { return r.Ring != 0 && r.Epoch < v.layout.Epoch() })
	return s
}

// gatherDataFacts tells a planner what the members store.
func (m *Manager) gatherDataFacts(ctx context.Context, s *planner) {
	s.maxReplicaCount, s.usedReplicaCounts = m.config.Buckets.ReplicaCounts(s.layout)
	s.usesTransactions = m.config.Buckets.UsesTransactions()
	s.buckets = m.config.Buckets.All()
	s.recovering = m.fetchRecoveringGroups(ctx, s.view)
	s.sizes = m.fetchGroupSizes(ctx, s.view)
}

// validateFailoverRequest rejects a request that is invalid regardless of which nodes are alive.
func (m *Manager) validateFailoverRequest(v *view, c api.RingChange) error {
	others := len(c.Add) + len(c.Remove) + len(c.Replace) + len(c.Set) + len(c.Regions)
	_, exists := ring.FindRegion(v.layout.Regions(), c.Promote)
	switch {
	case c.Promote == "" || others > 0:
		return newError(Invalid, "force needs promote, and cannot be combined with other changes")
	case m.config.OutOfService():
		return errOutOfService()
	case !exists:
		return noSuchRegionError(c.Promote, v.layout)
	case !v.layout.IsMember(v.self):
		return newError(Conflict, "this node is not a member: send the request to a member of region %s", c.Promote)
	}
	return nil
}

// failover is a planned forced failover.
type failover struct {
	from      *ring.Layout  // the layout that it is based on
	survivors []ring.Member // by id, with their roles after the failover
}

// firstLayout returns the first layout of the failover. If regions that cannot reach each other
// both force one, the later one wins when the network partition heals.
func (f *failover) firstLayout(now time.Time) (*ring.Layout, error) {
	first := f.regions()[0]
	tieBreaker := slices.IndexFunc(f.from.Regions(), func(r ring.Region) bool { return r.Name == first })
	order := epochOrderAt(now) + uint64(tieBreaker)
	next, err := f.from.ForceFailover(f.survivors, order)
	if err != nil {
		return nil, newError(Conflict, "cannot build the layout of the failover").withCause(err)
	}
	return next, nil
}

// epochOrderAt returns the order of an epoch that begins at a time, before ties are broken.
func epochOrderAt(now time.Time) uint64 { return uint64(now.UnixMilli()) * ring.MaxRegions }

func (f *failover) regions() []string { return regionsOf(f.survivors) }

// regionsOf lists the regions of some members, sorted by name.
func regionsOf(members []ring.Member) (names []string) {
	for _, m := range members {
		names = append(names, m.Region)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// chooseSurvivors keeps the members that respond, in the regions in which a majority responds. So
// two failovers that keep the same region have a survivor in common.
func (s *planner) chooseSurvivors(promote string) (*failover, error) {
	down := regionsWithoutMajority(s.layout, s.responded)
	switch {
	case slices.Contains(down, promote):
		return nil, newError(Conflict, "a majority of the members of region %s must respond to promote it: if they are running behind a network partition, send the request to one of them; otherwise bring them back, or promote another region", promote)
	case slices.Contains(down, s.layout.RegionOf(s.self)):
		return nil, newError(Conflict, "this node would be fenced with its region: send the request to a member of region %s", promote)
	case len(down) == 0 && len(s.layout.Regions()) == 1:
		return nil, newError(Conflict, "%s is the only region, so there is nothing to fail over from", promote)
	case len(down) == 0:
		return nil, newError(Conflict, "no region is down, a majority of each one responds: promote region %s without force, which loses nothing", promote)
	}

	f := &failover{from: s.layout}
	for _, member := range s.layout.Members() {
		if s.responded(member.ID) && !slices.Contains(down, member.Region) {
			member.ReadReplica = member.ReadReplica && member.Region != promote
			f.survivors = append(f.survivors, member)
		}
	}

	// If a member of another region is dead too, a failover is the only way to drop all of them at
	// once.
	onlyWholeRegionsDown := !slices.ContainsFunc(s.layout.Members(), func(m ring.Member) bool {
		return !s.responded(m.ID) && !slices.Contains(down, m.Region)
	})
	switch {
	case s.layout.IsForcedFailover() && slices.Equal(f.survivors, s.layout.TargetLayout().Members()):
		return nil, newError(Conflict, "this failover is already in progress: follow it with GET /v1/cluster/ring (rondo ring status --watch)")
	case onlyWholeRegionsDown && needsNoFailover(s.layout, down):
		return nil, newError(Conflict, "no primary region is down, so no failover is needed: remove the read replica with %s, which loses nothing", removeRegionRequest(down[0]))
	}
	return f, nil
}

// failoverObstacles lists the reasons why a failover cannot begin now.
func (s *planner) failoverObstacles(f *failover) (reasons []string) {
	for _, member := range s.layout.Members() {
		if !s.responded(member.ID) && s.node(member.ID).Alive {
			reasons = append(reasons, fmt.Sprintf("%s does not respond, but is not known to be dead yet: try again in a few seconds", member.Name))
		}
		// The newer revision may have changed users or buckets, or even removed the surviving region.
		isExcluded := !slices.Contains(f.regions(), member.Region)
		if isExcluded && s.probeReports[member.ID].Revision > s.layout.Revision() {
			reasons = append(reasons, fmt.Sprintf("%s has a newer ring revision, so region %s may still be in service: see GET /v1/cluster (rondo region) on that node, and try again once this node has the revision, or stop %s first", member.Name, member.Region, member.Name))
		}
	}
	for _, member := range f.survivors {
		if r := s.probeReports[member.ID]; r.Epoch != s.layout.Epoch() || r.Revision != s.layout.Revision() {
			reasons = append(reasons, fmt.Sprintf("%s has a different ring revision from this node: try again in a moment", member.Name))
		}
		if s.probeReports[member.ID].OutOfService {
			reasons = append(reasons, s.describeOutOfService(member.ID))
		}
		// Paxos may have to choose the earlier failover instead of this one.
		earlier := s.probeReports[member.ID].FailoverSurvivors
		isLeftOut := func(region string) bool { return !slices.Contains(earlier, region) }
		if len(earlier) > 0 && slices.ContainsFunc(f.regions(), isLeftOut) {
			reasons = append(reasons, fmt.Sprintf("%s has voted for an interrupted failover that keeps only %s, and that one might be completed instead: stop %s first", member.Name, joinNames(earlier), member.Name))
		}
	}
	return reasons
}

// describeFailoverRisk describes what a forced failover may lose.
func (s *planner) describeFailoverRisk(next *ring.Layout) []string {
	risks := []string{
		fmt.Sprintf("acknowledged writes that only %s hold are lost, in linearizable buckets too: a lock may be granted again, and a request with a lost Idempotency-Key applied again", joinNames(s.names(next.LostMembers()))),
		"if these nodes are still running, they may accept writes until they learn of the failover, and those are lost as well: stop them, or keep clients away from them",
		"they are fenced permanently, and can only come back with empty data directories",
		"changes of users and buckets that have not reached the survivors are lost too: removed users, old passwords, revoked rights and dropped buckets come back, and new ones are gone",
		"a network partition looks the same from here: if another region still serves clients, it is fenced when the network heals, even if it has removed this region meanwhile, so check it first with GET /v1/cluster on one of its nodes (rondo region --node ADDRESS)",
		"a forced failover cannot be cancelled",
	}
	if loss := s.describeLostPartitions(next); loss != "" {
		risks = slices.Insert(risks, 0, loss)
	}
	if affected := s.describeLostMajorities(next); affected != "" {
		risks = append(risks, fmt.Sprintf("only a minority of the replicas of %s survives in a remaining region, so even writes with the level each, or local in that region, may be lost", affected))
	}
	if former := s.formerMemberNames(); len(former) > 0 {
		risks = append(risks, fmt.Sprintf("nodes outside the ring (%s) are fenced too if they have ever been in it, and writes that they have not handed off are lost", joinNames(former)))
	}
	if s.layout.Phase() != ring.Stable && !s.layout.IsForcedFailover() {
		risks = append(risks, fmt.Sprintf("the change in progress is abandoned (%s)", describeLayout(s.layout)))
	}
	if joining := s.joiningNames(); len(joining) > 0 {
		risks = append(risks, fmt.Sprintf("nodes that are still joining (%s) are fenced too", joinNames(joining)))
	}
	inSurvivingRegion := func(id ring.NodeID) bool { return hasRegion(next.PendingRegions(), next.RegionOf(id)) }
	if slices.ContainsFunc(next.LostMembers(), inSurvivingRegion) {
		risks = append(risks, "the partitions of dead nodes in a surviving region are copied to its other nodes first, and requests that count the lost regions fail until then")
	}
	if recovering := s.recoveringSurvivors(next); len(recovering) > 0 {
		risks = append(risks, fmt.Sprintf(`%s may have lost data: where that is a majority of the owners, reads fail until you accept the loss with POST /v1/node?node=NAME {"accept_loss":"ID"} (rondo accept-loss)`, joinNames(recovering)))
	}
	risks = append(risks, s.interruptedFailoverRisks(next)...)
	return risks
}

// interruptedFailoverRisks warns of earlier failovers that have a different effect from next, and
// that Paxos may have to choose instead. They are not obstacles, because the region may have no
// majority without the nodes that voted for them.
func (s *planner) interruptedFailoverRisks(next *ring.Layout) (risks []string) {
	planned := humanize.Truncate(describeLayout(next), maxErrorBytes) // as in a report
	for _, member := range next.TargetLayout().Members() {
		earlier := s.probeReports[member.ID].FailoverChange
		if earlier != "" && humanize.Truncate(earlier, maxErrorBytes) != planned {
			risks = append(risks, fmt.Sprintf("%s has voted for an interrupted failover that may be completed instead of this plan (%s): to prevent that, stop %s first, if its region has a majority without it", member.Name, earlier, member.Name))
		}
	}
	return risks
}

// joiningNames lists the nodes that the change in progress adds.
func (s *planner) joiningNames() (names []string) {
	for _, m := range s.layout.AllMembers() {
		if !s.layout.IsMember(m.ID) {
			names = append(names, m.Name)
		}
	}
	return names
}

// formerMemberNames lists the nodes outside the ring that may hold data of this epoch: the members that
// were removed automatically, and the running nodes that do not ask to join, as a new one would.
func (s *planner) formerMemberNames() (names []string) {
	for _, removed := range s.layout.AutoRemovedMembers() {
		if !s.inLayout(removed.ID) {
			names = append(names, removed.Name)
		}
	}
	for _, n := range s.nodes {
		if n.Alive && !n.WantsToJoin && !s.inLayout(n.ID) {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// describeLostMajorities describes the partitions that keep a replica, but lose a majority of their
// owners in a surviving primary region. It returns "" if there are none.
func (s *planner) describeLostMajorities(next *ring.Layout) string {
	return s.describePartitionsWhere(next, func(owners []ring.NodeID) bool {
		losesMajority := func(r ring.Region) bool {
			local := next.FilterByRegion(owners, r.Name)
			lost := slices.DeleteFunc(slices.Clone(local), next.IsSurvivingMember)
			return !r.ReadReplica && hasRegion(next.PendingRegions(), r.Name) && 2*len(lost) > len(local)
		}
		return slices.ContainsFunc(owners, next.IsSurvivingMember) && slices.ContainsFunc(next.Regions(), losesMajority)
	})
}

// recoveringSurvivors names the survivors that have lost data and not synced since.
func (s *planner) recoveringSurvivors(next *ring.Layout) []string {
	var ids []ring.NodeID
	for id, groups := range s.recovering {
		if next.IsSurvivingMember(id) && slices.ContainsFunc(groups, func(mask uint8) bool { return mask != 0 }) {
			ids = append(ids, id)
		}
	}
	return s.names(ids)
}

// forceFailover begins a forced failover, and returns its plan and first version.
func (m *Manager) forceFailover(ctx context.Context, c api.RingChange) (*api.RingPlan, uint64, error) {
	p, f, err := m.planFailover(ctx, c)
	if err != nil {
		return nil, 0, err
	}
	if len(p.Refused) > 0 {
		return nil, 0, planRefusedError(p)
	}
	next, err := f.firstLayout(time.Now())
	if err != nil {
		return nil, 0, err
	}
	chosen, err := m.proposeFailover(ctx, f.from, next)
	if err != nil {
		return nil, 0, err
	}

	// An earlier attempt with the same survivors differs only in its epoch, and is as good as this
	// one.
	if chosen.IsForcedFailover() && slices.Equal(chosen.TargetLayout().Members(), f.survivors) {
		return p, chosen.Version(), nil
	}
	if chosen.IsForcedFailover() && chosen.Epoch() != f.from.Epoch() {
		return nil, 0, newError(Conflict, "another forced failover has begun instead, %s: it cannot be cancelled, and the nodes that it removes are fenced; see GET /v1/cluster/ring (rondo ring status) on a surviving node", describeLayout(chosen))
	}
	return nil, 0, newError(Conflict, "another change was agreed on first, %s: see GET /v1/cluster/ring (rondo ring status), and repeat the change if it is still needed", describeLayout(chosen))
}

// proposeFailover proposes next as a failover from a layout, and adopts and returns whichever layout
// is chosen.
func (m *Manager) proposeFailover(ctx context.Context, from, next *ring.Layout) (*ring.Layout, error) {
	if err := checkAuthorized(ctx, from); err != nil {
		return nil, err
	}
	voters, who := failoverAcceptors(from, next)
	kind := "failover"
	if next.IsRebuild() {
		kind = "rebuild"
	}

	ctx, cancel := context.WithTimeout(ctx, proposalTimeout)
	defer cancel()
	value, err := m.paxosAgent.Propose(ctx, failoverRegister, from.Revision()+1, voters, layoutStamp(from), next.Encode())
	var alreadyChosen *paxos.AlreadyChosenError
	switch {
	case errors.As(err, &alreadyChosen):
		value = alreadyChosen.Chosen
	case errors.Is(err, paxos.ErrOutcomeUnknown):
		return nil, newError(Unknown, "the %s was not agreed on in time, and may still begin: repeat the change", kind).withCause(err)
	case err != nil:
		return nil, newError(Unavailable, "a majority of %s has to agree on the %s", who, kind).withCause(err)
	}

	const notAdopted = "the %s may have begun, but this node could not adopt it: see GET /v1/cluster/ring (rondo ring status) on another node"
	chosen, err := m.decodeLayout(value, from)
	if err != nil {
		return nil, newError(Unknown, notAdopted, kind).withCause(err)
	}
	if err := m.adoptLayout(chosen, "a "+kind+" was proposed"); err != nil {
		return nil, newError(Unknown, notAdopted, kind).withCause(err)
	}
	if chosen.Epoch() != from.Epoch() && chosen.WasRebuilt() {
		m.config.Logger.Warn("rebuild started", "ring", chosen.Version(), "change", describeLayout(chosen))
		return chosen, nil
	}
	if chosen.Epoch() != from.Epoch() {
		m.config.Logger.Warn("forced failover started", "ring", chosen.Version(), "change", describeLayout(chosen))
		return chosen, nil
	}

	// The newer revision comes from ringRegister, so it does not decide this instance. Acceptors that
	// do not have it yet may still complete the failover.
	if alreadyChosen != nil && alreadyChosen.AcceptSent {
		return nil, newError(Unknown, "the ring was changed while the %[1]s was being agreed on, and the %[1]s may still begin: see GET /v1/cluster/ring (rondo ring status), and repeat the change if it is still needed", kind)
	}
	return chosen, nil
}

// failoverAcceptors returns the nodes that choose a failover, and describes them. They are the members
// of the first surviving region by name, so that failovers with the same surviving regions exclude each
// other, whichever region they promote. For a rebuild, they are the surviving voters.
func failoverAcceptors(from, next *ring.Layout) (ids []string, description string) {
	if next.IsRebuild() {
		for _, voter := range next.Voters() {
			ids = append(ids, string(voter.ID))
		}
		return ids, "the surviving members"
	}
	region := regionsOf(next.TargetLayout().Members())[0]
	for _, id := range memberIDs(from, region) {
		ids = append(ids, string(id))
	}
	return ids, "the members of region " + region
}

// memberIDs lists the members of a region.
func memberIDs(l *ring.Layout, region string) (ids []ring.NodeID) {
	for _, member := range l.Members() {
		if member.Region == region {
			ids = append(ids, member.ID)
		}
	}
	return ids
}

// undecidedFailover returns the failover from l that this node's acceptor has accepted without
// learning the outcome, and when it did. It returns nil if there is none.
func (m *Manager) undecidedFailover(l *ring.Layout) (*ring.Layout, time.Time) {
	instance, value, since, pending := m.paxosAgent.UndecidedValue(failoverRegister)
	if !pending || instance != l.Revision()+1 {
		return nil, time.Time{}
	}
	next, err := m.decodeLayout(value, l)
	if err != nil || !next.IsForcedFailover() {
		m.safetyViolations.Add(1)
		m.config.Logger.Error("the forced failover that this node has voted for is invalid", "error", err)
		return nil, time.Time{}
	}
	return next, since
}

// finishInterruptedFailover completes a failover whose proposer has died. It does so only if a
// majority of the region has accepted the same one. Paxos would also complete one that only this
// node has accepted, but that could be months after the operator has abandoned it. For the same
// reason it never completes a rebuild, for which a single vote may be a majority.
//
// Ballots are not compared: after a value is chosen, some acceptors may accept it again with a
// higher ballot.
func (m *Manager) finishInterruptedFailover(ctx context.Context, state *loopState, l *ring.Layout) {
	if len(l.Regions()) == 1 || time.Since(state.failoverCheckedAt) < rankDelay {
		return
	}
	state.failoverCheckedAt = time.Now()
	next, acceptedAt := m.undecidedFailover(l)
	if next == nil || next.IsRebuild() || time.Since(acceptedAt) < rankDelay {
		return
	}
	m.startJob("failover", func() {
		members := memberIDs(l, l.RegionOf(m.self))
		votes := 0
		for _, r := range m.fetchProgressReports(ctx, members) {
			if r.Revision > l.Revision() {
				return // gossip will deliver the newer layout
			}
			if r.Revision == l.Revision() && r.FailoverHash == next.Hash() && !r.OutOfService {
				votes++
			}
		}
		if 2*votes <= len(members) {
			return
		}
		if _, err := m.proposeFailover(ctx, l, next); err != nil {
			m.config.Logger.Warn("cannot complete an interrupted forced failover; retrying", "error", err)
		}
	})
}
