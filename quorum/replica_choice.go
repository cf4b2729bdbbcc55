package quorum

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
)

// checkReachable returns nil if a request can be sent to a node now. For this node, that means that
// its store works.
func (c *Coordinator) checkReachable(id ring.NodeID, now time.Time) error {
	switch {
	case id == c.self:
		return c.store.Healthy()
	case !c.config.Membership.Alive(id):
		return errNotAlive
	case c.config.CannotConnect(id):
		return errCannotConnect
	case !c.health.Of(id).AllowsRequest(now):
		return health.ErrCircuitOpen
	}
	return nil
}

// checkUsable returns nil if a replica is fit for a use now, as far as this node knows.
func (c *Coordinator) checkUsable(t *target, id ring.NodeID, now time.Time, use replica.Use) error {
	if id == c.self {
		return c.store.CheckUse(t.replicaGroup(), use)
	}
	if err := c.checkReachable(id, now); err != nil {
		return err
	}
	if use == replica.ForWrite && c.health.Of(id).IsDiskFull(now) {
		return errFull
	}
	return nil
}

// betterDisksFormQuorum reports whether this node's disk would probably hang or fail a write that other
// owners can complete without it.
func (c *Coordinator) betterDisksFormQuorum(t *target) bool {
	var better tally.Set
	for i, id := range t.replicas {
		if c.config.HasBetterDisk(id) && c.checkUsable(t, id, time.Now(), replica.ForWrite) == nil {
			better |= 1 << i
		}
	}
	return better != 0 && t.need.Shortfall(better) == 0
}

// hasOtherCoordinator reports whether another owner could coordinate a client's write now.
func (c *Coordinator) hasOtherCoordinator(t *target, now time.Time) bool {
	for i := range t.countedOwners().All() {
		if i != t.self && c.checkUsable(t, t.replicas[i], now, replica.ForWrite) == nil {
			return true
		}
	}
	return false
}

// availability sorts the replicas of a target by what this node knows about them.
type availability struct {
	usable      tally.Set
	down        tally.Set
	full        tally.Set // their disks are full
	replaceable tally.Set // of down: a fallback replica is available
}

// checkQuorumReachable fails fast if it is already known that a quorum cannot be reached. Fallback
// replicas count if the request is sloppy.
func (c *Coordinator) checkQuorumReachable(t *target, use replica.Use) *request.Error {
	if e := c.checkInService(); e != nil && use != replica.ForRead {
		return e
	}

	now := time.Now()
	var a availability
	for i, id := range t.replicas {
		err := c.checkUsable(t, id, now, use)
		switch {
		case err == nil:
			a.usable |= 1 << i
		case isDown(err):
			a.down |= 1 << i
		case message.OutcomeOf(err) == health.DiskFull:
			a.full |= 1 << i
		}
	}
	if t.need.Shortfall(a.usable) == 0 {
		return nil
	}

	if t.sloppy {
		a.replaceable = c.replaceableOwners(t, a.down&t.countedOwners(), now)
	}
	hasSloppyQuorum := a.replaceable != 0 && t.need.Owners.Shortfall(a.usable|a.replaceable) == 0
	if hasSloppyQuorum && !a.lacksCoordinator(t, use) {
		return nil
	}
	return c.noQuorumError(t, use, a, now)
}

// lacksCoordinator reports whether the operation is a write that needs an owner, and has none.
func (a availability) lacksCoordinator(t *target, use replica.Use) bool {
	return use != replica.ForRead && a.usable&t.countedOwners() == 0 && t.whyOwnerIsNeeded() != ""
}

// noQuorumError returns the error of checkQuorumReachable.
func (c *Coordinator) noQuorumError(t *target, use replica.Use, a availability, now time.Time) *request.Error {
	short := t.shortfall(t.need, a.usable)
	e := &request.Error{
		Code:     api.CodeQuorumUnavailable,
		Outcome:  api.NotApplied,
		N:        t.countedOwners().Count(),
		Required: short.need,
		Replicas: t.unusableReceipts(func(id ring.NodeID) error { return c.checkUsable(t, id, now, use) }),
	}
	operation := "the write"
	if use == replica.ForRead {
		operation = "the read"
	}
	e.Detail = short.explain(operation, e.Replicas)

	if short.count(a.full) > 0 && short.count(a.usable|a.replaceable|a.full) >= short.need {
		e.Code = api.CodeInsufficientStorage
		e.Detail += ": too many replicas have no space left on their disks, so nothing was sent"
		return e
	}

	if t.sloppy && !short.pending {
		if a.lacksCoordinator(t, use) {
			e.Detail += ", and one of them must coordinate the write, because " + t.whyOwnerIsNeeded()
		} else {
			e.Detail += fmt.Sprintf(", with %d fallback replicas available", short.count(a.replaceable))
		}
	}
	e.Detail += ": nothing was sent" + t.unreachableRegionAdvice(short, use)
	return e
}

// ranking lists the replicas of a target in the order in which to ask them. It has a fixed size, so
// that ranking allocates nothing.
type ranking struct {
	order     [tally.MaxReplicas]int8 // indexes of replicas, the usable ones first
	n         int                     // entries of order
	usable    int                     // how many of them can be asked now
	usableSet tally.Set               // the same as a set

	// freshness holds, by replica, what a read has learned about it. See freshness.go.
	freshness [tally.MaxReplicas]message.Freshness
}

// restrictTo removes all replicas that are not in the set.
func (r *ranking) restrictTo(replicas tally.Set) {
	kept := 0
	for _, i := range r.order[:r.n] {
		if replicas.Has(int(i)) {
			r.order[kept] = i
			kept++
		}
	}
	r.n = kept
	r.usableSet &= replicas
	r.usable = r.usableSet.Count()
}

// firstUsable returns the best usable replica in a set, or -1 if there is none.
func (r *ranking) firstUsable(among tally.Set) int {
	for _, i := range r.order[:r.usable] {
		if among.Has(int(i)) {
			return int(i)
		}
	}
	return -1
}

// otherRegionPenalty is added to the latency of a node in another region. Latency estimates decay, so that
// slow nodes are tried again, but another region always stays slow.
const otherRegionPenalty = 100 * time.Millisecond

// replicaCost says how reluctant a coordinator is to ask a replica. Each field outweighs all later ones.
type replicaCost struct {
	unusable  bool // see checkUsable
	lossyLink bool // see Config.LosesLargePackets

	// inOneQuorum means that the replica counts in only one of the two quorums of a ring change's joint phase.
	inOneQuorum bool

	latency float64 // expected, in nanoseconds
}

// compare is negative if a is to be asked before b, and zero if neither is preferred.
func (a replicaCost) compare(b replicaCost) int {
	return cmp.Or(
		falseFirst(a.unusable, b.unusable),
		falseFirst(a.lossyLink, b.lossyLink),
		falseFirst(a.inOneQuorum, b.inOneQuorum),
		cmp.Compare(a.latency, b.latency),
	)
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// estimateCost returns the part of a request's cost that depends only on the node, and not on the key. op is
// the name of a peer.Op. me is this node as a member, or zero.
//
// Traffic between zones costs money and spreads failures, so a node in another zone counts as twice
// as slow, plus a millisecond.
func (c *Coordinator) estimateCost(layout *ring.Layout, me ring.Member, id ring.NodeID, now time.Time, op string) replicaCost {
	if id == c.self {
		return replicaCost{latency: c.health.Of(id).LocalReadCost(now)}
	}
	latency := c.health.Of(id).Cost(now, op)
	if member, ok := layout.Member(id); ok {
		switch {
		case len(layout.Regions()) > 1 && member.Region != c.localRegion(layout):
			latency += float64(otherRegionPenalty)
		case me.ID != "" && member.Zone != me.Zone:
			latency = 2*latency + float64(time.Millisecond)
		}
	}
	return replicaCost{lossyLink: c.config.LosesLargePackets(id), latency: latency}
}

// rankReplicas orders the replicas of a target by their expected latency for an op, like Cassandra's
// dynamic snitch.
func (c *Coordinator) rankReplicas(t *target, now time.Time, op string) ranking {
	return rankByCost(t, func(id ring.NodeID) replicaCost { return c.costOfReplica(t, id, now, op) })
}

// costOfReplica is estimateCost for a replica of a target, including whether it is usable.
func (c *Coordinator) costOfReplica(t *target, id ring.NodeID, now time.Time, op string) replicaCost {
	var me ring.Member
	if id != c.self {
		me, _ = t.layout.Member(c.self)
	}
	cost := c.estimateCost(t.layout, me, id, now, op)
	cost.unusable = c.checkUsable(t, id, now, replica.ForRead) != nil
	return cost
}

// batchRanker is rankReplicas for the keys of a batch. It estimates the cost of each node once.
type batchRanker struct {
	c     *Coordinator
	now   time.Time
	op    string
	nodes []ring.NodeID
	costs []replicaCost // parallel to nodes
}

func (b *batchRanker) rank(t *target) ranking {
	return rankByCost(t, func(id ring.NodeID) replicaCost {
		i := slices.Index(b.nodes, id)
		if i < 0 {
			i = len(b.nodes)
			b.nodes = append(b.nodes, id)
			b.costs = append(b.costs, b.c.costOfReplica(t, id, b.now, b.op))
		} else if id == b.c.self { // its store may be recovering only some partitions
			b.costs[i].unusable = b.c.checkUsable(t, id, b.now, replica.ForRead) != nil
		}
		return b.costs[i]
	})
}

func rankByCost(t *target, costOf func(ring.NodeID) replicaCost) (r ranking) {
	var costs [tally.MaxReplicas]replicaCost // parallel to r.order
	joint := t.pending != 0 && t.layout.Phase() == ring.Joint
	for i, id := range t.replicas {
		cost := costOf(id)
		cost.inOneQuorum = joint && (i >= t.ownerCount || !t.pending.Has(i))
		if !cost.unusable {
			r.usable++
			r.usableSet |= 1 << i
		}

		// Insertion sort.
		at := i
		for ; at > 0 && cost.compare(costs[at-1]) < 0; at-- {
			costs[at] = costs[at-1]
			r.order[at] = r.order[at-1]
		}
		costs[at] = cost
		r.order[at] = int8(i)
	}
	r.n = len(t.replicas)
	return r
}
