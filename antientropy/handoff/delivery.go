package handoff

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// Store is the local store, as used by hinted handoff. It keeps at most one hint per target and key,
// with the newest state. All methods are safe for concurrent use.
type Store interface {
	// ScanHints calls yield for each hint for the target, in token order, until yield returns false. If
	// after is not nil, it starts after that key.
	ScanHints(target ring.NodeID, after *ring.Key, yield func(storage.Hint) bool) error

	// DropHint deletes a hint if it still has the given version.
	DropHint(target ring.NodeID, key ring.Key, version uint64) error

	// HintStats returns statistics for each target. It is cheap. known is false while the store is
	// still counting hints after a restart.
	HintStats() (stats []storage.HintStat, known bool)

	// Merge merges an encoded object into the stored one. If all its versions have been garbage
	// collected, as tombstones or expired values, the error satisfies message.IsCollected, and the sender
	// must discard the object.
	Merge(key ring.Key, object []byte) error
}

// Buckets is this node's view of the bucket settings. *bucket.Registry implements it.
type Buckets interface {
	// ReplicaCount returns the n for a bucket ID. It is called for every hint.
	ReplicaCount(id string) int
}

// Config configures a Delivery. All fields except MustOffer, Offer and Disabled are required.
type Config struct {
	Store      Store
	RPC        *rpc.Mux // New registers its handlers here
	Membership message.Membership
	Buckets    Buckets
	Logger     *slog.Logger

	NodeName func(ring.NodeID) string        // display name for logs and errors
	Throttle pacing.Throttle                 // makes sending and receiving yield to client requests
	Sync     func(ctx context.Context) error // waits until all earlier merges are on disk

	// Reserve waits until a batch of this many bytes may be sent.
	Reserve func(ctx context.Context, bytes int) (release func(), err error)

	// MustOffer reports whether all hints must be delivered through Offer, because
	// the recipient could mistake their versions for garbage collected ones.
	MustOffer func() (bool, error)

	// Offer delivers objects, and saves those that the recipient cannot merge safely. For each object, it
	// returns why the hint must be kept, or "". It is required if MustOffer is set.
	Offer func(ctx context.Context, layout *ring.Layout, to ring.NodeID, objects []message.Object) (failures []string, err error)

	// OnAlreadyCollected is called for each received object that was already garbage collected.
	OnAlreadyCollected func()

	Disabled bool // store hints, but do not deliver them
}

const (
	pollInterval = time.Second // between checks for new hints

	// initialRetryDelay and maxRetryDelay bound the exponential backoff after failed passes.
	initialRetryDelay = 200 * time.Millisecond
	maxRetryDelay     = 10 * time.Second

	// deadOwnerRetryDelay is the time between passes if all remaining hints wait for dead owners. It
	// can be long, because a pass starts immediately when a node reconnects.
	deadOwnerRetryDelay = time.Minute
)

// Delivery runs hinted handoff on one node. It delivers to all targets in parallel, with one request
// in flight per target. It is safe for concurrent use.
type Delivery struct {
	config Config
	self   ring.NodeID
	wake   pacing.Signal

	// mergeSlots is a semaphore with one entry per received batch that is being merged.
	mergeSlots chan struct{}

	mu      sync.Mutex
	paused  bool
	targets map[ring.NodeID]*targetState
}

// targetState is the delivery state of one target. Delivery.mu guards all fields except sizer, which
// only the running pass uses.
type targetState struct {
	sizer batchSizer

	running     bool           // a pass is in progress
	reconnected bool           // some node has reconnected since the running pass began
	notBefore   time.Time      // earliest start of the next pass
	backoff     pacing.Backoff // delays after consecutive failed passes

	// scannedVersion is the ring version under which a pass scanned all hints while the target was
	// dead, and found none to reroute. Another pass is pointless until the ring or the target's
	// health changes.
	scannedVersion uint64

	// waitingSince is when the hints of a live target stopped making progress, and zero if it is down or
	// has none. The age of the hints would include the target's outage.
	waitingSince time.Time

	delivered uint64       // hints delivered since the node started
	rate      pacing.Meter // hints delivered per second
	lastError string       // error of the last pass, if operators should see it
}

// resetBackoff allows the next pass to start immediately.
func (t *targetState) resetBackoff() {
	t.notBefore = time.Time{}
	t.backoff.Reset()
}

// New returns a Delivery. It starts no goroutines.
func New(config Config) *Delivery {
	d := &Delivery{
		config:     config,
		self:       config.Membership.Self(),
		wake:       pacing.NewSignal(),
		mergeSlots: make(chan struct{}, maxConcurrentMerges),
		targets:    make(map[ring.NodeID]*targetState),
	}
	deliverMethod.Handle(config.RPC, config.Membership.Layout, d.handleDelivery)
	return d
}

// Run delivers hints until ctx is canceled, and returns once all passes have ended. Call it once.
func (d *Delivery) Run(ctx context.Context) {
	var passes sync.WaitGroup
	defer passes.Wait()

	for ctx.Err() == nil {
		d.trackWaitingTargets()
		for _, runPass := range d.ClaimDuePasses() {
			passes.Go(func() {
				runPass(ctx)
				d.Wake()
			})
		}
		d.wake.Wait(ctx, d.timeUntilNextPass())
	}
}

// trackWaitingTargets updates targetState.waitingSince.
func (d *Delivery) trackWaitingTargets() {
	stats, _ := d.config.Store.HintStats()

	d.mu.Lock()
	defer d.mu.Unlock()

	since := make(map[ring.NodeID]time.Time)
	for _, stat := range stats {
		if stat.Count > 0 && d.config.Membership.Alive(stat.Target) {
			since[stat.Target] = cmp.Or(d.stateOf(stat.Target).waitingSince, time.Now())
		}
	}
	for target, state := range d.targets {
		state.waitingSince = since[target]
	}
}

// LongestStall returns for how long delivery to some live target has been paused, disabled or failing
// without any progress, or 0. It does no I/O.
func (d *Delivery) LongestStall() (longest time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()

	for _, state := range d.targets {
		// Other hints may wait for a good reason, as a former owner's do for the handover of their keys.
		isBlocked := d.paused || d.config.Disabled || state.lastError != ""
		if isBlocked && !state.waitingSince.IsZero() {
			longest = max(longest, time.Since(state.waitingSince))
		}
	}
	return longest
}

// Wake makes Run check for due passes immediately. It does not block.
func (d *Delivery) Wake() { d.wake.Notify() }

// NodeConnected notifies the Delivery that a peer is reachable again. It resets the backoff of all
// targets, because rerouted hints for other targets may also have been waiting for that peer. It does
// not block.
func (d *Delivery) NodeConnected() {
	d.mu.Lock()
	for _, state := range d.targets {
		state.resetBackoff()
		state.reconnected = true
	}
	d.mu.Unlock()
	d.Wake()
}

// SetPaused pauses or resumes delivery. Requests in flight are completed. The pause does not
// survive a restart.
func (d *Delivery) SetPaused(paused bool) {
	d.mu.Lock()
	d.paused = paused
	d.mu.Unlock()
	d.Wake()
}

// ClaimDuePasses returns a pass for each target that is due, and marks those passes as running. The
// caller, normally Run, must call every returned function.
func (d *Delivery) ClaimDuePasses() []func(context.Context) {
	layout := d.config.Membership.Layout()
	if layout == nil || d.config.Disabled {
		return nil
	}
	stats, _ := d.config.Store.HintStats()
	now := time.Now()

	d.mu.Lock()
	defer d.mu.Unlock()

	var passes []func(context.Context)
	for _, stat := range stats {
		state := d.stateOf(stat.Target)
		idle := !state.running && !now.Before(state.notBefore)
		if stat.Count == 0 || d.paused || !idle {
			continue
		}

		_, inRing := layout.Member(stat.Target) // a member or a joining node
		isPeer := inRing && stat.Target != d.self
		p := &deliveryPass{
			Delivery:        d,
			layout:          layout,
			target:          stat.Target,
			state:           state,
			targetAvailable: isPeer && d.config.Membership.Alive(stat.Target),
			leaving:         !layout.WillBeMember(d.self),
		}
		waitsForDeadTarget := isPeer && !p.targetAvailable && !p.leaving
		if waitsForDeadTarget && state.scannedVersion == layout.Version() {
			continue
		}
		state.running = true
		state.reconnected = false
		passes = append(passes, p.run)
	}
	return passes
}

// stateOf returns the state of a target, creating it if necessary. The caller must hold mu.
func (d *Delivery) stateOf(target ring.NodeID) *targetState {
	state := d.targets[target]
	if state == nil {
		state = &targetState{backoff: pacing.Backoff{Initial: initialRetryDelay, Max: maxRetryDelay}}
		d.targets[target] = state
	}
	return state
}

// timeUntilNextPass returns the time until the next pass may become due.
func (d *Delivery) timeUntilNextPass() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()

	next := pollInterval
	now := time.Now()
	for _, state := range d.targets {
		if wait := state.notBefore.Sub(now); !state.running && wait > 0 {
			next = min(next, wait)
		}
	}
	return next
}

// Status returns a snapshot of all targets that have pending hints, or have received hints since the
// node started.
func (d *Delivery) Status() api.Hints {
	stats, known := d.config.Store.HintStats()
	layout := d.config.Membership.Layout()
	now := time.Now()

	d.mu.Lock()
	defer d.mu.Unlock()

	status := api.Hints{Paused: d.paused, Known: known, Targets: []api.HintSummary{}}
	listed := make(map[ring.NodeID]bool, len(stats))
	for _, stat := range stats {
		status.Targets = append(status.Targets, d.targetStatus(layout, stat, now))
		listed[stat.Target] = true
	}
	for target, state := range d.targets {
		if !listed[target] && state.delivered > 0 {
			status.Targets = append(status.Targets, d.targetStatus(layout, storage.HintStat{Target: target}, now))
		}
	}
	return status
}

// targetStatus returns the status of one target. The caller must hold mu.
func (d *Delivery) targetStatus(layout *ring.Layout, stat storage.HintStat, now time.Time) api.HintSummary {
	status := api.HintSummary{
		Target:              d.config.NodeName(stat.Target),
		ID:                  string(stat.Target),
		Count:               int(stat.Count),
		Bytes:               stat.Bytes,
		DivergentPartitions: len(stat.Divergent),
	}
	if state := d.targets[stat.Target]; state != nil {
		status.Delivered = state.delivered
		status.Rate = state.rate.Rate(now)
		status.Error = state.lastError
	}
	if stat.Count > 0 {
		status.Error = cmp.Or(d.targetBlockedReason(layout, stat.Target), status.Error)
		if stat.Oldest > 0 {
			status.OldestS = max(0, now.Sub(time.Unix(0, stat.Oldest)).Seconds())
		}
	}
	return status
}

// targetBlockedReason returns why delivery to a target is not even attempted, or "". The caller
// must hold mu.
func (d *Delivery) targetBlockedReason(layout *ring.Layout, target ring.NodeID) string {
	switch {
	case d.config.Disabled:
		return "delivery is disabled"
	case d.paused:
		return "delivery is paused"
	case layout == nil:
		return "no ring is known yet"
	}
	if _, inRing := layout.Member(target); inRing && !d.config.Membership.Alive(target) {
		return d.config.NodeName(target) + " is dead"
	}
	return ""
}

// BlockedReason returns why delivery is failing for the blocked target with the most hints, or ""
// if no target is known to be blocked.
func (d *Delivery) BlockedReason() string {
	var worst api.HintSummary
	for _, target := range d.Status().Targets {
		if target.Error != "" && target.Count > worst.Count {
			worst = target
		}
	}
	return worst.Error
}
