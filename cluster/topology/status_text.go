package topology

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/ring"
)

// waitReasons describes which nodes the next step waits for, and why. transferErrors holds known
// errors by node. If a required node is dead, only that is reported: the change cannot finish before
// it is back or removed.
func (r *changeRoles) waitReasons(v *view, transferErrors map[ring.NodeID]string) []string {
	version := r.layout.Version()
	joint := r.layout.Phase() == ring.Joint
	notAcked := r.nodesNotAcked(v)
	lagging := r.nodesNotSynced(v)

	required := slices.Concat(r.deadNodes(v), lagging)
	if joint {
		required = slices.Concat(notAcked, lagging)
	}
	if dead := slices.DeleteFunc(required, func(n Node) bool { return n.Alive }); len(dead) > 0 {
		return r.describeDead(v, dead)
	}

	if !joint {
		// While other work is left, do not report nodes that merely have not polled yet.
		allSynced := len(lagging) == 0
		for _, n := range r.nodesNotConnected(v) {
			if n.Progress.Synced >= version && (allSynced || transferErrors[n.ID] != "") {
				lagging = append(lagging, n)
			}
		}
	}
	waitsForAcks := joint && len(notAcked) > 0
	if waitsForAcks { // the final sync begins only after all acknowledgements
		lagging = notAcked
	}

	return v.groupByReason(lagging, func(n Node) string {
		switch {
		case n.Ring < version:
			return fmt.Sprintf("waiting to receive ring %d", version)
		case waitsForAcks:
			return fmt.Sprintf("draining requests from before ring %d", version)
		case transferErrors[n.ID] != "":
			return "stalled, " + transferErrors[n.ID]
		case n.Progress.Synced >= version:
			return "connecting to the new owners"
		case !r.layout.WillBeMember(n.ID):
			return "handing off data held for other nodes"
		case joint && r.layout.StayingOwnersMustSync():
			return "catching up with the other replicas"
		case joint:
			return "final sync with the former owners"
		}
		return "receiving new partitions"
	})
}

// describeDead says what to do about the dead nodes that block a change.
func (r *changeRoles) describeDead(v *view, dead []Node) []string {
	noMajority := !v.hasMajority(r.layout)
	return v.groupByReason(dead, func(n Node) string {
		member, _ := r.layout.Member(n.ID)
		switch {
		case r.layout.IsRebuild():
			return "dead; must be brought back, or replaced by another rebuild"
		case noMajority && r.layout.IsForcedFailover():
			return "dead; must be brought back, because a forced failover cannot be cancelled"
		case noMajority:
			return "dead; must be brought back, or the change cancelled once a majority of the members is up"
		case r.layout.IsMember(n.ID) && v.hasSuccessor(member):
			return "dead; a new node with its name is waiting to replace it: use " + replaceRequest(member.Name, member.Name)
		case r.layout.IsMember(n.ID):
			return "dead; must be brought back, removed or replaced" + v.failoverAdvice()
		}
		return "dead; will be dropped from the change if it stays down"
	})
}

// groupByReason describes the nodes, with one line for all nodes that have the same reason.
func (v *view) groupByReason(nodes []Node, reasonOf func(Node) string) []string {
	var reasons []string
	ids := map[string][]ring.NodeID{} // by reason
	for _, n := range nodes {
		reason := reasonOf(n)
		if ids[reason] == nil {
			reasons = append(reasons, reason)
		}
		ids[reason] = append(ids[reason], n.ID)
	}

	var lines []string
	for _, reason := range reasons {
		lines = append(lines, joinNames(slices.Compact(v.names(ids[reason])))+": "+reason)
	}
	return lines
}

// noMajorityReason returns "" if a majority of the voters is alive. Otherwise it explains that the
// ring cannot be changed, and what to do.
func (v *view) noMajorityReason(l *ring.Layout) string {
	if v.hasMajority(l) {
		return ""
	}
	return fmt.Sprintf("a majority of the %s has to agree, and %s", humanize.Plural(len(l.Voters()), voterNoun(l)), v.explainNoMajority(l))
}

// hasMajority reports whether a majority of the voters is alive.
func (v *view) hasMajority(l *ring.Layout) bool {
	alive := 0
	for _, m := range l.Voters() {
		if v.node(m.ID).Alive {
			alive++
		}
	}
	return 2*alive > len(l.Voters())
}

// majorityAdvice says how to regain a majority of the voters.
func (v *view) majorityAdvice(l *ring.Layout) string {
	return fmt.Sprintf("bring members back until %d are up%s", len(l.Voters())/2+1, cmp.Or(v.failoverAdvice(), v.rebuildAdvice()))
}

// explainNoMajority returns why no majority of the voters responds, as far as that is known, and what
// to do.
func (v *view) explainNoMajority(l *ring.Layout) string {
	var dead []string
	for _, m := range l.Voters() {
		if !v.node(m.ID).Alive {
			dead = append(dead, m.Name)
		}
	}
	if len(dead) == 0 {
		return "too few of the live ones can vote now: see their logs"
	}
	if 2*len(dead) < len(l.Voters()) {
		return `too few of the live ones can vote now: if GET /v1/cluster/health reports a full or failed disk, fix that; otherwise one that has lost data waits for the dead members, so bring those back; if they are permanently lost, find the live member with "losses" in GET /v1/node?node=NAME, accept them with POST /v1/node?node=NAME {"accept_loss":"ID"} (rondo accept-loss), and try again in a minute`
	}
	slices.Sort(dead)
	return namesWithIsOrAre(dead) + " dead: " + v.majorityAdvice(l)
}
