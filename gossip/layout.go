package gossip

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// AdoptLayout makes a chosen layout the current one: it writes the layout to disk, starts using it,
// announces it, and pushes it to many nodes. reason is for the log. It returns false if the layout
// is not newer than the current one. It blocks while it writes to disk.
//
// It returns an error if the layout is of another ring, differs from the current one at the same
// revision, fences this node, or conflicts with an accepted proposal for the first ring. If only
// Config.Prepare or the disk failed, it also returns an error, and this node retries automatically.
func (m *Membership) AdoptLayout(l *ring.Layout, reason string) (bool, error) {
	m.form.mu.Lock()
	m.chosenRevision.Store(max(m.chosenRevision.Load(), l.Revision()))
	adopted, err := m.adoptLocked(l, reason)
	m.form.mu.Unlock()
	if err != nil {
		m.wakeLayout.Notify()
	}
	return adopted, err
}

// adoptReceivedLayout is AdoptLayout for a layout that was received from another node.
func (m *Membership) adoptReceivedLayout(l *ring.Layout, reason string) (bool, error) {
	m.form.mu.Lock()
	defer m.form.mu.Unlock()
	return m.adoptLocked(l, reason)
}

// adoptLocked adopts a layout if it may replace the current one. The caller holds form.mu.
func (m *Membership) adoptLocked(l *ring.Layout, reason string) (bool, error) {
	old := m.layout.Load()
	if ok, err := m.checkSuccessorOrFence(old, l, reason); !ok {
		return false, err
	}
	if err := m.persistLayout(old, l); err != nil {
		m.postponeAdoption(old, l, err)
		return false, err
	}

	m.layout.Store(l)
	m.history.Store(max(m.history.Load(), uint32(m.historyImpliedBy(old, l))))
	if m.form.pending != nil && !positionOf(l).before(positionOf(m.form.pending)) {
		m.form.pending = nil
	}
	m.form.reset() // the formation state on disk is ignored once there is a layout

	m.mu.Lock()
	defer m.mu.Unlock()
	m.rebuildView()
	m.startGossipingStamp()
	m.wakeBroadcast.Notify()
	if old != nil && old.Version() == l.Version() && old.Epoch() == l.Epoch() {
		m.log.Info("adopted new cluster settings", "revision", l.Revision(), "reason", reason)
		return true, nil
	}
	m.announce.Notify() // only for a new ring; see layoutStamp
	m.log.Info("adopted a new ring", "ring", l.Version(), "phase", l.Phase(),
		"members", len(l.Members()), "member", l.IsMember(m.config.Self), "reason", reason,
		"cluster_id", l.ClusterID(), "hash", fmt.Sprintf("%016x", l.Hash()))
	return true, nil
}

// checkSuccessorOrFence reports whether l may replace old, which may be nil. It fences this node if l
// comes from a forced failover that excludes it. source names the origin of l for the log. The
// caller holds form.mu.
func (m *Membership) checkSuccessorOrFence(old, l *ring.Layout, source string) (bool, error) {
	if old == nil {
		accepted := m.form.state.Accepted
		if accepted != nil && accepted.Ring != l.ClusterID() {
			return false, fmt.Errorf("adopt layout %d: this node has accepted a proposal to form another ring", l.Version())
		}
		return true, nil
	}

	if old.ClusterID() != l.ClusterID() {
		return false, fmt.Errorf("adopt layout %d: %w", l.Version(), errOtherRing)
	}
	if positionOf(old) == positionOf(l) && !old.Equal(l) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.reportSplitBrain(source, "", l.Hash(), old)
		return false, fmt.Errorf("adopt layout %d: %w", l.Version(), errSplitBrain)
	}
	succession := old.DecideSuccession(l, m.config.Self)
	if succession == ring.Fence && m.mayHoldDataOfEpoch(old) {
		return false, m.fenceSelf(l)
	}
	return succession != ring.Ignore, nil
}

var errSplitBrain = errors.New("this node has a different layout with the same version")

// persistLayout prepares for a layout and writes it to disk. The caller holds form.mu.
func (m *Membership) persistLayout(old, l *ring.Layout) error {
	if old == nil {
		m.savePeers() // a node that knows a ring must find it again, even without --join
	}
	if m.config.Prepare != nil {
		if err := m.config.Prepare(old, l); err != nil {
			return fmt.Errorf("prepare for layout %d: %w", l.Version(), err)
		}
	}
	if err := m.saveHistory(old, l); err != nil {
		return err
	}
	if err := m.config.Meta.PutMeta(metaLayout, l.Encode()); err != nil {
		return fmt.Errorf("save layout %d: %w", l.Version(), err)
	}
	return nil
}

// postponeAdoption records a layout that could not be adopted, for retryPostponedAdoption. A node
// without a ring need not record it: it fetches the layout again, or has it in its accepted
// proposal. The caller holds form.mu.
func (m *Membership) postponeAdoption(old, l *ring.Layout, err error) {
	m.form.pendingTriedAt = time.Now()
	newest := m.form.pending == nil || positionOf(m.form.pending).before(positionOf(l))
	if old != nil && newest {
		m.form.pending = l
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if m.markFirstOccurrence(fmt.Sprintf("adopt %d %v", l.Revision(), err)) {
		m.log.Error("cannot adopt a newer layout; retrying", "version", l.Version(), "error", err)
	}
}

// hasPostponedLayout reports whether this node knows a layout of at least this revision that it
// could not adopt yet.
func (m *Membership) hasPostponedLayout(revision uint64) bool {
	m.form.mu.Lock()
	defer m.form.mu.Unlock()
	return m.form.pending != nil && m.form.pending.Revision() >= revision
}

// retryPostponedAdoption tries again to adopt a layout for which that failed before.
func (m *Membership) retryPostponedAdoption() {
	m.form.mu.Lock()
	defer m.form.mu.Unlock()
	l := m.form.pending
	if l == nil || time.Since(m.form.pendingTriedAt) < fastRetryInterval {
		return
	}
	if _, err := m.adoptLocked(l, "retried"); err != nil {
		m.log.Debug("still cannot adopt a newer layout", "version", l.Version(), "error", err)
	}
}

// nodesWithNewerLayout lists, in random order, the nodes that announce the newest layout, if this
// node should fetch it. A new node follows only the first ring that it finds.
func (m *Membership) nodesWithNewerLayout() []*nodeState {
	v := m.view.Load()
	own := m.layout.Load()
	m.form.mu.Lock()
	accepted := m.form.state.Accepted
	followedRing := m.form.followedRing
	m.form.mu.Unlock()

	var sources []*nodeState
	switch {
	case own != nil:
		sources = m.layoutSources(v, own, own.ClusterID())
	case accepted != nil:
		sources = m.layoutSources(v, nil, accepted.Ring)
	default:
		sources = m.layoutSources(v, nil, followedRing)
		if len(sources) == 0 {
			sources = m.layoutSources(v, nil, "")
		}
		if len(sources) > 0 {
			m.form.mu.Lock()
			m.form.followedRing = sources[0].meta.ClusterID
			m.form.mu.Unlock()
		}
	}
	m.shuffle(len(sources), func(i, j int) { sources[i], sources[j] = sources[j], sources[i] })

	var newest layoutPosition
	for _, n := range sources {
		if position := n.newestPosition(); newest.before(position) {
			newest = position
		}
	}
	return slices.DeleteFunc(sources, func(n *nodeState) bool { return n.newestPosition().before(newest) })
}

// layoutSources lists the live nodes of one ring that announce a newer layout than own, which may be
// nil. An empty clusterID selects the ring of the first such node.
func (m *Membership) layoutSources(v *view, own *ring.Layout, clusterID string) []*nodeState {
	var sources []*nodeState
	for _, id := range v.ids {
		n := v.nodes[id]
		if id == m.config.Self || !n.up || n.meta.hasNoRing() {
			continue
		}
		if clusterID != "" && n.meta.ClusterID != clusterID {
			continue
		}
		if own == nil && n.meta.isOutOfService() {
			continue // a new node must not follow a ring that is fenced or superseded
		}
		if own != nil && !m.announcesNewerLayout(own, n.newestPosition()) {
			continue
		}
		clusterID = n.meta.ClusterID
		sources = append(sources, n)
	}
	return sources
}

// announcesNewerLayout reports whether a node announces a layout that this one should fetch. A
// fenced node needs no further layouts of the epoch that has excluded it.
func (m *Membership) announcesNewerLayout(own *ring.Layout, announced layoutPosition) bool {
	alreadyFenced := announced.epoch > uint64(own.Epoch()) && announced.epoch == m.fencedBy.Load()
	return positionOf(own).before(announced) && !alreadyFenced
}

// fetchNewerLayout fetches and adopts a newer layout from a node that announces one. It reports
// whether any node announces one, even if fetching or adopting it fails.
func (m *Membership) fetchNewerLayout() bool {
	sources := m.nodesWithNewerLayout()
	if len(sources) == 0 {
		return false
	}
	if m.hasPostponedLayout(sources[0].newestPosition().revision) {
		return true // retryPostponedAdoption handles it
	}

	for _, n := range sources {
		l, err := m.fetchLayoutFrom(n)
		if err != nil && m.ctx.Err() != nil {
			m.form.setReason("")
			return true
		}
		if err != nil {
			m.form.setReason(fmt.Sprintf("cannot fetch the layout of the ring from %s: %v", n.Name, err))
			m.log.Debug("cannot fetch layout; retrying", "node", n.Name, "error", err)
			continue
		}

		// If adopting fails, do not try the next node: it would send the same layout.
		reason := ""
		if _, err := m.adoptReceivedLayout(l, "announced by "+n.Name); err != nil {
			reason = fmt.Sprintf("cannot adopt the layout of the ring: %v", err)
		}
		m.form.setReason(reason)
		return true
	}
	return true
}

// fetchLayoutFrom fetches a node's current layout.
func (m *Membership) fetchLayoutFrom(n *nodeState) (*ring.Layout, error) {
	ctx, cancel := context.WithTimeout(m.ctx, callTimeout)
	defer cancel()
	b, err := m.config.Peers.Call(ctx, n.ID, callLayout, nil)
	if err != nil {
		return nil, fmt.Errorf("fetch layout: %w", err)
	}
	l, err := ring.DecodeReusing(m.layout.Load(), b)
	if err != nil {
		return nil, fmt.Errorf("fetch layout: %w", err)
	}
	if l.ClusterID() != n.meta.ClusterID {
		return nil, fmt.Errorf("fetch layout: it returned ring %s but announces %s", l.ClusterID(), n.meta.ClusterID)
	}
	return l, nil
}

// detectSplitBrain reports a node that announces the same revision with different content. That must
// never happen, because layouts are agreed on. Neither side adopts the other's layout. The caller
// holds mu.
func (m *Membership) detectSplitBrain(id ring.NodeID, e *entry) {
	l := m.layout.Load()
	if l == nil {
		return
	}
	position, hash := e.newestLayout()
	sameRevision := e.meta.ClusterID == l.ClusterID() && position == positionOf(l)
	if sameRevision && hash != l.Hash() {
		m.reportSplitBrain(e.meta.Name, id, hash, l)
	}
}

// reportSplitBrain logs and counts a different layout with the revision of l, once per node and
// layout. The caller holds mu.
func (m *Membership) reportSplitBrain(name string, id ring.NodeID, hash uint64, l *ring.Layout) {
	if !m.markFirstOccurrence(fmt.Sprintf("layout %s %d %x", id, l.Revision(), hash)) {
		return
	}
	m.Stats.LayoutAlarms.Add(1)
	m.log.Error("split brain: a node has a different layout with the same version; nothing is merged",
		"node", name, "id", id, "version", l.Version(), "its_hash", fmt.Sprintf("%016x", hash), "hash", fmt.Sprintf("%016x", l.Hash()))
}

// layoutLoop obtains the first layout for this node, by forming or fetching it, and later fetches
// newer ones. It runs a step whenever the view changes, and periodically.
func (m *Membership) layoutLoop() {
	for m.ctx.Err() == nil {
		m.formOrFetchLayout()
		interval := formationInterval
		if m.layout.Load() != nil {
			interval = rejoinInterval
			if len(m.nodesWithNewerLayout()) > 0 || m.hasPostponedLayout(0) {
				interval = fastRetryInterval
			}
		}
		m.wakeLayout.Wait(m.ctx, interval)
		_ = pacing.Sleep(m.ctx, viewChangeDebounce)
	}
}

// viewChangeDebounce lets layoutLoop handle a burst of view changes in one step.
const viewChangeDebounce = 20 * time.Millisecond

// layoutPosition orders the layouts of a cluster: by epoch, then by revision.
type layoutPosition struct {
	epoch    uint64
	revision uint64
}

func positionOf(l *ring.Layout) layoutPosition {
	return layoutPosition{uint64(l.Epoch()), l.Revision()}
}

func (m *nodeMeta) position() layoutPosition { return layoutPosition{m.Epoch, m.revision()} }

func (p layoutPosition) before(q layoutPosition) bool {
	if p.epoch != q.epoch {
		return p.epoch < q.epoch
	}
	return p.revision < q.revision
}
