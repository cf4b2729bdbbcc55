package gossip

import (
	"encoding/binary"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/ring"
)

// Health of a node.
const (
	Alive   = "alive"
	Suspect = "suspect" // alive according to gossip, but has not acknowledged this node's probes for a while
	Dead    = "dead"
)

// Node describes a node of the cluster.
type Node struct {
	ID     ring.NodeID
	Name   string
	Region string
	Zone   string

	// The last known addresses, as host:port; "" if unknown.
	HTTPAddr   string
	PeerAddr   string
	GossipAddr string

	Version     string // of the build
	Weight      int
	Health      string // Alive, Suspect or Dead
	Draining    bool   // shutting down, or stopped cleanly
	Member      bool   // in the Members of the current layout
	Joining     bool   // not a member yet, but will be after the ring change in progress
	WantsToJoin bool   // asks to become a member: it was never in a ring, or was removed automatically

	// LayoutVersion is the ring version that the node announces. It is 0 if the node has no ring, or
	// has not been seen since this process started.
	LayoutVersion uint64

	// Secret lists the fingerprints of the lines of the cluster secret that the node accepts. It uses
	// the first. It is nil if the node has no secret, or has not been seen.
	Secret []string

	// DeadFor is how long the node has been dead: since its death, or since this process opened its
	// membership if it has not seen the node. It is 0 if the node is not dead.
	DeadFor time.Duration
}

// entry is what gossip or the disk says about another node.
type entry struct {
	meta       nodeMeta
	gossipAddr string        // host:port
	up         bool          // alive according to memberlist
	changedAt  time.Time     // when up changed; zero if loaded from disk
	lastSeen   time.Time     // when the node was last known to be up
	longLived  bool          // it was up for longer than it takes to detect a dead node
	lastAck    *atomic.Int64 // monotonicNanos of its last probe ack; nil if it was never up

	// stamp holds the last stamp of the node; see currentStamp. It is shared with all views, and is nil
	// if the node is known only from disk.
	stamp *atomic.Pointer[layoutStamp]
}

// view is an immutable snapshot of the cluster.
type view struct {
	nodes     map[ring.NodeID]*nodeState // this node and all known nodes, except those of other rings
	ids       []ring.NodeID              // the keys of nodes, sorted
	livePeers int                        // number of live nodes other than this one
	openedAt  time.Time                  // when this process started to listen
}

// nodeState is one node in a view.
type nodeState struct {
	Node
	entry
}

// rebuildView updates this node's metadata and publishes a new view after any change, and signals
// the change. The caller holds mu.
func (m *Membership) rebuildView() {
	l := m.layout.Load()
	m.syncOwnMeta(l)
	v := m.buildView(l)

	// This part of the metadata depends on the view.
	var newNodesHash uint64
	if l == nil && m.history.Load() != lostData {
		newNodesHash = hashList(m.foundersWithoutRing(v))
	}
	if newNodesHash != m.own.NewNodesHash {
		m.own.NewNodesHash = newNodesHash
		m.announce.Notify()
	}
	v.nodes[m.config.Self].meta = m.own

	m.peersDirty = true
	m.view.Store(v)
	m.wakeLayout.Notify()
	m.changes.Notify()
}

// syncOwnMeta updates the parts of this node's metadata that depend on its layout, which may be nil.
// The caller holds mu.
func (m *Membership) syncOwnMeta(l *ring.Layout) {
	if l == nil {
		m.own.LayoutVersion = 0
		m.own.LayoutHash = 0
		m.own.SettingsVersion = 0
		m.own.ClusterID = ""
	} else {
		m.own.LayoutVersion = l.Version()
		m.own.LayoutHash = l.Hash()
		m.own.SettingsVersion, _ = l.Settings()
		m.own.ClusterID = l.ClusterID()
		m.own.Epoch = uint64(l.Epoch())
		m.syncConflictMeta(l)
	}

	m.own.setFlag(flagAccepted, l == nil && m.form.hasAccepted.Load())
	if joins := m.wantsToJoin(l); joins != m.own.wantsToJoin() {
		m.own.setFlag(flagWantsToJoin, joins)
		m.announce.Notify()
	}
}

// buildView combines the table, this node and the members of the layout, which may be nil. The
// caller holds mu.
func (m *Membership) buildView(l *ring.Layout) *view {
	v := &view{nodes: make(map[ring.NodeID]*nodeState, len(m.table)+1), openedAt: m.openedAt}
	for id, e := range m.table {
		if m.isForeignNode(id, &e.meta) {
			continue
		}
		n := e.snapshot(id)
		v.nodes[id] = n
		if n.up {
			v.livePeers++
		}
	}
	self := entry{meta: m.own, gossipAddr: m.ownAddr, up: true}
	v.nodes[m.config.Self] = self.snapshot(m.config.Self)

	if l != nil {
		for _, member := range l.AllMembers() {
			n := v.nodes[member.ID]
			if n == nil { // never seen in gossip
				n = &nodeState{Node: Node{
					ID:     member.ID,
					Name:   member.Name,
					Region: member.Region,
					Zone:   member.Zone,
					Weight: member.Weight,
					Health: Dead,
				}}
				v.nodes[member.ID] = n
			}
			n.Member = l.IsMember(member.ID)
			n.Joining = !n.Member
		}
	}
	v.ids = slices.Sorted(maps.Keys(v.nodes))
	return v
}

// snapshot returns a copy of the entry for a view.
func (e *entry) snapshot(id ring.NodeID) *nodeState {
	n := &nodeState{
		Node: Node{
			ID:            id,
			Name:          e.meta.Name,
			Region:        e.meta.Region,
			Zone:          e.meta.Zone,
			HTTPAddr:      e.meta.HTTPAddr,
			PeerAddr:      e.meta.PeerAddr,
			GossipAddr:    e.gossipAddr,
			Version:       e.meta.Version,
			Weight:        int(e.meta.Weight),
			Health:        Dead,
			Draining:      e.meta.isDraining(),
			LayoutVersion: e.meta.LayoutVersion,
			WantsToJoin:   e.meta.wantsToJoin(),
			Secret:        e.meta.fingerprints(),
		},
		entry: *e,
	}
	if e.up {
		n.Health = Alive
	}
	return n
}

// foundersWithoutRing lists the live founders that have no ring, by id. It may include this node.
func (m *Membership) foundersWithoutRing(v *view) []ring.NodeID {
	var out []ring.NodeID
	for _, id := range v.ids {
		n := v.nodes[id]
		staysUp := n.up && (id == m.config.Self || !n.meta.isDraining())
		if staysUp && n.meta.hasNoRing() && slices.Contains(m.config.Founders, n.Name) {
			out = append(out, id)
		}
	}
	return out
}

// hashList returns a hash that is never 0.
func hashList[S ~string](list []S) uint64 {
	var b []byte
	for _, s := range list {
		b = binary.AppendUvarint(b, uint64(len(s)))
		b = append(b, s...)
	}
	return ring.Digest(b) | 1
}

// Alive reports whether the node is alive according to gossip. It ignores a reported death while
// the node has recently acknowledged this node's own probes. Otherwise a node that returns from a
// network partition could spread that all others have died, and no quorum would be available until
// they refute it. Alive never blocks.
func (m *Membership) Alive(id ring.NodeID) bool {
	n := m.view.Load().nodes[id]
	switch {
	case n == nil:
		return false
	case n.up:
		return true
	case n.lastAck == nil || n.Draining:
		return false
	}
	return m.monotonicNanos()-n.lastAck.Load() < int64(probeGrace)
}

// PeerAddrOf returns the address of the node's replica protocol, even if the node is dead. It never
// blocks.
func (m *Membership) PeerAddrOf(id ring.NodeID) (string, bool) {
	n := m.view.Load().nodes[id]
	if n == nil || n.PeerAddr == "" {
		return "", false
	}
	return n.PeerAddr, true
}

// Node returns one node, which may be this one.
func (m *Membership) Node(id ring.NodeID) (Node, bool) {
	v := m.view.Load()
	n := v.nodes[id]
	if n == nil {
		return Node{}, false
	}
	return m.withHealth(v, n), true
}

// Nodes lists this node, all members and joining nodes even if they are dead, and all other nodes
// that were alive within the last ten minutes, sorted by id.
func (m *Membership) Nodes() []Node {
	v := m.view.Load()
	out := make([]Node, 0, len(v.ids))
	for _, id := range v.ids {
		n := v.nodes[id]
		inRing := n.Member || n.Joining
		if inRing || n.up || time.Since(n.changedAt) < rememberDead {
			out = append(out, m.withHealth(v, n))
		}
	}
	return out
}

// withHealth adds how long a dead node has been dead, and marks a live node as Suspect if it
// has not acknowledged a probe for two rounds.
func (m *Membership) withHealth(v *view, n *nodeState) Node {
	out := n.Node
	if !n.up {
		since := n.changedAt
		if since.IsZero() {
			since = v.openedAt
		}
		out.DeadFor = max(time.Since(since), 1)
	}
	list := m.list.Load()
	if n.up && n.lastAck != nil && list != nil {
		// memberlist probes one node per interval, and slows down when its own health is poor.
		round := time.Duration(v.livePeers) * probeInterval * time.Duration(list.GetHealthScore()+1)
		sinceAck := time.Duration(m.monotonicNanos() - n.lastAck.Load())
		if sinceAck > max(2*round, minSuspect) {
			out.Health = Suspect
		}
	}
	return out
}

// minSuspect is the shortest time without a probe ack after which a node is Suspect.
const minSuspect = 2 * time.Second
