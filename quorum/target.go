package quorum

import (
	"cmp"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
)

// target describes where an operation on one key goes under one ring layout, and which quorum it
// needs. It does not change once readTarget or writeTarget has returned it.
//
// Throughout this package, a replica is identified by its index in replicas, and a tally.Set is a
// set of such indexes.
type target struct {
	layout    *ring.Layout
	key       ring.Key // with the token that the bucket's settings give it
	bucket    request.Bucket
	partition int

	// replicas lists the owners in all regions, followed by the pending owners that are not owners
	// yet.
	replicas   []ring.NodeID
	ownerCount int

	// self is the index of this node, or -1 if it is not a replica.
	self int

	// pending holds all pending owners if their quorums may differ from those of the owners.
	// Otherwise it is empty.
	pending tally.Set

	// region is the region of the node that received the client's request.
	region string

	// sloppy means that fallback replicas may replace owners that are down.
	sloppy bool

	// absenceNeedsOwner means that a read fails if it reaches only fallback replicas that have no value.
	// It is false for the reads of a write, which then has nothing to replace.
	absenceNeedsOwner bool

	// need is the quorum that the operation's consistency level requires.
	need tally.RequiredQuorums
}

// newTarget returns the replicas of a partition. All owners count, and no quorum is required yet.
func newTarget(layout *ring.Layout, settings request.Bucket, partition int, self ring.NodeID) target {
	t := target{layout: layout, bucket: settings, partition: partition}
	t.replicas = layout.Owners(partition, settings.N)
	t.ownerCount = len(t.replicas)
	t.need.Owners.Replicas = tally.FirstN(t.ownerCount)
	if layout.Phase() != ring.Stable {
		t.addPendingOwners()
	}
	t.self = slices.Index(t.replicas, self)
	return t
}

// addPendingOwners appends the pending owners to replicas. If they are the same nodes as the owners
// and there is one region, the two quorums are identical, and pending stays empty.
func (t *target) addPendingOwners() {
	replicas := slices.Clone(t.replicas)
	var pending tally.Set
	for _, id := range t.layout.OwnersAfterChange(t.partition, t.bucket.N) {
		i := slices.Index(t.replicas, id)
		if i < 0 {
			i = len(replicas)
			replicas = append(replicas, id)
		}
		pending |= 1 << i
	}
	t.replicas = replicas
	if pending != tally.FirstN(t.ownerCount) || len(t.layout.Regions()) > 1 {
		t.pending = pending
	}
}

// restrictToReadable removes the pending owners while data is still being transferred to them.
// Reads do not need them then, because the owners have every acknowledged write.
func (t *target) restrictToReadable(self ring.NodeID) {
	if t.pending == 0 || t.layout.Phase() == ring.Joint {
		return
	}
	t.replicas = t.owners()
	t.pending = 0
	t.self = slices.Index(t.replicas, self)
}

// owners returns the nodes that own the key until the current ring change, if any, is complete.
func (t *target) owners() []ring.NodeID { return t.replicas[:t.ownerCount] }

// allReplicas returns the set of all replicas.
func (t *target) allReplicas() tally.Set { return tally.FirstN(len(t.replicas)) }

// countedOwners returns the owners that count for the operation's consistency level. With several
// regions, these may be fewer than all owners.
func (t *target) countedOwners() tally.Set { return t.need.Owners.Replicas }

// needsDurableMajority reports whether a write succeeds only if a majority of the owners in some primary
// region has it on disk. A majority of several regions includes one of a single region.
func (t *target) needsDurableMajority() bool {
	return !t.sloppy && t.need.Owners.NeedDurable >= t.countedOwners().Majority()
}

// readableReplicas returns the replicas that may serve reads, which excludes pending owners that
// are still receiving data. Only these sync writes to disk, and get hints for the writes that they
// miss.
func (t *target) readableReplicas() tally.Set {
	if t.layout.Phase() == ring.Joint {
		return t.allReplicas()
	}
	return tally.FirstN(t.ownerCount)
}

func (t *target) replicaGroup() ring.ReplicaGroup {
	return ring.ReplicaGroup{Partition: t.partition, N: t.bucket.N}
}

// selfIsCountedOwner reports whether this node may coordinate the write. It must be an owner that
// counts for the write's level. So a pending owner never coordinates, a local write never leaves
// its region to be coordinated, and a read replica coordinates nothing.
func (t *target) selfIsCountedOwner() bool { return t.self >= 0 && t.countedOwners().Has(t.self) }

// locateReplicas returns the replicas of a key under the current ring. It ignores the key's token,
// because the bucket's settings determine that.
func (c *Coordinator) locateReplicas(key ring.Key) (target, *request.Error) {
	layout := c.config.Membership.Layout()
	if layout == nil {
		return target{}, request.NotReadyError(c.config.Membership)
	}
	settings, e := c.config.Buckets.SettingsForRequest(layout, key.Bucket)
	if e != nil {
		return target{}, e
	}
	key = settings.PlaceKey(layout, key.Bucket, key.Name)
	t := newTarget(layout, settings, layout.Partition(key.Token), c.self)
	t.key = key
	t.region = c.localRegion(layout)
	return t, nil
}

// readTarget returns the target of a read.
func (c *Coordinator) readTarget(key ring.Key, options ReadOptions) (target, *request.Error) {
	if options.R == request.None {
		return target{}, &request.Error{Code: api.CodeInvalidArgument, Detail: "r must be at least 1"}
	}
	if e := c.checkInService(); e != nil {
		return target{}, e
	}
	t, e := c.locateReplicas(key)
	if e != nil {
		return target{}, e
	}

	t.restrictToReadable(c.self)
	t.sloppy = options.Sloppy.Or(t.bucket.Sloppy)
	t.absenceNeedsOwner = t.sloppy && (options.replicaUse() == replica.ForRead || options.purpose == existingBaseRead)
	t.region = cmp.Or(options.region, t.region)
	if t.bucket.Linearizable {
		if e := checkLinearizableRead(&t, &options); e != nil {
			return target{}, e
		}
	}
	t.need, e = t.readQuorums(options.R, options.replicaUse())
	return t, e
}

// partitionReadTarget returns the target of a read of a whole partition. It has no key. The target
// is also returned with an error.
func (c *Coordinator) partitionReadTarget(layout *ring.Layout, settings request.Bucket, partition int, r request.Level) (t target, e *request.Error) {
	t = newTarget(layout, settings, partition, c.self)
	t.region = c.localRegion(layout)
	t.restrictToReadable(c.self)
	t.need, e = t.readQuorums(r, replica.ForRead)
	return t, e
}

// writeTarget returns the target of a write. If only the consistency levels are invalid, it returns
// the target together with the error. If there is no ring, or the bucket was dropped, the target
// is nil.
func (c *Coordinator) writeTarget(key ring.Key, options WriteOptions) (*target, *request.Error) {
	t, e := c.locateReplicas(key)
	if e != nil {
		return nil, e
	}
	t.sloppy = options.Sloppy.Or(t.bucket.Sloppy)
	t.region = cmp.Or(options.region, t.region)
	t.need, e = t.writeQuorums(options)
	return &t, e
}

// checkInService rejects a request on a node that is out of service, so that the client turns to the
// cluster.
func (c *Coordinator) checkInService() *request.Error {
	if c.config.OutOfService == nil || !c.config.OutOfService() {
		return nil
	}
	return request.NotReadyError(c.config.Membership)
}
