package gossip

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/ring"
)

// Two rings with one cluster name are never merged. A node reports every other ring that it meets,
// and ring_summary.go decides whether that ring supersedes its own. If so, the node tells the other
// nodes of its ring, and all of them stay out of service, even after a restart. If the superseded
// ring holds no data, its nodes forget it and follow the other one. Otherwise an operator must decide.

// OtherRing describes another ring with this node's cluster name.
type OtherRing struct {
	ID           string // 16 hexadecimal digits
	Node         string // the name of its node that was met last
	Addr         string // that node's gossip address
	OutOfService bool   // that node refuses requests
}

// ringConflict is the state of the conflicts with other rings. Membership.mu guards it, except for
// the fields that say otherwise.
type ringConflict struct {
	met                map[uint64]metRing // by ringID
	selfHasData        bool               // this node's own store has held a key at some time
	allSupersededSince time.Time          // since when all members are superseded and none has data

	supersededBy atomic.Uint64 // the ringID of the ring that supersedes this one, or 0; written under mu
	saved        bool          // supersededBy is on disk; used only by layoutLoop
}

// metRing is the last contact with another ring.
type metRing struct {
	OtherRing
	at time.Time
}

const (
	// rememberOtherRing is how long a conflict is reported after the last contact. It covers several
	// rounds of the join loop.
	rememberOtherRing = time.Minute

	maxOtherRings = 16 // that are reported

	// discoveryTime is how long after its start a node may not have found a live member yet.
	discoveryTime = 2 * streamTimeout

	// leaveRingDelay is how long a ring is out of service before its nodes forget it. It is longer than
	// any request.
	leaveRingDelay = 70 * time.Second
)

func formatRingID(id uint64) string { return fmt.Sprintf("%016x", id) }

// MarkHasData records that this node's store has held a key.
func (m *Membership) MarkHasData() {
	m.updateOwnMeta(func(own *nodeMeta) {
		m.conflict.selfHasData = true
		own.setFlag(flagHasData, true)
	})
}

// OutOfService reports whether this node knows that the cluster continues without it, because it is
// fenced or its ring is superseded. It must then serve only reads that salvage its data. Ready gives
// the reason. OutOfService never blocks.
func (m *Membership) OutOfService() bool {
	return m.Fenced() || m.conflict.supersededBy.Load() != 0
}

// SupersededBy returns the ID of the ring that supersedes this node's ring, and a message that says
// what to do. Both are "" if there is none. It never blocks.
func (m *Membership) SupersededBy() (id, message string) {
	other := m.conflict.supersededBy.Load()
	if other == 0 {
		return "", ""
	}
	id = formatRingID(other)

	var advice string
	switch {
	case m.view.Load().nodes[m.config.Self].meta.hasData():
		advice = fmt.Sprintf("save each bucket (rondo export --salvage BUCKET FILE --node %s), and if the other ring has a live majority, stop this ring's nodes, empty their data directories, and start them with --join", m.config.HTTPAddr)
	case len(m.config.Join) == 0:
		advice = "it holds no data: restart this node with --join and the address of a node of the cluster"
	default:
		advice = "its running nodes hold no data, and rejoin the cluster within minutes once all its nodes are running: start the others, which may hold data, or if they are lost, empty the data directories of the running ones"
	}
	return id, fmt.Sprintf("this node is in a second ring of cluster %s, which formed when its nodes started empty without reaching the cluster; it is superseded by ring %s and serves neither reads nor writes; %s; to keep this ring instead, restart its nodes with --ignore-rings %s; see \"Split brain\" in docs/operations/data-recovery.md", m.config.Cluster, id, advice, id)
}

// OtherRings lists the other rings that this node has met within the last minute, sorted by ID.
func (m *Membership) OtherRings() []OtherRing {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.conflict.forgetSilentRings()
	var out []OtherRing
	for _, other := range m.conflict.met {
		out = append(out, other.OtherRing)
	}
	slices.SortFunc(out, func(a, b OtherRing) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

func (c *ringConflict) forgetSilentRings() {
	maps.DeleteFunc(c.met, func(_ uint64, other metRing) bool { return time.Since(other.at) >= rememberOtherRing })
}

// summarizeRing returns this node's account of the ring l. The caller holds mu.
func (m *Membership) summarizeRing(l *ring.Layout) *ringSummary {
	alwaysAlone := l.MinVersion() == 0 && len(l.AllMembers()) == 1 && l.IsMember(m.config.Self)
	s := &ringSummary{
		Ring:         ringID(l),
		Founding:     l.Founding(),
		Node:         m.config.Name,
		Addr:         m.ownAddr,
		HasData:      m.own.hasData(),
		OutOfService: m.OutOfService(),
		SeeksCluster: alwaysAlone && len(m.config.Join) > 0,
	}

	v := m.view.Load()
	recorded := slices.Clone(s.Founding.Founders)
	for _, member := range l.Members() {
		// The view lacks a new member for a moment after the layout has changed.
		n := v.nodes[member.ID]
		if n != nil && n.up {
			s.Live = append(s.Live, n.Name)
		} else if n != nil {
			recorded = append(recorded, n.Name)
		}
	}
	for _, removed := range l.AutoRemovedMembers() {
		recorded = append(recorded, removed.Name)
	}
	s.HasMajority = 2*len(s.Live) > len(l.Members())

	// A node that was always alone misses nobody: another name in its layout is its own former one.
	if !alwaysAlone && time.Since(m.openedAt) >= discoveryTime {
		s.Missing = slices.DeleteFunc(recorded, func(name string) bool { return slices.Contains(s.Live, name) })
	}
	return s
}

// encodedRingSummary returns the summary of this node's ring, which must exist.
func (m *Membership) encodedRingSummary() []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	b, err := json.Marshal(m.summarizeRing(m.layout.Load()))
	if err != nil {
		m.log.Error("cannot encode the summary of the ring", "error", err)
	}
	return b
}

// receiveRingSummary handles another node's encoded summary.
func (m *Membership) receiveRingSummary(b []byte) {
	other := new(ringSummary)
	if err := json.Unmarshal(b, other); err != nil {
		m.log.Warn("ignoring a malformed summary of a ring", "error", err)
		return
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	l := m.layout.Load()
	if m.closed || l == nil || other.Ring == ringID(l) {
		return
	}
	m.recordOtherRing(other)

	own := m.summarizeRing(l)
	meantToJoin := slices.Contains(m.seeds, other.Addr) && own.wasMeantToJoin(other, m.config.isFounder())
	if meantToJoin || own.isRefoundingOf(other, time.Now()) {
		m.markSuperseded(other.Ring)
		m.rebuildView()
	}
}

// recordOtherRing records a contact for OtherRings. The caller holds mu.
func (m *Membership) recordOtherRing(other *ringSummary) {
	m.conflict.forgetSilentRings()
	_, known := m.conflict.met[other.Ring]
	if !known && len(m.conflict.met) >= maxOtherRings {
		return
	}
	m.conflict.met[other.Ring] = metRing{
		OtherRing: OtherRing{ID: formatRingID(other.Ring), Node: other.Node, Addr: other.Addr, OutOfService: other.OutOfService},
		at:        time.Now(),
	}
}

// markSuperseded takes this node out of service in favor of another ring, unless the operator has
// ruled that out. The caller holds mu, and rebuilds the view.
func (m *Membership) markSuperseded(by uint64) {
	if m.OutOfService() || slices.Contains(m.config.IgnoreRings, formatRingID(by)) {
		return
	}
	m.conflict.supersededBy.Store(by)
	m.announce.Notify()
	m.log.Error("another ring with the same cluster name supersedes this node's ring; refusing reads and writes: see rondo status", "other_ring", formatRingID(by))
}

// saveSuperseded writes to disk that this ring is superseded, if it is. Only layoutLoop calls it.
func (m *Membership) saveSuperseded() {
	by := m.conflict.supersededBy.Load()
	if by == 0 || m.conflict.saved {
		return
	}
	if err := m.config.Meta.PutMeta(metaSuperseded, binary.BigEndian.AppendUint64(nil, by)); err != nil {
		m.log.Error("cannot record that this ring is superseded; retrying", "error", err)
		return
	}
	m.conflict.saved = true
}

// loadSuperseded reads whether this ring is superseded, and clears the record if the operator has
// decided to keep the ring.
func (m *Membership) loadSuperseded() error {
	by, err := m.loadNumber(metaSuperseded)
	if err != nil || by == 0 {
		return err
	}
	if m.layout.Load() != nil && !slices.Contains(m.config.IgnoreRings, formatRingID(by)) {
		m.conflict.supersededBy.Store(by)
		m.conflict.saved = true
		return nil
	}
	if err := m.config.Meta.PutMeta(metaSuperseded, make([]byte, 8)); err != nil {
		return fmt.Errorf("record that this ring is no longer superseded: %w", err)
	}
	return nil
}

// syncConflictMeta learns from the other nodes of the ring l whether it has data and whether it is
// superseded, and updates this node's metadata. The caller holds mu.
func (m *Membership) syncConflictMeta(l *ring.Layout) {
	for _, e := range m.table {
		if e.up && e.meta.SupersededBy != 0 && e.meta.ClusterID == l.ClusterID() {
			m.markSuperseded(e.meta.SupersededBy)
		}
	}
	_, buckets := l.Settings()
	hasSettings := len(buckets) > 0 || l.Part(ring.Users) != nil
	m.own.setFlag(flagHasData, m.conflict.selfHasData || hasSettings || m.anyMemberHasData(l))
	m.own.setFlag(flagOutOfService, m.OutOfService())
	m.own.SupersededBy = m.conflict.supersededBy.Load()
}

// anyMemberHasData reports whether a live node of the layout announces that its ring has data.
// The caller holds mu.
func (m *Membership) anyMemberHasData(l *ring.Layout) bool {
	for id, e := range m.table {
		inRing := isMemberOrJoining(l, id) && e.meta.ClusterID == l.ClusterID()
		if inRing && e.up && e.meta.hasData() {
			return true
		}
	}
	return false
}

// leaveRingIfSuperseded makes this node forget a superseded ring that has no data. Only layoutLoop
// calls it.
func (m *Membership) leaveRingIfSuperseded() {
	if !m.mustLeaveRing() {
		return
	}
	if err := m.config.LeaveRing(); err != nil {
		m.log.Error("this node cannot leave its ring for the other one; retrying", "error", err)
	}
}

// mustLeaveRing tracks since when all members are superseded, and reports whether that was at least
// leaveRingDelay ago. The time is not reset when a member disappears: the first node to leave is
// missing from the ring, and the others must follow.
func (m *Membership) mustLeaveRing() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	canLeave := len(m.config.Join) > 0 && m.config.LeaveRing != nil
	if m.own.SupersededBy == 0 || m.own.hasData() || !canLeave {
		return false
	}
	c := &m.conflict
	if c.allSupersededSince.IsZero() && m.allOthersAreSuperseded(m.layout.Load()) {
		c.allSupersededSince = time.Now()
	}
	return !c.allSupersededSince.IsZero() && time.Since(c.allSupersededSince) >= leaveRingDelay
}

// allOthersAreSuperseded reports whether all other nodes of the layout are up, are superseded, and
// have no data. The caller holds mu.
func (m *Membership) allOthersAreSuperseded(l *ring.Layout) bool {
	for _, member := range l.AllMembers() {
		if member.ID == m.config.Self {
			continue
		}
		e := m.table[member.ID]
		if e == nil || !e.up || e.meta.ClusterID != l.ClusterID() {
			return false
		}
		if e.meta.SupersededBy == 0 || e.meta.hasData() {
			return false
		}
	}
	return true
}
