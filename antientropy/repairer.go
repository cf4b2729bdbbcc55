package antientropy

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/rondodb/rondo/antientropy/gc"
	"github.com/rondodb/rondo/antientropy/handoff"
	"github.com/rondodb/rondo/antientropy/lag"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

// maxConcurrentRequests limits how many exchange requests of other nodes are handled at a time.
const maxConcurrentRequests = 4

// Repairer runs anti-entropy on one node. Run starts the background work. All other methods may be
// called at any time after New, and are safe for concurrent use.
type Repairer struct {
	config Config
	self   ring.NodeID

	schedule  schedule
	peerSyncs peerSyncs
	recovery  *recovery
	catchUp   *catchUp
	transfer  transferState
	scrub     *scrubber
	counters  repairCounters

	hints *handoff.Delivery
	gc    *gc.Collector
	lag   *lag.Monitor

	// handlerSlots is a semaphore with one entry per exchange request that is being handled.
	handlerSlots chan struct{}

	// sequence is a logical clock. It tells whether an exchange began before or after an event such
	// as the loss of a vote.
	sequence atomic.Uint64

	// noRemoval is true if the store is known to have neither a removalRecord nor the mark for orphaned
	// hints, which saves reading them. It changes only under transfer.evictMu.
	noRemoval atomic.Bool

	randomMu sync.Mutex // guards config.Rand
}

// New returns a Repairer. It starts no goroutines.
func New(config Config) *Repairer {
	config.setDefaults()
	r := &Repairer{
		config:       config,
		self:         config.Membership.Self(),
		schedule:     newSchedule(),
		peerSyncs:    newPeerSyncs(),
		scrub:        newScrubber(),
		handlerSlots: make(chan struct{}, maxConcurrentRequests),
	}
	r.recovery = newRecovery(&r.config, &r.sequence, &r.schedule, &r.peerSyncs)
	r.catchUp = newCatchUp(&r.config, &r.sequence, &r.schedule)
	r.transfer.governor = r.config.Load.NewGovernor()

	r.hints = handoff.New(handoff.Config{
		Store:              config.Store,
		Peers:              config.Peers,
		Membership:         config.Membership,
		Replicas:           config.Replicas,
		NodeName:           config.NodeName,
		Logger:             config.Logger,
		Load:               &r.config.Load,
		Sync:               r.fsync,
		MustOffer:          r.mustOfferHints,
		Offer:              r.offerHints,
		OnAlreadyCollected: func() { r.counters.alreadyCollected.Add(1) },
		Disabled:           config.NoHints,
	})
	r.gc = gc.New(gc.Config{
		Store:      config.Store,
		Peers:      config.Peers,
		Membership: config.Membership,
		Exchange:   r.syncGroupsForGC,
		VotesLock:  &r.recovery.mu,
		NodeName:   config.NodeName,
		Logger:     config.Logger,
		Load:       &r.config.Load,
		Now:        config.Now,
		Interval:   config.GCInterval,
		Disabled:   config.NoGC,
	})
	r.lag = lag.New(lag.Config{
		Peers:        config.Peers,
		Membership:   config.Membership,
		ExchangeSoon: r.schedule.exchangeSoon,
		CoOwners: func(layout *ring.Layout) []ring.NodeID {
			return coOwners(layout, r.self, 0, layout.Partitions())
		},
	})
	return r
}

// LagMonitor returns the monitor of the replication lag of nodes and regions.
func (r *Repairer) LagMonitor() *lag.Monitor { return r.lag }

// Run runs all background work until ctx is canceled, and returns once it has stopped. Call it once.
func (r *Repairer) Run(ctx context.Context) {
	var loops sync.WaitGroup
	loops.Go(func() { r.runExchanges(ctx) })
	loops.Go(func() { r.runTransfers(ctx) })
	loops.Go(func() { r.runScrub(ctx) })
	loops.Go(func() { r.hints.Run(ctx) })
	loops.Go(func() { r.gc.Run(ctx) })
	loops.Go(func() { r.lag.Run(ctx) })
	loops.Wait()
}

// NodeConnected notifies the Repairer that a peer is reachable again, so that work that was waiting
// for the peer starts immediately. It does not block.
func (r *Repairer) NodeConnected(id ring.NodeID) {
	r.schedule.exchangeSoon(id)
	r.hints.NodeConnected()
	r.gc.NodeConnected()
}

// LayoutChanged notifies the Repairer that a new layout is active, or that the result of
// Config.AllAcked may have changed. It does not block.
func (r *Repairer) LayoutChanged() {
	r.schedule.wake()
	r.hints.Wake()
	r.lag.LayoutChanged()
}

// PauseHints pauses or resumes hint delivery. New hints are still stored while it is paused. The
// pause does not survive a restart.
func (r *Repairer) PauseHints(paused bool) { r.hints.SetPaused(paused) }

// Handle serves a request from another node's Repairer, and returns the encoded response. The first
// byte of the request is its kind. Except for lag heartbeats, a request is rejected unless
// ringVersion, the sender's ring version, is also this node's.
func (r *Repairer) Handle(ctx context.Context, from ring.NodeID, ringVersion uint64, request []byte) ([]byte, error) {
	if len(request) > 0 && request[0] == lag.Kind {
		return r.lag.Handle(from, request[1:])
	}

	layout := r.config.Membership.Layout()
	if err := message.CheckRingVersion(layout, ringVersion); err != nil {
		return nil, err
	}
	if len(request) == 0 {
		return nil, fmt.Errorf("handle repair request: %w: empty", message.ErrMalformed)
	}
	kind := request[0]
	payload := request[1:]
	if _, isMember := layout.Member(from); !isMember && !allowedFromNonMember(kind) {
		return nil, fmt.Errorf("handle repair request: %s is not a member of ring %d", r.config.NodeName(from), ringVersion)
	}

	switch kind {
	case handoff.Kind:
		return r.hints.Handle(ctx, from, layout, payload)
	case gc.KindAsk, gc.KindClose, gc.KindCommit, gc.KindCollect:
		return r.gc.Handle(from, layout, kind, payload)
	}
	response, err := r.handleThrottled(ctx, from, layout, kind, payload)
	if err != nil {
		return nil, fmt.Errorf("handle repair request: %w", err)
	}
	return response, nil
}

// handleThrottled serves an exchange request within the concurrency limit, and delays responses to
// pending owners while client requests are slow.
func (r *Repairer) handleThrottled(ctx context.Context, from ring.NodeID, layout *ring.Layout, kind byte, payload []byte) ([]byte, error) {
	select {
	case r.handlerSlots <- struct{}{}:
	case <-ctx.Done():
		return nil, fmt.Errorf("too many concurrent requests: %w", ctx.Err())
	}
	response, err := r.handleExchange(ctx, from, layout, kind, payload)
	<-r.handlerSlots
	if err != nil {
		return nil, err
	}

	if layout.Phase() != ring.Stable && isTransferRequest(kind, payload) {
		// The pending owner cannot see this node's client load, so the source applies the
		// backpressure. The slot is already released, so waiting here delays no other request.
		r.transfer.governor.RecordTransfer(len(response))
		if err := r.transfer.governor.WaitToTransfer(ctx); err != nil {
			return nil, err
		}
	}
	return response, nil
}

// isTransferRequest reports whether a valid request is a pending owner's request for objects, which
// is recognized by its small byte budget. Exchanges between owners are not throttled during a ring
// change, because a recovering owner needs them to regain its votes.
func isTransferRequest(kind byte, payload []byte) bool {
	if kind != kindLists {
		return false
	}
	reader := message.NewRequestReader(payload)
	budget := reader.UvarintUpTo(maxMessageBytes) // the first field of a listsRequest
	return budget <= transferMessageBytes
}

// allowedFromNonMember reports whether a node outside the ring may send this kind of request. A
// removed node must be able to hand over its remaining data. The handlers restrict what it may do to
// each group; see peerAccess.
func allowedFromNonMember(kind byte) bool {
	switch kind {
	case kindRoots, kindNodes, kindLists, kindPush, kindOffer, handoff.Kind:
		return true
	}
	return false
}

// fsync waits until all earlier writes to the local store are on disk, or ctx is canceled.
func (r *Repairer) fsync(ctx context.Context) error {
	return message.WaitForSync(ctx, r.config.Store.Sync)
}

// random returns a random number in [0, n).
func (r *Repairer) random(n int64) int64 {
	r.randomMu.Lock()
	defer r.randomMu.Unlock()
	return r.config.Rand.Int64N(n)
}
