package ring

import (
	"encoding/binary"
	"math/bits"

	"github.com/cespare/xxhash/v2"

	"github.com/rondodb/rondo/api"
)

// NodeID identifies a node: 128 random bits as 32 lower-case hexadecimal digits. It is created with
// the data directory and stored there. Names and addresses may change; the id does not.
type NodeID string

// Key is a key of a bucket, with its position on the ring. Bucket and Name are opaque bytes here
// (for their limits see httpapi).
type Key struct {
	Bucket string // see BucketID
	Name   string
	Token  uint64 // xxhash64(bucket, 0, name), unless InPartition has replaced its leading bits
}

// unhashedEntryBytes is how many bytes at the end of a name in a history bucket do not count for its token. They are
// a timestamp that a store learns only after it has locked the token's leaf.
const unhashedEntryBytes = 8

// NewKey returns the key with its token.
func NewKey(bucket, name string) Key {
	hashed := name
	if IsHistoryBucket(bucket) {
		hashed = name[:max(0, len(name)-unhashedEntryBytes)]
	}
	var space [256]byte
	if len(bucket)+1+len(name) > len(space) {
		// Longer keys are hashed in pieces, to avoid an allocation.
		var d xxhash.Digest
		d.Reset()
		d.WriteString(bucket)
		d.Write(space[:1])
		d.WriteString(hashed)
		return Key{Bucket: bucket, Name: name, Token: d.Sum64()}
	}
	b := append(space[:0], bucket...)
	b = append(b, 0)
	b = append(b, hashed...)
	return Key{Bucket: bucket, Name: name, Token: xxhash.Sum64(b)}
}

// InPartition returns the key with a token in the given partition; partitions is the ring's
// partition count. It replaces the leading bits of the token, which select the partition, and keeps
// the others, so that the keys of a partition still spread evenly over its Merkle tree leaves.
func (k Key) InPartition(partition, partitions int) Key {
	free := 64 - bits.TrailingZeros(uint(partitions))
	k.Token = uint64(partition)<<free | k.Token&(1<<free-1)
	return k
}

// IsRelocated reports whether InPartition has put the key in a partition other than that of its hash.
func (k Key) IsRelocated() bool { return k.Token != NewKey(k.Bucket, k.Name).Token }

// WithToken returns the key with the token of a moved key, as received in a message. ok reports
// whether the token is valid, that is, whether InPartition could have produced it.
func (k Key) WithToken(token uint64) (moved Key, ok bool) {
	ok = token != k.Token && (k.Token^token)&(1<<64/MaxPartitions-1) == 0
	k.Token = token
	return k, ok
}

// Digest returns the 64-bit xxHash of b. Replicas compare encoded objects by it, and the store
// detects corruption with it. It does not protect against forgery.
func Digest(b []byte) uint64 { return xxhash.Sum64(b) }

// LeafBits is the number of leading token bits that select a leaf of a Merkle tree. It is the same
// in every cluster: with 2^p partitions, each partition has 2^(LeafBits-p) leaves. So leaves stay
// valid if partitions are split.
const LeafBits = 18

// Leaves is the number of leaves in the whole ring, a multiple of every partition count.
const Leaves = 1 << LeafBits

// Leaf returns the leaf of a token. A leaf, like a partition, is one contiguous range of tokens.
func Leaf(token uint64) int { return int(token >> (64 - LeafBits)) }

// LeavesPerSector is the number of adjacent leaves in a sector, the unit in which backups detect changes.
// A sector never spans two partitions.
const LeavesPerSector = Leaves / api.Sectors

// Sector returns the sector of a token.
func Sector(token uint64) int { return Leaf(token) / LeavesPerSector }

// Subsector returns the subsector of a token.
func Subsector(token uint64) api.Subsector { return api.Subsector(token >> 32) }

// LeafHash returns what an object contributes to its leaf, which is the XOR of all of them.
func LeafHash(token, digest uint64) uint64 {
	var b [16]byte
	binary.BigEndian.PutUint64(b[:], token)
	binary.BigEndian.PutUint64(b[8:], digest)
	return Digest(b[:])
}

// LeafTokens returns the first and the last token of a leaf.
func LeafTokens(leaf int) (first, last uint64) {
	first = uint64(leaf) << (64 - LeafBits)
	return first, first | (1<<(64-LeafBits) - 1)
}

// MaxReplicas is the highest replica count of a bucket.
const MaxReplicas = 7

// ReplicaGroup is the set of objects in one partition whose buckets have the same replica count.
// The same nodes own them, and one Merkle tree covers them.
type ReplicaGroup struct {
	Partition int
	N         int // replica count of the buckets, 1 to MaxReplicas
}

// Compare orders groups by partition, then replica count.
func (g ReplicaGroup) Compare(o ReplicaGroup) int {
	if g.Partition != o.Partition {
		return g.Partition - o.Partition
	}
	return g.N - o.N
}

// CountPartitions returns the number of distinct partitions of groups. Messages count those, because
// operators do not see replica groups.
func CountPartitions(groups []ReplicaGroup) int {
	partitions := map[int]bool{}
	for _, group := range groups {
		partitions[group.Partition] = true
	}
	return len(partitions)
}
