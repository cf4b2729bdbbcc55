package topology

import (
	"fmt"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// restoreAdvice is a suffix for messages, for a ring without any live voter.
const restoreAdvice = "; if all their data is permanently lost, restore a backup into a new cluster"

// conflictAdvice takes the place of any advice to give up nodes while another ring has the same cluster name.
const conflictAdvice = "first resolve the ring conflict (see the warnings of GET /v1/cluster/health), because the missing nodes may be serving in the other ring"

// MajorityMessage says that the ring has lost its majority and what to do, or that it is being rebuilt.
// It returns "" if neither is the case.
func (m *Manager) MajorityMessage() string {
	v := m.snapshotView()
	switch {
	case v.layout == nil || m.config.OutOfService():
		return ""
	case !v.hasMajority(v.layout):
		return "the ring has no majority: " + v.majorityAdvice(v.layout)
	case !v.layout.IsRebuild():
		return ""
	}
	if dead := v.awaitedDeadNodes(); len(dead) > 0 {
		return fmt.Sprintf("the rebuild is stalled: bring %s back%s", joinNames(v.names(dead)), v.rebuildAdvice())
	}
	return "a rebuild is replacing the lost members: wait until it is complete"
}

// rebuildAdvice returns a suffix for messages that says how to rebuild the ring without its dead nodes.
func (v *view) rebuildAdvice() string {
	if v.hasRingConflict {
		return "; " + conflictAdvice
	}
	if !slices.ContainsFunc(v.layout.Voters(), func(m ring.Member) bool { return v.node(m.ID).Alive }) {
		return restoreAdvice
	}
	var missing []string
	for _, id := range v.awaitedDeadNodes() {
		if member, _ := v.layout.Member(id); v.layout.WillBeMember(id) && !v.hasSuccessor(member) {
			missing = append(missing, member.Name)
		}
	}
	slices.Sort(missing)
	start := ""
	if len(missing) > 0 {
		start = startEmptyAdvice(missing) + ", "
	}
	return fmt.Sprintf("; only if the dead nodes have permanently lost their data, %spreview a rebuild with %s, and run it with %s", start, previewRebuildRequest, startRebuildRequest)
}

func startEmptyAdvice(names []string) string {
	if len(names) == 1 {
		return "start " + names[0] + " with an empty data directory"
	}
	return "start " + joinNames(names) + " with empty data directories"
}

// adviceWithMajority says how a ring that has a majority replaces the members that do not respond.
func (s *planner) adviceWithMajority() string {
	var names []string
	for _, member := range s.layout.Members() {
		if !s.responded(member.ID) && !s.isLost(member.ID) {
			names = append(names, member.Name)
		}
	}
	if len(names) == 0 || s.hasRingConflict {
		return "see GET /v1/cluster/health"
	}
	slices.Sort(names)
	var replacements []api.Replacement
	for _, name := range names {
		replacements = append(replacements, api.Replacement{Old: name, New: name})
	}
	return fmt.Sprintf("bring %s back or, only if the data is permanently lost, %s and send %s", joinNames(names), startEmptyAdvice(names), replaceAllRequest(replacements))
}

func (s *planner) describeOutOfService(id ring.NodeID) string {
	return fmt.Sprintf("%s is fenced or superseded, or needs an upgrade, so the cluster has continued elsewhere: reconnect this node to it, or if that cluster is permanently lost, stop %[1]s or follow GET /readyz there", s.name(id))
}

// describeRebuildRisk describes what a rebuild may lose, the worst first.
func (s *planner) describeRebuildRisk(next *ring.Layout) []string {
	lost := joinNames(s.names(next.LostMembers()))
	risks := s.describeLostBuckets(next)
	if recovering := s.recoveringSurvivors(next); len(recovering) > 0 {
		risks = append(risks, fmt.Sprintf("%s still recovering from a loss of data, so writes and deletes of any age may be lost", namesWithIsOrAre(recovering)))
	}
	if s.fencedBy() != 0 {
		risks = slices.Insert(risks, 0, "an earlier rebuild or forced failover has fenced these survivors: all writes, deletes and changes of users in the cluster that continued without them are lost, and its nodes are fenced if they return")
	}
	if len(risks) == 0 {
		risks = append(risks, "every partition has a surviving replica")
	}
	risks = append(risks,
		fmt.Sprintf("writes and deletes that reached only %s are lost, even if a quorum acknowledged them: those of the last moments, and any that a survivor missed while it was down or cut off", lost),
		"linearizable keys may return to an earlier value, so a lock may be granted again, and a request with an Idempotency-Key applied again",
		"changes of users and buckets that have not reached a survivor are lost: removed users, old passwords and dropped buckets come back, and new ones are gone",
		"a lost member that returns with its data is fenced as soon as it reaches the cluster, and writes that it accepts until then are lost: on every node, add the new addresses to --join (RONDO_JOIN) and keep the lost ones, so that the cluster finds it",
		"a network partition looks the same from here: if the cluster still runs elsewhere, all of it may be fenced on contact, even if it has replaced the survivors or was rebuilt earlier, so make sure that it does not",
	)

	for _, n := range s.nodes {
		report := s.probeReports[n.ID]
		_, inNext := next.Member(n.ID)
		if !inNext && s.responded(n.ID) && s.mayHoldData(n.ID) {
			risks = append(risks, fmt.Sprintf("%s (%s) is not a member but has held data, and is fenced too", n.Name, n.ID))
		}
		if report.FailoverChange != "" {
			risks = append(risks, fmt.Sprintf("%s has voted for an interrupted attempt that may be completed instead of this plan (%s)", s.name(n.ID), report.FailoverChange))
		}
	}
	if s.layout.Phase() != ring.Stable {
		risks = append(risks, fmt.Sprintf("this plan replaces the change in progress (%s)", describeLayout(s.layout)))
	}
	risks = append(risks, "a rebuild cannot be cancelled")
	return risks
}

// describeLostBuckets describes, for each replica count, the partitions of which no replica survives.
func (s *planner) describeLostBuckets(next *ring.Layout) (losses []string) {
	for n := 1; n <= ring.MaxReplicas; n++ {
		lost := 0
		for p := range next.Partitions() {
			if !slices.ContainsFunc(next.Owners(p, n), next.IsSurvivingMember) {
				lost++
			}
		}
		buckets := s.bucketsWith(n)
		if lost == 0 || buckets == "" {
			continue
		}
		percent := max(1, 100*lost/next.Partitions())
		losses = append(losses, fmt.Sprintf("about %d %% of the keys in buckets with n=%d (%s) are lost, however old, because no replica of %d of the %d partitions survives: afterward, restore these buckets from the last backup from before the loss, which may not be the latest one; keys deleted since that backup return", percent, n, buckets, lost, next.Partitions()))
	}
	return losses
}

// bucketsWith names the buckets with a replica count, or returns "" if there are none.
func (s *planner) bucketsWith(n int) string {
	if n == api.DefaultReplicas {
		return "the default"
	}
	var names []string
	for name, settings := range s.buckets {
		if settings.N == n {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	const maxShown = 20
	if len(names) > maxShown {
		names = append(names[:maxShown], fmt.Sprintf("and %d more", len(names)-maxShown))
	}
	return strings.Join(names, ", ")
}
