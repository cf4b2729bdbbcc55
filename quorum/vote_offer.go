package quorum

import (
	"context"
	"slices"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// With three owners, the leader and the owner that forwards a write to it are a majority. Both phases of Paxos
// then fit into the round trip between these two: the request carries the forwarder's promise, and the
// response carries the proposal, which the forwarder accepts before it responds to its client. The acceptor
// treats both like any other message. This file has the offer and its use by the leader, and vote.go the
// forwarder's vote.

// maxVotedBytes is the size from which a register takes the usual rounds, which reserve memory for it.
const maxVotedBytes = minReservedBytes

// voteOffer says that the forwarder of a write will vote for it.
type voteOffer struct {
	// time is the forwarder's cluster time when it sent the write, in nanoseconds since 1970.
	time uint64

	// promise, unless zero, is on the forwarder's disk. counter is that of the version that it held
	// afterward, or 0.
	promise register.Promise
	counter uint64

	// The receiver fills these in.
	from        ring.NodeID
	ringVersion uint64
	proposal    *openProposal // of the last round, if its result depends on the forwarder
}

func (o *voteOffer) Wire(c *wire.Codec) {
	c.Fixed64(&o.time)
	replica.WirePromise(c, &o.promise)
	c.Uvarint(&o.counter)
}

// openProposal is a version that is chosen once it is on the forwarder's disk too.
type openProposal struct {
	object   []byte
	votes    tally.Set // the replicas that have it on disk
	isChange bool      // the latest change in object is that of the forwarded write
}

func (p *openProposal) Wire(c *wire.Codec) {
	c.Bools(&p.isChange)
	votes := uint64(p.votes)
	c.Uvarint(&votes)
	if c.Reading {
		p.votes = tally.Set(votes)
		c.Check(uint64(p.votes) == votes, "too many votes")
	}
	c.Bytes(&p.object)
}

// quorumPartner returns the set of another owner if it forms a quorum with this node, or else the empty set.
func (t *target) quorumPartner(id ring.NodeID) tally.Set {
	other := slices.Index(t.replicas, id)
	if t.self < 0 || other < 0 || other == t.self || t.need.Shortfall(1<<t.self|1<<other) != 0 {
		return 0
	}
	return 1 << other
}

// offerVote returns the offer for a write that is forwarded to an owner, or nil.
func (f *forwarding) offerVote(ctx context.Context, to ring.NodeID) *voteOffer {
	c := f.c
	t := f.plan.target
	canVote := f.plan.role != roleForwarder && !f.hasFailedToVote
	isLarge := len(f.plan.value.Bytes) >= maxVotedBytes
	if !canVote || isLarge || f.plan.options.FullReceipt || t.quorumPartner(to) == 0 {
		return nil
	}
	if c.config.CheckProtocol(peer.ProtocolForwarderVotes) != nil {
		return nil
	}

	offer := &voteOffer{}
	promise := c.linearizable.knownLeader(t)
	leaderMayPrepare := promise.Leader == to && !c.localVersionHasBallot(t.key, promise.Ballot)
	if leaderMayPrepare {
		if stored, ok := c.prepareLocally(ctx, t, promise); ok {
			offer.promise = promise
			offer.counter = counterOf(stored)
		}
	}
	offer.time = version.Nanos(c.config.Now())
	return offer
}

// prepareLocally has this node's replica make a promise, and returns its version of the register. It gives up
// on a slow disk or a large version.
func (c *Coordinator) prepareLocally(ctx context.Context, t *target, promise register.Promise) (_ vclock.Object, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, knownVersionTimeout)
	defer cancel()
	response, err := runDiskWork(ctx, c, func() (replica.PrepareResponse, error) {
		return c.replica.Prepare(t.layout.Version(), &replica.PrepareRequest{Promise: promise, Key: t.key, Limit: maxVotedBytes})
	})
	isRegister := response.Object.Empty() || response.Object.IsRegister()
	return response.Object, err == nil && response.Promise == promise && response.Size == 0 && isRegister
}

func counterOf(object vclock.Object) uint64 {
	if !object.IsRegister() {
		return 0
	}
	return object.Siblings[0].Dot.Counter
}

// votingForwarder returns the set of the forwarder if this round can count on its vote, or else the empty set.
//
// The forwarder votes under the ring version of its request. And a leader whose machine was paused learns from the
// replies of a usual round that its time is behind, so it waits for those if the forwarder's time suggests that.
func (p *proposer) votingForwarder() tally.Set {
	offer := p.options.register.offer
	if offer == nil || offer.ringVersion != p.target.layout.Version() {
		return 0
	}
	mayBeBehind := offer.time > version.Nanos(p.c.config.Now())+replicaClockTolerance
	if mayBeBehind || !p.c.config.Clocks.IsCompared() {
		return 0
	}
	return p.target.quorumPartner(offer.from)
}

// prepareWithForwarder completes the prepare phase without a message, if the forwarder has promised the
// ballot and has no newer version than this node.
func (p *proposer) prepareWithForwarder(ctx context.Context) bool {
	offer := p.options.register.offer
	promise := p.proposals.Promise
	if p.forwarder == 0 || offer.promise != promise {
		return false
	}
	stored, ok := p.c.prepareLocally(ctx, p.target, promise)
	if !ok || counterOf(stored) < offer.counter {
		return false
	}
	p.c.linearizable.ballots.confirmMajority(p.target.replicaGroup(), promise)
	p.proposals.Prepared = &stored
	if counterOf(stored) == offer.counter {
		p.proposals.OnMajority = register.LastChange(stored)
	}
	return true
}

// involveForwarder lets a round end before the forwarder has voted, unless this node needs to know that the
// version is chosen: to answer waiting reads, or to settle or correct earlier proposals.
func (p *proposer) involveForwarder(f *fanOut, object vclock.Object) {
	needsOutcome := len(p.readers) > 0 || len(p.proposals.Sent) > 0 || p.version.Extends != 0
	if needsOutcome || vclock.EncodedSize(object) >= maxVotedBytes {
		return
	}
	f.forwarder = p.forwarder
	// Sending the object twice lets both disks sync it at the same time. A transaction saves the work instead,
	// unless other writes are waiting for its key, or acceptInOrder for the vote.
	mayOmit := p.options.register.step != nil && !p.target.isMultiRegion() && !p.keepsHistory()
	if mayOmit && p.c.linearizable.lockQueues.countWriters(p.key) == 0 {
		f.omitted = f.forwarder
	}
}
