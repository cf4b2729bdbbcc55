package gossip

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/ring"
)

// Ready reports whether this node is a member of the ring and can serve. If not, it returns the
// reason, and what to do if action is needed.
func (m *Membership) Ready() (bool, string) {
	if reason := m.table.stopReason(); reason != "" {
		return false, reason
	}
	if m.Fenced() {
		return false, fencedReason
	}
	if _, reason := m.SupersededBy(); reason != "" {
		return false, reason
	}
	if reason := cmp.Or(m.upgradeReason(), m.outdatedReason()); reason != "" {
		return false, reason
	}

	l := m.layout()
	switch {
	case l == nil:
		reason := m.layouts.noRingReason() + m.describeUnreachable()
		if m.Stats.OtherCluster.Load() > 0 {
			reason += "; received gossip from nodes with a cluster name other than " + m.config.Cluster + ", or with a secret"
		}
		return false, reason
	case m.start.isCheckingEpoch():
		return false, StartCheckReason
	case l.IsMember(m.config.Self) && l.IsRebuild() && m.table.isIsolated(l):
		return false, "the cluster is being rebuilt, and quorum requests fail until that is complete: see GET /v1/cluster/health"
	case l.IsMember(m.config.Self) && m.table.isIsolated(l):
		members := "members"
		if len(l.Regions()) > 1 {
			members = "members of region " + l.RegionOf(m.config.Self)
		}
		return false, "cannot reach a majority of the " + members + ": quorum requests fail here, and r=1 still reads local data" + m.describeUnreachable()
	case l.IsMember(m.config.Self):
		return true, ""
	case isMemberOrJoining(l, m.config.Self):
		return false, fmt.Sprintf("joining ring %d: this node is receiving its data", l.Version())
	}
	return false, m.notMemberReason(l)
}

// IsServingMember reports whether this node is a member that serves requests, however few of the
// others it reaches. If not, Ready gives the reason.
func (m *Membership) IsServingMember() bool {
	if m.table.stopReason() != "" || m.OutOfService() || m.start.isCheckingEpoch() {
		return false
	}
	l := m.layout()
	return l != nil && l.IsMember(m.config.Self)
}

// isIsolated reports whether this node reaches too few members of its region for most quorums: fewer
// than half of them, or no other one. Other nodes can then serve clients better, if any can. Other
// regions do not count, because local requests need none of them.
func (t *nodeTable) isIsolated(l *ring.Layout) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	up, members := l.CountInRegion(l.RegionOf(t.config.Self), func(id ring.NodeID) bool {
		if id == t.config.Self {
			return true
		}
		e := t.entries[id]
		if e == nil || t.config.HasBetterMTU(id) {
			return false
		}
		if e.up {
			return t.unreachableFor(id, e) < isolatedAfter
		}
		// A node that was unreachable before it died gets no second grace period.
		diedRecently := !e.changedAt.IsZero() && time.Since(e.changedAt) < isolatedAfter
		return diedRecently && t.config.UnreachableFor(id) < probeGrace+isolatedAfter
	})
	return up < max((members+1)/2, min(members, 2))
}

// describeUnreachable returns a suffix for messages that names the known nodes that do not respond,
// with the addresses that they advertise. It returns "" if there are none.
func (m *Membership) describeUnreachable() string {
	var incompatible, lossy, silent []ring.NodeID
	for _, n := range m.Nodes() {
		switch {
		case n.Incompatible:
			incompatible = append(incompatible, n.ID)
		case n.LosesLargePackets:
			lossy = append(lossy, n.ID)
		case n.Health != Alive && !n.Draining:
			silent = append(silent, n.ID)
		}
	}
	text := ""
	if len(lossy) > 0 {
		text = "; large packets to or from " + m.table.namesOf(lossy) + " are lost: check the MTU of the network interfaces and tunnels between the nodes"
	}
	if len(incompatible) > 0 {
		text += "; this node has no protocol version in common with " + m.table.namesOf(incompatible) + ": " + m.IncompatibleAdvice(incompatible...)
	}
	if len(silent) > 0 {
		text += "; no response from " + m.table.addressesOf(silent) + unreachableAdvice
	}
	return text
}

// IncompatibleAdvice says what to do about nodes that are Incompatible with this one.
func (m *Membership) IncompatibleAdvice(others ...ring.NodeID) string {
	isInRing := func(id ring.NodeID) bool {
		n, _ := m.Node(id)
		return n.Member || n.Joining
	}
	if !isInRing(m.config.Self) {
		others = []ring.NodeID{m.config.Self}
	}
	if !slices.ContainsFunc(others, isInRing) {
		return "start " + m.table.namesOf(others) + " with the members' build"
	}
	if outlier, found := m.loneIncompatibleMember(); found {
		return fmt.Sprintf("keep the other members running, and start %s with their build; if that refuses its data directory, move the directory aside, so that an empty node replaces the member", m.table.nameOf(outlier))
	}
	// Several nodes cannot go back, because the older build may not open a data directory that the newer one has used.
	return "stop all nodes that run the older build, even if safe-to-stop refuses, and start them with the newer one; requests fail meanwhile"
}

// loneIncompatibleMember returns the only member that is incompatible with a running majority. It may be
// this node.
func (m *Membership) loneIncompatibleMember() (id ring.NodeID, found bool) {
	var compatible, incompatible []ring.NodeID
	members := 0
	for _, n := range m.Nodes() {
		if !n.Member {
			continue
		}
		members++
		if n.Incompatible {
			incompatible = append(incompatible, n.ID)
		} else if n.Health == Alive {
			compatible = append(compatible, n.ID)
		}
	}
	switch {
	case len(incompatible) == 1 && len(compatible) > members/2:
		return incompatible[0], true
	case len(compatible) == 1 && len(incompatible) > members/2:
		return compatible[0], true
	}
	return "", false
}

// unreachableAdvice says what to do about nodes that do not respond.
const unreachableAdvice = ": if they are running, check the network, or start them with an --advertise address (RONDO_ADVERTISE) that this node can reach; if their addresses have changed, restart this node with the new ones in --join (RONDO_JOIN)"

// isolatedAfter is how long a member must be down before it counts as unreachable, so that a
// flapping link does not affect readiness.
const isolatedAfter = 5 * time.Second

// nameOf returns a node's name, or its id if the name is unknown.
func (t *nodeTable) nameOf(id ring.NodeID) string { return t.config.Names.Name(id) }

// namesOf lists the names of nodes for a message.
func (t *nodeTable) namesOf(ids []ring.NodeID) string { return formatNodeList(ids, t.nameOf) }

// addressesOf is namesOf with the addresses that the nodes advertise.
func (t *nodeTable) addressesOf(ids []ring.NodeID) string {
	return formatNodeList(ids, func(id ring.NodeID) string {
		n, _ := t.node(id)
		if n.PeerAddr == "" {
			return t.nameOf(id)
		}
		return fmt.Sprintf("%s (peer %s, gossip %s)", t.nameOf(id), n.PeerAddr, n.GossipAddr)
	})
}

// formatNodeList is formatList for the labels of nodes.
func formatNodeList(ids []ring.NodeID, label func(ring.NodeID) string) string {
	labels := make([]string, len(ids))
	for i, id := range ids {
		labels[i] = label(id)
	}
	return formatList(labels)
}

// formatList sorts and joins labels, and abbreviates a long list. It does not modify its argument.
func formatList(labels []string) string {
	labels = slices.Sorted(slices.Values(labels))
	const maxShown = 10
	if len(labels) > maxShown {
		labels = append(labels[:maxShown], fmt.Sprintf("and %d more", len(labels)-maxShown))
	}
	return strings.Join(labels, ", ")
}
