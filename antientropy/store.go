package antientropy

import (
	"github.com/rondodb/rondo/antientropy/gc"
	"github.com/rondodb/rondo/antientropy/handoff"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// Store is the local store, as used by anti-entropy, hinted handoff and garbage collection. All
// methods are safe for concurrent use. An object is a canonical encoding (vclock.AppendObject), and
// its digest is the ring.Digest of that encoding. A missing key is never reported as an error.
type Store interface {
	handoff.Store
	gc.Store
	Trees
	GroupStates

	// Get returns the object of a key, or nil if there is none.
	Get(key ring.Key) (object []byte, digest uint64, err error)

	// ReadSize returns the size of an object without reading its large values, or perhaps 0 if it has none.
	ReadSize(key ring.Key) int

	// Sync calls done once all writes that returned before the call are on disk. done must not block.
	Sync(done func(error))

	// RemoveIfUnchanged removes an object that another owner has proved to be garbage collected,
	// provided that it still has the given digest. removed is false if the object has changed.
	RemoveIfUnchanged(key ring.Key, digest uint64) (removed bool, err error)

	// MergeIfSafe is Merge for an object from a removed node. If it would have to discard a part of the
	// object, it stores nothing and returns a *storage.UnsafeMergeError.
	MergeIfSafe(key ring.Key, object []byte) error

	// GetMeta returns the value that PutMeta has stored under a name, or nil.
	GetMeta(name string) ([]byte, error)

	// PutMeta durably stores a small value under a name. An empty value deletes the entry.
	PutMeta(name string, value []byte) error

	// ClearDivergent clears the flag that hints for the target were dropped in a partition.
	ClearDivergent(target ring.NodeID, partition int) error
}

// Trees gives access to the store's Merkle trees, one per replica group. A leaf hash is updated in
// the same atomic batch as its objects, so the two still match after a crash.
type Trees interface {
	// Groups returns the non-empty groups, sorted.
	Groups() []ring.ReplicaGroup

	// Leaves appends the ring.Leaves/partitions leaf hashes of a group to dst. A leaf hash is the XOR
	// of the hashes of each object's token and digest, so it is 0 for an empty leaf. The result is
	// not a snapshot: concurrent writes may be partly visible.
	Leaves(dst []uint64, g ring.ReplicaGroup) []uint64

	// Root returns the XOR of a group's leaves, without reading them.
	Root(g ring.ReplicaGroup) uint64

	// TreeReady reports whether the tree of a group is known to match its objects. The store rebuilds
	// its trees in the background after it had to discard records, or after the replica count of a
	// bucket changed. Until then, leaves may cover objects that no longer exist, and equal roots prove
	// nothing. TreeReady is cheap.
	TreeReady(g ring.ReplicaGroup) bool

	// ReadLeaves calls yield for each object of a group in the given leaves, in ascending order and
	// from one snapshot, until yield returns false. Leaves are numbered across the whole ring, as by
	// ring.Leaf. leafIndex is an index into leaves. object is valid only until yield returns.
	//
	// intact[i] is false if leaves[i] is unreadable or its objects do not match its hash. The absence
	// of an object from such a leaf proves nothing, but its readable objects are still yielded. If
	// yield returns false, the current leaf and all later ones are reported as not intact.
	ReadLeaves(
		g ring.ReplicaGroup, leaves []int,
		yield func(leafIndex int, key ring.Key, object storage.ScannedObject, digest uint64) bool,
	) (intact []bool, err error)

	// Scrub scrubs a partition: it verifies the checksum of every object, and corrects leaf
	// hashes that do not match their objects. It periodically calls throttle with the number of bytes
	// read since the previous call, and stops if throttle fails. Corruption that only reopening the
	// store can repair is reported by the store itself, not through the returned error.
	Scrub(partition int, throttle func(bytes int) error) (storage.ScrubResult, error)
}

// GroupStates records for which replica groups this node counts towards read quorums. A store that
// lost data, or was restored from a backup, serves a group only after syncing it with every other
// owner.
type GroupStates interface {
	// RecoveringGroups returns the recovering groups, sorted, or nil if there are none. It covers
	// all replica counts from 1 to 7, including empty groups.
	RecoveringGroups() []ring.ReplicaGroup

	// IsRestoredOrLossAccepted reports whether the store is an intact backup of an older state.
	// Groups without other owners then need no sync.
	IsRestoredOrLossAccepted() bool

	// IsLossAccepted reports whether an operator has accepted this store's data loss.
	IsLossAccepted() bool

	// SetState durably changes the state of groups. Serving lets them count in read quorums. Any other
	// state excludes them, and resets their garbage collection timestamps.
	SetState(groups []ring.ReplicaGroup, to storage.GroupState, reason string) error

	// EvictGroup removes up to limit objects of a group in the Evicting state. more is true if
	// objects may remain. Unreadable objects are skipped and reported in err.
	EvictGroup(g ring.ReplicaGroup, limit int) (dropped int, more bool, err error)
}
