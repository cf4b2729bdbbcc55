package quorum

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/deadline"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
)

// This file decides which owner leads the registers of a replica group. That affects only
// availability and latency: ballots keep a register correct even if several owners lead at once.
//
// There is no election. Every node follows the leader of the highest ballot that it knows, or the
// first healthy owner if it knows none. A node that cannot use the leader asks another owner to
// take over.

const (
	// slowLeaderDelay is how long a leader may take to respond before it is probed. It is also how
	// long it may take to respond to the probe if another owner responds much faster.
	slowLeaderDelay = 200 * time.Millisecond

	probeTimeout  = 2 * time.Second
	probeInterval = time.Second // between two probes of one node

	// suspectDuration is how long a node that has failed a probe is not used as a leader.
	suspectDuration = 10 * time.Second

	// maxLeaderAttempts bounds how many owners one write asks while the leader keeps changing.
	maxLeaderAttempts = 24
)

// routeToLeader sends a linearizable write to the leader. If the leader fails or declines, it asks
// other owners to take over.
func (l *Linearizable) routeToLeader(ctx context.Context, p *writePlan) (WriteResult, *request.Error) {
	t := p.target
	f := forwarding{c: l.c, plan: *p, idempotent: p.options.register.barrier || p.options.ID != register.ID{}}
	if p.options.register.waitUntil.IsZero() {
		f.plan.options.register.waitUntil = WaitLimit(ctx, deadline.ToLocal(p.options.StartBy, l.c.config.Now))
	}
	defer func() {
		if f.ownLease != nil {
			f.ownLease.End()
		}
	}()

	var known register.Promise // the leader that this node knows
	var failed tally.Set       // owners that cannot coordinate this write
	var declined tally.Set     // owners that deny being the leader, since known last changed

	for range maxLeaderAttempts {
		if latest := l.knownLeader(t); latest != known {
			known = latest
			declined = 0
		}
		candidate := l.leaderIndex(t)
		worstAllowedRole := rolePreferred
		if candidate < 0 || (failed | declined).Has(candidate) {
			candidate = l.chooseSuccessor(t, p.options.replicaUse(t.key, &p.value), failed)
			worstAllowedRole = roleLastResort
		}
		if candidate < 0 || ctx.Err() != nil {
			break
		}

		askedAt := time.Now()
		response := f.askToLead(ctx, candidate, worstAllowedRole, known.Ballot)
		if response.proposal != nil {
			isChosen, e := f.voteOnProposal(ctx, &response, time.Since(askedAt))
			if e != nil {
				return WriteResult{}, e
			}
			if !isChosen {
				continue
			}
		}
		switch {
		case f.hasLostItsPlace(ctx, &response):
			f.lastErr = response.failure
		case response.isFinal():
			return response.result, response.failure
		case response.failure.Code == api.CodeOverloaded: // a second leader would only add to the load
			return WriteResult{}, f.finalError(ctx)
		case response.kind != forwardDeclined:
			failed |= 1 << candidate
		case worstAllowedRole == rolePreferred:
			declined |= 1 << candidate
		case l.knownLeader(t) == known: // it declined to take over, and named no newer leader
			failed |= 1 << candidate
		}
	}

	e := f.finalError(ctx)
	mayRetry := e.Outcome == api.NotApplied && ctx.Err() == nil
	if mayRetry && l.c.hasRingAfter(t.layout.Version()) {
		// The owners that were asked may have given up the key meanwhile.
		e.Retry = request.RetryWithNewRing
		e.NewerRing = t.layout.Version() + 1 // any newer version will do
	}
	return WriteResult{}, e
}

// hasLostItsPlace reports whether the leader has dropped a write that still wants to wait, because a stall has
// let its lease expire. A transaction instead starts a new attempt.
func (f *forwarding) hasLostItsPlace(ctx context.Context, response *forwardResponse) bool {
	wasDropped := response.isFinal() && isKeyBusy(response.failure) && response.failure.Outcome == api.NotApplied
	return wasDropped && f.ownLease != nil && ctx.Err() == nil && time.Now().Before(f.plan.options.register.waitUntil)
}

// askToLead asks the owner with the given index, which may be this node, to coordinate the write.
func (f *forwarding) askToLead(ctx context.Context, index int, worstAllowedRole coordinatorRole, deposedBallot register.Ballot) forwardResponse {
	c := f.c
	t := f.plan.target
	owner := t.replicas[index]
	options := &f.plan.options
	if options.register.lease == nil && index != t.self {
		f.ownLease = c.linearizable.newLease(randomLeaseID())
		options.register.lease = f.ownLease
	}
	if options.register.lease != nil {
		options.register.leaseID = options.register.lease.id
		if !options.register.lease.beginRequest(owner) {
			return f.recordResponse(newForwardResponse(WriteResult{}, request.ContentionError(t.key)))
		}
	}

	if index == t.self {
		if options.register.lease != nil {
			defer options.register.lease.recordResponse(owner)
		}
		local := f.plan
		local.role = worstAllowedRole
		local.deposedBallot = deposedBallot
		return f.recordResponse(newForwardResponse(c.coordinate(ctx, &local)))
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	lease := options.register.lease
	mayFailOver := f.idempotent
	sentAt := time.Now()
	slow := time.AfterFunc(slowLeaderDelay, func() {
		go c.linearizable.probeLeader(t, index)
		if mayFailOver && c.linearizable.awaitSilence(ctx, lease, owner, sentAt) {
			cancel(context.DeadlineExceeded)
		}
	})
	defer slow.Stop()

	response, responded := f.send(ctx, owner, worstAllowedRole, deposedBallot)
	if responded {
		lease.recordResponse(owner)
	} else if f.unknownErr != nil && slow.Stop() {
		// If all clients give up before slowLeaderDelay, a silent leader must still be found.
		go c.linearizable.probeLeader(t, index)
	}
	c.linearizable.ballots.observePromise(t.replicaGroup(), response.leader)
	return response
}

// awaitSilence returns true once another owner should get the remaining time of a write, and false if ctx
// ends first. Time that the write spends in the queue of its key does not count against the leader, which
// needs a renewal of the lease to report that.
func (l *Linearizable) awaitSilence(ctx context.Context, lease *Lease, leader ring.NodeID, sentAt time.Time) bool {
	deadline, _ := ctx.Deadline()
	limit := max(deadline.Sub(sentAt)/2, leaseDuration)
	for pacing.Sleep(ctx, slowLeaderDelay/4) == nil {
		silence := min(time.Since(sentAt), time.Since(lease.lastSeenQueued(leader)))
		if silence >= limit || l.suspects.wasAddedAfter(leader, sentAt) {
			return true
		}
	}
	return false
}

// checkCanLead returns an error if this node cannot lead, because its own replica would not count:
// it may have lost data or promises, or its disk fails its probes.
func (l *Linearizable) checkCanLead(t *target) error {
	if err := l.c.store.CheckRecovered(t.replicaGroup()); err != nil {
		return err
	}
	if l.c.betterDisksFormQuorum(t) {
		return errDiskSuspect
	}
	return l.c.replica.CheckCanVote(t.layout)
}

// knownLeader returns the highest promise that this node knows for the key's replica group under
// the target's ring. It is zero if there is none.
func (l *Linearizable) knownLeader(t *target) register.Promise {
	promise := l.ballots.highestPromise(t.replicaGroup())
	if promise.Ballot.RingVersion() < t.layout.Version() {
		return register.Promise{}
	}
	return promise
}

// leaderIndex returns the index of the owner that should lead, or -1 if that owner is not healthy
// and another must take over.
func (l *Linearizable) leaderIndex(t *target) int {
	now := time.Now()
	isHealthy := func(id ring.NodeID) bool {
		counts := t.countedOwners().Has(slices.Index(t.replicas, id))
		return counts && l.isLeaderCandidate(t, id, now, replica.ForWrite) && !l.isSuspect(t, id, now)
	}
	known := slices.Index(t.owners(), l.knownLeader(t).Leader)
	switch {
	case known < 0:
		return slices.IndexFunc(t.owners(), isHealthy)
	case isHealthy(t.replicas[known]):
		return known
	}
	return -1
}

// isSuspect reports whether an owner should lead only if no other can.
func (l *Linearizable) isSuspect(t *target, id ring.NodeID, now time.Time) bool {
	if l.suspects.has(id, now) {
		return true
	}
	// If no link works, the fault is probably this node's, and it must not depose a leader that serves others.
	hasWorkingLink := func(other ring.NodeID) bool {
		return other != l.c.self && !l.c.config.LosesLargePackets(other) && l.c.checkReachable(other, now) == nil
	}
	return l.c.config.LosesLargePackets(id) && slices.ContainsFunc(t.owners(), hasWorkingLink)
}

// isLeaderCandidate reports whether an owner is able to lead a write, as far as this node knows.
func (l *Linearizable) isLeaderCandidate(t *target, id ring.NodeID, now time.Time, use replica.Use) bool {
	if id == l.c.self && l.checkCanLead(t) != nil {
		return false
	}
	return l.c.checkUsable(t, id, now, use) == nil
}

// chooseSuccessor returns the index of the owner that should take over, or -1 if there is none.
//
// Other owners come before this node. If only the link between this node and the leader is broken,
// a third owner reaches both, whereas these two would depose each other forever.
func (l *Linearizable) chooseSuccessor(t *target, use replica.Use, failed tally.Set) int {
	// In order of preference.
	const (
		currentLeader = iota // for example, one whose disk is full can still lead a delete
		otherOwner
		thisNode
		suspect
	)
	now := time.Now()
	best := -1
	bestRank := 0
	for i := range (t.countedOwners() &^ failed).All() {
		id := t.replicas[i]
		if !l.isLeaderCandidate(t, id, now, use) {
			continue
		}
		rank := otherOwner
		switch {
		case l.isSuspect(t, id, now):
			rank = suspect
		case id == l.knownLeader(t).Leader:
			rank = currentLeader
		case id == l.c.self:
			rank = thisNode
		}
		if best < 0 || rank < bestRank {
			best = i
			bestRank = rank
		}
	}
	return best
}

// probeLeader is called when a leader is slow or fails to respond to a write. It reads the key's digest from
// the leader and from other owners, and marks the leader as a suspect if it is much slower than
// they are. The write alone does not show that: it may be queued behind others for a hot key, or
// this node may be slow.
func (l *Linearizable) probeLeader(t *target, leader int) {
	if !l.c.tasks.tryAdd() {
		return
	}
	defer l.c.tasks.done()
	leaderID := t.replicas[leader]
	start := time.Now()
	if !l.suspects.tryBeginProbe(leaderID, start) {
		return
	}

	replies := make(chan readReply, t.ownerCount)
	// Owners in other regions are nearer or farther, which says nothing about the leader's health.
	for i := range t.replicasInRegion(t.countedOwners(), t.layout.RegionOf(leaderID)).All() {
		if i == t.self {
			continue
		}
		err := l.c.sendRead(t, i, message.ReadMode{DigestOnly: true, Limit: message.SmallObject}, start, start.Add(probeTimeout), replies)
		if err != nil && i == leader {
			return // its circuit breaker already keeps requests away from it
		}
	}

	var tooSlow <-chan time.Time // set by the first response of another owner
	for {
		select {
		case reply := <-replies:
			if int(reply.index) == leader {
				return
			}
			if reply.err == nil && tooSlow == nil {
				tooSlow = time.After(max(slowLeaderDelay, 4*reply.took) - time.Since(start))
			}
		case <-tooSlow:
			l.suspects.add(leaderID, time.Now())
			member, _ := t.layout.Member(leaderID)
			l.c.config.Logger.Warn("a leader of linearizable keys is slow or unreachable; asking other replicas to take over", "node", member.Name)
			return
		}
	}
}

// suspectedNodes holds the nodes that have recently failed a probe, or failed as distributors. The zero
// value is ready to use. It is safe for concurrent use.
type suspectedNodes struct {
	mu       sync.RWMutex
	until    map[ring.NodeID]time.Time // when the suspicion ends
	probedAt map[ring.NodeID]time.Time // when the last probe began
}

func (s *suspectedNodes) has(id ring.NodeID, now time.Time) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return now.Before(s.until[id])
}

// wasAddedAfter is false for a node that was already a suspect, and was asked for lack of any other.
func (s *suspectedNodes) wasAddedAfter(id ring.NodeID, at time.Time) bool {
	return s.has(id, at.Add(suspectDuration))
}

// add marks a node as a suspect.
func (s *suspectedNodes) add(id ring.NodeID, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.until == nil {
		s.until = map[ring.NodeID]time.Time{}
	}
	s.until[id] = now.Add(suspectDuration)
}

// tryBeginProbe reports whether a node is due for a probe, and if so records that one begins.
func (s *suspectedNodes) tryBeginProbe(id ring.NodeID, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.probedAt == nil {
		s.probedAt = map[ring.NodeID]time.Time{}
	}
	if now.Before(s.until[id]) || now.Before(s.probedAt[id].Add(probeInterval)) {
		return false
	}
	s.probedAt[id] = now
	return true
}
