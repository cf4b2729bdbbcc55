package quorum

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
)

// A leader cannot see whether anybody still wants a request that another node has sent it. So a request
// keeps its place in a queue, and a transaction its locks, only while that node renews a lease (Gray and
// Cheriton, "Leases", 1989). Most requests end before their first renewal. Leases do not affect safety.

const (
	// leaseDuration is how long a lease lasts after the request, or its last renewal, has arrived.
	leaseDuration = time.Second

	// leaseRenewalInterval is the time between two renewals, which take one message for each leader.
	leaseRenewalInterval = 200 * time.Millisecond

	// leaseRetention is how long a leader remembers a lease that it hears nothing about.
	leaseRetention = 5 * time.Second
)

// leaseID identifies a lease in the cluster. 0 means none.
type leaseID uint64

func randomLeaseID() leaseID { return leaseID(rand.Uint64() | 1) }

// leaseOfAttempt derives the lease from the attempt, so that a stored lock need not name it.
func leaseOfAttempt(id register.TxnID) leaseID {
	return leaseID(xxhash.Sum64String(id.Slot)+2*id.Revision) | 1
}

// Lease tells the leaders of one request, or of one attempt of a transaction, that it is still wanted. It is
// safe for concurrent use.
type Lease struct {
	owner *Linearizable
	id    leaseID

	// The other fields are guarded by heldLeases.mu.
	leaders []*leaderOfLease
	isDue   bool // it existed at the last renewal, so it is part of the next one
	ended   bool
}

// leaderOfLease is a node that has been sent requests under a lease.
type leaderOfLease struct {
	node       ring.NodeID
	unanswered int       // requests that may still be in its queues
	queuedAt   time.Time // when it last reported that one of them is
}

// heldLeases holds the leases that this node renews.
type heldLeases struct {
	mu          sync.Mutex
	byID        map[leaseID]*Lease
	isScheduled bool // a timer will call renewLeases
}

func (l *Linearizable) newLease(id leaseID) *Lease { return &Lease{owner: l, id: id} }

// leader returns the state for a node, and creates it if necessary. The caller must hold heldLeases.mu.
func (l *Lease) leader(node ring.NodeID) *leaderOfLease {
	for _, leader := range l.leaders {
		if leader.node == node {
			return leader
		}
	}
	leader := &leaderOfLease{node: node}
	l.leaders = append(l.leaders, leader)
	return leader
}

// beginRequest must precede each request to a leader. It returns false if the lease has ended.
func (l *Lease) beginRequest(to ring.NodeID) bool {
	held := &l.owner.heldLeases
	held.mu.Lock()
	defer held.mu.Unlock()
	if l.ended {
		return false
	}
	l.leader(to).unanswered++
	held.byID[l.id] = l
	if !held.isScheduled {
		held.isScheduled = true
		time.AfterFunc(leaseRenewalInterval, l.owner.renewLeases)
	}
	return true
}

func (l *Lease) recordResponse(from ring.NodeID) {
	l.owner.heldLeases.mu.Lock()
	defer l.owner.heldLeases.mu.Unlock()
	l.leader(from).unanswered--
}

// lastSeenQueued returns when a leader last reported that a request is waiting, or the zero time.
func (l *Lease) lastSeenQueued(on ring.NodeID) time.Time {
	l.owner.heldLeases.mu.Lock()
	defer l.owner.heldLeases.mu.Unlock()
	return l.leader(on).queuedAt
}

// End stops the renewals, and withdraws the requests that are still waiting. These and all later ones
// fail with api.CodeContention. End does not block, and may be called repeatedly.
func (l *Lease) End() {
	held := &l.owner.heldLeases
	held.mu.Lock()
	defer held.mu.Unlock()
	if l.ended {
		return
	}
	l.ended = true
	delete(held.byID, l.id)
	for _, leader := range l.leaders {
		if leader.unanswered > 0 {
			l.owner.sendLeaseUpdate(leader.node, leaseUpdate{ended: []leaseID{l.id}})
		}
	}
}

// renewLeases renews the leases that are due, and schedules itself again while there are any.
func (l *Linearizable) renewLeases() {
	held := &l.heldLeases
	held.mu.Lock()
	defer held.mu.Unlock()
	held.isScheduled = len(held.byID) > 0 && !l.c.tasks.closed.Load()
	if !held.isScheduled {
		return
	}
	time.AfterFunc(leaseRenewalInterval, l.renewLeases)

	byLeader := map[ring.NodeID][]leaseID{}
	for id, lease := range held.byID {
		if !lease.isDue {
			lease.isDue = true
			continue
		}
		for _, leader := range lease.leaders {
			byLeader[leader.node] = append(byLeader[leader.node], id)
		}
	}
	for node, ids := range byLeader {
		l.sendLeaseUpdate(node, leaseUpdate{renewed: ids})
	}
}

// sendLeaseUpdate sends an update in the background. If it is lost, the leases merely expire.
func (l *Linearizable) sendLeaseUpdate(to ring.NodeID, update leaseUpdate) {
	if !l.c.tasks.tryAdd() {
		return
	}
	defer l.c.tasks.done()
	l.c.tasks.run(func() {
		status, err := l.callLeaseUpdate(to, update)
		if err != nil {
			l.c.config.Logger.Debug("cannot update the leases of requests", "node", to, "error", err)
			return
		}
		for _, revoked := range l.heldLeases.recordStatus(to, status) {
			revoked.End() // its other locks would only delay those who can still commit
		}
	})
}

// callLeaseUpdate bypasses the circuit breaker and the limit on calls in flight: a response says nothing
// about the node's disk, and the requests that fill the limit depend on it.
func (l *Linearizable) callLeaseUpdate(to ring.NodeID, update leaseUpdate) (leaseStatus, error) {
	if to == l.c.self {
		return l.grantedLeases.apply(update), nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), leaseDuration)
	defer cancel()
	start := time.Now()
	encoded, err := l.c.config.Peers.Call(ctx, to, 0, peer.OpLease, message.Encode(&update, 16+8*len(update.renewed)))
	l.c.config.Observer.PeerCall(to, peer.OpLease.String(), message.OutcomeOf(err), time.Since(start))
	if err != nil {
		return leaseStatus{}, err
	}
	return message.Decode(encoded, leaseStatus{})
}

// recordStatus records a leader's response, and returns the leases that it has revoked.
func (h *heldLeases) recordStatus(from ring.NodeID, status leaseStatus) (revoked []*Lease) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range status.queued {
		if lease := h.byID[id]; lease != nil {
			lease.leader(from).queuedAt = time.Now()
		}
	}
	for _, id := range status.revoked {
		if lease := h.byID[id]; lease != nil {
			revoked = append(revoked, lease)
		}
	}
	return revoked
}

// HandleLeaseUpdate renews or ends the leases of requests that another node has forwarded here.
func (l *Linearizable) HandleLeaseUpdate(_ context.Context, _ ring.NodeID, _ uint64, payload []byte) ([]byte, error) {
	update, err := message.Decode(payload, leaseUpdate{})
	if err != nil {
		return nil, message.NewRefusal("lease update: %v", err)
	}
	status := l.grantedLeases.apply(update)
	return message.Encode(&status, len(payload)), nil
}

// grantedLeases holds what a leader knows about leases. It is safe for concurrent use.
type grantedLeases struct {
	mu       sync.Mutex
	byID     map[leaseID]*grantedLease
	prunedAt time.Time
}

type grantedLease struct {
	renewedAt time.Time
	ended     bool // by its owner, or by revoke
	waiters   []*lockWaiter
}

func (g *grantedLeases) apply(update leaseUpdate) (status leaseStatus) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, id := range update.ended {
		g.end(id)
	}
	for _, id := range update.renewed {
		switch lease := g.renew(id); {
		case lease.ended:
			status.revoked = append(status.revoked, id)
		case slices.ContainsFunc(lease.waiters, (*lockWaiter).isWaiting):
			status.queued = append(status.queued, id)
		}
	}
	return status
}

// renew extends a lease, and creates it if necessary. The caller must hold mu.
func (g *grantedLeases) renew(id leaseID) *grantedLease {
	now := time.Now()
	if now.Sub(g.prunedAt) > leaseRetention {
		g.prunedAt = now
		maps.DeleteFunc(g.byID, func(_ leaseID, lease *grantedLease) bool {
			return len(lease.waiters) == 0 && now.Sub(lease.renewedAt) > leaseRetention
		})
	}
	if g.byID[id] == nil {
		g.byID[id] = &grantedLease{}
	}
	g.byID[id].renewedAt = now
	return g.byID[id]
}

// end ends a lease, and remembers that, because its request may not have arrived yet. The caller must hold mu.
func (g *grantedLeases) end(id leaseID) {
	lease := g.renew(id)
	lease.ended = true
	for _, waiter := range lease.waiters {
		waiter.wake.Notify()
	}
}

// attach records that a request waits under a lease, which may be 0, until the caller calls detach.
func (g *grantedLeases) attach(id leaseID, waiter *lockWaiter) (detach func()) {
	if id == 0 {
		return func() {}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	lease := g.renew(id)
	lease.waiters = append(lease.waiters, waiter)
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		lease.waiters = slices.DeleteFunc(lease.waiters, func(w *lockWaiter) bool { return w == waiter })
	}
}

// hasLapsed reports whether a lease has ended or expired. If it is unknown, the age of its request decides.
func (g *grantedLeases) hasLapsed(id leaseID, age time.Duration) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	lease := g.byID[id]
	if lease == nil {
		return age >= leaseDuration
	}
	return lease.ended || time.Since(lease.renewedAt) >= leaseDuration
}

// revoke ends the lease of an attempt that is being aborted. Its coordinator learns that with the next renewal.
func (g *grantedLeases) revoke(id leaseID) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.end(id)
}

// leaseUpdate is the request of peer.OpLease.
type leaseUpdate struct {
	renewed []leaseID
	ended   []leaseID
}

func (m *leaseUpdate) Wire(c *wire.Codec) {
	wireLeaseIDs(c, &m.renewed)
	wireLeaseIDs(c, &m.ended)
}

// leaseStatus is the response to a leaseUpdate. It names only leases that the update has renewed.
type leaseStatus struct {
	queued  []leaseID // a request is waiting for its key
	revoked []leaseID
}

func (m *leaseStatus) Wire(c *wire.Codec) {
	wireLeaseIDs(c, &m.queued)
	wireLeaseIDs(c, &m.revoked)
}

func wireLeaseIDs(c *wire.Codec, ids *[]leaseID) {
	wire.List(c, ids, 8, func(id *leaseID) { c.Fixed64((*uint64)(id)) })
}
