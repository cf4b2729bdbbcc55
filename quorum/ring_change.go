package quorum

import (
	"context"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
)

const (
	// ringWaitTimeout is how long an operation waits for nodes to agree on the ring version. It
	// begins again whenever a newer version appears.
	ringWaitTimeout = 2 * time.Second

	// The delay between two checks or attempts doubles from minRingDelay up to maxRingDelay. If it is
	// the other nodes that are behind, it starts at minRingRetryDelay, because each attempt costs
	// messages.
	minRingDelay      = time.Millisecond
	minRingRetryDelay = 5 * time.Millisecond
	maxRingDelay      = 100 * time.Millisecond

	// ringCheckInterval is how long an attempt waits for each further reply after a replica has reported
	// a newer ring. See ringConflict.nextRingCheck.
	ringCheckInterval = 100 * time.Millisecond
)

// ringConflict reports that an attempt failed because nodes had different ring versions. The zero
// value means that there was no conflict.
type ringConflict struct {
	found bool
	used  uint64 // the ring version of the attempt
	newer uint64 // the newest version that a replica reported; 0 if the replicas are the ones behind
}

// replicaHasNewerRing reports whether the attempt, and not the replicas, had the older ring.
func (r ringConflict) replicaHasNewerRing() bool { return r.newer > r.used }

// nextRingCheck returns a timer channel if a replica has reported a newer ring, and nil otherwise. When
// it fires, the attempt should start over if this node has a newer ring too, because the remaining
// replicas may never respond.
func (r ringConflict) nextRingCheck() <-chan time.Time {
	if !r.replicaHasNewerRing() {
		return nil
	}
	return time.After(ringCheckInterval)
}

// hasRingAfter reports whether this node knows a ring that is newer than the given version.
func (c *Coordinator) hasRingAfter(version uint64) bool {
	layout := c.config.Membership.Layout()
	return layout != nil && layout.Version() > version
}

// ringConflict reports whether one of the given replicas refused a request as stale.
func (t *target) ringConflict(results []replicaResult, among tally.Set) ringConflict {
	conflict := ringConflict{used: t.layout.Version()}
	for i := range among.All() {
		if err := results[i].err; message.OutcomeOf(err) == health.Stale {
			conflict.found = true
			conflict.newer = max(conflict.newer, message.NewerRingVersion(err))
		}
	}
	return conflict
}

// ringConflictOf returns the conflict that the error of a write reports, if any. e may be nil.
func (t *target) ringConflictOf(e *request.Error) ringConflict {
	if !e.NeedsRetry(request.RetryWithNewRing) {
		return ringConflict{}
	}
	return ringConflict{found: true, used: t.layout.Version(), newer: e.NewerRing}
}

// retryUnderNewRing calls attempt until it reports no conflict, and waits between the calls for the
// ring versions to converge. It gives up if they have not within ringWaitTimeout, or when ctx ends.
// attempt must locate its replicas again each time, and stores its results in variables of the caller.
func (c *Coordinator) retryUnderNewRing(ctx context.Context, attempt func() ringConflict) {
	var wait ringWait
	for {
		conflict := attempt()
		if !conflict.found || !c.awaitRingConvergence(ctx, &wait, conflict) {
			return
		}
	}
}

// ringWait is the state of awaitRingConvergence across the attempts of one operation.
type ringWait struct {
	deadline time.Time     // zero before the first wait
	delay    time.Duration // the next one

	// used and newer are the highest values of the conflicts so far. See ringConflict.
	used  uint64
	newer uint64
}

// awaitRingConvergence waits until an attempt that had a conflict is worth repeating. If this node
// is behind, that is as soon as it has a newer ring. If the other nodes are behind, they get one
// delay to catch up. It returns false if ringWaitTimeout or ctx ends first.
func (c *Coordinator) awaitRingConvergence(ctx context.Context, wait *ringWait, conflict ringConflict) bool {
	c.config.Observer.Event(EventStaleLayout, 1)
	isBehind := conflict.replicaHasNewerRing()
	if isBehind && c.hasRingAfter(conflict.used) {
		return true
	}

	// A conflict about a newer ring gets its own time, because a slow attempt may have outlasted the deadline.
	if wait.deadline.IsZero() || conflict.used > wait.used || conflict.newer > wait.newer {
		wait.used = max(wait.used, conflict.used)
		wait.newer = max(wait.newer, conflict.newer)
		wait.deadline = time.Now().Add(ringWaitTimeout)
		wait.delay = minRingDelay
	}
	if !isBehind {
		wait.delay = max(wait.delay, minRingRetryDelay)
	}
	for wait.deadline.After(time.Now()) {
		if pacing.Sleep(ctx, wait.delay) != nil {
			return false
		}
		wait.delay = min(2*wait.delay, maxRingDelay)
		if !isBehind || c.hasRingAfter(conflict.used) {
			return true
		}
	}
	return false
}

// RaiseRingFloor makes this node refuse everything that began under a ring version older than the
// given one: messages from other coordinators, and local writes, which restart under the current
// ring. It returns once the writes in progress have finished in the local store. When
// RaiseRingFloor has returned on all old owners of a key, no new write can be held by them alone,
// so one anti-entropy exchange with each of them finds all such writes.
//
// RaiseRingFloor waits only for the store, not for other nodes, and fails only if ctx ends. The
// floor then stays raised, and another call waits for the same writes. The floor is never lowered,
// but it is not persistent: a node that restarts during a ring change must call RaiseRingFloor
// again before it reports that it has done so.
func (c *Coordinator) RaiseRingFloor(ctx context.Context, ringVersion uint64) error {
	return c.gate.RaiseFloor(ctx, ringVersion)
}

// HasEverStoredBucket reports whether this node holds, or has ever held, a key of a bucket. It
// first waits for the writes in progress. See bucket.Agreement for its purpose.
//
// Deleted keys count too: new owners would not know about the deletes, and the protection against
// late copies of garbage-collected keys works only for the n with which they were written.
func (c *Coordinator) HasEverStoredBucket(ctx context.Context, bucketID string) (bool, error) {
	layout := c.config.Membership.Layout()
	if layout == nil {
		return false, request.NotReadyError(c.config.Membership)
	}
	if err := c.gate.Drain(ctx); err != nil {
		return false, err
	}

	n := c.config.Buckets.Get(bucketID).N
	for p := range layout.Partitions() {
		if !layout.Owns(c.self, p, n) {
			continue
		}
		if err := c.store.CheckRecovered(ring.ReplicaGroup{Partition: p, N: n}); err != nil {
			return false, err
		}
	}
	return c.store.HadKeys(bucketID)
}
