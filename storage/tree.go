package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
)

// MerkleTrees maintains one Merkle tree for each replica group, which anti-entropy compares between
// nodes (DeCandia et al., "Dynamo", section 4.7). It is safe for concurrent use.
//
// Only the leaves are stored on disk. groupState holds them too, and the root. A leaf is the XOR of a
// hash of each object's token and digest. It is updated in the same batch as the object, under the
// stripe that all keys of the leaf share. So a restart need not read the objects, and code that holds
// the stripe sees a leaf that matches its objects.
type MerkleTrees struct {
	db       *database
	groups   *groupTable
	listing  *ListingIndex
	recovery *Recovery
	changes  *ChangeLogs

	// generation identifies the valid trees. A start that may have lost records, or finds no trees,
	// begins a new generation on disk. Each partition's trees are then rebuilt in the background and
	// marked with the new generation. After a crash, unfinished partitions still have an old one.
	generation uint64

	// defaultGeneration is that of partitions without a mark, so a new database needs no marks.
	defaultGeneration uint64

	rebuildMu pacing.Mutex // serializes rebuild
	regroupMu pacing.Mutex // held while a bucket's replica count changes; guards the fields below

	// rebuildingLeavesOf is the partition whose listing entries are complete and whose leaves are
	// being rebuilt. regroup sets it to -1 to make that rebuild start over.
	rebuildingLeavesOf int

	// regroupFailed means that a regroup could not record which trees it invalidated, so
	// record.MetaRegrouping has to stay.
	regroupFailed bool
}

// Groups returns, in order, the replica groups that hold objects.
func (m *MerkleTrees) Groups() []ring.ReplicaGroup {
	if !m.db.refs.acquire() {
		return nil
	}
	defer m.db.refs.release()
	if m.db.partitionCount() == 0 {
		return nil
	}
	if err := m.regroupAll(); err != nil {
		m.db.log.Error("cannot apply the replica counts of buckets", "error", err)
	}

	var groups []ring.ReplicaGroup
	m.groups.forEachGroup(func(state *groupState) {
		if state.nonEmptyLeaves.Load() > 0 {
			groups = append(groups, state.group)
		}
	})
	return groups
}

// Leaves appends the hashes of a group's leaves to dst: ring.Leaves/partitions of them, with 0 for
// an empty leaf. It appends nothing for an invalid group. Writes may continue meanwhile, so the
// result is not a snapshot.
func (m *MerkleTrees) Leaves(dst []uint64, group ring.ReplicaGroup) []uint64 {
	if !m.groups.isValid(group) {
		return dst
	}
	state := m.groups.get(group)
	if state == nil {
		return append(dst, make([]uint64, m.groups.leavesPerGroup)...)
	}
	dst = slices.Grow(dst, len(state.leaves))
	for i := range state.leaves {
		dst = append(dst, state.leaves[i].Load())
	}
	return dst
}

// Root returns the XOR of a group's leaves, which is 0 for an empty or invalid group. Every write
// updates it, so it costs one atomic load.
func (m *MerkleTrees) Root(group ring.ReplicaGroup) uint64 {
	if !m.groups.isValid(group) {
		return 0
	}
	if state := m.groups.get(group); state != nil {
		return state.root.Load()
	}
	return 0
}

// TreeReady reports whether the Merkle tree of a group matches its objects, which is not the case
// while it is being rebuilt. It does no I/O.
func (m *MerkleTrees) TreeReady(group ring.ReplicaGroup) bool {
	return m.groups.isValid(group) && m.groups.treesReady(group.Partition)
}

// loadLeaves loads all leaves, and determines which partitions must be rebuilt.
func (m *MerkleTrees) loadLeaves() error {
	generations := slices.Repeat([]uint64{m.defaultGeneration}, m.groups.partitions)
	err := m.db.scan(record.KeySpaceRange(record.SpaceTree), func(dbKey, value []byte) error {
		group, leaf, hash, err := record.ParseLeaf(dbKey, value)
		if err != nil {
			return m.db.reportCorruptObject(ring.Key{}, err)
		}
		isLeaf := group.N > 0
		misplaced := isLeaf && m.groups.partitionOfLeaf(leaf) != group.Partition
		if misplaced || group.Partition >= m.groups.partitions {
			return m.db.reportCorruptObject(ring.Key{}, fmt.Errorf("leaf %d of partition %d", leaf, group.Partition))
		}

		if isLeaf {
			m.groups.getOrCreate(group).setLeafHash(leaf, hash)
		} else {
			generations[group.Partition] = hash
		}
		return nil
	})
	for partition, generation := range generations {
		m.groups.rebuilt[partition].Store(generation == m.generation)
	}
	return err
}

// leafHashes holds the hashes of one leaf in all groups of its partition, indexed by replica count.
type leafHashes [ring.MaxReplicas + 1]uint64

// computeLeaf computes the hashes of a leaf from its objects. It fails if any object is unreadable
// or corrupt. The caller holds the leaf's stripe.
func (m *MerkleTrees) computeLeaf(leaf int) (hashes leafHashes, err error) {
	err = m.db.scan(record.DataRange(leaf, leaf+1), func(dbKey, value []byte) error {
		key, err := record.ParseDataKey(dbKey)
		if err != nil {
			return m.db.reportCorruptObject(key, err)
		}
		stored, err := record.ParseStoredObject(value)
		if err != nil {
			return m.db.reportCorruptObject(key, err)
		}
		hashes[m.groups.bucketGrouping(key.Bucket).n] ^= ring.LeafHash(key.Token, stored.Digest)
		return nil
	})
	return hashes, wrapError("read leaf", err)
}

// isLeafComplete reports whether the objects of a leaf add up to its hash, which proves that none is
// missing. The caller holds the leaf's stripe.
func (m *MerkleTrees) isLeafComplete(group ring.ReplicaGroup, leaf int) (bool, error) {
	computed, err := m.computeLeaf(leaf)
	if err != nil {
		return false, err
	}
	return computed[group.N] == m.groups.leafHash(group, leaf), nil
}

// repairLeaf corrects a leaf on disk and in memory to match its objects, and returns the groups in
// which it was wrong. expected is true if the trees were being rebuilt, so that a wrong leaf does not
// indicate data loss. If an object cannot be read, repairLeaf changes nothing.
func (m *MerkleTrees) repairLeaf(leaf int) (wrong []ring.ReplicaGroup, expected bool, err error) {
	stripe := m.db.stripeOfLeaf(leaf)
	stripe.Lock()
	defer stripe.Unlock()
	computed, err := m.computeLeaf(leaf)
	if err != nil {
		return nil, false, err
	}

	partition := m.groups.partitionOfLeaf(leaf)
	var batch leveldb.Batch
	for n := 1; n <= ring.MaxReplicas; n++ {
		group := ring.ReplicaGroup{Partition: partition, N: n}
		if m.groups.get(group) == nil && computed[n] == 0 {
			continue // the group has been empty since the start
		}
		onDisk, err := m.readLeafHash(m.db.DB, group, leaf)
		if err != nil {
			return nil, false, err
		}
		inMemory := m.groups.getOrCreate(group).leafHash(leaf)
		if inMemory != computed[n] || onDisk != computed[n] {
			wrong = append(wrong, group)
			putLeaf(&batch, group, leaf, computed[n])
		}
	}
	if len(wrong) == 0 {
		return nil, false, nil
	}

	if err := m.db.write(&batch); err != nil {
		return nil, false, err
	}
	for _, group := range wrong {
		m.groups.getOrCreate(group).setLeafHash(leaf, computed[group.N])
	}
	return wrong, !m.groups.treesReady(partition), nil
}

// readLeafHash returns the stored hash of a leaf.
func (m *MerkleTrees) readLeafHash(reader dbReader, group ring.ReplicaGroup, leaf int) (uint64, error) {
	value, err := reader.Get(record.AppendLeafKey(nil, group, leaf), nil)
	switch {
	case errors.Is(err, leveldb.ErrNotFound):
		return 0, nil
	case err != nil:
		return 0, m.db.wrapAndReportReadError(err)
	case len(value) != 8:
		return 0, m.db.reportCorruptObject(ring.Key{}, fmt.Errorf("leaf %d is %x", leaf, value))
	}
	return binary.BigEndian.Uint64(value), nil
}

// putLeaf adds a leaf's record to a batch. Empty leaves are not stored.
func putLeaf(batch *leveldb.Batch, group ring.ReplicaGroup, leaf int, hash uint64) {
	var keyBuf, valueBuf [8]byte
	dbKey := record.AppendLeafKey(keyBuf[:0], group, leaf)
	if hash == 0 {
		batch.Delete(dbKey)
		return
	}
	batch.Put(dbKey, binary.BigEndian.AppendUint64(valueBuf[:0], hash))
}
