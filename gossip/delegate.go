package gossip

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/rondodb/rondo/ring"
)

// delegate implements memberlist's callbacks. memberlist holds its own lock during most of them, so
// they must not block or call memberlist.
type delegate Membership

// Reasons for which NotifyAlive rejects a node.
var (
	errOtherRing = errors.New("it belongs to another ring with the same cluster name")
	errExcluded  = errors.New("a forced failover has excluded it")
	errNotAnID   = errors.New("its name is not a node id")
)

// NodeMeta returns this node's encoded metadata, with random padding.
func (d *delegate) NodeMeta(int) []byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.own.appendEncoded(nil, (*Membership)(d).randomInt(maxPad+1))
}

// NotifyMsg handles a user message, which is a layoutStamp or an idClaim. memberlist reuses b.
func (d *delegate) NotifyMsg(b []byte) {
	m := (*Membership)(d)
	if isStamp(b) {
		m.receiveStamp(b)
		return
	}
	m.handleIDClaim(b)
}

// GetBroadcasts adds this node's stamp to a gossip message, if it has just adopted a layout.
func (d *delegate) GetBroadcasts(overhead, limit int) [][]byte {
	stamp := (*Membership)(d).nextGossipStamp(limit - overhead)
	if stamp == nil {
		return nil
	}
	return [][]byte{stamp}
}

// LocalState adds this node's stamp to a full state sync. In a join, which may reach a node of
// another ring, the summary of this ring follows.
func (d *delegate) LocalState(join bool) []byte {
	m := (*Membership)(d)
	stamp := m.ownStamp(stampNotice)
	if stamp == nil || !join {
		return stamp
	}
	return append(stamp, m.encodedRingSummary()...)
}

// MergeRemoteState receives the other node's LocalState at the end of a full state sync.
func (d *delegate) MergeRemoteState(b []byte, join bool) {
	m := (*Membership)(d)
	m.receiveStamp(b)
	if join && len(b) > stampSize {
		m.receiveRingSummary(b[stampSize:])
	}
}

// NotifyAlive filters every message that says a node is alive. It rejects nodes with invalid
// metadata, nodes that a forced failover has excluded, and nodes of another ring.
func (d *delegate) NotifyAlive(n *memberlist.Node) error {
	m := (*Membership)(d)
	if n.Name == string(m.config.Self) {
		return nil
	}
	id := ring.NodeID(n.Name)
	if !id.Valid() {
		return errNotAnID
	}
	announced, err := decodeMeta(n.Meta)
	if err != nil {
		m.logUndecodableMeta(n, err)
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if isExcludedByFailover(m.layout.Load(), id, &announced) {
		m.recordExcludedNode(n, &announced)
		return errExcluded
	}
	if m.isForeignNode(id, &announced) {
		m.recordForeignNode(n, &announced)
		return errOtherRing
	}
	return nil
}

// logUndecodableMeta logs, once for each node, why its metadata cannot be decoded.
func (m *Membership) logUndecodableMeta(n *memberlist.Node, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.markFirstOccurrence("malformed " + n.Name) {
		return
	}
	if errors.Is(err, errMetaFormat) {
		m.log.Error("refused a node that runs an incompatible release: run the same release on all nodes",
			"id", n.Name, "addr", n.Address(), "error", err)
		return
	}
	m.log.Warn("ignoring a node with malformed gossip metadata", "id", n.Name, "addr", n.Address(), "error", err)
}

// isForeignNode reports whether a node belongs to another ring, or a forced failover has excluded it
// from this one. A node never changes its ring. The caller holds mu.
func (m *Membership) isForeignNode(id ring.NodeID, announced *nodeMeta) bool {
	l := m.layout.Load()
	if l == nil {
		return false
	}
	if announced.ClusterID != "" {
		return announced.ClusterID != l.ClusterID() || isExcludedByFailover(l, id, announced)
	}
	theirs, known := m.foreign[id]
	return known && theirs != l.ClusterID()
}

// recordExcludedNode records a node that a forced failover has excluded. The caller holds mu.
func (m *Membership) recordExcludedNode(n *memberlist.Node, announced *nodeMeta) {
	m.Stats.Refused.Add(1)
	if e := m.table[ring.NodeID(n.Name)]; e != nil && e.meta.position() != announced.position() {
		e.meta = *announced // it may have been accepted before it had this layout
		m.rebuildView()
	}
	if m.markFirstOccurrence("left out " + n.Name) {
		m.log.Warn("refused a node that a forced failover has excluded: it can only rejoin with an empty data directory", "id", n.Name, "name", announced.Name, "addr", n.Address())
	}
}

// recordForeignNode records a node of another ring. The caller holds mu.
func (m *Membership) recordForeignNode(n *memberlist.Node, announced *nodeMeta) {
	m.Stats.Refused.Add(1)
	id := ring.NodeID(n.Name)
	if _, known := m.foreign[id]; !known {
		if len(m.foreign) >= maxLogged {
			clear(m.foreign)
		}
		m.foreign[id] = announced.ClusterID
		if e := m.table[id]; e != nil { // accepted before both had a ring
			e.meta.ClusterID = announced.ClusterID
		}
		m.rebuildView()
	}
	if m.markFirstOccurrence("other ring " + n.Name) {
		m.log.Error("refused a node of another ring that has the same cluster name: see rondo status",
			"id", n.Name, "name", announced.Name, "addr", n.Address())
	}
}

// NotifyJoin handles a node that appeared or came back.
func (d *delegate) NotifyJoin(n *memberlist.Node) { (*Membership)(d).updateNodeEntry(n, true) }

// NotifyUpdate handles a node's new metadata.
func (d *delegate) NotifyUpdate(n *memberlist.Node) { (*Membership)(d).updateNodeEntry(n, true) }

// NotifyLeave handles a node that left or died.
func (d *delegate) NotifyLeave(n *memberlist.Node) { (*Membership)(d).updateNodeEntry(n, false) }

// updateNodeEntry updates a node's entry in the table, and rebuilds the view if anything has changed.
func (m *Membership) updateNodeEntry(n *memberlist.Node, up bool) {
	id := ring.NodeID(n.Name)
	announced, err := decodeMeta(n.Meta)
	if id == m.config.Self || err != nil { // NotifyAlive has rejected invalid metadata
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return
	}

	now := time.Now()
	e := m.table[id]
	if e == nil {
		m.evictLongestDeadNode()
		e = &entry{}
		m.table[id] = e
	}
	if e.stamp == nil {
		e.stamp = new(atomic.Pointer[layoutStamp])
	}
	wasUp := e.up
	unchanged := e.meta == announced && e.gossipAddr == n.Address()
	e.lastSeen = now
	if unchanged && wasUp && up {
		return
	}

	e.meta = announced
	e.gossipAddr = n.Address()
	e.up = up
	if wasUp != up || e.changedAt.IsZero() {
		e.changedAt = now
		if up {
			e.lastAck = new(atomic.Int64)
			e.lastAck.Store(m.monotonicNanos())
		}
		m.logLiveness(id, e)
	}
	if !up {
		m.wakeJoin.Notify()
	}
	m.warnIfDuplicateName(id, e)
	m.detectSplitBrain(id, e)
	m.rebuildView()
}

// evictLongestDeadNode makes room in a full table: it removes the node that has been down longest
// and is not a member. The caller holds mu.
func (m *Membership) evictLongestDeadNode() {
	if len(m.table) < maxTable {
		return
	}
	l := m.layout.Load()
	var oldest ring.NodeID
	for id, e := range m.table {
		if e.up || isMemberOrJoining(l, id) {
			continue
		}
		if oldest == "" || e.lastSeen.Before(m.table[oldest].lastSeen) {
			oldest = id
		}
	}
	delete(m.table, oldest)
}

// maxTable is the number of entries from which evictLongestDeadNode removes one.
const maxTable = 4096

// isMemberOrJoining reports whether the node is a member or is joining. l may be nil.
func isMemberOrJoining(l *ring.Layout, id ring.NodeID) bool {
	if l == nil {
		return false
	}
	_, ok := l.Member(id)
	return ok
}

// logLiveness logs that a node came up or went down. The caller holds mu.
func (m *Membership) logLiveness(id ring.NodeID, e *entry) {
	if m.isForeignNode(id, &e.meta) {
		return
	}
	message := "node is dead"
	switch {
	case e.up:
		message = "node is alive"
	case e.meta.isDraining():
		message = "node has left"
	}
	m.log.Info(message, "name", e.meta.Name, "id", id, "gossip", e.gossipAddr, "member", isMemberOrJoining(m.layout.Load(), id))
}

// warnIfDuplicateName warns if two live nodes have the same name. The caller holds mu.
func (m *Membership) warnIfDuplicateName(id ring.NodeID, e *entry) {
	if !e.up {
		return
	}
	var duplicate ring.NodeID
	if e.meta.Name == m.own.Name {
		duplicate = m.config.Self
	}
	for otherID, other := range m.table {
		if otherID != id && other.up && other.meta.Name == e.meta.Name {
			duplicate = otherID
		}
	}
	if duplicate == "" {
		return
	}
	pair := string(min(id, duplicate) + max(id, duplicate))
	if m.markFirstOccurrence("name " + pair) {
		m.log.Warn("two live nodes have the same name; use their ids to distinguish them", "name", e.meta.Name, "ids", []ring.NodeID{id, duplicate})
	}
}

// NotifyConflict handles an id that is claimed at two addresses.
func (d *delegate) NotifyConflict(existing, other *memberlist.Node) {
	m := (*Membership)(d)
	m.mu.Lock()
	defer m.mu.Unlock()
	if existing.Name == string(m.config.Self) {
		m.disputes.scheduleChallenges(other.Address())
		m.addrDisputedAt = time.Now()
		m.wakeJoin.Notify()
		return
	}
	if m.markFirstOccurrence("address " + existing.Name + other.Address()) {
		m.log.Info("a node has a new address; the old one is used until it is declared dead",
			"id", existing.Name, "old", existing.Address(), "new", other.Address())
	}
}

// AckPayload records that another node has probed this one, and adds this node's stamp to the ack.
func (d *delegate) AckPayload() []byte {
	m := (*Membership)(d)
	m.recordContact()
	return m.ownStamp(stampNotice)
}

// NotifyPingComplete records that a node has acknowledged this node's own probe, and its stamp.
func (d *delegate) NotifyPingComplete(n *memberlist.Node, _ time.Duration, payload []byte) {
	(*Membership)(d).recordContact()
	if seen := d.view.Load().nodes[ring.NodeID(n.Name)]; seen != nil && seen.lastAck != nil {
		seen.lastAck.Store((*Membership)(d).monotonicNanos())
	}
	(*Membership)(d).receiveStamp(payload)
}
