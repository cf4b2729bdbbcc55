package handoff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

const (
	// maxSingleFailures is the number of consecutive failed single-object requests after which the
	// pass assumes that the target is the problem, not the objects.
	maxSingleFailures = 3

	// maxHintsPerBatch bounds a batch even if its hints have no objects, and only need to be deleted.
	maxHintsPerBatch = 1024

	// maxSkippedPerBatch is the number of hints that are skipped before the pass yields, and checks
	// whether it should stop.
	maxSkippedPerBatch = 4096

	// objectOverhead is the approximate encoding overhead per object in a request, in bytes.
	objectOverhead = 12
)

var errRecipientDead = errors.New("the recipient is dead")

// deliveryPass is one scan over the hints for a target. Hints that cannot be delivered stay in the
// store, and do not block the ones after them.
type deliveryPass struct {
	*Delivery
	layout *ring.Layout // the pass stops if the ring version changes
	target ring.NodeID
	state  *targetState

	// targetAvailable is true if the target is a live member. Otherwise the pass handles only the
	// hints that must be rerouted to other nodes.
	targetAvailable bool

	// leaving is true if this node is leaving the ring or has left it. It then cannot wait for a dead
	// target, and reroutes the objects to the other owners.
	leaving bool

	delivered      int    // hints that were delivered to the target, and deleted
	settled        int    // hints that were deleted because other nodes have their objects, or nothing was left to send
	failed         int    // hints that could not be delivered
	waitingForDead int    // the failed hints that only dead nodes still need
	lastError      string // why the last failed hint, or the pass itself, failed
	singleFailures int    // consecutive failed requests with a single object
	staleRing      bool   // the last request failed because of a ring version mismatch
}

// hint is a stored hint and the progress of its delivery.
type hint struct {
	message.Object        // Data is nil if there is nothing left to send
	own            bool   // the hint refers to this node's own replica; see storage.Hint
	version        uint64 // for Store.DropHint

	recipients []ring.NodeID // nodes that must have the object before the hint is deleted
	failure    string        // why the hint cannot be deleted yet; "" if it can
	retrySoon  bool          // some failure had a cause other than a dead node
}

// fail records a failure that a retry may fix.
func (h *hint) fail(reason string) {
	h.failure = reason
	h.retrySoon = true
}

// markBlockedByDeadNode records a failure that lasts until a dead node is back.
func (h *hint) markBlockedByDeadNode(reason string) { h.failure = reason }

// run delivers the hints, and schedules the next pass.
func (p *deliveryPass) run(ctx context.Context) {
	start := time.Now()
	reachedEnd := p.deliverAll(ctx)
	if p.settled > 0 {
		p.config.Logger.Info("deleted hints that their target no longer needs", "target", p.config.NodeName(p.target), "hints", p.settled)
	}
	if p.delivered > 0 {
		p.config.Logger.Info("delivered hints", "target", p.config.NodeName(p.target), "hints", p.delivered,
			"failed", p.failed, "error", p.lastError, "took", time.Since(start).Round(time.Millisecond))
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	state := p.state
	state.running = false
	state.lastError = p.lastError
	if p.staleRing {
		state.lastError = "" // resolves itself once both nodes have the same ring version
	}
	if reachedEnd && !p.targetAvailable && p.failed == 0 {
		state.scannedVersion = p.layout.Version()
	}

	now := time.Now()
	mayHaveMore := p.lastError == "" && (p.delivered+p.settled > 0 || !reachedEnd)
	switch {
	case ctx.Err() != nil || state.reconnected || mayHaveMore:
		state.resetBackoff()
	case p.failed > 0 && p.failed == p.waitingForDead:
		state.notBefore = now.Add(deadOwnerRetryDelay)
	case p.lastError != "":
		state.notBefore = now.Add(state.backoff.Next())
	default: // there was nothing to deliver
		state.notBefore = now.Add(pollInterval)
	}
}

// deliverAll reads and delivers hints in batches. It reports whether it reached the last hint.
func (p *deliveryPass) deliverAll(ctx context.Context) bool {
	var after *ring.Key
	for p.canContinue(ctx) {
		start := time.Now()
		hints, last, more, readErr := p.readBatch(after)
		worked := time.Since(start)                  // the recipients throttle their own work
		pause, proceed := p.deliverBatch(ctx, hints) // even after an error, deliver what was read
		if readErr != nil {
			p.lastError = fmt.Sprintf("read hints: %v", readErr)
			return false
		}
		if !proceed {
			return false
		}
		if !more {
			return true
		}
		after = last

		if err := pacing.Sleep(ctx, pause); err != nil {
			return false
		}
		if err := p.config.Throttle.Pause(ctx, pacing.Repair, worked); err != nil {
			return false
		}
	}
	return false
}

// canContinue reports whether the conditions under which the pass started still hold.
func (p *deliveryPass) canContinue(ctx context.Context) bool {
	p.mu.Lock()
	paused := p.paused
	p.mu.Unlock()

	if ctx.Err() != nil || paused {
		return false
	}
	if p.targetAvailable && !p.config.Membership.Alive(p.target) {
		return false
	}
	return message.CheckRingVersion(p.config.Membership.Layout(), p.layout.Version()) == nil
}

// readBatch reads and routes one batch of hints, starting after the given key. last is the key after
// which the next batch starts, and more is true if there may be one.
func (p *deliveryPass) readBatch(after *ring.Key) (hints []*hint, last *ring.Key, more bool, err error) {
	objectsLeft := p.state.sizer.batchSize()
	batchBytes := 0
	skipped := 0
	err = p.config.Store.ScanHints(p.target, after, func(stored storage.Hint) bool {
		h := &hint{Object: message.Object{Key: stored.Key}, own: stored.Own, version: stored.Version}
		if stored.Object != nil {
			skip := p.chooseRecipients(h)
			if skip {
				skipped++
				last = &h.Key
				more = skipped >= maxSkippedPerBatch
				return !more
			}

			size := len(h.Key.Bucket) + len(h.Key.Name) + len(stored.Object) + objectOverhead
			if batchBytes > 0 && batchBytes+size > maxBatchBytes {
				more = true
				return false
			}
			h.Data = slices.Clone(stored.Object)
			batchBytes += size
			objectsLeft--
		}

		hints = append(hints, h)
		last = &h.Key
		more = objectsLeft <= 0 || len(hints) >= maxHintsPerBatch
		return !more
	})
	return hints, last, more, err
}

// chooseRecipients sets the recipients of a hint: the target if it still owns the key, and the
// current owners otherwise. It returns true if this pass should skip the hint instead.
func (p *deliveryPass) chooseRecipients(h *hint) (skip bool) {
	owners := p.ownersOf(p.layout, h.Key)
	if h.own && p.layout.Phase() == ring.Stable && !slices.Contains(owners, p.self) {
		// This node is a former owner, and anti-entropy will hand the key over to all owners.
		return true
	}

	targetOwnsKey := p.target != p.self && slices.Contains(owners, p.target)
	if targetOwnsKey && !h.own && p.targetIsLosingKey(h.Key) {
		targetOwnsKey = false
	}
	if targetOwnsKey && p.targetAvailable {
		h.recipients = []ring.NodeID{p.target}
		return false
	}
	if targetOwnsKey && (h.own || !p.leaving) {
		return true // wait until the target is back
	}
	p.rerouteToOwners(h, owners)
	return false
}

// rerouteToOwners addresses a hint to the owners of its key instead of its target. A leaving node
// does not wait for dead owners, which will get the object from the others through anti-entropy.
func (p *deliveryPass) rerouteToOwners(h *hint, owners []ring.NodeID) {
	h.recipients = slices.DeleteFunc(slices.Clone(owners), func(id ring.NodeID) bool {
		return p.leaving && id != p.self && !p.config.Membership.Alive(id)
	})

	staysInRing := func(id ring.NodeID) bool { return id != p.self && p.layout.WillBeMember(id) }
	switch {
	case h.own && slices.Contains(h.recipients, p.self):
		h.recipients = nil // the object is already on an owner, and anti-entropy spreads it from here
	case len(h.recipients) == 0:
		h.fail("the key has no owner: bucket settings may still be propagating")
	case p.leaving && !slices.ContainsFunc(h.recipients, staysInRing):
		h.recipients = nil
		h.markBlockedByDeadNode("every owner that stays in the ring is dead")
	}
}

// targetIsLosingKey reports whether the target owns a key only until the joint phase ends. The new
// owners may already have synced with it for the last time, so an object that is delivered only to the
// target could be lost after the ring change.
func (p *deliveryPass) targetIsLosingKey(key ring.Key) bool {
	if p.layout.Phase() != ring.Joint {
		return false
	}
	nextOwners := p.layout.OwnersAfterChange(p.layout.Partition(key.Token), p.config.Buckets.ReplicaCount(key.Bucket))
	return !slices.Contains(nextOwners, p.target)
}

// deliverBatch sends one request to each recipient of the hints, and deletes the hints that all their
// recipients have acknowledged. It returns how long to pause before the next batch, and whether the
// pass should continue at all.
func (p *deliveryPass) deliverBatch(ctx context.Context, hints []*hint) (pause time.Duration, proceed bool) {
	byRecipient := make(map[ring.NodeID][]*hint)
	size := 0
	for _, h := range hints {
		size += len(h.Data)
		for _, id := range h.recipients {
			byRecipient[id] = append(byRecipient[id], h)
		}
	}
	release, err := p.config.Reserve(ctx, size)
	if err != nil {
		return 0, false // ctx has ended
	}
	defer release()

	proceed = true
	for _, id := range slices.Sorted(maps.Keys(byRecipient)) {
		err := p.send(ctx, id, byRecipient[id])
		if id == p.target {
			pause, proceed = p.adaptBatchSize(len(byRecipient[id]), err)
		}
	}

	for _, h := range hints {
		p.deleteIfDelivered(h)
	}
	return pause, proceed
}

// adaptBatchSize adjusts the batch size after a request to the target. Its results are those of
// deliverBatch.
func (p *deliveryPass) adaptBatchSize(objects int, err error) (pause time.Duration, proceed bool) {
	if err == nil {
		p.singleFailures = 0
		p.state.sizer.recordSuccess()
		return 0, true
	}

	p.state.sizer.recordFailure()
	if objects > 1 {
		// One object may have caused the failure. Later passes use smaller batches until it is isolated.
		return 0, false
	}
	p.singleFailures++
	return initialRetryDelay, p.singleFailures < maxSingleFailures
}

// send delivers objects to one recipient, which may be this node, and marks the hints that it did not
// accept as failed. It returns an error only if the whole request failed.
func (p *deliveryPass) send(ctx context.Context, to ring.NodeID, hints []*hint) error {
	if to != p.self && !p.config.Membership.Alive(to) {
		for _, h := range hints {
			h.markBlockedByDeadNode(p.config.NodeName(to) + " now owns the key, but is dead")
		}
		return errRecipientDead
	}

	toOffer, toPush, err := p.splitByMethod(hints)
	if err != nil {
		for _, h := range hints {
			h.fail(err.Error())
		}
		return err
	}
	pushErr := p.sendWith(ctx, p.push, to, toPush)
	offerErr := p.sendWith(ctx, p.config.Offer, to, toOffer)
	return errors.Join(pushErr, offerErr)
}

// splitByMethod separates the hints that Config.MustOffer selects from the others.
func (p *deliveryPass) splitByMethod(hints []*hint) (toOffer, toPush []*hint, err error) {
	if p.config.MustOffer == nil {
		return nil, hints, nil
	}
	all, err := p.config.MustOffer()
	if err != nil {
		return nil, nil, err
	}
	for _, h := range hints {
		if all || !h.own && hasFallbackVersion(h.Data) {
			toOffer = append(toOffer, h)
		} else {
			toPush = append(toPush, h)
		}
	}
	return toOffer, toPush, nil
}

// hasFallbackVersion reports whether a fallback replica has created a version of an object. If that replica had
// neither a closed timestamp nor a correct clock, the owners must not take the version for a collected one.
func hasFallbackVersion(encoded []byte) bool {
	object, _ := vclock.DecodeObject(encoded) // the recipient reports errors
	return slices.ContainsFunc(object.Siblings, func(s vclock.Sibling) bool { return s.Dot.Actor.IsFallback() })
}

// sendMethod makes one request. For each object, it returns why it was not accepted, or "".
type sendMethod func(ctx context.Context, layout *ring.Layout, to ring.NodeID, objects []message.Object) (failures []string, err error)

// sendWith is send for the hints of one method.
func (p *deliveryPass) sendWith(ctx context.Context, method sendMethod, to ring.NodeID, hints []*hint) error {
	if len(hints) == 0 {
		return nil
	}
	objects := make([]message.Object, len(hints))
	for i, h := range hints {
		objects[i] = h.Object
	}
	failures, err := method(ctx, p.layout, to, objects)
	p.staleRing = message.IsRingMismatch(err)

	for i, h := range hints {
		switch {
		case err != nil:
			h.fail(fmt.Sprintf("deliver to %s: %v", p.config.NodeName(to), err))
		case failures[i] != "":
			h.fail(failures[i])
		}
	}
	return err
}

// push is the usual sendMethod. The recipient discards versions that it has garbage collected.
func (p *deliveryPass) push(ctx context.Context, layout *ring.Layout, to ring.NodeID, objects []message.Object) (failures []string, err error) {
	var results response
	if to == p.self {
		results, err = p.storeReceivedObjects(ctx, layout, objects)
	} else {
		results, err = deliverMethod.Call(ctx, p.config.RPC, to, layout, request{objects: objects})
	}
	if err != nil {
		return nil, err
	}
	failures = make([]string, len(objects))
	for i, result := range results {
		if result.isFailure() {
			failures[i] = cmp.Or(result.reason, "rejected")
		}
	}
	return failures, nil
}

// deleteIfDelivered deletes a hint that was delivered to all its recipients, unless it has changed
// since it was read, and updates the counters.
func (p *deliveryPass) deleteIfDelivered(h *hint) {
	if h.failure == "" {
		if err := p.config.Store.DropHint(p.target, h.Key, h.version); err != nil {
			h.fail(fmt.Sprintf("delete hint: %v", err))
		}
	}
	if h.failure != "" {
		p.lastError = h.failure
		p.failed++
		if !h.retrySoon {
			p.waitingForDead++
		}
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.state.waitingSince = time.Time{}
	if !slices.Contains(h.recipients, p.target) {
		p.settled++
		return
	}
	p.delivered++
	p.state.delivered++
	p.state.rate.Add(time.Now(), 1)
}
