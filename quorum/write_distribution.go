package quorum

import (
	"context"
	"math"
	"time"

	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
)

// This file lets an object cross the link to another region once. Every replica there gets its own
// request and responds to it directly, but only the request to one of them, the distributor, contains
// the object. The distributor copies it to the others (see peer.Multipart). A replica whose copy does
// not arrive says so, and the coordinator then sends it the object.

const (
	// defaultMinDistributedSize is the size in bytes below which an object is sent to every replica,
	// because the bytes saved would not be worth the additional messages.
	defaultMinDistributedSize = 512

	// How long a replica waits for its copy, in addition to its usual latency and the time to transfer
	// the bytes. It waits longer if no client is waiting, because resending adds to the load of a link
	// that may be congested.
	foregroundCopyWait = 50 * time.Millisecond
	backgroundCopyWait = time.Second

	// assumedBandwidth is that of one connection between regions, in bytes per second.
	assumedBandwidth = 8 << 20

	// maxResendBytes limits the objects of single writes that are kept for resending, which may be after
	// their requests have returned. Beyond it, objects are sent to every replica.
	maxResendBytes = 64 << 20
)

// delivery says how an object gets to a distributor, or to a replica that awaits its copy.
type delivery struct {
	distributor ring.NodeID // may be the replica itself
	part        peer.Part
	wait        time.Duration // if the part is awaited
}

// planDeliveries returns the delivery for each replica, which is nil if it is simply sent the object. The
// slice may be nil too. batch is nil for a single write.
func (f *fanOut) planDeliveries(batch *writeBatcher) []*delivery {
	t := f.target
	if !t.isMultiRegion() || len(f.object) < f.c.config.MinDistributedSize || f.c.resendBytes.Load() >= maxResendBytes {
		return nil
	}
	messageSize := len(f.object)
	seed := t.key.Token
	if batch != nil {
		messageSize = batch.size
		seed = batch.seed
	}

	deliveries := make([]*delivery, len(t.replicas))
	remote := t.allReplicas() &^ t.replicasInRegion(t.allReplicas(), f.c.localRegion(t.layout))
	for i := range t.replicas {
		if remote.Has(i) {
			region := t.replicasInRegion(remote, t.layout.RegionOf(t.replicas[i]))
			f.planRegion(deliveries, region, messageSize, seed)
			remote &^= region
		}
	}
	return deliveries
}

// planRegion fills in the deliveries for the replicas in one other region.
func (f *fanOut) planRegion(deliveries []*delivery, region tally.Set, messageSize int, seed uint64) {
	t := f.target
	var reachable, trusted tally.Set
	for i := range region.All() {
		if f.c.checkReachable(t.replicas[i], f.sentAt) != nil {
			continue
		}
		reachable |= 1 << i
		if !f.c.failedDistributors.has(t.replicas[i], f.sentAt) && !f.c.config.LosesLargePackets(t.replicas[i]) {
			trusted |= 1 << i
		}
	}
	candidates := trusted
	if trusted == 0 && region&t.need.CountedReplicas() == 0 {
		candidates = reachable // another failure would delay no client
	}
	if candidates == 0 {
		return
	}

	chosen := f.chooseDistributor(candidates, seed)
	distributor := t.replicas[chosen]
	sent := peer.Part{ID: peer.NewPartID(), Data: f.object}
	awaited := peer.Part{ID: sent.ID, Data: f.object, Awaited: true}
	for i := range (reachable &^ (1 << chosen)).All() {
		if wait, ok := f.copyWait(i, messageSize); ok {
			deliveries[i] = &delivery{distributor: distributor, part: awaited, wait: wait}
			sent.CopyTo = append(sent.CopyTo, t.replicas[i])
		}
	}
	if len(sent.CopyTo) > 0 {
		deliveries[chosen] = &delivery{distributor: distributor, part: sent}
	}
}

// chooseDistributor returns one of the candidates, which must not be empty. Equal seeds prefer the
// same nodes.
//
// It spreads the writes over all candidates that are nearly as fast as the fastest. A slow distributor
// delays the others too, so it would remain the fastest if it were always chosen.
func (f *fanOut) chooseDistributor(candidates tally.Set, seed uint64) (chosen int) {
	var latencies [tally.MaxReplicas]time.Duration
	lowest := time.Duration(math.MaxInt64)
	for i := range candidates.All() {
		latencies[i] = f.c.health.Of(f.target.replicas[i]).WriteLatency()
		lowest = min(lowest, latencies[i])
	}

	var best uint64
	for i := range candidates.All() {
		score := ring.Digest([]byte(f.target.replicas[i])) * (seed | 1) // rendezvous hashing
		if latencies[i] <= lowest+lowest/8 && score >= best {
			chosen = i
			best = score
		}
	}
	return chosen
}

// copyWait returns how long a replica should wait for its copy. ok is false if the write cannot afford
// a failure of the distributor, so that the replica must be sent the object.
func (f *fanOut) copyWait(i, messageSize int) (wait time.Duration, ok bool) {
	node := f.c.health.Of(f.target.replicas[i])
	if node.IsBusy() { // requests that wait must not crowd out the others
		return 0, false
	}
	latency := node.WriteLatency()
	expected := latency + time.Duration(messageSize)*time.Second/assumedBandwidth
	if !f.target.need.CountedReplicas().Has(i) {
		return min(expected+backgroundCopyWait, peer.MaxPartWait), true
	}

	// The first request, the wait and the resend each take about this long. The fourth is a margin.
	wait = expected + foregroundCopyWait
	hasTimeToResend := latency > 0 && 4*wait <= f.clientDeadline.Sub(f.sentAt)
	return min(wait, peer.MaxPartWait), hasTimeToResend
}

// sendDistributedWrite is Peers.Write for a write with a distributor. done also receives the time at
// which the last request was sent, so that a replica is not blamed for the delay of its distributor.
func (c *Coordinator) sendDistributedWrite(ctx context.Context, t *target, w replicaWrite, now time.Time, done func(sentAt time.Time, more bool, err error)) {
	id := t.replicas[w.index]
	ringVersion := t.layout.Version()
	object := peer.Multipart{Parts: []peer.Part{w.delivery.part}, Wait: w.delivery.wait}
	if !w.delivery.part.Awaited {
		c.config.Peers.WriteMultipart(ctx, id, ringVersion, t.key, object, w.sync, func(more bool, err error) { done(now, more, err) })
		return
	}

	c.resendBytes.Add(int64(len(w.object)))
	c.config.Peers.WriteMultipart(ctx, id, ringVersion, t.key, object, w.sync, func(more bool, err error) {
		c.resendBytes.Add(-int64(len(w.object)))
		if !isIncomplete(err) {
			done(now, more, err)
			return
		}
		c.recordResend(w.delivery.distributor)
		resentAt := time.Now()
		c.config.Peers.Write(ctx, id, ringVersion, t.key, w.object, w.sync, false, func(more bool, err error) { done(resentAt, more, err) })
	})
}

// callDistributedBatch is callNode for a batch in which some writes have a distributor.
func (c *Coordinator) callDistributedBatch(ctx context.Context, batch *replicaBatch) ([]byte, error) {
	var payload peer.Multipart
	for i, prefix := range batch.request.EncodePrefixes() {
		delivery := batch.waiters[i].delivery
		object := peer.Part{Data: batch.request.Objects[i].Data}
		if delivery != nil {
			object = delivery.part
		}
		payload.Parts = append(payload.Parts, peer.Part{Data: prefix}, object)
		if object.Awaited && (payload.Wait == 0 || delivery.wait < payload.Wait) {
			payload.Wait = delivery.wait
		}
	}

	sentAt := time.Now()
	node := c.health.Of(batch.to)
	if err := node.BeginRequest(sentAt); err != nil {
		return nil, err
	}
	response, err := c.config.Peers.WriteBatchMultipart(ctx, batch.to, batch.layout.Version(), payload)
	if isIncomplete(err) {
		for _, waiter := range batch.waiters {
			if waiter.delivery != nil && waiter.delivery.part.Awaited {
				c.recordResend(waiter.delivery.distributor)
			}
		}
		sentAt = time.Now()
		response, err = c.config.Peers.Call(ctx, batch.to, batch.layout.Version(), peer.OpWriteBatch, payload.Join())
	}
	c.recordCall(node, batch.to, peer.OpWriteBatch, sentAt, err)
	return response, err
}

// isIncomplete reports whether a replica has not applied a write because it lacked a copy.
func isIncomplete(err error) bool { return message.OutcomeOf(err) == peer.OutcomeIncomplete }

// recordResend counts an object that crosses the link again, and avoids its distributor for a while.
func (c *Coordinator) recordResend(distributor ring.NodeID) {
	c.config.Observer.Event(EventRegionResend, 1)
	c.failedDistributors.add(distributor, time.Now())
}
