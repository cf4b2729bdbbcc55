package topology

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/health"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/ring"
)

// impairmentsTimeout is how long Config.Impairments may take.
const impairmentsTimeout = time.Second

// SafeToStop reports whether a node, given by name or id, can be stopped without breaking a quorum,
// losing data, preventing a repair or making an index unavailable. Errors are of type *Error.
func (m *Manager) SafeToStop(ctx context.Context, node string) (api.SafeToStop, error) {
	v, err := m.requireView()
	if err != nil {
		return api.SafeToStop{}, err
	}
	n, err := v.resolveNodeName(node, memberNode)
	if err != nil {
		return api.SafeToStop{}, err
	}

	out := api.SafeToStop{Node: v.name(n.ID), Reasons: []string{}}
	r := m.rolesOf(v.layout)
	if r.isParticipant(n.ID) {
		out.Reasons = append(out.Reasons, fmt.Sprintf("%s participates in a ring change: %s", out.Node, describeLayout(v.layout)))
	}

	// Consider only the highest replica count and those of existing data: an empty bucket with few
	// replicas does not matter.
	highest, _ := m.config.Buckets.ReplicaCounts(v.layout)
	s := &stopPlanner{planner: planner{view: v, usedReplicaCounts: []int{highest}, sizes: m.fetchGroupSizes(ctx, v)}}
	responses := stopRisksMethod.CallAll(ctx, m.config.RPC, liveNodes(v), stopRisksRequest{Node: n.ID})
	s.collectImpairments(n.ID, responses)

	if v.layout.IsMember(n.ID) && len(v.layout.Members()) == 1 {
		out.Reasons = append(out.Reasons, fmt.Sprintf("%s is the only member", out.Node))
	} else {
		out.Reasons = append(out.Reasons, s.describeQuorumRisks(n.ID)...)
		if risk := s.describeMajorityRisk(n.ID); risk != "" {
			out.Reasons = append(out.Reasons, risk)
		}
		if s.node(n.ID).Alive && s.servesSomeRequestsAlone(n.ID, responses[n.ID].Impairments) {
			out.Reasons = append(out.Reasons, fmt.Sprintf("%s serves requests that the other nodes of its region refuse, and may refuse them too after a restart", out.Node))
		}
	}
	if len(out.Reasons) > 0 {
		out.Reasons = append(out.Reasons, s.describeImpairments()...)
	}
	out.Reasons = append(out.Reasons, v.describeRepairRisks(n.ID, responses)...)
	out.Safe = len(out.Reasons) == 0
	return out, nil
}

// stopPlanner finds the quorums that depend on one node.
type stopPlanner struct {
	planner
	impairments map[ring.NodeID][]api.Impairment // of the other nodes, one for each cause
}

// collectImpairments keeps what the nodes that stay say about themselves and each other. Any of them may
// coordinate a request, so a node counts only if all can use it.
func (s *stopPlanner) collectImpairments(stopping ring.NodeID, responses map[ring.NodeID]stopRisksResponse) {
	s.impairments = map[ring.NodeID][]api.Impairment{}
	for _, member := range s.layout.AllMembers() {
		if member.ID == stopping {
			continue
		}
		for _, impairment := range responses[member.ID].Impairments {
			if impairment.Cause == api.CauseStopping {
				impairment.Affects = health.AllQuorums() // it still counts, but not for long
			}
			id := ring.NodeID(impairment.NodeID)
			isKnown := slices.ContainsFunc(s.impairments[id], func(known api.Impairment) bool {
				return known.Cause == impairment.Cause && slices.Equal(known.Affects, impairment.Affects)
			})
			if id != stopping && !isKnown {
				s.impairments[id] = append(s.impairments[id], impairment)
			}
		}
	}
}

// describeImpairments explains why nodes that are alive may not have been counted.
func (s *stopPlanner) describeImpairments() (reasons []string) {
	for _, id := range s.liveMembers() {
		for _, impairment := range s.impairments[id] {
			reasons = append(reasons, humanize.Truncate(health.Describe(impairment), maxRiskBytes))
		}
	}
	return reasons
}

// countAvailable returns how many of some nodes count for one kind of quorum in a replica group, after the
// node stopping has stopped.
func (s *stopPlanner) countAvailable(ids []ring.NodeID, stopping ring.NodeID, kind string, group ring.ReplicaGroup) (available int) {
	excludes := func(impairment api.Impairment) bool {
		return health.Excludes(&impairment, kind, group.Partition, group.N)
	}
	for _, id := range ids {
		if id != stopping && s.node(id).Alive && !slices.ContainsFunc(s.impairments[id], excludes) {
			available++
		}
	}
	return available
}

// servesSomeRequestsAlone reports whether all other live members of a node's region have a cause of
// api.AffectsSomeRequests that is not among its own impairments. Stopping a node that has the same cause loses
// nothing, and may be the remedy.
func (s *stopPlanner) servesSomeRequestsAlone(stopping ring.NodeID, own []api.Impairment) bool {
	others := s.layout.FilterByRegion(s.liveMembers(), s.layout.RegionOf(stopping))
	others = slices.DeleteFunc(others, func(id ring.NodeID) bool { return id == stopping })
	refusing := map[string]int{} // by cause
	for _, id := range others {
		for _, impairment := range s.impairments[id] {
			if slices.Contains(impairment.Affects, api.AffectsSomeRequests) {
				refusing[impairment.Cause]++
			}
		}
	}
	for _, impairment := range own {
		delete(refusing, impairment.Cause)
	}
	return slices.Contains(slices.Collect(maps.Values(refusing)), len(others))
}

// describeMajorityRisk describes how the voters would lose their majority if a node stopped, or
// returns "" if they would not.
func (s *stopPlanner) describeMajorityRisk(stopping ring.NodeID) string {
	var voters []ring.NodeID
	for _, voter := range s.layout.Voters() {
		voters = append(voters, voter.ID)
	}
	up := s.countAvailable(voters, stopping, api.AffectsChanges, ring.ReplicaGroup{})
	if !s.layout.IsVoter(stopping) || up > len(voters)/2 {
		return ""
	}
	return fmt.Sprintf("without %s, %d of %s could vote, and changes of the ring, buckets and users need %d", s.name(stopping), up, humanize.Plural(len(voters), voterNoun(s.layout)), len(voters)/2+1)
}

// describeQuorumRisks describes the partitions that would lose a quorum if a node stopped: the one
// in the node's region or else, as other regions may have dead members, the one across all primary
// regions.
func (s *stopPlanner) describeQuorumRisks(stopping ring.NodeID) []string {
	region := s.layout.RegionOf(stopping)
	inRegion := func(g ring.ReplicaGroup) []ring.NodeID {
		return s.layout.FilterByRegion(s.layout.Owners(g.Partition, g.N), region)
	}
	risks := s.describeLostQuorums(stopping, inRegion, regionSuffix(s.layout, region))
	if len(risks) > 0 {
		return risks
	}
	inPrimaryRegions := func(g ring.ReplicaGroup) []ring.NodeID {
		return slices.Concat(s.layout.PrimaryOwners(g.Partition, g.N)...)
	}
	return s.describeLostQuorums(stopping, inPrimaryRegions, " in all primary regions")
}

// describeLostQuorums describes the partitions in which a majority of ownersOf would not be available
// if one of them stopped. where names these owners in the message.
func (s *stopPlanner) describeLostQuorums(stopping ring.NodeID, ownersOf func(ring.ReplicaGroup) []ring.NodeID, where string) []string {
	var out []string
	for _, n := range s.replicaCounts() {
		affected := 0       // partitions that lose their quorum
		worstAvailable := 0 // the fewest available owners of any of them
		worstOwners := 0    // how many owners that partition has
		for p := range s.layout.Partitions() {
			group := ring.ReplicaGroup{Partition: p, N: n}
			owners := ownersOf(group)
			if !slices.Contains(owners, stopping) {
				continue
			}
			available := len(owners)
			for _, kind := range health.QuorumKinds {
				available = min(available, s.countAvailable(owners, stopping, kind, group))
			}
			if available >= len(owners)/2+1 {
				continue
			}
			if affected == 0 || available < worstAvailable {
				worstAvailable = available
				worstOwners = len(owners)
			}
			affected++
		}
		if affected > 0 {
			out = append(out, fmt.Sprintf("without %s, %s (n=%d) would have %d of %d owners%s available, and a quorum needs %d",
				s.name(stopping), humanize.Plural(affected, "partition"), n, worstAvailable, worstOwners, where, worstOwners/2+1))
		}
	}
	return out
}

// describeRepairRisks lists what would be lost or could not be repaired if a node stopped. A
// live member that does not respond is a risk too. A dead one is not: describeQuorumRisks has counted
// it as unavailable in the partitions that it shares with the node, and it needs nothing else from it.
func (v *view) describeRepairRisks(stopping ring.NodeID, responses map[ring.NodeID]stopRisksResponse) []string {
	var out []string
	for _, n := range v.nodes {
		response, responded := responses[n.ID]
		mustRespond := n.Alive && v.inLayout(n.ID) && n.ID != stopping && !v.isLost(n.ID)
		if mustRespond && !responded {
			out = append(out, fmt.Sprintf("%s does not respond: it is unknown whether it depends on %s", v.name(n.ID), v.name(stopping)))
		}
		for _, risk := range response.Risks[:min(len(response.Risks), maxRisks)] {
			out = append(out, humanize.Truncate(risk, maxRiskBytes))
		}
	}
	return out
}
