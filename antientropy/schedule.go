package antientropy

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

const (
	// checkInterval is how often the scheduler checks which peers are alive.
	checkInterval = time.Second

	// exchangeSpacing is the minimum average time between two exchanges that this node initiates. It
	// stretches Config.Interval in large clusters.
	exchangeSpacing = 250 * time.Millisecond

	// minExchangeGap is the minimum time between two exchanges with the same peer, and the first
	// delay after a failure.
	minExchangeGap = time.Second

	// minTransferGap and maxTransferGap bound the backoff after a failed ring change transfer.
	minTransferGap = 200 * time.Millisecond
	maxTransferGap = 10 * time.Second

	// maxBackoffDoublings limits how often the delay after a failure doubles.
	maxBackoffDoublings = 10

	// maxExchanges is the number of concurrent exchanges per role. It is more than one so that an
	// unresponsive peer does not block exchanges with the others.
	maxExchanges = 4
)

// schedule tracks when the next exchange with each peer is due.
type schedule struct {
	wakeExchanges pacing.Signal // wakes runExchanges
	wakeTransfers pacing.Signal // wakes runTransfers

	mu          sync.Mutex
	ringVersion uint64        // the ring version for which peers was computed
	peers       []ring.NodeID // nodes that share at least one group with this node
	entries     map[peerRole]*peerSchedule
}

// peerRole identifies a peer and this node's role in exchanges with it. Each role is scheduled
// separately, because transfers for a ring change can take hours and must not delay regular repair.
type peerRole struct {
	node ring.NodeID
	role exchangeRole
}

// peerSchedule is the scheduling state of one peerRole. schedule.mu guards all fields except busy.
type peerSchedule struct {
	busy      chan struct{} // a mutex that is held during any exchange, scheduled or not
	due       time.Time     // when the next exchange should start
	lastStart time.Time     // when the last scheduled exchange started
	alive     bool          // the peer was alive at the last check
	running   bool          // a scheduled exchange is in progress
	expedited bool          // exchangeSoon was called after the last exchange started
	failures  int           // consecutive failed exchanges
	lastError string        // error of the last exchange, if operators should see it
}

// makeDueSoon makes the next exchange due as early as minExchangeGap allows.
func (p *peerSchedule) makeDueSoon() {
	if earliest := p.lastStart.Add(minExchangeGap); earliest.Before(p.due) {
		p.due = earliest
	}
}

func newSchedule() schedule {
	return schedule{
		wakeExchanges: pacing.NewSignal(),
		wakeTransfers: pacing.NewSignal(),
		entries:       make(map[peerRole]*peerSchedule),
	}
}

// wake makes both scheduler loops check for due exchanges.
func (s *schedule) wake() {
	s.wakeExchanges.Notify()
	s.wakeTransfers.Notify()
}

// coOwners returns the nodes that share at least one group with this node. The caller must not modify
// the result.
func (s *schedule) coOwners() []ring.NodeID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.peers
}

// getOrCreatePeer returns the state of a peer and role, creating it if necessary. The caller must
// hold mu.
func (s *schedule) getOrCreatePeer(peer peerRole) *peerSchedule {
	entry := s.entries[peer]
	if entry == nil {
		entry = &peerSchedule{busy: make(chan struct{}, 1)}
		s.entries[peer] = entry
	}
	return entry
}

// bringForward makes the regular exchanges with some peers due soon. It does not wake the scheduler,
// which calls it in every iteration.
func (s *schedule) bringForward(peers map[ring.NodeID]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range peers {
		s.getOrCreatePeer(peerRole{id, roleOwner}).makeDueSoon()
	}
}

// readyPeers returns the live peers with which an exchange in this role is running or due.
func (s *schedule) readyPeers(role exchangeRole) map[ring.NodeID]bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	now := time.Now()
	ready := make(map[ring.NodeID]bool)
	for peer, entry := range s.entries {
		if peer.role == role {
			ready[peer.node] = entry.alive && (entry.running || !entry.due.After(now))
		}
	}
	return ready
}

// lastTransferError returns the error of the last transfer from or to a node, or "".
func (s *schedule) lastTransferError(id ring.NodeID) string {
	s.mu.Lock()
	defer s.mu.Unlock()

	inbound := s.getOrCreatePeer(peerRole{id, rolePendingOwner})
	outbound := s.getOrCreatePeer(peerRole{id, roleFormerOwner})
	return cmp.Or(inbound.lastError, outbound.lastError)
}

// lockPeer acquires the exclusive right to exchange with a peer in one role. It blocks until the
// current exchange has ended, or ctx is canceled.
func (s *schedule) lockPeer(ctx context.Context, peer peerRole) (unlock func(), err error) {
	s.mu.Lock()
	busy := s.getOrCreatePeer(peer).busy
	s.mu.Unlock()

	select {
	case busy <- struct{}{}:
		return func() { <-busy }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// exchangeSoon schedules exchanges with the given peers, in all roles, as early as
// minExchangeGap allows. Exchanges with a dead peer start once it is alive. It does not block.
func (s *schedule) exchangeSoon(peers ...ring.NodeID) {
	s.mu.Lock()
	for _, id := range peers {
		for _, role := range allRoles {
			entry := s.getOrCreatePeer(peerRole{id, role})
			entry.expedited = true
			entry.makeDueSoon()
		}
	}
	s.mu.Unlock()

	s.wake()
}

// runExchanges periodically syncs the groups that this node owns with their other owners, until ctx
// is canceled.
func (r *Repairer) runExchanges(ctx context.Context) {
	r.runScheduler(ctx, r.schedule.wakeExchanges, func(context.Context) exchangeRole {
		if r.recovery.mayBeNeeded() {
			r.recovery.tryFinish() // groups without other owners may serve again without an exchange
		}
		r.catchUp.update()
		return roleOwner
	})
}

// runTransfers moves data to and from this node for ring changes, until ctx is canceled.
func (r *Repairer) runTransfers(ctx context.Context) {
	r.runScheduler(ctx, r.schedule.wakeTransfers, r.advanceTransfer)
}

// runScheduler starts exchanges as they become due. It calls prepare at the start of every
// iteration, and considers only exchanges in the role that prepare returns.
func (r *Repairer) runScheduler(ctx context.Context, wake pacing.Signal, prepare func(context.Context) exchangeRole) {
	var running sync.WaitGroup
	defer running.Wait()

	for ctx.Err() == nil {
		peer, groups, wait := r.claimNextExchange(prepare(ctx))
		if peer.node == "" {
			wake.Wait(ctx, wait)
			continue
		}
		running.Go(func() {
			r.runScheduledExchange(ctx, peer, groups)
			wake.Notify()
		})
	}
}

// claimNextExchange picks the most overdue peer, marks its exchange as running, and returns the
// groups to exchange (nil means all shared groups). If no exchange can start now, peer.node is
// empty and wait is the time until the next check.
func (r *Repairer) claimNextExchange(role exchangeRole) (peer peerRole, groups []ring.ReplicaGroup, wait time.Duration) {
	layout := r.config.Membership.Layout()
	if layout == nil || role == roleOwner && r.config.NoExchange {
		return peerRole{}, nil, checkInterval
	}
	r.reschedule(layout)
	groupsByPeer := r.candidateExchanges(layout, role)
	freeSlots := r.concurrencyLimit(role)
	wait = checkInterval
	if role == rolePendingOwner && len(r.transfer.moves) <= maxMovesForFastPolling {
		wait = minTransferGap
	}

	r.schedule.mu.Lock()
	defer r.schedule.mu.Unlock()

	now := time.Now()
	var earliest *peerSchedule
	for id := range groupsByPeer {
		entry := r.schedule.getOrCreatePeer(peerRole{id, role})
		switch {
		case entry.running:
			freeSlots--
		case !entry.alive:
			// reschedule makes it due when it is alive again.
		case entry.due.After(now):
			wait = min(wait, entry.due.Sub(now))
		case earliest == nil || cmp.Or(entry.due.Compare(earliest.due), cmp.Compare(id, peer.node)) < 0:
			earliest = entry
			peer = peerRole{id, role}
		}
	}
	if earliest == nil || freeSlots <= 0 {
		return peerRole{}, nil, wait
	}

	earliest.lastStart = now
	earliest.expedited = false
	earliest.running = true
	return peer, groupsByPeer[peer.node], 0
}

// candidateExchanges returns the peers with which this node has work to do in a role, and the groups
// for each of them (nil means all shared groups).
func (r *Repairer) candidateExchanges(layout *ring.Layout, role exchangeRole) map[ring.NodeID][]ring.ReplicaGroup {
	if role != roleOwner {
		return r.pendingTransfers(layout, role)
	}
	groupsByPeer := make(map[ring.NodeID][]ring.ReplicaGroup)
	for _, id := range r.schedule.coOwners() {
		groupsByPeer[id] = nil
	}
	return groupsByPeer
}

// concurrencyLimit returns how many exchanges in a role may run at the same time.
func (r *Repairer) concurrencyLimit(role exchangeRole) int {
	switch {
	case role == roleOwner && r.RecoveringPartitions() > 0:
		return 1 // parallel exchanges would fetch the same lost objects from several peers
	case role != roleOwner && r.config.Throttle.Pressure() > 0:
		return 1 // each exchange would get the guaranteed share, while this node serves client requests
	}
	return maxExchanges
}

// reschedule updates the schedule from the layout and the failure detector. Exchanges become due
// immediately after a ring change, and when a dead peer is alive again.
func (r *Repairer) reschedule(layout *ring.Layout) {
	r.schedule.mu.Lock()
	defer r.schedule.mu.Unlock()

	ringChanged := r.schedule.ringVersion != layout.Version()
	if ringChanged {
		r.schedule.ringVersion = layout.Version()
		r.schedule.peers = coOwners(layout, r.self, 0, layout.Partitions())
		r.peerSyncs.dropNonMembers(layout)
	}

	for _, member := range layout.Members() {
		for _, role := range allRoles {
			entry := r.schedule.getOrCreatePeer(peerRole{member.ID, role})
			alive := r.config.Membership.Alive(member.ID)
			if ringChanged || alive && !entry.alive {
				entry.due = time.Now()
				entry.failures = 0
				entry.lastError = ""
			}
			entry.alive = alive
		}
	}
}

// runScheduledExchange runs an exchange that claimNextExchange has picked, and schedules the next
// one.
func (r *Repairer) runScheduledExchange(ctx context.Context, peer peerRole, groups []ring.ReplicaGroup) {
	result, err := r.exchangeWithPeer(ctx, peer.node, peer.role, groups, nil)
	problem := result.firstError(err)
	if result.Different > 0 || problem != "" {
		r.config.Logger.Debug("anti-entropy exchange finished", "node", r.config.NodeName(peer.node), "error", problem,
			"different", result.Different, "sent", result.Sent, "received", result.Received)
	}

	failed := err != nil || r.recovery.needsSyncWith(peer.node)
	delay := r.exchangeInterval()
	backoff := pacing.Backoff{Initial: minExchangeGap, Max: delay}
	if peer.role != roleOwner {
		failed = problem != ""
		delay = 0 // more groups may be waiting to be transferred
		backoff = pacing.Backoff{Initial: minTransferGap, Max: maxTransferGap}
	}
	if message.IsRingMismatch(err) {
		problem = "" // resolves itself once both nodes have the same ring version
	}

	r.schedule.mu.Lock()
	defer r.schedule.mu.Unlock()

	entry := r.schedule.getOrCreatePeer(peer)
	entry.running = false
	entry.lastError = problem
	if failed {
		entry.failures++
		delay = backoff.Delay(min(entry.failures, 1+maxBackoffDoublings), 0)
	} else {
		entry.failures = 0
	}
	if entry.expedited {
		delay = min(delay, backoff.Initial)
	}
	entry.due = time.Now().Add(delay)
}

// exchangeInterval returns the time until the next regular exchange with the same peer. It grows with
// the number of peers, and has ±10 % jitter.
func (r *Repairer) exchangeInterval() time.Duration {
	interval := max(r.config.Interval, time.Duration(len(r.schedule.coOwners()))*exchangeSpacing)
	return interval - interval/10 + time.Duration(r.random(int64(interval/5)+1))
}
