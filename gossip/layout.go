package gossip

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// layoutManager forms the first ring, and adopts, fetches and pushes layouts. Forming and adopting
// share a lock, because a node that has accepted a proposal must not adopt the layout of another ring.
type layoutManager struct {
	*agent
	table     *nodeTable
	peers     *peerStore
	stamps    *stampExchange
	conflicts *ringConflicts

	hasLayout      chan struct{} // closed once there is a layout
	wakeBroadcast  pacing.Signal // wakes broadcastLoop: a layout was adopted
	chosenRevision atomic.Uint64 // the newest revision passed to AdoptLayout; written under mu

	failures atomic.Pointer[failedAdoptions] // nil unless the last attempt of layoutLoop has failed

	// mu guards the remaining fields and serializes changes of the ringState. It is held while writing
	// to disk.
	mu             pacing.Mutex
	form           formation
	pending        *ring.Layout // a newer layout that could not be adopted yet
	pendingTriedAt time.Time    // when that was last tried
	pendingErr     error        // why that has failed
}

// loadRingState reads the layout and this node's standing in it from disk.
func (lm *layoutManager) loadRingState() error {
	b, err := lm.config.Meta.GetMeta(metaLayout)
	if err != nil {
		return fmt.Errorf("load layout: %w", err)
	}
	if b != nil {
		l, err := ring.Decode(b)
		if err != nil {
			return fmt.Errorf("load layout: %w", err)
		}
		lm.local.layout.Store(l)
		close(lm.hasLayout)
	}
	if err := lm.loadHistory(); err != nil {
		return err
	}
	return lm.loadFenced()
}

// AdoptLayout makes a chosen layout the current one: it writes the layout to disk, starts using it,
// announces it, and pushes it to many nodes. reason is for the log. It returns false if the layout
// is not newer than the current one. It blocks while it writes to disk.
//
// It returns an error if the layout is of another ring, differs from the current one at the same
// revision, fences this node, or conflicts with an accepted proposal for the first ring. If only
// Config.Prepare or the disk failed, it also returns an error, and this node retries automatically.
func (m *Membership) AdoptLayout(l *ring.Layout, reason string) (bool, error) {
	return m.layouts.adoptChosenLayout(l, reason)
}

func (lm *layoutManager) adoptChosenLayout(l *ring.Layout, reason string) (bool, error) {
	lm.mu.Lock()
	lm.chosenRevision.Store(max(lm.chosenRevision.Load(), l.Revision()))
	adopted, err := lm.adoptLocked(l, reason)
	lm.mu.Unlock()
	if err != nil {
		lm.wakeLayout.Notify()
	}
	return adopted, err
}

// adoptReceivedLayout is AdoptLayout for a layout that was received from another node.
func (lm *layoutManager) adoptReceivedLayout(l *ring.Layout, reason string) (bool, error) {
	lm.mu.Lock()
	defer lm.mu.Unlock()
	return lm.adoptLocked(l, reason)
}

// adoptLocked adopts a layout if it may replace the current one. The caller holds mu.
func (lm *layoutManager) adoptLocked(l *ring.Layout, reason string) (bool, error) {
	old := lm.layout()
	if ok, err := lm.checkSuccessorOrFence(old, l, reason); !ok {
		return false, err
	}
	if err := lm.persistLayout(old, l); err != nil {
		lm.postponeAdoption(old, l, err)
		return false, err
	}

	lm.local.layout.Store(l)
	lm.local.history.Store(max(lm.local.history.Load(), uint32(lm.historyImpliedBy(old, l))))
	if lm.pending != nil && !positionOf(l).before(positionOf(lm.pending)) {
		lm.pending = nil
	}
	lm.setFormState(formState{}) // the state on disk is ignored once there is a layout
	lm.form.setReason("")

	lm.table.refresh()
	if old == nil {
		close(lm.hasLayout)
	}
	lm.stamps.startGossipingStamp()
	lm.wakeBroadcast.Notify()
	if l.OnlyJobsChangedSince(old) {
		return true, nil
	}
	if old != nil && old.Version() == l.Version() && old.Epoch() == l.Epoch() {
		lm.log.Info("adopted new cluster settings", "revision", l.Revision(), "reason", reason)
		return true, nil
	}
	lm.announce.Notify() // only for a new ring; see layoutStamp
	lm.log.Info("adopted a new ring", "ring", l.Version(), "phase", l.Phase(),
		"members", len(l.Members()), "member", l.IsMember(lm.config.Self), "reason", reason,
		"cluster_id", l.ClusterID(), "hash", fmt.Sprintf("%016x", l.Hash()))
	return true, nil
}

// checkSuccessorOrFence reports whether l may replace old, which may be nil. It fences this node if l
// comes from a forced failover that excludes it. source names the origin of l for the log. The
// caller holds mu.
func (lm *layoutManager) checkSuccessorOrFence(old, l *ring.Layout, source string) (bool, error) {
	if old == nil {
		accepted := lm.form.state.Accepted
		if accepted != nil && accepted.Ring != l.ClusterID() {
			return false, fmt.Errorf("adopt layout %d: this node has accepted a proposal to form another ring", l.Version())
		}
		return true, nil
	}

	if old.ClusterID() != l.ClusterID() {
		return false, fmt.Errorf("adopt layout %d: %w", l.Version(), errOtherRing)
	}
	if positionOf(old) == positionOf(l) && !old.Equal(l) {
		lm.table.reportSplitBrain(source, "", l.Hash(), old)
		return false, fmt.Errorf("adopt layout %d: %w", l.Version(), errSplitBrain)
	}
	succession := old.DecideSuccession(l, lm.config.Self)
	if succession == ring.Fence && lm.mayHoldDataOfEpoch(old) {
		return false, lm.fenceSelf(l)
	}
	return succession != ring.Ignore, nil
}

var errSplitBrain = errors.New("this node has a different layout with the same version")

// persistLayout prepares for a layout and writes it to disk. The caller holds mu.
func (lm *layoutManager) persistLayout(old, l *ring.Layout) error {
	if old == nil {
		lm.peers.savePeers() // a node that knows a ring must find it again, even without --join
	}
	if lm.config.Prepare != nil {
		if err := lm.config.Prepare(old, l); err != nil {
			return fmt.Errorf("prepare for layout %d: %w", l.Version(), err)
		}
	}
	if err := lm.saveHistory(old, l); err != nil {
		return err
	}
	if err := lm.config.Meta.PutMeta(metaLayout, l.Encode()); err != nil {
		return fmt.Errorf("save layout %d: %w", l.Version(), err)
	}
	return nil
}

// postponeAdoption records a layout that could not be adopted, for retryPostponedAdoption. A node
// without a ring need not record it: it fetches the layout again, or has it in its accepted
// proposal. The caller holds mu.
func (lm *layoutManager) postponeAdoption(old, l *ring.Layout, err error) {
	lm.pendingTriedAt = time.Now()
	lm.pendingErr = err
	newest := lm.pending == nil || positionOf(lm.pending).before(positionOf(l))
	if old != nil && newest {
		lm.pending = l
	}
	if errors.Is(err, ErrUndecodable) {
		lm.recordUndecodable(positionOf(l), err)
	}

	if lm.markFirstOccurrence(fmt.Sprintf("adopt %d %v", l.Revision(), err)) {
		lm.log.Error("cannot adopt a newer layout; retrying", "version", l.Version(), "error", err)
	}
}

// pendingAdoptionError returns why this node could not adopt a layout of at least this revision yet, or nil
// if it knows no such layout.
func (lm *layoutManager) pendingAdoptionError(revision uint64) error {
	lm.mu.Lock()
	defer lm.mu.Unlock()
	if lm.pending == nil || lm.pending.Revision() < revision {
		return nil
	}
	return lm.pendingErr
}

// retryPostponedAdoption tries again to adopt a layout for which that failed before.
func (lm *layoutManager) retryPostponedAdoption() {
	lm.mu.Lock()
	defer lm.mu.Unlock()
	l := lm.pending
	if l == nil || time.Since(lm.pendingTriedAt) < fastRetryInterval {
		return
	}
	if _, err := lm.adoptLocked(l, "retried"); err != nil {
		lm.log.Debug("still cannot adopt a newer layout", "version", l.Version(), "error", err)
	}
}

// nodesWithNewerLayout lists, in random order, the nodes that announce the newest layout, if this
// node should fetch it.
func (lm *layoutManager) nodesWithNewerLayout() []*nodeState {
	v := lm.table.currentView()
	own := lm.layout()
	lm.mu.Lock()
	accepted := lm.form.state.Accepted
	lm.mu.Unlock()

	var sources []*nodeState
	switch {
	case own != nil:
		sources = lm.layoutSources(v, own, own.ClusterID())
	case accepted != nil:
		sources = lm.layoutSources(v, nil, accepted.Ring)
	default:
		sources = lm.firstLayoutSources(v)
	}
	lm.shuffle(len(sources), func(i, j int) { sources[i], sources[j] = sources[j], sources[i] })

	var newest layoutPosition
	for _, n := range sources {
		if position := n.newestPosition(); newest.before(position) {
			newest = position
		}
	}
	return slices.DeleteFunc(sources, func(n *nodeState) bool { return n.newestPosition().before(newest) })
}

// firstLayoutSources lists the nodes of the ring that this new node should follow. It prefers a ring with
// a majority, because a seed may be left over from an earlier cluster.
func (lm *layoutManager) firstLayoutSources(v *view) []*nodeState {
	preferred := lm.conflicts.ringWithMajority.Load()
	for _, id := range v.ids {
		n := v.nodes[id]
		if n.up && !n.meta.isOutOfService() && ringID(n.meta.ClusterID) == preferred {
			return lm.layoutSources(v, nil, n.meta.ClusterID)
		}
	}
	if !lm.seedsTried.Load() && time.Since(v.openedAt) < discoveryTimeout {
		return nil
	}
	return lm.layoutSources(v, nil, "")
}

// layoutSources lists the live nodes of one ring that announce a newer layout than own, which may be
// nil. An empty clusterID selects the ring of the first such node.
func (lm *layoutManager) layoutSources(v *view, own *ring.Layout, clusterID string) []*nodeState {
	var sources []*nodeState
	for _, id := range v.ids {
		n := v.nodes[id]
		if id == lm.config.Self || !n.up || n.meta.hasNoRing() {
			continue
		}
		if clusterID != "" && n.meta.ClusterID != clusterID {
			continue
		}
		if own == nil && n.meta.isOutOfService() {
			continue // a new node must not follow a ring that is fenced or superseded
		}
		if own != nil && !lm.announcesNewerLayout(own, n.newestPosition()) {
			continue
		}
		clusterID = n.meta.ClusterID
		sources = append(sources, n)
	}
	return sources
}

// announcesNewerLayout reports whether a node announces a layout that this one should fetch. A
// fenced node needs no further layouts of the epoch that has excluded it.
func (lm *layoutManager) announcesNewerLayout(own *ring.Layout, announced layoutPosition) bool {
	alreadyFenced := announced.epoch > uint64(own.Epoch()) && announced.epoch == lm.local.fencedBy.Load()
	return positionOf(own).before(announced) && !alreadyFenced
}

// fetchNewerLayout fetches and adopts a newer layout from a node that announces one. It reports
// whether any node announces one, even if fetching or adopting it fails.
func (lm *layoutManager) fetchNewerLayout() bool {
	own := lm.layout()
	sources := lm.nodesWithNewerLayout()
	if len(sources) == 0 {
		lm.recordAdoptionResult(own, nil)
		return false
	}

	err := lm.adoptLayoutOfAny(sources)
	lm.recordAdoptionResult(own, err)
	reason := ""
	if err != nil {
		reason = err.Error()
	}
	lm.form.setReason(reason)
	return true
}

// adoptLayoutOfAny adopts the layout of the first source that responds. All announce the same one.
func (lm *layoutManager) adoptLayoutOfAny(sources []*nodeState) (lastErr error) {
	announced := sources[0].newestPosition()
	if err := lm.pendingAdoptionError(announced.revision); err != nil {
		return err // retryPostponedAdoption handles it
	}

	for _, n := range sources {
		l, err := lm.fetchLayoutFrom(n)
		switch {
		case err != nil && lm.ctx.Err() != nil:
			return nil
		case errors.Is(err, ErrUndecodable):
			lm.mu.Lock()
			lm.recordUndecodable(announced, err)
			lm.mu.Unlock()
			return err
		case err != nil:
			lastErr = fmt.Errorf("cannot fetch the layout of the ring from %s: %w", n.Name, err)
			lm.log.Debug("cannot fetch layout; retrying", "node", n.Name, "error", err)
			continue
		}

		// If adopting fails, do not try the next node: it would send the same layout.
		if _, err := lm.adoptReceivedLayout(l, "announced by "+n.Name); err != nil {
			return fmt.Errorf("cannot adopt the layout of the ring: %w", err)
		}
		return nil
	}
	return lastErr
}

// fetchLayoutFrom fetches a node's current layout.
func (lm *layoutManager) fetchLayoutFrom(n *nodeState) (*ring.Layout, error) {
	b, err := syncLayoutMethod.Call(lm.ctx, lm.config.RPC, n.ID, nil)
	if err != nil {
		return nil, fmt.Errorf("fetch layout: %w", err)
	}
	if len(b) == 0 {
		return nil, errors.New("fetch layout: the node has none") // it has lost its data since its announcement
	}
	l, err := ring.DecodeReusing(lm.layout(), b)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUndecodable, err)
	}
	if l.ClusterID() != n.meta.ClusterID {
		return nil, fmt.Errorf("fetch layout: it returned ring %s but announces %s", l.ClusterID(), n.meta.ClusterID)
	}
	return l, nil
}

// layoutLoop obtains the first layout for this node, by forming or fetching it, and later fetches
// newer ones. It runs a step whenever the view changes, and periodically.
func (lm *layoutManager) layoutLoop() {
	for lm.ctx.Err() == nil {
		lm.formOrFetchLayout()
		interval := formationInterval
		if lm.layout() != nil {
			interval = rejoinInterval
			if len(lm.nodesWithNewerLayout()) > 0 || lm.pendingAdoptionError(0) != nil {
				interval = fastRetryInterval
			}
		}
		lm.wakeLayout.Wait(lm.ctx, interval)
		_ = pacing.Sleep(lm.ctx, viewChangeDebounce)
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
