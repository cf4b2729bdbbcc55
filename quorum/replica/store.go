package replica

import (
	"context"
	"errors"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// Local is the interface of this node's store that the coordinator and the replica use. All methods
// are safe for concurrent use.
//
// Objects are in their canonical encoding (vclock.AppendObject), and digest is their ring.Digest. A
// key that was never written has a nil object and digest 0. An error never means "not found".
type Local interface {
	// TryGet reads from memory only and never blocks. ok is false if the disk is needed. With
	// digestOnly, object is nil.
	TryGet(key ring.Key, digestOnly bool) (object []byte, digest uint64, ok bool)

	// Prefetch makes TryGet faster for the keys with up to storage.MaxPrefetch tokens. It never blocks.
	Prefetch(tokens []uint64)

	// Get reads an object. The caller may keep the bytes, but must not modify them.
	Get(key ring.Key) (object []byte, digest uint64, err error)

	// ReadSize returns the size of an object without reading its large values. It may return 0 for one whose values
	// have less than 16 KiB. It may wait for the disk.
	ReadSize(key ring.Key) int

	// MayLoadLargeObject guesses whether even a small write to a key would take long. It may wait for the disk.
	MayLoadLargeObject(key ring.Key) bool

	// MergeWrite merges object into the stored object, and reports whether the store now holds more than
	// object. Once it returns, the write survives a crash of the process. It survives a power loss
	// only after Sync. The store does not retain the slice.
	MergeWrite(key ring.Key, object []byte) (more bool, err error)

	// Overwrite atomically replaces the stored object with the result of fn, and returns its encoding.
	// New versions must have timestamps later than timestampFloor. fn is called at most once. If it
	// fails, nothing changes and its error is returned unchanged. It is as durable as MergeWrite. fn
	// gets no large value if overwriter ignores them.
	Overwrite(key ring.Key, overwriter storage.Overwriter, fn func(old vclock.Object, timestampFloor uint64) (vclock.Object, error)) (object []byte, digest uint64, err error)

	// WriteAll performs many merges and updates at a fraction of their cost. Each write has its own
	// result.
	WriteAll(writes []storage.Write)

	// Promise durably records a Paxos promise for the registers of a replica group, unless a higher
	// one exists, and returns the promise now in effect. From then on, MergeWrite and Update reject
	// versions with lower ballots, with an error for which message.IsPreempted is true.
	Promise(group ring.ReplicaGroup, next register.Promise) (current register.Promise, err error)

	// WaivedBelow returns the ballot below which versions of a register may have been stored despite a
	// promise, or 0. It must not block.
	WaivedBelow(key ring.Key) register.Ballot

	// Sync calls done once, from any goroutine, when all merges and updates that returned before the
	// call are on disk, or with an error. One fsync serves all waiting calls. done must not block.
	Sync(done func(error))

	// List calls yield for the bucket's keys with a prefix in the given ascending partitions, ordered
	// by partition and name, starting after (afterPartition, afterName). It reads only the index, and
	// stops when yield returns false. state is Live, Deleted or Mixed.
	List(bucket, prefix string, partitions []int, afterPartition int, afterName string, yield func(partition int, name string, state vclock.State) bool) error

	// Range is like List, for the names in [from, to) of one partition, in ascending or reverse
	// order.
	Range(bucket string, partition int, from, to string, reverse bool, yield func(partition int, name string, state vclock.State) bool) error

	// Find calls yield for the entries in [from, to) of a field index (see package fields), in
	// ascending or reverse order. An entry is a value of size bytes followed by the key. complete is
	// false if the store has not finished building the index.
	Find(bucket, index, from, to string, reverse bool, yield func(entry string, size int) bool) (complete bool, err error)

	// BucketsWithValues returns at least the IDs of all buckets in which a key has a value.
	BucketsWithValues(ctx context.Context) ([]string, error)

	// SectorDigests summarizes the Merkle trees of ascending partitions; see storage.MerkleTrees.
	SectorDigests(partitions []int, n int) (sectors []api.SectorDigest, runID uint64, ready bool)

	// ReadLeaves yields the objects in ascending Merkle leaves, in token order; see storage.MerkleTrees.
	ReadLeaves(group ring.ReplicaGroup, leaves []int, yield func(at int, key ring.Key, object storage.ScannedObject, digest uint64) bool) (complete []bool, err error)

	// AddHint records that target lacks a write of key. An owner passes a nil object, and its own
	// replica is read at handoff. A fallback replica passes the object, which may be the only copy.
	// The store merges it into what it already keeps for target. AddHint is as durable as MergeWrite.
	// After an error for which message.NotApplied is true, nothing was stored.
	AddHint(target ring.NodeID, key ring.Key, object []byte) error

	// UpdateHint is Overwrite for the object that this node keeps for target as a fallback replica.
	UpdateHint(target ring.NodeID, key ring.Key, fn storage.HintUpdate) (object []byte, err error)

	// MergedHintedObject returns the merge of the objects of key that are kept for other nodes,
	// without this node's own replica. It returns nil and 0 if there are none.
	MergedHintedObject(key ring.Key) (object []byte, digest uint64, err error)

	// HintedSize returns about how many bytes MergedHintedObject would read, or 0 if they are few. It never blocks.
	HintedSize(key ring.Key) int

	// HadKeys reports whether the store holds or has ever held a key of the bucket, even for another node.
	HadKeys(bucket string) (bool, error)

	// Healthy returns nil while the store works. This method and those below are called for every
	// request and must be cheap.
	Healthy() error

	// CountsInReadQuorum reports whether the store counts in read quorums for a replica group. It
	// does not if it may have lost data, or may have been rolled back to an old copy.
	CountsInReadQuorum(group ring.ReplicaGroup) bool

	// StableTimestamp returns the stable timestamp for key: the store has had every version up to
	// that time that any owner had, or a version that replaced it. An earlier version that it does
	// not know was therefore deleted and garbage collected. The result never decreases; 0 means
	// unknown.
	StableTimestamp(key ring.Key) uint64

	// CheckRoom returns nil while the store has space for client writes (for deletes, if isDelete is set),
	// and otherwise the reason. It does not apply to repairs, which MergeWrite itself refuses if it
	// must.
	CheckRoom(isDelete bool) error
}

// Use is what an operation needs a replica for. A replica may be fit for some uses only.
type Use uint8

// The uses of a replica.
const (
	ForRead   Use = iota // it must not be recovering, so that even its "not found" counts
	ForWrite             // it must have space for a client's value
	ForDelete            // it must accept a client's delete, which frees space
	ForRepair            // it must accept an object that other replicas already hold
)

// UseFor returns ForDelete for a delete, and ForWrite for any other value.
func UseFor(value *request.Value) Use {
	if value.Delete {
		return ForDelete
	}
	return ForWrite
}

// Store is the local store, with checks of what it is currently fit for.
type Store struct{ Local }

// ErrRecovering is the reason why a working store does not count in read quorums.
var ErrRecovering = errors.New("this replica is recovering from data loss or a restore: it does not count in read quorums until it has resynced with every other owner")

// CheckRecovered returns ErrRecovering unless the store counts in read quorums for a replica group.
func (s *Store) CheckRecovered(group ring.ReplicaGroup) error {
	if s.CountsInReadQuorum(group) {
		return nil
	}
	return ErrRecovering
}

// CheckSpace returns a refusal of the kind health.DiskFull unless the store has space for client writes
// (for deletes, if isDelete is set).
func (s *Store) CheckSpace(isDelete bool) error {
	if err := s.CheckRoom(isDelete); err != nil {
		return &message.Refusal{Text: err.Error(), Kind: health.DiskFull}
	}
	return nil
}

// CheckReadable returns nil if the store can be read. One whose disk is full or stalls only writes still
// can, which matters if that is so on all nodes.
func (s *Store) CheckReadable() error {
	if err := s.CheckResponsive(); !errors.Is(err, storage.ErrWritesStalled) {
		return err
	}
	return nil
}

// CheckResponsive returns nil if the disk has neither failed nor stalled. It may be full.
func (s *Store) CheckResponsive() error {
	if err := s.Healthy(); err != nil && message.OutcomeOf(err) != health.DiskFull {
		return err
	}
	return nil
}

// CheckUse returns nil if the store is fit for a use with the keys of a replica group.
func (s *Store) CheckUse(group ring.ReplicaGroup, use Use) error {
	if use == ForRead {
		if err := s.CheckReadable(); err != nil {
			return err
		}
		return s.CheckRecovered(group)
	}
	if err := s.Healthy(); err != nil {
		return err
	}
	if use == ForRepair {
		return nil
	}
	return s.CheckSpace(use == ForDelete)
}

// ExplainFailure takes the error of a write. If the store is unchanged and its disk is full, it
// returns a refusal that says so. Otherwise it returns err.
func (s *Store) ExplainFailure(err error) error {
	if message.NotApplied(err) && message.OutcomeOf(err) != health.DiskFull {
		if full := s.CheckSpace(false); full != nil {
			return full
		}
	}
	return err
}
