package gossip

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// nodeTable holds what gossip says about the other nodes, and what this node says about itself. The
// two depend on each other, so they share a lock. After each change the table publishes an immutable
// view, which readers use without that lock.
type nodeTable struct {
	*agent
	changes pacing.Signal // see Membership.Changes

	// These fields are written under mu, and may be read without it.
	view         atomic.Pointer[view]
	supersededBy atomic.Uint64 // the ringID of the ring that supersedes this node's ring, or 0

	mu             sync.Mutex             // guards the remaining fields
	entries        map[ring.NodeID]*entry // all other known nodes
	foreign        map[ring.NodeID]string // nodes of other rings, with the ids of those rings
	fenced         map[string]fencedNode  // excluded nodes, by gossip address
	peersDirty     bool                   // entries has changed since it was last saved
	own            nodeMeta               // this node's metadata
	ownAddr        string                 // this node's advertised gossip address
	addrDisputedAt time.Time              // when other nodes last claimed another address for this one
	openedAt       time.Time              // when this process started to listen
	selfHasData    bool                   // this node's own store has held a key at some time
	duplicateIDErr error                  // set if another process has this node's id
	closed         bool
}

// newNodeTable returns an empty table. It has no view until refresh is called.
func newNodeTable(a *agent) *nodeTable {
	return &nodeTable{
		agent:       a,
		changes:     pacing.NewSignal(),
		entries:     map[ring.NodeID]*entry{},
		foreign:     map[ring.NodeID]string{},
		fenced:      map[string]fencedNode{},
		openedAt:    time.Now(),
		selfHasData: a.config.HasData,
		own: nodeMeta{
			Weight:       uint16(a.config.Weight),
			FoundersHash: hashList(a.config.Founders),
			Partitions:   uint32(a.config.Partitions),
			Process:      a.processID,
			Name:         a.config.Name,
			Region:       a.config.Region,
			Zone:         a.config.Zone,
			HTTPAddr:     a.config.HTTPAddr,
			PeerAddr:     a.config.PeerAddr,
			Version:      a.config.Version,
			Protocol:     uint8(a.config.Protocol),
			Security:     a.config.Security,
		},
	}
}

// currentView returns the last published view. It never blocks.
func (t *nodeTable) currentView() *view { return t.view.Load() }

// refresh publishes a new view after a change of the ringState.
func (t *nodeTable) refresh() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.rebuildView()
}

// publishNames updates Config.Names from the view that is about to replace the current one. The names
// in the layout, which may be nil, take precedence. The caller holds mu.
func (t *nodeTable) publishNames(next *view, l *ring.Layout) {
	for id, n := range next.nodes {
		if isMemberOrJoining(l, id) {
			member, _ := l.Member(id)
			t.config.Names.Set(id, member.Name, true)
		} else {
			t.config.Names.Set(id, n.Name, n.up)
		}
	}

	previous := t.currentView()
	if previous == nil {
		return
	}
	for id, n := range previous.nodes {
		if next.nodes[id] == nil {
			t.config.Names.Set(id, n.Name, false)
		}
	}
}

// ownMeta returns a copy of this node's metadata.
func (t *nodeTable) ownMeta() nodeMeta {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.own
}

// ownAddress returns this node's advertised gossip address.
func (t *nodeTable) ownAddress() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ownAddr
}

// recordAddress records this node's address. If it has changed since the last start, other nodes
// may still use the old one, so it counts as disputed.
func (t *nodeTable) recordAddress(addr string) error {
	last, err := t.config.Meta.GetMeta(metaAddr)
	if err != nil {
		return fmt.Errorf("load own address: %w", err)
	}
	if string(last) != addr {
		if err := t.config.Meta.PutMeta(metaAddr, []byte(addr)); err != nil {
			return fmt.Errorf("save own address: %w", err)
		}
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.openedAt = time.Now()
	t.ownAddr = addr
	if last != nil && string(last) != addr {
		t.addrDisputedAt = t.openedAt
	}
	t.rebuildView()
	return nil
}

// markAddressDisputed records that other nodes claim another address for this one.
func (t *nodeTable) markAddressDisputed() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addrDisputedAt = time.Now()
}

// markClosed makes the table ignore further gossip.
func (t *nodeTable) markClosed() (wasClosed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	wasClosed = t.closed
	t.closed = true
	return wasClosed
}

func (t *nodeTable) isClosed() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.closed
}

// markDuplicate records that another process has this node's id. It returns false if that is known,
// or the table is closed.
func (t *nodeTable) markDuplicate(err error) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed || t.duplicateIDErr != nil {
		return false
	}
	t.duplicateIDErr = err
	t.rebuildView()
	return true
}

func (t *nodeTable) isDuplicate() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.duplicateIDErr != nil
}

// checkRunning returns an error if this process must not accept proposals or layouts any more.
func (t *nodeTable) checkRunning() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return errClosed
	}
	return t.duplicateIDErr
}

var errClosed = errors.New("this node is stopping")

// stopReason returns why this process is about to stop, or "" if it is not.
func (t *nodeTable) stopReason() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.duplicateIDErr != nil:
		return t.duplicateIDErr.Error()
	case t.own.isDraining():
		return "stopping"
	}
	return ""
}

// recordAck records that a node has acknowledged this node's own probe over UDP.
func (t *nodeTable) recordAck(id ring.NodeID, roundTrip time.Duration) {
	if n := t.currentView().nodes[id]; n != nil && n.lastAck != nil {
		n.lastAck.Store(t.monotonicNanos())
		n.roundTrip.Store(int64(roundTrip))
	}
}

// recordStreamResponse counts a response over TCP like an ack. It ignores a dead node, because another
// one may have its address by now.
func (t *nodeTable) recordStreamResponse(id ring.NodeID) {
	if n := t.currentView().nodes[id]; n != nil && n.up && n.lastAck != nil {
		n.lastAck.Store(t.monotonicNanos())
	}
}

// admitNode rejects and records a node that a forced failover has excluded, or that is of another ring.
func (t *nodeTable) admitNode(n *memberlist.Node, announced *nodeMeta) error {
	id := ring.NodeID(n.Name)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.currentView().nodes[id] == nil {
		t.config.Names.Set(id, announced.Name, false) // a refused node never enters the view
	}
	if isExcludedByFailover(t.layout(), id, announced) {
		t.recordExcludedNode(n, announced)
		return errExcluded
	}
	if t.isForeignNode(id, announced) {
		t.recordForeignNode(n, announced)
		return errOtherRing
	}
	delete(t.fenced, n.Address()) // the host has started again with an empty data directory
	return nil
}

// isForeignNode reports whether a node belongs to another ring, or a forced failover has excluded it
// from this one. A node never changes its ring. The caller holds mu.
func (t *nodeTable) isForeignNode(id ring.NodeID, announced *nodeMeta) bool {
	l := t.layout()
	if l == nil {
		return false
	}
	if announced.ClusterID != "" {
		return announced.ClusterID != l.ClusterID() || isExcludedByFailover(l, id, announced)
	}
	theirs, known := t.foreign[id]
	return known && theirs != l.ClusterID()
}

// recordExcludedNode records a node that a forced failover has excluded. The caller holds mu.
func (t *nodeTable) recordExcludedNode(n *memberlist.Node, announced *nodeMeta) {
	t.stats.Refused.Add(1)
	if len(t.fenced) >= maxLogged {
		clear(t.fenced)
	}
	t.fenced[n.Address()] = fencedNode{name: announced.Name, metAt: time.Now()}
	if e := t.entries[ring.NodeID(n.Name)]; e != nil && e.meta.position() != announced.position() {
		e.meta = *announced // it may have been accepted before it had this layout
		t.rebuildView()
	}
	if t.markFirstOccurrence("left out " + n.Name) {
		t.log.Warn("refused a node that a rebuild or a forced failover has excluded: it can only rejoin with an empty data directory", "node", ring.NodeID(n.Name), "addr", n.Address())
	}
}

// recordForeignNode records a node of another ring. The caller holds mu.
func (t *nodeTable) recordForeignNode(n *memberlist.Node, announced *nodeMeta) {
	t.stats.Refused.Add(1)
	id := ring.NodeID(n.Name)
	if _, known := t.foreign[id]; !known {
		if len(t.foreign) >= maxLogged {
			clear(t.foreign)
		}
		t.foreign[id] = announced.ClusterID
		if e := t.entries[id]; e != nil { // accepted before both had a ring
			e.meta.ClusterID = announced.ClusterID
		}
		t.rebuildView()
	}
	if t.markFirstOccurrence("other ring " + n.Name) {
		t.log.Error("refused a node of another ring that has the same cluster name: see GET /v1/cluster/health (rondo status)",
			"node", ring.NodeID(n.Name), "addr", n.Address())
	}
}

// updateNodeEntry updates a node's entry in the table, and rebuilds the view if anything has changed.
func (t *nodeTable) updateNodeEntry(n *memberlist.Node, up bool) {
	id := ring.NodeID(n.Name)
	announced, err := decodeMeta(n.Meta)
	if id == t.config.Self || err != nil { // NotifyAlive has rejected invalid metadata
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return
	}

	now := time.Now()
	e := t.entries[id]
	if e == nil {
		t.evictLongestDeadNode()
		e = &entry{}
		t.entries[id] = e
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
			e.roundTrip = new(atomic.Int64)
			e.lastAck = new(atomic.Int64)
			e.lastAck.Store(t.monotonicNanos())
		}
		t.logLiveness(id, e)
	}
	if !up {
		t.wakeJoin.Notify()
	}
	t.warnIfDuplicateName(id, e)
	t.detectSplitBrain(id, e)
	t.rebuildView()
}

// evictLongestDeadNode makes room in a full table: it removes the node that has been down longest
// and is not a member. The caller holds mu.
func (t *nodeTable) evictLongestDeadNode() {
	if len(t.entries) < maxTable {
		return
	}
	l := t.layout()
	var oldest ring.NodeID
	for id, e := range t.entries {
		if e.up || isMemberOrJoining(l, id) {
			continue
		}
		if oldest == "" || e.lastSeen.Before(t.entries[oldest].lastSeen) {
			oldest = id
		}
	}
	delete(t.entries, oldest)
}

// maxTable is the number of entries at which the table starts to evict dead nodes.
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
func (t *nodeTable) logLiveness(id ring.NodeID, e *entry) {
	if t.isForeignNode(id, &e.meta) {
		return
	}
	message := "node is dead"
	switch {
	case e.up:
		message = "node is alive"
	case e.meta.hasFailedDisk():
		message = "node has left because of its disk"
	case e.meta.isDraining():
		message = "node was stopped"
	}
	t.log.Info(message, "node", id, "gossip", e.gossipAddr, "member", isMemberOrJoining(t.layout(), id))
}

// warnIfDuplicateName warns if two live nodes have the same name. The caller holds mu.
func (t *nodeTable) warnIfDuplicateName(id ring.NodeID, e *entry) {
	if !e.up {
		return
	}
	var duplicate ring.NodeID
	if e.meta.Name == t.own.Name {
		duplicate = t.config.Self
	}
	for otherID, other := range t.entries {
		if otherID != id && other.up && other.meta.Name == e.meta.Name {
			duplicate = otherID
		}
	}
	if duplicate == "" {
		return
	}
	pair := string(min(id, duplicate) + max(id, duplicate))
	if t.markFirstOccurrence("name " + pair) {
		t.log.Warn("two live nodes have the same name; GET /v1/cluster lists their IDs", "nodes", []ring.NodeID{id, duplicate})
	}
}

// detectSplitBrain reports a node that announces the same revision with different content. That must
// never happen, because layouts are agreed on. Neither side adopts the other's layout. The caller
// holds mu.
func (t *nodeTable) detectSplitBrain(id ring.NodeID, e *entry) {
	if l := t.layout(); e.contradicts(l) {
		_, hash := e.newestLayout()
		t.reportSplitBrain(e.meta.Name, id, hash, l)
	}
}

// contradicts reports whether a node announces the revision of l, which may be nil, with different content.
func (e *entry) contradicts(l *ring.Layout) bool {
	position, hash := e.newestLayout()
	return l != nil && e.meta.ClusterID == l.ClusterID() && position == positionOf(l) && hash != l.Hash()
}

// HasLayoutConflict reports whether a live node has the revision of this node's layout, with different content.
func (m *Membership) HasLayoutConflict() bool {
	m.table.mu.Lock()
	defer m.table.mu.Unlock()
	for _, e := range m.table.entries {
		if e.up && e.contradicts(m.table.layout()) {
			return true
		}
	}
	return false
}

// reportSplitBrain logs and counts a different layout with the revision of l, once per node and
// layout.
func (t *nodeTable) reportSplitBrain(name string, id ring.NodeID, hash uint64, l *ring.Layout) {
	if !t.markFirstOccurrence(fmt.Sprintf("layout %s %d %x", id, l.Revision(), hash)) {
		return
	}
	t.stats.LayoutAlarms.Add(1)
	t.log.Error("split brain: a node has a different layout with the same version; nothing is merged",
		"node", name, "version", l.Version(), "its_hash", fmt.Sprintf("%016x", hash), "hash", fmt.Sprintf("%016x", l.Hash()))
}
