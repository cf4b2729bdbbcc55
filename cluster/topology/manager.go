package topology

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/paxos"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// Manager plans and drives ring changes on one node. Call New, then Run. All other methods may be
// called at any time after New, concurrently.
type Manager struct {
	config     Config
	self       ring.NodeID
	paxosAgent *paxos.Agent   // this node's acceptor and proposers
	history    layoutHistory  // the layouts that the acceptor has seen
	proposing  chan struct{}  // a mutex, held during a proposal
	wake       pacing.Signal  // wakes Run
	jobs       sync.WaitGroup // the goroutines of startJob

	safetyViolations atomic.Uint64 // see SafetyViolations
	allAcked         atomic.Uint64 // the newest Joint version that all nodes have acknowledged
	acked            atomic.Uint64 // this node's Progress.Acked
	reached          atomic.Uint64 // this node's Progress.Reached

	// Each of these parts has its own lock, which comes after mu in the lock order.
	votes   *voteRecovery
	joiner  *autoJoiner
	remover *autoRemover

	// mu guards the fields below. It is never held during network calls.
	mu                  sync.Mutex
	roles               *changeRoles                   // cached result of rolesOf
	reports             map[ring.NodeID]progressReport // responses to the last poll
	unreached           []string                       // names of the nodes that gain data and missed the last poll
	missedPolls         map[ring.NodeID]missedPolls    // participants that do not respond to polls
	unresponsiveTimeout time.Duration                  // how long a node may miss polls before it counts as unresponsive
	runningJobs         map[string]bool                // names of the running jobs
	seen                observedRing
}

// missedPolls is a series of consecutive polls that a node did not respond to.
type missedPolls struct {
	first time.Time
	last  time.Time
}

// observedRing records when this node saw the current ring version and the current change.
type observedRing struct {
	layout        *ring.Layout // the newest version that Run has seen
	since         time.Time    // when that version was first seen
	changeVersion uint64       // the first version of the change in progress that this node saw
	changeBegan   time.Time    // when that was

	expectedBytes map[ring.NodeID]int64 // cached estimate of the bytes that each node will receive
	estimatedFor  uint64                // the change for which that estimate was made, by its first version
}

// isCurrent reports whether Run has seen the layout's version, and no later one.
func (s *observedRing) isCurrent(l *ring.Layout) bool {
	return s.layout != nil && s.layout.Version() == l.Version()
}

// firstVersionOfChange returns the first version of the layout's change that this node saw.
func (s *observedRing) firstVersionOfChange(l *ring.Layout) uint64 {
	if !s.isCurrent(l) {
		return l.Version()
	}
	return s.changeVersion
}

// New returns a Manager without starting anything. It fails if the Config is incomplete, or if its
// records cannot be read or written.
func New(config Config) (*Manager, error) {
	if err := config.validate(); err != nil {
		return nil, fmt.Errorf("create topology manager: %w", err)
	}
	m := &Manager{
		config:              config,
		self:                config.Membership.Self(),
		proposing:           make(chan struct{}, 1),
		wake:                pacing.NewSignal(),
		runningJobs:         map[string]bool{},
		missedPolls:         map[ring.NodeID]missedPolls{},
		unresponsiveTimeout: initialUnresponsiveTimeout,
	}
	m.joiner = newAutoJoiner(m)
	m.remover = newAutoRemover(m)

	var err error
	m.paxosAgent, err = m.newPaxosAgent()
	if err != nil {
		return nil, fmt.Errorf("create topology manager: %w", err)
	}
	m.votes, err = loadVoteRecovery(m)
	if err != nil {
		return nil, fmt.Errorf("create topology manager: %w", err)
	}
	m.registerHandlers(config.RPC)
	return m, nil
}

// Wake makes Run check the cluster at once. It does not block.
func (m *Manager) Wake() { m.wake.Notify() }

// AllAckedJointVersion reports whether every joining node, and every member that is not lost, has
// acknowledged the joint version.
func (m *Manager) AllAckedJointVersion(version uint64) bool {
	return m.allAcked.Load() >= version && version > 0
}

// SafetyViolations counts events that must never happen: two different rings with one version, and
// an invalid ring being chosen.
func (m *Manager) SafetyViolations() uint64 { return m.safetyViolations.Load() }

// snapshotView returns the cluster as this node sees it now.
func (m *Manager) snapshotView() *view {
	v := newView(m.self, m.config.Membership.Layout(), m.config.Membership.Nodes(), m.ownProgress())
	v.hasRingConflict = m.config.HasRingConflict != nil && m.config.HasRingConflict()
	m.mu.Lock()
	defer m.mu.Unlock()
	v.applyReports(m.reports)
	for id, missed := range m.missedPolls {
		if i, ok := v.nodeIndex(id); ok && missed.last.Sub(missed.first) >= m.unresponsiveTimeout {
			v.nodes[i].Unresponsive = true
		}
	}
	return v
}

func (m *Manager) ownProgress() Progress {
	return Progress{
		Acked:   m.acked.Load(),
		Synced:  m.config.Data.Synced(),
		Reached: m.reached.Load(),
		Retired: m.config.Data.Retired(),
	}
}

// rolesOf returns the roles of all nodes in the layout's change.
func (m *Manager) rolesOf(l *ring.Layout) *changeRoles {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.roles == nil || m.roles.layout.Version() != l.Version() {
		m.roles = newRoles(l)
	}
	return m.roles
}

// requireView returns the view, or an error if this node has no ring.
func (m *Manager) requireView() (*view, error) {
	v := m.snapshotView()
	if v.layout == nil {
		return nil, newError(Conflict, "this node has no ring yet")
	}
	return v, nil
}

// requireChangeableView returns the view if the ring can be changed now: no change is in progress,
// or the current one is blocked by a dead node and can be replaced.
func (m *Manager) requireChangeableView(ctx context.Context) (*view, error) {
	v, err := m.requireView()
	if err != nil {
		return nil, err
	}
	if m.config.OutOfService() {
		return nil, errOutOfService()
	}
	r := m.rolesOf(v.layout)
	if v.layout.Phase() != ring.Stable && len(r.deadNodes(v)) == 0 {
		v.applyReports(m.fetchProgressReports(ctx, liveNodes(v)))
		details := append([]string{describeLayout(v.layout)}, r.waitReasons(v, nil)...)
		return nil, newError(Conflict, "another change is in progress, in phase %s: %s. Follow it with GET /v1/cluster/ring (rondo ring status --watch), or cancel it with DELETE /v1/cluster/ring/change (rondo ring cancel)", v.layout.Phase(), strings.Join(details, "; "))
	}
	return v, nil
}

// PlanChange returns what a change would do. Errors are of type *Error.
func (m *Manager) PlanChange(ctx context.Context, c api.RingChange) (*api.RingPlan, error) {
	if c.Rebuild {
		p, _, err := m.planRebuild(ctx, c)
		return p, err
	}
	if c.Force {
		p, _, err := m.planFailover(ctx, c)
		return p, err
	}
	p, current, _, err := m.gatherFactsAndPlan(ctx, c, false)
	if err != nil {
		return nil, err
	}
	// StartChange does not refuse for this reason. It tries anyway, as voters may just have come back.
	m.refuseWithoutMajority(p, current)
	return p, nil
}

// refuseWithoutMajority makes a missing majority the first refusal of a plan.
func (m *Manager) refuseWithoutMajority(p *api.RingPlan, current *ring.Layout) {
	if reason := m.snapshotView().noMajorityReason(current); reason != "" {
		others := slices.DeleteFunc(p.Refused, func(other string) bool { return other == reason })
		p.Refused = slices.Insert(others, 0, reason)
	}
}

// gatherFactsAndPlan gathers facts from the other nodes, and returns the plan of a change, the
// layout that it is based on, and the layout with which it would begin. automatic is set if no
// operator asked for it.
func (m *Manager) gatherFactsAndPlan(ctx context.Context, c api.RingChange, automatic bool) (p *api.RingPlan, current, next *ring.Layout, err error) {
	v, err := m.requireChangeableView(ctx)
	if err != nil {
		return nil, nil, nil, err
	}

	// Plan once with local knowledge, to reject an invalid change and to find out which nodes to ask.
	s := &planner{view: v, automatic: automatic}
	s.maxReplicaCount, s.usedReplicaCounts = m.config.Buckets.ReplicaCounts(v.layout)
	s.usesTransactions = m.config.Buckets.UsesTransactions()
	s.buckets = m.config.Buckets.All()
	_, next, err = s.planChange(c)
	if err != nil {
		return nil, nil, nil, err
	}

	var toProbe []ring.NodeID
	for _, n := range next.AllMembers() {
		if next.WillBeMember(n.ID) || !v.node(n.ID).Alive {
			toProbe = append(toProbe, n.ID)
		}
	}
	var probing sync.WaitGroup
	probing.Go(func() { s.probeReports = m.fetchProgressReports(ctx, toProbe) })
	s.recovering = m.fetchRecoveringGroups(ctx, v)
	probing.Wait()
	s.sizes = m.fetchGroupSizes(ctx, v) // last, because it is expensive for the members
	if addsPrimaryRegion(next) {
		s.crossRegionBuckets = m.crossRegionBuckets(ctx)
	}

	p, next, err = s.planChange(c)
	return p, v.layout, next, err
}

// StartChange begins a change, and returns its plan and first version. Errors are of type *Error.
func (m *Manager) StartChange(ctx context.Context, c api.RingChange) (*api.RingPlan, uint64, error) {
	if c.Rebuild {
		return m.startRebuild(ctx, c)
	}
	if c.Force {
		return m.forceFailover(ctx, c)
	}
	return m.beginChange(ctx, c, false)
}

// beginChange implements StartChange, except for forced failovers. automatic is set if no operator
// asked for it.
func (m *Manager) beginChange(ctx context.Context, c api.RingChange, automatic bool) (*api.RingPlan, uint64, error) {
	p, current, next, err := m.gatherFactsAndPlan(ctx, c, automatic)
	if err != nil {
		return nil, 0, err
	}
	if len(p.Refused) > 0 {
		m.refuseWithoutMajority(p, current)
		return nil, 0, planRefusedError(p)
	}
	if err := m.commitNextVersion(ctx, current, next, "ring change started"); err != nil {
		return nil, 0, err
	}
	m.config.Logger.Info("ring change started", "ring", next.Version(), "change", describeLayout(next), "moves", p.Moves, "bytes", p.Bytes)
	return p, next.Version(), nil
}

func planRefusedError(p *api.RingPlan) *Error {
	return &Error{Code: Conflict, Detail: "ring change refused: " + strings.Join(p.Refused, "; "), Plan: p}
}

// CancelChange undoes the change in progress, and returns the version of the ring that does so.
// Errors are of type *Error.
func (m *Manager) CancelChange(ctx context.Context) (uint64, error) {
	v, err := m.requireView()
	if err != nil {
		return 0, err
	}
	original := v.layout
	if original.Phase() == ring.Stable {
		for _, n := range v.nodes {
			if n.Alive && n.Ring > original.Version() {
				return 0, newError(Conflict, "this node has ring %d, but %s already has ring %d: try again in a moment", original.Version(), v.name(n.ID), n.Ring)
			}
		}
		return 0, newError(Conflict, "no ring change is in progress: ring %d is stable", original.Version())
	}

	l := original
	for {
		next, err := l.CancelChange()
		if err != nil {
			return 0, newError(Conflict, "the change cannot be cancelled").withCause(err)
		}
		err = m.commitNextVersion(ctx, l, next, "ring change cancelled")

		newest := m.config.Membership.Layout()
		superseded := newest.Version() > l.Version()
		oldOwnersRemain := newest.Phase() == ring.Stable && newest.MinVersion() == original.MinVersion()
		switch {
		case err == nil || superseded && oldOwnersRemain: // cancelled, perhaps by another node
			version := max(next.Version(), newest.Version())
			m.config.Logger.Info("ring change cancelled", "ring", version, "change", describeLayout(l))
			return version, nil
		case !superseded:
			return 0, err
		case !isSameChange(original, newest):
			return 0, newError(Conflict, "the change finished before it could be cancelled: now it is %s", describeLayout(newest))
		}
		l = newest // the change has advanced by a step: cancel that one
	}
}

// isSameChange reports whether two layouts are steps of one change: from the same owners to the same
// new owners.
func isSameChange(a, b *ring.Layout) bool {
	if a.Phase() == ring.Stable || b.Phase() == ring.Stable {
		return false
	}
	sameOrigin := a.MinVersion() == b.MinVersion() && slices.Equal(a.Members(), b.Members())
	return sameOrigin && slices.Equal(a.LostMembers(), b.LostMembers()) && slices.Equal(a.TargetLayout().Members(), b.TargetLayout().Members())
}

// newPaxosAgent creates the Paxos agent of this node.
func (m *Manager) newPaxosAgent() (*paxos.Agent, error) {
	c := m.config
	return paxos.New(paxos.Config{
		Self:   string(m.self),
		Peers:  paxosPeers{m.config.RPC},
		Store:  c.Meta,
		Admit:  m.checkProposalBasis,
		Logger: c.Logger,
		// A Rand is not safe for concurrent use, so the agent gets its own.
		Rand: rand.New(rand.NewPCG(c.Rand.Uint64(), c.Rand.Uint64())),
	})
}
