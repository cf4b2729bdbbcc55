package gossip

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/ring"
)

// Two rings with one cluster name are never merged. A node reports every other ring that it meets,
// and ring_summary.go decides whether that ring supersedes its own. If so, the node tells the other
// nodes of its ring, and all of them stay out of service, even after a restart. If the superseded
// ring has never held a key, its nodes forget it and follow the other one. The only ring with keys
// that stays superseded is a single node, and only as long as it has seeds.

// OtherRing describes another ring with this node's cluster name.
type OtherRing struct {
	ID           string // 16 hexadecimal digits
	Node         string // the name of its node that was met last
	Addr         string // that node's gossip address
	OutOfService bool   // that node refuses requests
}

// ringConflicts tracks the other rings that this node meets, and acts when its own is superseded.
// Whether it is superseded is part of this node's metadata, so the nodeTable holds that.
type ringConflicts struct {
	*agent
	table *nodeTable

	ringWithMajority atomic.Uint64 // the ringID of the first such ring that this node met before it had one
	reachedSeed      atomic.Bool   // the last round of the join loop reached a node, and found no peer
	followedLeftover atomic.Bool   // a seed's ring has a majority and this node's has none; layoutLoop clears it

	// These fields are used only by layoutLoop.
	savedSupersededBy  uint64    // as it is on disk
	allSupersededSince time.Time // since when all members are superseded and none has data

	mu    sync.Mutex         // guards the remaining fields
	met   map[uint64]metRing // by ringID
	seeds []string           // addresses of Config.Join, as last resolved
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

	// leaveRingDelay is how long a ring is out of service before its nodes forget it. It is longer than
	// any request.
	leaveRingDelay = 70 * time.Second
)

// GiveUpRingAdvice tells an operator how to move the nodes of one ring to the other.
const GiveUpRingAdvice = "to give up a ring, list its buckets with GET /v1/buckets on one of its nodes, and save those that you need with GET /v1/export/BUCKET?salvage=true; then stop all its nodes, empty their data directories, and start them with --join (RONDO_JOIN)"

func formatRingID(id uint64) string { return fmt.Sprintf("%016x", id) }

// MarkHasData records that this node's store has held a key.
func (m *Membership) MarkHasData() {
	m.table.markHasData()
}

func (t *nodeTable) markHasData() {
	t.updateOwnMeta(func(own *nodeMeta) {
		t.selfHasData = true
		own.setFlag(flagHasData, true)
	})
}

// OutOfService reports whether this node knows that the cluster continues without it, because it is
// fenced, its ring is superseded, or it NeedsUpgrade. It must then serve at most reads that salvage its
// data. Ready gives the reason. OutOfService never blocks.
func (m *Membership) OutOfService() bool {
	return m.table.isFencedOrSuperseded() || m.NeedsUpgrade()
}

func (t *nodeTable) isFencedOrSuperseded() bool {
	return t.local.isFenced() || t.supersededBy.Load() != 0
}

// SupersededBy returns the ID of the ring that supersedes this node's ring, and a message that says
// what to do. Both are "" if there is none. It never blocks.
func (m *Membership) SupersededBy() (id, message string) {
	other := m.table.supersededBy.Load()
	if other == 0 {
		return "", ""
	}
	id = formatRingID(other)

	var advice string
	switch {
	case m.table.currentView().nodes[m.config.Self].meta.hasData():
		return id, fmt.Sprintf("this node has keys from when it ran alone, but its seeds belong to another ring (%s), so it serves neither reads nor writes; to join that ring, save what you need with GET /v1/buckets and GET /v1/export/BUCKET?salvage=true, then stop this node, empty its data directory and start it again; to keep running alone, restart it without --join (RONDO_JOIN) and --founders (RONDO_FOUNDERS)", id)
	case len(m.config.Join) == 0:
		advice = "it holds no keys: restart this node with --join (RONDO_JOIN) and the address of a node of the cluster"
	default:
		advice = "its running nodes hold no keys, and rejoin the cluster within minutes once all its nodes are running: start the others, which may hold keys, or if they are lost, empty the data directories of the running ones"
	}
	return id, fmt.Sprintf("this node is in a second ring of cluster %s, which formed when its nodes started empty without reaching the cluster; it is superseded by ring %s and serves neither reads nor writes; %s; see \"Split brain\" in docs/operations/data-recovery.md", m.config.Cluster, id, advice)
}

// OtherRings lists the other rings that this node has met within the last minute, sorted by ID.
func (m *Membership) OtherRings() []OtherRing {
	return m.conflicts.otherRings()
}

func (c *ringConflicts) otherRings() []OtherRing {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forgetSilentRings()
	var out []OtherRing
	for _, other := range c.met {
		out = append(out, other.OtherRing)
	}
	slices.SortFunc(out, func(a, b OtherRing) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

// forgetSilentRings drops the rings that were not met recently. The caller holds mu.
func (c *ringConflicts) forgetSilentRings() {
	maps.DeleteFunc(c.met, func(_ uint64, other metRing) bool { return time.Since(other.at) >= rememberOtherRing })
}

// setSeeds records the resolved addresses of Config.Join.
func (c *ringConflicts) setSeeds(seeds []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.seeds = slices.Clone(seeds)
}

// receiveRingSummary handles another node's encoded summary.
func (c *ringConflicts) receiveRingSummary(b []byte) {
	other := new(ringSummary)
	if err := json.Unmarshal(b, other); err != nil {
		c.log.Warn("ignoring a malformed summary of a ring", "error", err)
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	own := c.table.ringSummary()
	fromSeed := slices.Contains(c.seeds, other.Addr)
	if own != nil && own.SeeksCluster {
		fromSeed = fromSeed || c.reachedSeed.Load() // a seed may be a virtual address, or a second one
	}
	switch {
	case own == nil:
		if other.canServe() {
			c.ringWithMajority.CompareAndSwap(0, other.Ring)
			c.wakeLayout.Notify()
		}
		return
	case own.Ring == other.Ring:
		return
	case own.givesWayTo(other, fromSeed):
		c.table.supersede(other.Ring)
	case fromSeed && !own.HasMajority && other.mayBePreferredTo(own):
		c.followedLeftover.Store(true)
		c.wakeLayout.Notify()
	}
	c.recordOtherRing(other)
}

// recordOtherRing records a contact for OtherRings. The caller holds mu.
func (c *ringConflicts) recordOtherRing(other *ringSummary) {
	c.forgetSilentRings()
	_, known := c.met[other.Ring]
	if !known && len(c.met) >= maxOtherRings {
		return
	}
	c.met[other.Ring] = metRing{
		OtherRing: OtherRing{ID: formatRingID(other.Ring), Node: other.Node, Addr: other.Addr, OutOfService: other.OutOfService},
		at:        time.Now(),
	}
}

// saveSuperseded writes to disk whether this ring is superseded. Only layoutLoop calls it.
func (c *ringConflicts) saveSuperseded() {
	by := c.table.supersededBy.Load()
	if by == c.savedSupersededBy {
		return
	}
	if err := c.config.Meta.PutMeta(metaSuperseded, binary.BigEndian.AppendUint64(nil, by)); err != nil {
		c.log.Error("cannot record whether this ring is superseded; retrying", "error", err)
		return
	}
	c.savedSupersededBy = by
}

// loadSuperseded reads whether this ring is superseded. A node that has lost its layout clears the
// record, which must not apply to its next ring.
func (c *ringConflicts) loadSuperseded() error {
	by, err := c.loadNumber(metaSuperseded)
	if err != nil || by == 0 {
		return err
	}
	if c.layout() != nil {
		c.table.restoreSuperseded(by)
		c.savedSupersededBy = by
		return nil
	}
	if err := c.config.Meta.PutMeta(metaSuperseded, make([]byte, 8)); err != nil {
		return fmt.Errorf("record that this ring is no longer superseded: %w", err)
	}
	return nil
}

// leaveRingIfSuperseded makes this node forget a superseded ring that has no data. Only layoutLoop
// calls it.
func (c *ringConflicts) leaveRingIfSuperseded() {
	if !c.mustLeaveRing() {
		return
	}
	if err := c.config.LeaveRing(); err != nil {
		c.log.Error("this node cannot leave its ring for the other one; retrying", "error", err)
	}
}

// mustLeaveRing tracks since when all members are superseded, and reports whether that was at least
// leaveRingDelay ago. The time is not reset when a member disappears: the first node to leave is
// missing from the ring, and the others must follow. A new node that has followed the wrong seed need
// not wait.
func (c *ringConflicts) mustLeaveRing() bool {
	canLeave := len(c.config.Join) > 0 && c.config.LeaveRing != nil
	followedLeftover := c.followedLeftover.Swap(false)
	if canLeave && followedLeftover && c.table.hasNothingToLose() {
		return true
	}

	self, all := c.table.supersededWithoutData()
	if !self || !canLeave {
		return false
	}
	if c.allSupersededSince.IsZero() && all {
		c.allSupersededSince = time.Now()
	}
	return !c.allSupersededSince.IsZero() && time.Since(c.allSupersededSince) >= leaveRingDelay
}

// hasNothingToLose reports whether this node has never been in its ring, and has never held a key.
func (t *nodeTable) hasNothingToLose() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.selfHasData && t.local.history.Load() == neverMember && !isMemberOrJoining(t.layout(), t.config.Self)
}

// seeksCluster returns ringSummary.SeeksCluster.
func (t *nodeTable) seeksCluster(l *ring.Layout) bool {
	alwaysAlone := l.MinVersion() == 0 && len(l.AllMembers()) == 1 && l.IsMember(t.config.Self)
	return alwaysAlone && len(t.config.Join) > 0
}

// ringSummary returns this node's account of its ring, or nil if it has none.
func (t *nodeTable) ringSummary() *ringSummary {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.layout()
	if l == nil {
		return nil
	}
	s := &ringSummary{
		Ring:         ringID(l.ClusterID()),
		Founding:     l.Founding(),
		Node:         t.config.Name,
		Addr:         t.ownAddr,
		HasData:      t.own.hasData(),
		OutOfService: t.isFencedOrSuperseded(),
		SeeksCluster: t.seeksCluster(l),
	}

	v := t.currentView()
	for _, member := range l.Members() {
		// The view lacks a new member for a moment after the layout has changed.
		n := v.nodes[member.ID]
		if n != nil && n.up {
			s.Live = append(s.Live, n.Name)
		} else {
			s.Missing = append(s.Missing, member.Name)
		}
	}
	liveVoters := slices.DeleteFunc(slices.Clone(l.Voters()), func(voter ring.Member) bool {
		n := v.nodes[voter.ID]
		return n == nil || !n.up
	})
	s.HasMajority = 2*len(liveVoters) > len(l.Voters())
	return s
}

// encodedRingSummary returns the summary of this node's ring, which must exist.
func (t *nodeTable) encodedRingSummary() []byte {
	b, err := json.Marshal(t.ringSummary())
	if err != nil {
		t.log.Error("cannot encode the summary of the ring", "error", err)
	}
	return b
}

// supersede is markSuperseded for a caller that does not hold mu.
func (t *nodeTable) supersede(by uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return
	}
	t.markSuperseded(by)
	t.rebuildView()
}

// markSuperseded takes this node out of service in favor of another ring. The caller holds mu, and
// rebuilds the view.
func (t *nodeTable) markSuperseded(by uint64) {
	if t.isFencedOrSuperseded() {
		return
	}
	t.supersededBy.Store(by)
	t.announce.Notify()
	t.log.Error("another ring with the same cluster name supersedes this node's ring; refusing reads and writes: see GET /v1/cluster/health", "other_ring", formatRingID(by))
}

// restoreSuperseded records that the ring was superseded before this process started.
func (t *nodeTable) restoreSuperseded(by uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.supersededBy.Store(by)
}

// syncConflictMeta learns from the other nodes of the ring l whether it has data and whether it is
// superseded, and updates this node's metadata. The caller holds mu.
func (t *nodeTable) syncConflictMeta(l *ring.Layout) {
	t.own.setFlag(flagHasData, t.selfHasData || t.anyMemberHasData(l))
	for _, e := range t.entries {
		isSuperseded := e.up && e.meta.SupersededBy != 0 && e.meta.ClusterID == l.ClusterID()
		if isSuperseded && !t.own.hasData() {
			t.markSuperseded(e.meta.SupersededBy)
		}
	}
	// A first key may have arrived just before the decision, or the operator has removed the seeds.
	if t.own.hasData() && !t.seeksCluster(l) && t.supersededBy.Load() != 0 {
		t.supersededBy.Store(0)
		t.announce.Notify()
		t.log.Warn("this ring has keys, so it is no longer superseded: see GET /v1/cluster/health")
	}
	t.own.setFlag(flagOutOfService, t.isFencedOrSuperseded())
	t.own.SupersededBy = t.supersededBy.Load()
}

// anyMemberHasData reports whether a live node of the layout announces that its ring has data.
// The caller holds mu.
func (t *nodeTable) anyMemberHasData(l *ring.Layout) bool {
	for id, e := range t.entries {
		inRing := isMemberOrJoining(l, id) && e.meta.ClusterID == l.ClusterID()
		if inRing && e.up && e.meta.hasData() {
			return true
		}
	}
	return false
}

// supersededWithoutData reports whether this node is superseded and has no data, and whether that is
// true of all nodes of its ring.
func (t *nodeTable) supersededWithoutData() (self, all bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	self = t.own.SupersededBy != 0 && !t.own.hasData()
	return self, self && t.allOthersAreSuperseded(t.layout())
}

// allOthersAreSuperseded reports whether all other nodes of the layout are up, are superseded, and
// have no data. The caller holds mu.
func (t *nodeTable) allOthersAreSuperseded(l *ring.Layout) bool {
	for _, member := range l.AllMembers() {
		if member.ID == t.config.Self {
			continue
		}
		e := t.entries[member.ID]
		if e == nil || !e.up || e.meta.ClusterID != l.ClusterID() {
			return false
		}
		if e.meta.SupersededBy == 0 || e.meta.hasData() {
			return false
		}
	}
	return true
}
