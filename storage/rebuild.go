package storage

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
)

// ErrTreeNotReady means that a partition's Merkle trees are still being rebuilt from its objects.
// Until that ends, the store draws no conclusions from the trees and collects no tombstones.
var ErrTreeNotReady = errors.New("the Merkle trees are being rebuilt")

// loadGeneration loads the generation, and begins a new one if the trees may be wrong.
func (m *MerkleTrees) loadGeneration() error {
	m.generation = 0
	m.defaultGeneration = 0
	value, err := m.db.readMetadata(record.MetaTreeGeneration, 16)
	if err != nil {
		return err
	}
	if value != nil {
		m.generation, m.defaultGeneration = record.DecodeUint64Pair(value)
	}
	interruptedRegroup, err := m.db.readRecord(record.MetadataKey(record.MetaRegrouping))
	if err != nil {
		return err
	}

	// If records were skipped, a database without objects is not new: it may still have their trees.
	isNew := false
	if m.generation == 0 && !m.db.skippedRecords {
		hasObjects, err := m.db.hasPrefix([]byte{record.SpaceData})
		if err != nil {
			return err
		}
		isNew = !hasObjects
	}
	switch {
	case isNew:
		m.generation = 1
		m.defaultGeneration = 1
	case m.generation == 0 || m.db.skippedRecords || interruptedRegroup != nil:
		// It is random because the last number may be lost while partitions are still marked with it.
		m.generation = rand.Uint64() | 1
	default:
		return nil
	}

	var batch leveldb.Batch
	batch.Put(record.MetadataKey(record.MetaTreeGeneration), record.EncodeUint64Pair(m.generation, m.defaultGeneration))
	batch.Delete(record.MetadataKey(record.MetaRegrouping))
	return m.db.writeSynced(&batch)
}

// countRebuildingPartitions counts the partitions whose trees are not ready.
func (m *MerkleTrees) countRebuildingPartitions() int {
	count := 0
	for partition := range m.db.partitionCount() {
		if !m.groups.treesReady(partition) {
			count++
		}
	}
	return count
}

// rebuildOutdatedPartitions rebuilds the trees, listing entries and garbage collection queues of
// all outdated partitions. It skips partitions with corrupt records, and then returns the last such
// error.
func (m *MerkleTrees) rebuildOutdatedPartitions() error {
	m.rebuildMu.Lock()
	defer m.rebuildMu.Unlock()

	var corruption error
	repaired := 0
	outdated := m.countRebuildingPartitions()
	for partition := range m.groups.partitions {
		// A concurrent regroup may invalidate the result, so that the partition is rebuilt again.
		for !m.groups.rebuilt[partition].Load() {
			count, err := m.rebuildPartition(partition)
			repaired += count
			if errors.Is(err, ErrCorrupt) { // already reported
				corruption = err
				break
			}
			if err != nil {
				return err
			}
			if err := m.markRebuilt(partition); err != nil {
				return err
			}
			if err := m.db.admitIndexEntries(count); err != nil {
				return err
			}
		}
	}
	if outdated > 0 && corruption == nil {
		m.db.log.Info("rebuilt the indexes for repairs and listings", "repaired", repaired)
	}
	return corruption
}

// markRebuilt marks a partition's trees as valid, unless a bucket's replica count changed during the
// rebuild.
func (m *MerkleTrees) markRebuilt(partition int) error {
	m.regroupMu.Lock()
	defer m.regroupMu.Unlock()
	if m.rebuildingLeavesOf != partition {
		return nil
	}

	var batch leveldb.Batch
	putGeneration(&batch, partition, m.generation)
	if err := m.db.write(&batch); err != nil {
		return err
	}
	m.groups.rebuilt[partition].Store(true)
	return nil
}

func putGeneration(batch *leveldb.Batch, partition int, generation uint64) {
	batch.Put(record.TreeGenerationKey(partition), binary.BigEndian.AppendUint64(nil, generation))
}

// partitionRebuild is the state of one call of rebuildPartition.
type partitionRebuild struct {
	trees     *MerkleTrees
	partition int
	firstLeaf int
	leafInUse []bool // by leaf, from firstLeaf: it has objects, or a hash on disk or in memory
	repaired  int    // keys, leaves and queue entries that were wrong
}

// rebuildPartition corrects the records that are derived from the objects of a partition, while
// writes continue. It returns how many were wrong.
func (m *MerkleTrees) rebuildPartition(partition int) (repaired int, err error) {
	firstLeaf, endLeaf := m.groups.leafRangeOf(partition)
	r := &partitionRebuild{trees: m, partition: partition, firstLeaf: firstLeaf, leafInUse: make([]bool, endLeaf-firstLeaf)}

	if err := m.db.scan(record.PartitionRange(record.SpaceTree, partition), r.visitLeaf); err != nil {
		return r.repaired, err
	}
	if err := m.db.scan(record.DataRange(firstLeaf, endLeaf), r.visitObject); err != nil {
		return r.repaired, err
	}
	if err := r.repairLeaves(); err != nil {
		return r.repaired, err
	}

	// Remove the entries that no longer have an object.
	if err := m.db.scan(record.PartitionRange(record.SpaceListing, partition), r.visitListingEntry); err != nil {
		return r.repaired, err
	}
	if err := m.db.scan(record.PartitionRange(record.SpaceHistory, partition), r.visitHistoryIndex); err != nil {
		return r.repaired, err
	}
	err = m.db.scan(record.PartitionRange(record.SpaceGCQueue, partition), r.visitGCEntry)
	return r.repaired, err
}

// countRepair counts the result of a repair, and passes its error on.
func (r *partitionRebuild) countRepair(changed bool, err error) error {
	if changed {
		r.repaired++
	}
	return err
}

func (r *partitionRebuild) visitLeaf(dbKey, value []byte) error {
	group, leaf, _, err := record.ParseLeaf(dbKey, value)
	if err != nil {
		return r.trees.db.reportCorruptObject(ring.Key{}, err)
	}
	if group.N == 0 { // the partition's generation
		return nil
	}
	if r.trees.groups.partitionOfLeaf(leaf) != r.partition {
		return r.trees.db.reportCorruptObject(ring.Key{}, record.ErrBadKey)
	}
	r.leafInUse[leaf-r.firstLeaf] = true
	return nil
}

func (r *partitionRebuild) visitObject(dbKey, _ []byte) error {
	key, err := record.ParseDataKey(dbKey)
	if err != nil {
		return r.trees.db.reportCorruptObject(key, err)
	}
	r.leafInUse[ring.Leaf(key.Token)-r.firstLeaf] = true
	return r.countRepair(r.trees.repairDerivedRecords(key))
}

func (r *partitionRebuild) visitListingEntry(dbKey, _ []byte) error {
	_, bucket, name, err := record.ParseListingKey(dbKey)
	if err != nil {
		return r.trees.db.reportCorruptObject(ring.Key{}, err)
	}
	return r.countRepair(r.trees.repairDerivedRecords(r.trees.groups.keyInPartition(r.partition, bucket, name)))
}

func (r *partitionRebuild) visitHistoryIndex(dbKey, _ []byte) error {
	_, bucket, name, err := record.ParseHistoryKey(dbKey)
	if err != nil {
		return r.trees.db.reportCorruptObject(ring.Key{}, err)
	}
	return r.countRepair(r.trees.repairDerivedRecords(r.trees.groups.keyInPartition(r.partition, bucket, name)))
}

func (r *partitionRebuild) visitGCEntry(dbKey, _ []byte) error {
	group, at, bucket, name, err := record.ParseGCKey(dbKey)
	if err != nil {
		return r.trees.db.reportCorruptObject(ring.Key{}, err)
	}
	return r.countRepair(r.trees.repairGCEntry(group, at, r.trees.groups.keyInPartition(r.partition, bucket, name)))
}

// repairLeaves recomputes all leaves of the partition that are in use.
func (r *partitionRebuild) repairLeaves() error {
	m := r.trees
	m.regroupMu.Lock()
	m.rebuildingLeavesOf = r.partition
	m.regroupMu.Unlock()

	// Read the leaves in memory only now: a key written earlier may have moved to another group.
	m.groups.forEachGroupInPartition(r.partition, func(state *groupState) {
		for i := range state.leaves {
			r.leafInUse[i] = r.leafInUse[i] || state.leaves[i].Load() != 0
		}
	})
	for i, inUse := range r.leafInUse {
		if !inUse {
			continue
		}
		if m.db.isClosing() {
			return ErrClosed
		}
		wrong, _, err := m.repairLeaf(r.firstLeaf + i)
		if err := r.countRepair(len(wrong) > 0, err); err != nil {
			return err
		}
	}
	return nil
}

// repairDerivedRecords corrects a key's listing entry, and adds its garbage collection queue entry
// if that is missing. They can be wrong if a start skipped the record that changed them but kept a
// later one of the same key. If the object is corrupt, repairDerivedRecords leaves its entries
// alone, because the object still exists.
func (m *MerkleTrees) repairDerivedRecords(key ring.Key) (changed bool, err error) {
	stripe := m.db.stripeOf(key)
	stripe.Lock()
	defer stripe.Unlock()
	correct, ok, err := m.summarizeStoredObject(key)
	if err != nil || !ok {
		return false, err
	}

	group := m.groups.groupOf(key)
	found := correct
	found.listing, err = m.listing.readEntry(group.Partition, key)
	if err != nil {
		return false, err
	}
	found.historySize, err = m.listing.readHistorySize(group.Partition, key)
	if err != nil {
		return false, err
	}
	hadKeysIsCorrect := true
	if correct.listing.IsZero() {
		hadKeysIsCorrect, err = m.db.Has(record.MetadataKey(record.MetaHadKeys+key.Bucket), nil)
		if err != nil {
			return false, m.db.wrapAndReportReadError(err)
		}
	}
	if correct.collectAt != 0 {
		queued, err := m.db.Has(record.AppendGCKey(nil, group, correct.collectAt, key.Bucket, key.Name), nil)
		if err != nil {
			return false, m.db.wrapAndReportReadError(err)
		}
		if !queued {
			found.collectAt = 0
		}
	}
	if found == correct && hadKeysIsCorrect {
		return false, nil
	}

	var batch leveldb.Batch
	putListingAndGCEntries(&batch, nil, key, group, found, correct)
	if err := m.db.write(&batch); err != nil {
		return true, err
	}
	state := m.groups.getOrCreate(group)
	state.gcHead.lowerTo(correct.collectAt)
	state.shrinkHead.lowerTo(correct.collectAt)
	m.listing.live.applyStateChange(key.Bucket, found.listing.State, correct.listing.State)
	m.listing.applyHistoryChange(state, key, found.historySize, correct.historySize)
	return true, nil
}

// repairGCEntry replaces an entry of the garbage collection queue if it does not match its object.
func (m *MerkleTrees) repairGCEntry(queuedIn ring.ReplicaGroup, at uint64, key ring.Key) (changed bool, err error) {
	stripe := m.db.stripeOf(key)
	stripe.Lock()
	defer stripe.Unlock()
	correct, ok, err := m.summarizeStoredObject(key)
	if err != nil || !ok {
		return false, err
	}
	group := m.groups.groupOf(key)
	if correct.collectAt == at && group == queuedIn {
		return false, nil
	}

	var batch leveldb.Batch
	batch.Delete(record.AppendGCKey(nil, queuedIn, at, key.Bucket, key.Name))
	if correct.collectAt != 0 { // the bucket's replica count may have changed since repairDerivedRecords
		batch.Put(record.AppendGCKey(nil, group, correct.collectAt, key.Bucket, key.Name), record.GCEntry(correct.hasValues()))
	}
	if err := m.db.write(&batch); err != nil {
		return true, err
	}
	state := m.groups.getOrCreate(group)
	state.gcHead.lowerTo(correct.collectAt)
	state.shrinkHead.lowerTo(correct.collectAt)
	return true, nil
}

// summarizeStoredObject returns the summary of the object on disk. ok is false if the object is
// corrupt, which is left to its next reader to report. The caller holds the key's stripe.
func (m *MerkleTrees) summarizeStoredObject(key ring.Key) (summary objectSummary, ok bool, err error) {
	dbKey := record.AppendDataKey(nil, key)
	value, err := m.db.readRecord(dbKey)
	if err != nil {
		return objectSummary{}, false, err
	}
	stored, err := parseStored(key, dbKey, value)
	return summarizeObject(key, stored.Digest, stored.Size, stored.outline), err == nil, nil
}
