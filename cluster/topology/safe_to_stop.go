package topology

import (
	"context"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/ring"
)

// SafeToStop reports whether a node, given by name or id, can be stopped without breaking a quorum,
// losing data or preventing a repair. Errors are of type *Error.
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
	if v.layout.IsMember(n.ID) && len(v.layout.Members()) == 1 {
		out.Reasons = append(out.Reasons, fmt.Sprintf("%s is the only member", out.Node))
	} else {
		// Consider only the highest replica count and those of existing data: an empty bucket with
		// few replicas does not matter.
		highest, _ := m.config.Buckets.ReplicaCounts(v.layout)
		s := &planner{
			view:              v,
			usedReplicaCounts: []int{highest},
			sizes:             m.fetchGroupSizes(ctx, v),
			recovering:        m.fetchRecoveringGroups(ctx, v),
		}
		out.Reasons = append(out.Reasons, s.describeQuorumRisks(n.ID)...)
		if risk := v.describeMajorityRisk(n.ID); risk != "" {
			out.Reasons = append(out.Reasons, risk)
		}
	}
	out.Reasons = append(out.Reasons, m.fetchStopRisks(ctx, v, n.ID)...)
	out.Safe = len(out.Reasons) == 0
	return out, nil
}

// staysUp reports whether a node is still up after the node stopping has stopped.
func (v *view) staysUp(id, stopping ring.NodeID) bool {
	n := v.node(id)
	return id != stopping && n.Alive && !n.Unreachable && !n.Draining
}

// describeMajorityRisk describes how the voters would lose their majority if a node stopped, or
// returns "" if they would not.
func (v *view) describeMajorityRisk(stopping ring.NodeID) string {
	voters := v.layout.Voters()
	up := 0
	for _, voter := range voters {
		if v.staysUp(voter.ID, stopping) {
			up++
		}
	}
	if !v.layout.IsVoter(stopping) || up > len(voters)/2 {
		return ""
	}
	return fmt.Sprintf("without %s, %d of %s would be up, and changes of the ring, buckets and users need %d", v.name(stopping), up, humanize.Plural(len(voters), voterNoun(v.layout)), len(voters)/2+1)
}

// describeQuorumRisks describes the partitions that would lose a quorum if a node stopped: the one
// in the node's region or else, as other regions may have dead members, the one across all primary
// regions.
func (s *planner) describeQuorumRisks(stopping ring.NodeID) []string {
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
func (s *planner) describeLostQuorums(stopping ring.NodeID, ownersOf func(ring.ReplicaGroup) []ring.NodeID, where string) []string {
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
			recovering := s.recoveringOwners(s.layout, group)
			available := 0
			for _, id := range owners {
				if s.staysUp(id, stopping) && !slices.Contains(recovering, id) {
					available++
				}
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

// localStopRisks describes how this node depends on a node that is to stop. That includes the members to
// which it cannot connect, because the asking node may reach them, or be one of them.
func (m *Manager) localStopRisks(stopping ring.NodeID) []string {
	risks := m.config.Data.StopRisks(stopping)
	v, err := m.requireView()
	if err != nil || stopping == m.self || !v.inLayout(m.self) {
		return risks
	}
	for _, n := range v.nodes {
		if n.Unreachable && n.ID != stopping && v.inLayout(n.ID) {
			risks = append(risks, fmt.Sprintf("%s cannot connect to %s, so its quorums may depend on %s", v.name(m.self), v.name(n.ID), v.name(stopping)))
		}
	}
	return risks
}

// fetchStopRisks asks all nodes what would be lost or could not be repaired if a node stopped. A
// live member that does not respond is a risk too. A dead one is not: describeQuorumRisks has counted
// it as unavailable in the partitions that it shares with the node, and it needs nothing else from it.
func (m *Manager) fetchStopRisks(ctx context.Context, v *view, stopping ring.NodeID) []string {
	responses := stopRisksMethod.CallAll(ctx, m.config.RPC, liveNodes(v), stopRisksRequest{Node: stopping})

	var out []string
	for _, n := range v.nodes {
		response, responded := responses[n.ID]
		mustRespond := n.Alive && v.inLayout(n.ID) && n.ID != stopping && !v.isLost(n.ID)
		if mustRespond && !responded {
			out = append(out, fmt.Sprintf("%s does not respond: it is unknown whether it depends on %s", v.name(n.ID), v.name(stopping)))
		}
		for _, risk := range response.Risks[:min(len(response.Risks), maxRisks)] {
			out = append(out, truncate(risk, maxRiskBytes))
		}
	}
	return out
}
