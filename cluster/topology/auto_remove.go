package topology

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// Automatic removal of dead members has three parts:
//
//   - Every node measures for how long it has seen each member dead (trackDeadTimes).
//   - While a member is dead, the member of rank 0 periodically reviews its removal: it collects
//     these times, plans the change, and applies the rules in auto_remove_rules.go. It knows nothing
//     that the other members do not, so any of them can take over.
//   - It announces the outcome to all nodes, which show it to operators.
//
// All dead members are removed in one change, because a change needs every member that stays.
const (
	defaultAutoRemove = time.Hour

	// The time between two reviews, at least and at most. A short Config.AutoRemove shortens both.
	minReviewInterval = 10 * time.Second
	maxReviewInterval = time.Minute

	// noticeLifetime is how long an announcement is shown if no other one follows.
	noticeLifetime = 3 * maxReviewInterval

	// maxDeadTimeStep is the most that one call of trackDeadTimes adds. A longer gap means that this
	// process was paused, and has observed nothing.
	maxDeadTimeStep = 5 * reconcileInterval
)

// removalTracker is the state of automatic removal. Manager.mu guards it. It does not use
// Node.DeadFor, which keeps growing during outages and while this process is paused.
type removalTracker struct {
	// deadTimes holds the nodes of awaitedDeadNodes, and for how long this process has seen each of
	// them dead without interruption.
	deadTimes map[ring.NodeID]time.Duration
	trackedAt time.Time // when deadTimes was last updated

	notice   removalNotice // the last announcement
	noticeAt time.Time     // when it arrived

	// warnedAt is when the removal of notice.Nodes was first announced. It is zero if it was not, or if
	// a lasting obstacle has been announced since.
	warnedAt  time.Time
	blockedAt time.Time // since when every announcement has had an obstacle; zero if the last had none

	// Only the member of rank 0 uses these.
	reviewed   string    // summarizes the view of the last review
	reviewedAt time.Time // when that began
	nextReview time.Time // when the next one is due, if the view stays the same
}

// removalNotice is the outcome of a review. The JSON names are part of the peer protocol.
type removalNotice struct {
	Nodes      []ring.NodeID `json:"nodes"`       // the dead nodes, sorted
	RemainingS float64       `json:"remaining_s"` // seconds until they are removed, if there is no obstacle
	BlockedBy  string        `json:"blocked_by"`  // why they are not removed

	// Responding lists those of Nodes that have responded on their replica port. Their time starts again.
	Responding []ring.NodeID `json:"responding,omitempty"`
}

// awaitedDeadNodes lists, by id, the dead nodes that a ring change would wait for.
func (v *view) awaitedDeadNodes() []ring.NodeID {
	var out []ring.NodeID
	for _, m := range v.layout.AllMembers() {
		if !v.node(m.ID).Alive && !v.isLost(m.ID) {
			out = append(out, m.ID)
		}
	}
	return out
}

// trackDeadTimes advances the time for which each dead node has been absent. It uses the monotonic
// clock. The time starts again when the node returns, and when its removal is cancelled. It does not
// advance during an outage: when that ends, the nodes that are slower to return get the full period.
func (m *Manager) trackDeadTimes(v *view, dead []ring.NodeID) {
	inOutage := len(dead) > 0 && v.describeOutage(dead) != ""

	m.mu.Lock()
	defer m.mu.Unlock()
	t := &m.removal
	step := min(time.Since(t.trackedAt), maxDeadTimeStep)
	t.trackedAt = time.Now()
	for _, id := range t.notice.Nodes {
		if _, wasDead := t.deadTimes[id]; wasDead && !slices.Contains(dead, id) {
			t.notice = removalNotice{} // it must not be shown again if the node dies again
		}
	}
	maps.DeleteFunc(t.deadTimes, func(id ring.NodeID, _ time.Duration) bool { return !slices.Contains(dead, id) })
	for _, id := range dead {
		if _, known := t.deadTimes[id]; !known {
			t.deadTimes[id] = 0
		} else if !inOutage {
			t.deadTimes[id] += step
		}
	}
}

// reviewInterval scales an interval down for a short Config.AutoRemove.
func (m *Manager) reviewInterval(limit time.Duration) time.Duration {
	if m.config.AutoRemove < 0 {
		return limit
	}
	return min(limit, max(m.config.AutoRemove/10, time.Second))
}

// warningPeriod is the shortest time between the announcement of a removal and its start.
func (m *Manager) warningPeriod() time.Duration { return m.config.AutoRemove / 10 }

// remainingWarning returns how much of the warning period for these dead nodes is left. Without it,
// an overdue removal would start as soon as its obstacle is gone, while operators expect none.
func (m *Manager) remainingWarning(dead []ring.NodeID) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := &m.removal
	if t.warnedAt.IsZero() || !slices.Equal(t.notice.Nodes, dead) {
		return m.warningPeriod()
	}
	return m.warningPeriod() - time.Since(t.warnedAt)
}

// reviewRemovalIfDue starts a review in the background if it is this member's turn.
func (m *Manager) reviewRemovalIfDue(ctx context.Context, v *view, dead []ring.NodeID) {
	rank, isMember := v.proposerRank()
	isReviewer := isMember && rank == 0 && !m.config.OutOfService()

	m.mu.Lock()
	t := &m.removal
	due := false
	if len(dead) == 0 || !isReviewer {
		// The first review comes one interval after a death, so that a quick restart causes none.
		t.reviewed = ""
		t.reviewedAt = time.Now()
	} else if !m.runningJobs["review removal"] {
		// The number of live nodes is included so that a new node soon gets the announcement.
		summary := fmt.Sprint(dead, len(liveNodes(v)), v.layout.Revision())
		changed := summary != t.reviewed
		if changed {
			due = time.Since(t.reviewedAt) >= m.reviewInterval(minReviewInterval)
		} else {
			due = !time.Now().Before(t.nextReview)
		}
		if due {
			t.reviewed = summary
			t.reviewedAt = time.Now()
		}
	}
	m.mu.Unlock()
	if !due {
		return
	}

	m.startJob("review removal", func() {
		notice, wait := m.reviewRemoval(ctx, v, dead)
		m.mu.Lock()
		m.removal.nextReview = time.Now().Add(wait)
		m.mu.Unlock()
		if notice != nil && ctx.Err() == nil {
			m.announceRemoval(ctx, v, *notice)
		}
	})
}

// reviewRemoval removes the dead nodes if that is due and safe, and then returns no notice. Otherwise
// the notice says when they will be removed, or why not. wait is the time until the next review.
func (m *Manager) reviewRemoval(ctx context.Context, v *view, dead []ring.NodeID) (notice *removalNotice, wait time.Duration) {
	soon := m.reviewInterval(minReviewInterval)
	later := m.reviewInterval(maxReviewInterval)
	blocked := func(obstacle string) *removalNotice { return &removalNotice{Nodes: dead, BlockedBy: obstacle} }

	if obstacle := cmp.Or(v.describeOutage(dead), v.describeShrinkage(dead), m.describeWeakWrites(ctx, v, dead)); obstacle != "" {
		return blocked(obstacle), later
	}
	reports := m.fetchProgressReports(ctx, slices.Concat(liveNodes(v), dead))
	if responding := respondingNodes(dead, reports); len(responding) > 0 {
		notice = blocked(fmt.Sprintf("%s unreachable on the gossip port, but the replica port responds: check the network", namesWithIsOrAre(v.names(responding))))
		notice.Responding = responding
		return notice, later
	}
	if obstacle := v.describeOptOut(reports); obstacle != "" {
		return blocked(obstacle), later
	}
	remaining, obstacle := v.timeUntilRemoval(dead, reports)
	if obstacle != "" {
		return blocked(obstacle), soon
	}
	remaining = max(remaining, m.remainingWarning(dead))
	removeAt := time.Now().Add(remaining)

	// Plan long before the removal is due, so that operators learn of an obstacle early.
	var change api.RingChange
	for _, id := range dead {
		change.Remove = append(change.Remove, string(id))
	}
	p, current, next, err := m.gatherFactsAndPlan(ctx, change, true)
	if err != nil {
		return blocked(err.Error()), soon
	}
	if current.Revision() != v.layout.Revision() || !slices.Equal(m.snapshotView().awaitedDeadNodes(), dead) {
		return nil, soon // the checks above are outdated
	}
	_, replicaCounts := m.config.Requests.Replicas(current)
	obstacle = cmp.Or(strings.Join(p.Refused, "; "), describeZoneLoss(next, replicaCounts), v.describeDiskShortage(p, reports))
	if obstacle != "" {
		return blocked(obstacle), later
	}
	if remaining > 0 {
		remaining = max(time.Until(removeAt), 0)
		return &removalNotice{Nodes: dead, RemainingS: remaining.Seconds()}, min(later, remaining+time.Second)
	}

	if err := m.commitNextVersion(ctx, current, next, "dead members are removed automatically"); err != nil {
		return blocked(err.Error()), soon
	}
	m.config.Logger.Warn("removing dead members automatically, and re-replicating their data", "nodes", v.names(dead), "ring", next.Version(), "moves", p.Moves, "bytes", p.Bytes)
	return nil, soon
}

// respondingNodes returns those of the nodes that have a report.
func respondingNodes(nodes []ring.NodeID, reports map[ring.NodeID]progressReport) []ring.NodeID {
	return slices.DeleteFunc(slices.Clone(nodes), func(id ring.NodeID) bool {
		_, responded := reports[id]
		return !responded
	})
}

// announceRemoval sends the outcome of a review to all live nodes, including this one. A node that
// misses it gets the next one.
func (m *Manager) announceRemoval(ctx context.Context, v *view, notice removalNotice) {
	queryInParallel(liveNodes(v), func(id ring.NodeID) (struct{}, error) {
		var resp struct{}
		if id == m.self {
			m.recordRemovalNotice(notice)
			return resp, nil
		}
		err := m.callJSON(ctx, id, kindRemovalNotice, notice, &resp, progressTimeout)
		return resp, err
	})
}

// recordRemovalNotice stores an announcement, and logs it unless it repeats the previous one.
func (m *Manager) recordRemovalNotice(notice removalNotice) {
	notice.Nodes = notice.Nodes[:min(len(notice.Nodes), 2*ring.MaxMembers)]
	notice.RemainingS = min(max(notice.RemainingS, 0), maxAgeSeconds)
	notice.BlockedBy = truncate(notice.BlockedBy, maxErrorBytes)

	m.mu.Lock()
	previous := m.removal.notice
	repeated := slices.Equal(previous.Nodes, notice.Nodes) && previous.BlockedBy == notice.BlockedBy && time.Since(m.removal.noticeAt) < noticeLifetime
	m.removal.applyNotice(notice, m.warningPeriod())
	m.mu.Unlock()

	removal := m.AutoRemoval()
	switch {
	case repeated || removal == nil:
	case removal.RemainingS == nil:
		m.config.Logger.Warn("dead members will not be removed automatically", "nodes", removal.Nodes, "reason", removal.BlockedBy)
	default:
		m.config.Logger.Warn("dead members will be removed automatically unless they return", "nodes", removal.Nodes, "in", formatCountdown(*removal.RemainingS), "setting", "--auto-remove")
	}
}

// applyNotice makes a notice the current one. An obstacle that lasts for the warning period voids
// the warning. A shorter one does not, or a large cluster, in which some member is often slow to
// respond, might never complete that period.
func (t *removalTracker) applyNotice(notice removalNotice, warningPeriod time.Duration) {
	now := time.Now()
	if !slices.Equal(t.notice.Nodes, notice.Nodes) {
		t.warnedAt = time.Time{}
		t.blockedAt = time.Time{}
	}
	t.notice = notice
	t.noticeAt = now

	switch {
	case notice.BlockedBy == "":
		t.warnedAt = cmp.Or(t.warnedAt, now)
		t.blockedAt = time.Time{}
	case t.blockedAt.IsZero():
		t.blockedAt = now
	case now.Sub(t.blockedAt) >= warningPeriod:
		t.warnedAt = time.Time{}
	}
	for _, id := range notice.Responding {
		if _, isDead := t.deadTimes[id]; isDead {
			t.deadTimes[id] = 0
		}
	}
}

// AutoRemoval returns when the dead members will be removed automatically, or why they will not be.
// It returns nil if no member is dead, and for some seconds after a death, until the first review.
// It does no I/O.
func (m *Manager) AutoRemoval() *api.AutoRemoval {
	m.mu.Lock()
	notice := m.removal.notice
	age := time.Since(m.removal.noticeAt)
	m.mu.Unlock()
	if len(notice.Nodes) == 0 || age >= noticeLifetime {
		return nil
	}
	v := m.snapshotView()
	if v.layout == nil || !slices.Equal(v.awaitedDeadNodes(), notice.Nodes) {
		return nil
	}

	out := &api.AutoRemoval{Nodes: v.names(notice.Nodes), BlockedBy: notice.BlockedBy}
	if notice.BlockedBy != "" && len(notice.Responding) == 0 && m.awaitsReplacement(v, notice.Nodes) {
		// Advice on how to make the removal possible would mislead.
		out.BlockedBy = "a new node with the same name is waiting to take over"
		out.Message = fmt.Sprintf("%s due for automatic replacement (--auto-replace): %s.", namesWithIsOrAre(out.Nodes), out.BlockedBy)
		return out
	}
	if notice.BlockedBy != "" {
		out.Message = fmt.Sprintf("%s will not be removed automatically: %s.", joinNames(out.Nodes), notice.BlockedBy)
		return out
	}
	seconds := math.Ceil(max(notice.RemainingS-age.Seconds(), 0))
	out.RemainingS = &seconds
	condition := "it returns"
	if len(out.Nodes) > 1 {
		condition = "they return"
	}
	out.Message = fmt.Sprintf("%s will be removed in %s unless %s.", joinNames(out.Nodes), formatCountdown(seconds), condition)
	return out
}

// awaitsReplacement reports whether a new node is waiting to replace each of the dead members
// automatically. It returns false during an outage, which may need an operator anyway.
func (m *Manager) awaitsReplacement(v *view, dead []ring.NodeID) bool {
	if m.config.AutoReplace < 0 || v.describeOutage(dead) != "" {
		return false
	}
	for _, id := range dead {
		member, _ := v.layout.Member(id)
		// What prevents the removal, such as a risk of data loss, may prevent the replacement too.
		overdue := v.node(id).DeadFor-m.config.AutoReplace > maxReviewInterval
		if !v.hasSuccessor(member) || overdue {
			return false
		}
	}
	return true
}

// formatCountdown formats a number of seconds, rounded up to whole minutes from two minutes on.
func formatCountdown(seconds float64) string {
	if seconds < 120 {
		return fmt.Sprintf("%.0f s", max(seconds, 1))
	}
	return fmt.Sprintf("%.0f min", math.Ceil(seconds/60))
}

// formerMember returns the automatically removed member that a node is, or whose name it has taken
// over with an empty disk.
func (v *view) formerMember(n Node) (ring.Member, bool) {
	for _, removed := range v.layout.AutoRemovedMembers() {
		if removed.Region == n.Region && (removed.ID == n.ID || removed.Name == n.Name) {
			return removed.Member, true
		}
	}
	return ring.Member{}, false
}

// autoRemovedAfter returns the automatically removed members that the ring remembers after a change.
func (s *planner) autoRemovedAfter(change *resolvedChange) []ring.AutoRemoved {
	// Start from the change in progress. Nodes that it would let rejoin may have been dropped again.
	pending := cmp.Or(s.layout.TargetLayout(), s.layout)
	removed := slices.DeleteFunc(slices.Clone(s.layout.AutoRemovedMembers()), func(r ring.AutoRemoved) bool {
		return pending.WasAutoRemoved(r.ID)
	})
	removed = append(removed, pending.AutoRemovedMembers()...)
	for _, id := range change.lost {
		if m, wasStaying := change.pending[id]; wasStaying && s.automatic {
			removed = append(removed, ring.AutoRemoved{Member: m})
		}
	}

	// Forget the members that are back or replaced.
	sizeAfter := map[string]int{}
	for _, m := range change.after {
		sizeAfter[m.Region]++
		removed = slices.DeleteFunc(removed, func(r ring.AutoRemoved) bool { return r.ID == m.ID || r.Name == m.Name })
	}

	// The latest removals account for the members that each region lacks. Nodes that are still joining
	// or already leaving do not count toward its full size. An operator who changes the ring has seen
	// its size in the plan, so no vacancy remains then.
	for i, r := range slices.Backward(removed) {
		fullSize := min(sizeWithVacancies(s.layout, r.Region), sizeWithVacancies(pending, r.Region))
		removed[i].Vacant = s.automatic && sizeAfter[r.Region] < fullSize
		sizeAfter[r.Region]++
	}
	return removed
}

// sizeWithVacancies returns how many members a region would have if its vacancies were filled.
func sizeWithVacancies(l *ring.Layout, name string) int {
	region, _ := ring.FindRegion(l.Regions(), name)
	return region.Members + len(l.Vacancies(name))
}
