package antientropy

import (
	"context"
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

	sendMemory sendMemory

	// sequence is a logical clock. It tells whether an exchange began before or after an event such
	// as a loss of data.
	sequence atomic.Uint64

	// noRemoval is true if the store is known to have no removalRecord, which saves
	// reading it. It changes only under transfer.evictMu.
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
		sendMemory:   newSendMemory(config.SendMemory),
	}
	r.recovery = newRecovery(&r.config, &r.sequence, &r.schedule, &r.peerSyncs)
	r.catchUp = newCatchUp(&r.config, &r.sequence, &r.schedule)

	r.hints = handoff.New(handoff.Config{
		Store:              config.Store,
		RPC:                config.RPC,
		Membership:         config.Membership,
		Buckets:            config.Buckets,
		NodeName:           config.NodeName,
		Logger:             config.Logger,
		Throttle:           config.Throttle,
		Sync:               r.fsync,
		Reserve:            r.sendMemory.reserve,
		MustOffer:          r.mustOfferHints,
		Offer:              r.offerHints,
		OnAlreadyCollected: func() { r.counters.alreadyCollected.Add(1) },
		Disabled:           config.NoHints,
	})
	r.gc = gc.New(gc.Config{
		Store:        config.Store,
		RPC:          config.RPC,
		Membership:   config.Membership,
		Exchange:     r.syncGroupsForGC,
		RecoveryLock: &r.recovery.mu,
		NodeName:     config.NodeName,
		Logger:       config.Logger,
		Throttle:     config.Throttle,
		Now:          config.Now,
		Interval:     config.GCInterval,
		Disabled:     config.NoGC,
		NoExchange:   config.NoExchange,
	})
	r.lag = lag.New(lag.Config{
		RPC:          config.RPC,
		Membership:   config.Membership,
		ExchangeSoon: r.schedule.exchangeSoon,
		CoOwners: func(layout *ring.Layout) []ring.NodeID {
			return coOwners(layout, r.self, 0, layout.Partitions())
		},
	})
	r.registerHandlers(config.RPC)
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
