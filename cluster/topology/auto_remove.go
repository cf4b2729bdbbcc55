package topology

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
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

	// restartAllowance is how long a stopped node may stay away before the log warns of its removal.
	restartAllowance = 5 * time.Minute

	// noticeLifetime is how long an announcement is shown if no other one follows.
	noticeLifetime = 3 * maxReviewInterval

	// maxDeadTimeStep is the most that one call of trackDeadTimes adds. A longer gap means that this
	// process was paused, and has observed nothing.
	maxDeadTimeStep = 5 * reconcileInterval
)

// autoRemover removes members that stay dead. It does not use Node.DeadFor, which keeps growing
// during outages and while this process is paused. It is safe for concurrent use.
type autoRemover struct {
	manager *Manager
	config  *Config

	// logged is what the log has said last about the nodes of the current notice, or nil.
	logged atomic.Pointer[api.AutoRemoval]

	// mu guards the fields below. It is never held during calls to the manager.
	mu sync.Mutex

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

func newAutoRemover(m *Manager) *autoRemover {
	return &autoRemover{
		manager:    m,
		config:     &m.config,
		deadTimes:  map[ring.NodeID]time.Duration{},
		reviewedAt: time.Now(),
	}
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
func (r *autoRemover) trackDeadTimes(v *view, dead []ring.NodeID) {
	inOutage := len(dead) > 0 && v.describeOutage(dead) != ""

	r.mu.Lock()
	defer r.mu.Unlock()
	step := min(time.Since(r.trackedAt), maxDeadTimeStep)
	r.trackedAt = time.Now()
	for _, id := range r.notice.Nodes {
		if _, wasDead := r.deadTimes[id]; wasDead && !slices.Contains(dead, id) {
			r.notice = removalNotice{} // it must not be shown again if the node dies again
		}
	}
	maps.DeleteFunc(r.deadTimes, func(id ring.NodeID, _ time.Duration) bool { return !slices.Contains(dead, id) })
	for _, id := range dead {
		if _, known := r.deadTimes[id]; !known {
			r.deadTimes[id] = 0
		} else if !inOutage {
			r.deadTimes[id] += step
		}
	}
}

// deadSeconds returns for how many seconds this node has seen each dead node dead.
func (r *autoRemover) deadSeconds() map[ring.NodeID]float64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	seconds := make(map[ring.NodeID]float64, len(r.deadTimes))
	for id, absence := range r.deadTimes {
		seconds[id] = absence.Seconds()
	}
	return seconds
}

// reviewInterval scales an interval down for a short Config.AutoRemove.
func (r *autoRemover) reviewInterval(limit time.Duration) time.Duration {
	if r.config.AutoRemove < 0 {
		return limit
	}
	return min(limit, max(r.config.AutoRemove/10, time.Second))
}

// warningPeriod is the shortest time between the announcement of a removal and its start.
func (r *autoRemover) warningPeriod() time.Duration { return r.config.AutoRemove / 10 }

// remainingWarning returns how much of the warning period for these dead nodes is left. Without it,
// an overdue removal would start as soon as its obstacle is gone, while operators expect none.
func (r *autoRemover) remainingWarning(dead []ring.NodeID) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.warnedAt.IsZero() || !slices.Equal(r.notice.Nodes, dead) {
		return r.warningPeriod()
	}
	return r.warningPeriod() - time.Since(r.warnedAt)
}

// reviewIfDue starts a review in the background if it is this member's turn.
func (r *autoRemover) reviewIfDue(ctx context.Context, v *view, dead []ring.NodeID) {
	rank, isMember := v.proposerRank()
	isReviewer := isMember && rank == 0 && !r.config.OutOfService()
	inProgress := r.manager.jobRunning("review removal")

	r.mu.Lock()
	due := false
	if len(dead) == 0 || !isReviewer {
		// The first review comes one interval after a death, so that a quick restart causes none.
		r.reviewed = ""
		r.reviewedAt = time.Now()
	} else if !inProgress {
		// The number of live nodes is included so that a new node soon gets the announcement.
		summary := fmt.Sprint(dead, len(liveNodes(v)), v.layout.Revision())
		changed := summary != r.reviewed
		if changed {
			due = time.Since(r.reviewedAt) >= r.reviewInterval(minReviewInterval)
		} else {
			due = !time.Now().Before(r.nextReview)
		}
		if due {
			r.reviewed = summary
			r.reviewedAt = time.Now()
		}
	}
	r.mu.Unlock()
	if !due {
		return
	}

	r.manager.startJob("review removal", func() {
		notice, wait := r.reviewRemoval(ctx, v, dead)
		r.mu.Lock()
		r.nextReview = time.Now().Add(wait)
		r.mu.Unlock()
		if notice != nil && ctx.Err() == nil {
			r.announceRemoval(ctx, v, *notice)
		}
	})
}

// reviewRemoval removes the dead nodes if that is due and safe, and then returns no notice. Otherwise
// the notice says when they will be removed, or why not. wait is the time until the next review.
func (r *autoRemover) reviewRemoval(ctx context.Context, v *view, dead []ring.NodeID) (notice *removalNotice, wait time.Duration) {
	soon := r.reviewInterval(minReviewInterval)
	later := r.reviewInterval(maxReviewInterval)
	blocked := func(obstacle string) *removalNotice { return &removalNotice{Nodes: dead, BlockedBy: obstacle} }

	if obstacle := cmp.Or(v.describeOutage(dead), v.describeFailedDisk(dead), v.describeShrinkage(dead), r.describeWeakWrites(ctx, v, dead)); obstacle != "" {
		return blocked(obstacle), later
	}
	reports := r.manager.fetchProgressReports(ctx, slices.Concat(liveNodes(v), dead))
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
	remaining = max(remaining, r.remainingWarning(dead))
	removeAt := time.Now().Add(remaining)

	// Plan long before the removal is due, so that operators learn of an obstacle early.
	var change api.RingChange
	for _, id := range dead {
		change.Remove = append(change.Remove, string(id))
	}
	p, current, next, err := r.manager.gatherFactsAndPlan(ctx, change, true)
	if err != nil {
		return blocked(err.Error()), soon
	}
	layoutChanged := current.Revision() != v.layout.Revision() && !current.OnlyJobsChangedSince(v.layout)
	if layoutChanged || !slices.Equal(r.manager.snapshotView().awaitedDeadNodes(), dead) {
		return nil, soon // the checks above are outdated
	}
	_, replicaCounts := r.config.Buckets.ReplicaCounts(current)
	obstacle = cmp.Or(strings.Join(p.Refused, "; "), describeZoneLoss(next, replicaCounts), v.describeDiskShortage(p, reports))
	if obstacle != "" {
		return blocked(obstacle), later
	}
	if remaining > 0 {
		remaining = max(time.Until(removeAt), 0)
		return &removalNotice{Nodes: dead, RemainingS: remaining.Seconds()}, min(later, remaining+time.Second)
	}

	if err := r.manager.commitNextVersion(ctx, current, next, "dead members are removed automatically"); err != nil {
		return blocked(err.Error()), soon
	}
	r.config.Logger.Warn("removing dead members automatically, and re-replicating their data", "nodes", v.names(dead), "ring", next.Version(), "moves", p.Moves, "bytes", p.Bytes, "risk", p.Risk)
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
func (r *autoRemover) announceRemoval(ctx context.Context, v *view, notice removalNotice) {
	removalNoticeMethod.CallAll(ctx, r.config.RPC, liveNodes(v), notice)
}

// recordRemovalNotice stores an announcement, and logs its outcome unless the log has already said that.
func (r *autoRemover) recordRemovalNotice(notice removalNotice) {
	notice.Nodes = notice.Nodes[:min(len(notice.Nodes), 2*ring.MaxMembers)]
	notice.RemainingS = min(max(notice.RemainingS, 0), maxAgeSeconds)
	notice.BlockedBy = humanize.Truncate(notice.BlockedBy, maxErrorBytes)

	r.mu.Lock()
	if !slices.Equal(r.notice.Nodes, notice.Nodes) || time.Since(r.noticeAt) >= noticeLifetime {
		r.logged.Store(nil)
	}
	r.applyNotice(notice)
	r.mu.Unlock()

	removal := r.status()
	if removal == nil || r.looksLikeRestart(notice) {
		return
	}
	// A replacement can become due, or turn out to be blocked, while the notice stays the same.
	previous := r.logged.Swap(removal)
	if previous != nil && previous.BlockedBy == removal.BlockedBy && slices.Equal(previous.Nodes, removal.Nodes) {
		return
	}

	switch {
	case removal.BlockedBy == replacementIsWaiting:
		r.config.Logger.Warn("dead members will be replaced automatically by new nodes with the same names", "nodes", removal.Nodes, "setting", "--auto-replace (RONDO_AUTO_REPLACE)")
	case removal.RemainingS == nil:
		r.config.Logger.Warn("dead members will not be removed automatically", "nodes", removal.Nodes, "reason", removal.BlockedBy)
	default:
		r.config.Logger.Warn("dead members will be removed automatically unless they return", "nodes", removal.Nodes, "in", formatCountdown(*removal.RemainingS), "setting", "--auto-remove (RONDO_AUTO_REMOVE)")
	}
}

// looksLikeRestart reports whether the nodes of a notice were all stopped on purpose a short time ago,
// and their removal is still far off.
func (r *autoRemover) looksLikeRestart(notice removalNotice) bool {
	if notice.BlockedBy == "" && notice.RemainingS < restartAllowance.Seconds() {
		return false
	}
	v := r.manager.snapshotView()
	for _, id := range notice.Nodes {
		if n := v.node(id); !n.Draining || n.DeadFor >= restartAllowance {
			return false
		}
	}
	return true
}

// applyNotice makes a notice the current one. An obstacle that lasts for the warning period voids
// the warning. A shorter one does not, or a large cluster, in which some member is often slow to
// respond, might never complete that period. The caller holds mu.
func (r *autoRemover) applyNotice(notice removalNotice) {
	now := time.Now()
	if !slices.Equal(r.notice.Nodes, notice.Nodes) {
		r.warnedAt = time.Time{}
		r.blockedAt = time.Time{}
	}
	r.notice = notice
	r.noticeAt = now

	switch {
	case notice.BlockedBy == "":
		r.warnedAt = cmp.Or(r.warnedAt, now)
		r.blockedAt = time.Time{}
	case r.blockedAt.IsZero():
		r.blockedAt = now
	case now.Sub(r.blockedAt) >= r.warningPeriod():
		r.warnedAt = time.Time{}
	}
	for _, id := range notice.Responding {
		if _, isDead := r.deadTimes[id]; isDead {
			r.deadTimes[id] = 0
		}
	}
}

// AutoRemoval returns when the dead members will be removed automatically, or why they will not be.
// It returns nil if no member is dead, and for some seconds after a death, until the first review.
// It does no I/O.
func (m *Manager) AutoRemoval() *api.AutoRemoval { return m.remover.status() }

// replacementIsWaiting is the BlockedBy of dead members that need no operator.
const replacementIsWaiting = "a new node with the same name is waiting to take over"

// status implements Manager.AutoRemoval.
func (r *autoRemover) status() *api.AutoRemoval {
	r.mu.Lock()
	notice := r.notice
	age := time.Since(r.noticeAt)
	r.mu.Unlock()
	if len(notice.Nodes) == 0 || age >= noticeLifetime {
		return nil
	}
	v := r.manager.snapshotView()
	if v.layout == nil || !slices.Equal(v.awaitedDeadNodes(), notice.Nodes) {
		return nil
	}

	out := &api.AutoRemoval{Nodes: v.names(notice.Nodes), BlockedBy: notice.BlockedBy}
	if notice.BlockedBy != "" && len(notice.Responding) == 0 && r.awaitsReplacement(v, notice.Nodes) {
		// Advice on how to make the removal possible would mislead.
		out.BlockedBy = replacementIsWaiting
		out.Message = fmt.Sprintf("%s due for automatic replacement (--auto-replace, RONDO_AUTO_REPLACE): %s.", namesWithIsOrAre(out.Nodes), out.BlockedBy)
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
		condition = "they return. Writes with sloppy=true that only they hold will then be missing"
	}
	out.Message = fmt.Sprintf("%s will be removed in %s unless %s.", joinNames(out.Nodes), formatCountdown(seconds), condition)
	return out
}

// awaitsReplacement reports whether a new node is waiting to replace each of the dead members
// automatically. It returns false during an outage, which may need an operator anyway.
func (r *autoRemover) awaitsReplacement(v *view, dead []ring.NodeID) bool {
	if r.config.AutoReplace < 0 || v.describeOutage(dead) != "" {
		return false
	}
	for _, id := range dead {
		member, _ := v.layout.Member(id)
		// What prevents the removal, such as a risk of data loss, may prevent the replacement too.
		overdue := v.node(id).DeadFor-r.config.AutoReplace > maxReviewInterval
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
