package replica

import (
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
)

// Config configures a Replica. All fields are required, and none of the functions may block.
type Config struct {
	Store      *Store
	Membership request.Membership
	Buckets    *bucket.Registry

	// WriteGate and Dirty are shared with the coordinator, which writes to the same store.
	WriteGate *WriteGate
	Dirty     *DirtyKeys

	// WriteLatency measures how long the store takes to merge objects.
	WriteLatency *pacing.LatencyTracker

	// OutOfService reports whether the cluster continues without this node; nil means never.
	OutOfService func() bool

	// Backlog returns how far the compactions of the store are behind.
	Backlog func() admission.Backlog

	// Now returns the cluster time.
	Now func() time.Time

	// PromisesFrom returns the first ring version for which this node remembers its Paxos promises.
	// It returns 0 if the node has never lost any.
	PromisesFrom func() uint64

	// Freshness reports whether this node is catching up in a replica group.
	Freshness func(group ring.ReplicaGroup) message.Freshness

	// Repropose asks the leader of a register to propose its current value again.
	Repropose func(key ring.Key)

	// OnPrepare is called for each prepare request from another node, with the proposer.
	OnPrepare func(proposer ring.NodeID)

	// OnPromise is called after this replica has promised a ballot to another node.
	OnPromise func(group ring.ReplicaGroup, promise register.Promise)
}

// Replica serves the requests of coordinators from the local store. It does not trust them: it
// checks the ring version, the ownership, the encoding and the timestamps first. It is safe for
// concurrent use.
//
// The parameter ringVersion of its methods is the ring version under which the coordinator works.
type Replica struct {
	config Config
	store  *Store

	// unindexedReads has the size maxUnindexedReads.
	unindexedReads *semaphore.Weighted
}

// New returns a replica. It starts no goroutines.
func New(config Config) *Replica {
	return &Replica{config: config, store: config.Store, unindexedReads: semaphore.NewWeighted(maxUnindexedReads)}
}

// checkInService refuses a write that the cluster would never get. Otherwise this node would complete the
// quorum of a coordinator that does not know yet that it is excluded too. Salvage still needs reads.
func (r *Replica) checkInService() error {
	if r.config.OutOfService == nil || !r.config.OutOfService() {
		return nil
	}
	return message.NewRefusal("this replica is fenced or superseded, or needs an upgrade, so the cluster continues without it")
}

// CompatibleLayout returns this node's ring, or an error if there is none or CheckRingVersion fails.
func (r *Replica) CompatibleLayout(ringVersion uint64) (*ring.Layout, error) {
	own := r.config.Membership.Layout()
	if own == nil {
		return nil, r.NoRingError()
	}
	return own, r.CheckRingVersion(own, ringVersion)
}

// CheckRingVersion refuses a request whose ring version is incompatible with this node's ring, or
// is below the write gate's floor.
//
// Two versions are compatible, and may serve operations at the same time, if the older one is not
// below the minimum version of the newer one: every operation then has its quorums among owners
// that both know. Consecutive versions are always compatible, so a request may be one version
// ahead. This node cannot judge anything newer.
func (r *Replica) CheckRingVersion(own *ring.Layout, ringVersion uint64) error {
	// The floor is at least 1, because a node that knows no ring sends version 0.
	if isBelowFloor(ringVersion, max(own.MinVersion(), r.config.WriteGate.Floor(), 1)) {
		return StaleRingError(own)
	}
	if ringVersion > own.Version() && ringVersion-1 > own.Version() {
		return unknownRingError()
	}
	return nil
}

// Refusals that depend on the state of a bucket. The coordinator retries until both nodes have the
// same settings.
var (
	// ErrOtherGeneration refuses a request for a generation of a bucket that is not current here.
	ErrOtherGeneration = &message.Refusal{Text: "the bucket was dropped or created: its settings are still propagating", Kind: health.Stale}

	errBucketChanging = &message.Refusal{Text: "the bucket is being dropped, created or changed", Kind: health.Stale}
)

// servedBucket returns the settings for a bucket ID, unless this node must not serve it. Checking here
// as well as on the coordinator denies a quorum to a coordinator that has missed a drop or a creation.
func (r *Replica) servedBucket(own *ring.Layout, id string) (request.Bucket, error) {
	entry, state := r.config.Buckets.EntryAt(own, id)
	if state != ring.GenerationCurrent {
		return request.Bucket{}, ErrOtherGeneration
	}
	if entry.Changing {
		return request.Bucket{}, errBucketChanging
	}
	return entry.Settings, nil
}

// CheckPlacement returns the n of a key's bucket, if this node serves that bucket. It refuses a key
// whose token does not match the bucket settings on this node, which means that one side does not know
// the bucket's key groups yet.
func (r *Replica) CheckPlacement(own *ring.Layout, ringVersion uint64, key ring.Key) (n int, err error) {
	settings, err := r.servedBucket(own, key.Bucket)
	if err != nil {
		return 0, err
	}
	if settings.PlaceKey(own, key.Bucket, key.Name) != key {
		return 0, NotOwnerError(own, ringVersion, "the key is in another partition according to the bucket settings on this node: they may still be propagating")
	}
	return settings.N, nil
}

// checkRingAndOwnership checks the ring version of a request, and that this node is an owner or
// pending owner of the key. It returns this node's ring and the key's replica group.
//
// A compatible ring version is not enough. A coordinator in the joint phase still counts a former
// owner, which may already have dropped the key.
func (r *Replica) checkRingAndOwnership(ringVersion uint64, key ring.Key) (*ring.Layout, ring.ReplicaGroup, error) {
	own, err := r.CompatibleLayout(ringVersion)
	if err != nil {
		return nil, ring.ReplicaGroup{}, err
	}
	n, err := r.CheckPlacement(own, ringVersion, key)
	if err != nil {
		return nil, ring.ReplicaGroup{}, err
	}

	partition := own.Partition(key.Token)
	if !own.OwnsOrWillOwn(r.config.Membership.Self(), partition, n) {
		return nil, ring.ReplicaGroup{}, notPartitionOwnerError(own, ringVersion, partition, n)
	}
	return own, ring.ReplicaGroup{Partition: partition, N: n}, nil
}

// checkRecovered is Store.CheckRecovered for a request. If this node has a newer ring in which it does
// not own the group, for example because it is regaining it, the error reports that ring. The
// coordinator then retries under it, and may not need this node.
func (r *Replica) checkRecovered(ringVersion uint64, group ring.ReplicaGroup) error {
	err := r.store.CheckRecovered(group)
	if err == nil {
		return nil
	}
	own := r.config.Membership.Layout()
	hasNewerRing := own != nil && own.Version() > ringVersion
	if hasNewerRing && !own.Owns(r.config.Membership.Self(), group.Partition, group.N) {
		return StaleRingError(own)
	}
	return err
}

// ringChanged reports whether this node's ring is no longer the one under which a request was
// admitted, or the request's ring version has since fallen below the floor.
func (r *Replica) ringChanged(admitted *ring.Layout, ringVersion uint64) bool {
	current := r.config.Membership.Layout()
	return current == nil || current.Version() != admitted.Version() || isBelowFloor(ringVersion, r.config.WriteGate.Floor())
}

// generationEnded reports whether a bucket was dropped or superseded after a request was admitted. The
// request may then have seen a store from which some of the keys were already deleted.
func (r *Replica) generationEnded(admitted *ring.Layout, id string) bool {
	return r.config.Membership.Layout() != admitted && r.config.Buckets.GenerationState(id).HasEnded()
}

// NotOwnerError refuses a request for a key that this node does not hold. If the two ring versions
// differ, the refusal reports that instead of the given text.
func NotOwnerError(own *ring.Layout, ringVersion uint64, format string, args ...any) *message.Refusal {
	switch {
	case ringVersion > own.Version():
		return unknownRingError()
	case ringVersion < own.Version():
		return StaleRingError(own)
	}
	return message.NewRefusal(format, args...)
}

func notPartitionOwnerError(own *ring.Layout, ringVersion uint64, partition, n int) *message.Refusal {
	return NotOwnerError(own, ringVersion, "this node does not own partition %d (n=%d): bucket settings may still be propagating", partition, n)
}

// belowFloorError refuses a request whose ring version is no longer admitted.
func (r *Replica) belowFloorError() *message.Refusal {
	if own := r.config.Membership.Layout(); own != nil {
		return StaleRingError(own)
	}
	return r.NoRingError()
}

// NoRingError refuses a request because this node knows no ring.
func (r *Replica) NoRingError() *message.Refusal {
	return &message.Refusal{Text: request.NotReadyError(r.config.Membership).Detail, Kind: health.Stale}
}

// StaleRingError refuses a request whose ring version is too old. The coordinator retries once it has
// learned of own.
func StaleRingError(own *ring.Layout) *message.Refusal {
	return &message.Refusal{Text: "the ring has changed", NewerRing: own.Version(), Kind: health.Stale}
}

// unknownRingError refuses a request whose ring version is too new.
func unknownRingError() *message.Refusal {
	return &message.Refusal{Text: "this node does not know the new ring yet", Kind: health.Stale}
}
