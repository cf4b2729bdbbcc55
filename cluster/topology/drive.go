package topology

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// Timing of the reconcile loop.
const (
	// reconcileInterval is the time between two calls of reconcile.
	reconcileInterval = 200 * time.Millisecond

	// rankDelay is how much longer each member waits before proposing a step than the member of the
	// previous rank, so that normally only one of them proposes.
	rankDelay = 2 * time.Second

	// drainDelay is how long a node waits for others to learn a Joint version before it rejects
	// operations from older versions.
	drainDelay = 5 * time.Second

	// revertJointAfter is how long a required node may be dead before Joint reverts to Transferring.
	revertJointAfter = 3 * time.Second

	// initialUnresponsiveTimeout is how long a live node may fail to respond to polls before it is
	// treated as dead.
	initialUnresponsiveTimeout = 15 * time.Second

	logInterval     = 10 * time.Second // between two log lines about what a change waits for
	proposalTimeout = 10 * time.Second // for one proposal
)

// loopState is the state that Run keeps between calls of reconcile. Only Run's goroutine uses it.
type loopState struct {
	rand          *rand.Rand
	polledVersion uint64             // the version for which it last polled the other nodes
	polledAt      time.Time          // when that was
	dueStep       string             // the name of the step that can be taken now
	dueAt         time.Time          // when that step became possible
	retryAt       time.Time          // earliest time for the next attempt after a failure
	loggedAt      time.Time          // when logWaitReasons last logged
	stuckSince    time.Time          // since when a required node has been dead in phase Joint
	drainVersion  uint64             // the version for which the last drain job was started
	cancelDrain   context.CancelFunc // cancels that job
	transferLimit int64              // the transfer limit in effect on this node, in bytes per second

	failoverCheckedAt time.Time // when finishInterruptedFailover last checked for an interrupted failover
}

// stepFunc proposes one step of a ring change.
type stepFunc = func(context.Context) error

// Run advances ring changes step by step until ctx ends, and then waits for its goroutines. Call it
// only once.
func (m *Manager) Run(ctx context.Context) error {
	defer m.jobs.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	l := &loopState{rand: m.config.Rand, cancelDrain: func() {}}
	for ctx.Err() == nil {
		m.reconcile(ctx, l)
		m.wake.Wait(ctx, reconcileInterval)
	}
	l.cancelDrain()
	return nil
}

// startJob runs f in the background, unless a job of the same name is still running. It wakes the
// reconcile loop when f ends.
func (m *Manager) startJob(name string, f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.runningJobs[name] {
		return
	}
	m.runningJobs[name] = true
	m.jobs.Go(func() {
		defer m.Wake()
		defer func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			delete(m.runningJobs, name)
		}()
		f()
	})
}

func (m *Manager) jobRunning(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.runningJobs[name]
}

// reconcile examines the state of the cluster and starts whatever work is possible now. It does not
// block.
func (m *Manager) reconcile(ctx context.Context, state *loopState) {
	v := m.snapshotView()
	if v.layout == nil {
		return
	}
	r := m.rolesOf(v.layout)
	m.recordFirstSeen(v)
	m.applyTransferLimit(state, v.layout)
	m.votes.startIfNeeded(ctx, v)
	m.finishInterruptedFailover(ctx, state, v.layout)

	if v.layout.Version() != state.drainVersion {
		state.cancelDrain()
	}
	m.pollProgressIfDue(ctx, state, v, r)
	if v.layout.Phase() == ring.Joint {
		m.drainAndAckJointVersion(ctx, state, v, r)
		if r.allAcked(v) {
			m.allAcked.Store(max(m.allAcked.Load(), v.layout.Version()))
		}
	}

	dead := v.awaitedDeadNodes()
	m.remover.trackDeadTimes(v, dead)
	m.remover.reviewIfDue(ctx, v, dead)

	m.logWaitReasons(state, v, r)
	m.proposeNextStepIfDue(ctx, state, v, r)
}

// applyTransferLimit passes the layout's transfer limit to the data transfer when it changes.
func (m *Manager) applyTransferLimit(state *loopState, l *ring.Layout) {
	limit := l.TransferLimit()
	if l.IsForcedFailover() {
		limit = 0 // requests may fail until a forced failover is complete, so do not slow it down
	}
	if limit != state.transferLimit {
		state.transferLimit = limit
		m.config.Data.SetTransferLimit(limit)
	}
}

// pollProgressIfDue asks all participants of a change for their progress, if it is time to. The
// member of rank 0 polls on every call. The others poll rarely, in case that member cannot. When a
// version is new, all poll at once: every node must reach each node that gains data before anything
// depends on it. A node that wants to join polls the members, to learn why it has not been added.
func (m *Manager) pollProgressIfDue(ctx context.Context, state *loopState, v *view, r *changeRoles) {
	rank, isMember := v.proposerRank()
	if !isMember {
		rank = len(v.layout.Members())
	}
	version := v.layout.Version()
	interval := max(reconcileInterval/2, time.Duration(rank)*rankDelay)
	if m.reached.Load() < version {
		interval = min(interval, time.Second)
	}
	targets := r.mustAck
	if !r.isParticipant(v.self) {
		if !v.node(v.self).WantsToJoin {
			return
		}
		targets = v.liveMembers()
		interval = 5 * time.Second
	}

	sameVersion := state.polledVersion == version
	if m.jobRunning("poll") || sameVersion && time.Since(state.polledAt) < interval {
		return
	}
	state.polledVersion = version
	state.polledAt = time.Now()

	m.startJob("poll", func() {
		polled := slices.DeleteFunc(slices.Clone(targets), func(id ring.NodeID) bool {
			return !v.node(id).Alive
		})
		reports := m.fetchProgressReports(ctx, polled)
		var unreached []ring.NodeID
		for _, id := range r.receivers {
			if _, responded := reports[id]; !responded {
				unreached = append(unreached, id)
			}
		}
		if len(unreached) == 0 {
			m.reached.Store(max(m.reached.Load(), version))
		}

		m.mu.Lock()
		defer m.mu.Unlock()
		m.reports = reports
		m.unreached = v.names(unreached)
		if !sameVersion {
			clear(m.missedPolls)
		}
		m.trackMissedPolls(polled, reports)
	})
}

// trackMissedPolls records since when each polled node has failed to respond. The caller holds mu.
func (m *Manager) trackMissedPolls(polled []ring.NodeID, reports map[ring.NodeID]progressReport) {
	maps.DeleteFunc(m.missedPolls, func(id ring.NodeID, _ missedPolls) bool {
		return !slices.Contains(polled, id)
	})
	for _, id := range polled {
		if _, responded := reports[id]; responded {
			delete(m.missedPolls, id)
			continue
		}
		missed := m.missedPolls[id]
		missed.last = time.Now()
		if missed.first.IsZero() {
			missed.first = missed.last
		}
		m.missedPolls[id] = missed
	}
}

// recordFirstSeen records when this node first saw the current version and the current change.
func (m *Manager) recordFirstSeen(v *view) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.paxosAgent.MarkChosenBelow(ringRegister, v.layout.Revision()+1)
	previous := m.seen.layout
	if previous != nil && previous.Version() == v.layout.Version() {
		return
	}

	if v.layout.WasAutoRemoved(m.self) && (previous == nil || !previous.WasAutoRemoved(m.self)) {
		m.config.Logger.Warn("this node was removed from the ring automatically while it was down; it hands off its old data, and then rejoins if it has --join (RONDO_JOIN) and --auto-join (RONDO_AUTO_JOIN)", "ring", v.layout.Version())
	}

	now := time.Now()
	m.seen.layout = v.layout
	m.seen.since = now
	m.joiner.forgetRefusals()
	if previous == nil || !isSameChange(previous, v.layout) {
		m.seen.changeVersion = v.layout.Version()
		m.seen.changeBegan = now
	}
}

// drainAndAckJointVersion rejects operations from versions before the current Joint one, and
// then records that in Progress.Acked. It first waits until the other nodes know this version or
// have had time to learn it.
func (m *Manager) drainAndAckJointVersion(ctx context.Context, state *loopState, v *view, r *changeRoles) {
	version := v.layout.Version()
	if !r.isParticipant(v.self) || m.acked.Load() >= version || m.jobRunning("drain") {
		return
	}
	outdated := func(n Node) bool { return n.Alive && n.Ring < version }
	if time.Since(m.firstSeenAt(v.layout)) < drainDelay && slices.ContainsFunc(v.nodes, outdated) {
		return
	}

	drainCtx, cancel := context.WithCancel(ctx)
	state.drainVersion = version
	state.cancelDrain = cancel
	m.startJob("drain", func() {
		defer cancel()
		err := m.config.Requests.RaiseRingFloor(drainCtx, version)
		switch {
		case err == nil:
			m.acked.Store(max(m.acked.Load(), version))
		case drainCtx.Err() == nil:
			m.config.Logger.Warn("cannot drain requests from earlier ring versions; retrying", "ring", version, "error", err)
			sleep(drainCtx, time.Second)
		}
	})
}

// sleep sleeps for d or until ctx ends.
func sleep(ctx context.Context, d time.Duration) { _ = pacing.Sleep(ctx, d) }

// firstSeenAt returns when this node first saw the layout's version, or the current time if it is
// new.
func (m *Manager) firstSeenAt(l *ring.Layout) time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.seen.layout != nil && m.seen.layout.Version() == l.Version() {
		return m.seen.since
	}
	return time.Now()
}

// logWaitReasons periodically logs what the change waits for. Only the member of rank 0 does so.
func (m *Manager) logWaitReasons(state *loopState, v *view, r *changeRoles) {
	rank, isMember := v.proposerRank()
	if !isMember || rank > 0 || v.layout.Phase() == ring.Stable {
		return
	}
	if time.Since(m.firstSeenAt(v.layout)) < logInterval || time.Since(state.loggedAt) < logInterval {
		return
	}
	if reasons := r.waitReasons(v, nil); len(reasons) > 0 {
		state.loggedAt = time.Now()
		m.config.Logger.Info("ring change is waiting", "ring", v.layout.Version(), "phase", v.layout.Phase().String(), "for", reasons)
	}
}

// proposeNextStepIfDue proposes the next step if there is one and it is this member's turn.
func (m *Manager) proposeNextStepIfDue(ctx context.Context, state *loopState, v *view, r *changeRoles) {
	rank, isMember := v.proposerRank()
	if !isMember || m.jobRunning("step") {
		return
	}
	if m.votes.needsVersionBump(v.layout) || v.canRenameSelf() {
		rank = 0 // no other member has a reason to propose this step
	}
	name, step := m.nextStep(state, v, r)
	if step == nil {
		state.dueStep = ""
		return
	}

	now := time.Now()
	if name != state.dueStep {
		state.dueStep = name
		state.dueAt = now
		state.retryAt = time.Time{}
	}
	ownTurn := now.Sub(state.dueAt) >= time.Duration(rank)*rankDelay
	if !ownTurn || now.Before(state.retryAt) {
		return
	}

	jitter := time.Duration(state.rand.Int64N(int64(time.Second)))
	state.retryAt = now.Add(time.Second + jitter)
	m.startJob("step", func() {
		ctx, cancel := context.WithTimeout(ctx, proposalTimeout)
		defer cancel()
		if err := step(ctx); err != nil {
			m.config.Logger.Log(ctx, slog.LevelInfo, "ring change step failed; retrying", "step", name, "error", err)
		}
	})
}

// nextStep returns the step that can be taken now, or nil. Its name includes a version, so that
// proposeNextStepIfDue can tell a retry from a new step.
func (m *Manager) nextStep(state *loopState, v *view, r *changeRoles) (name string, step stepFunc) {
	l := v.layout

	// First complete a Paxos instance that its proposer has abandoned.
	instance, value, acceptedAt, pending := m.paxosAgent.UndecidedValue(ringRegister)
	if pending && instance == l.Revision()+1 && time.Since(acceptedAt) >= rankDelay {
		return fmt.Sprintf("learn %d", instance), func(ctx context.Context) error {
			return m.resolveUndecidedProposal(ctx, l, value)
		}
	}
	if name, step := m.votes.nextVersionBumpStep(v); step != nil {
		return name, step
	}
	if v.canRenameSelf() {
		return m.renameStep(v)
	}
	if l.Phase() == ring.Stable {
		m.resetUnresponsiveTimeout()
		return m.joiner.nextJoinStep(v)
	}

	if !r.isJointPhaseBlocked(v) {
		state.stuckSince = time.Time{}
	} else if state.stuckSince.IsZero() {
		state.stuckSince = time.Now()
	}
	if name, step := m.joiner.nextAmendmentStep(v, r); step != nil {
		return name, step
	}
	if r.canAdvance(v) {
		return fmt.Sprintf("advance %d", l.Version()), func(ctx context.Context) error {
			return m.proposeNextPhase(ctx, l)
		}
	}
	if !state.stuckSince.IsZero() && time.Since(state.stuckSince) >= revertJointAfter {
		return fmt.Sprintf("revert %d", l.Version()), func(ctx context.Context) error {
			return m.revertToTransferring(ctx, l)
		}
	}
	return "", nil
}

// revertToTransferring leaves phase Joint, so that no operation depends on the new owners until all
// participants are back.
func (m *Manager) revertToTransferring(ctx context.Context, l *ring.Layout) error {
	if err := m.proposeStep(ctx, l, l.BumpVersion, "a participant of the ring change is down; reverting to phase transferring"); err != nil {
		return err
	}

	// Other members may reach the node that this one cannot, and advance to Joint again. Wait twice as
	// long next time, so that the ring does not flap.
	m.mu.Lock()
	defer m.mu.Unlock()
	m.unresponsiveTimeout = min(2*m.unresponsiveTimeout, time.Hour)
	return nil
}

// resetUnresponsiveTimeout undoes the backoff of revertToTransferring.
func (m *Manager) resetUnresponsiveTimeout() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.unresponsiveTimeout = initialUnresponsiveTimeout
}

// resolveUndecidedProposal finds out the outcome of the revision after l, by proposing the value
// that this member has accepted for it.
func (m *Manager) resolveUndecidedProposal(ctx context.Context, l *ring.Layout, value []byte) error {
	next, err := m.decodeLayout(value, l)
	if err != nil {
		m.safetyViolations.Add(1)
		return fmt.Errorf("decode the accepted ring: %w", err)
	}
	_, _, err = m.runPaxos(ctx, l, next, "completed an interrupted proposal")
	return err
}

// proposeStep has the members agree on the layout that successor returns, and logs the reason.
func (m *Manager) proposeStep(ctx context.Context, l *ring.Layout, successor func() (*ring.Layout, error), reason string) error {
	next, err := successor()
	if err != nil {
		return err
	}
	if err := m.commitNextVersion(ctx, l, next, reason); err != nil {
		return err
	}
	m.config.Logger.Info(reason, "ring", next.Version(), "phase", next.Phase().String())
	return nil
}

// proposeNextPhase proposes the next phase of the change in progress.
func (m *Manager) proposeNextPhase(ctx context.Context, l *ring.Layout) error {
	if l.Phase() == ring.Transferring {
		return m.proposeStep(ctx, l, l.AdvancePhase, "data transfer complete")
	}

	// Read the statistics now, because the next version resets them.
	m.mu.Lock()
	began := m.seen.changeBegan
	var bytes int64
	for _, rep := range m.reports {
		bytes += rep.TransferStatus.Bytes
	}
	m.mu.Unlock()

	if err := m.proposeStep(ctx, l, l.AdvancePhase, "all nodes use the new owners"); err != nil {
		return err
	}
	m.config.Logger.Info("ring change complete", "change", describeLayout(l), "took", time.Since(began).Round(time.Millisecond), "bytes", bytes)
	return nil
}
