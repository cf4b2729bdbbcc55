package storage

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
)

// scrubStepBytes is approximately how much a scrub reads from one snapshot without a pause.
const scrubStepBytes = 1 << 20

// ScrubResult is the result of scrubbing one partition.
type ScrubResult struct {
	Objects     int64 // objects read
	Bytes       int64 // bytes read, including other records
	Corrupt     int   // records with a wrong checksum or format, and corrupt blocks
	WrongLeaves int   // Merkle leaves that did not match their objects, and were corrected
}

// Scrub scrubs a partition: it verifies the checksum of every object, compares the Merkle
// trees with the objects, and validates all other records of the partition. It corrects wrong
// leaves. It regularly calls pace, without holding locks, with the number of bytes read since the
// last call, and stops if pace returns an error. Corruption is reported on Store.Broken, not in the
// returned error.
//
// If a leaf is wrong although none of its objects is corrupt, objects may be missing, and the group
// becomes Recovering.
func (m *MerkleTrees) Scrub(partition int, pace func(bytes int) error) (ScrubResult, error) {
	var result ScrubResult
	partitions := m.db.partitionCount()
	if partition < 0 || partition >= partitions {
		return result, fmt.Errorf("scrub partition %d of %d: %w", partition, partitions, ErrPartitions)
	}

	if err := m.scrubObjects(partition, pace, &result); err != nil {
		return result, fmt.Errorf("scrub partition %d: %w", partition, err)
	}
	for _, space := range []byte{record.SpaceListing, record.SpaceGCQueue, record.SpaceHistory, record.SpaceTree} {
		if err := m.scrubDerivedRecords(record.PartitionRange(space, partition), pace, &result); err != nil {
			return result, fmt.Errorf("scrub partition %d: %w", partition, err)
		}
	}
	return result, wrapError("scrub change logs", m.scrubChangeLogs(pace, &result))
}

// scrubChangeLogs scrubs the next part of the change logs. They belong to no partition, so each takes a share.
func (m *MerkleTrees) scrubChangeLogs(pace func(bytes int) error, result *ScrubResult) error {
	logs := m.changes.Stats()
	if len(logs) == 0 {
		return nil
	}
	share := 0
	for _, log := range logs {
		share += int(log.Bytes) / m.groups.partitions
	}
	keys := cmp.Or(m.changes.unscrubbed.Swap(nil), record.KeySpaceRange(record.SpaceChanges))
	return ignoreStopScan(m.scrubDerivedRecords(keys, func(bytes int) error {
		share -= bytes
		if share >= 0 || bytes < scrubStepBytes {
			return pace(bytes)
		}
		m.changes.unscrubbed.Store(keys)
		return cmp.Or(pace(bytes), errStopScan)
	}, result))
}

// scrubObjects scrubs the objects of a partition, and the leaves that they belong to.
func (m *MerkleTrees) scrubObjects(partition int, pace func(bytes int) error, result *ScrubResult) error {
	leaf, end := m.groups.leafRangeOf(partition)
	for leaf < end {
		next, bytesRead, err := m.scrubObjectsStep(leaf, end, result)
		if err != nil {
			return err
		}
		if err := pace(bytesRead); err != nil {
			return err
		}
		leaf = next
	}
	return nil
}

// scrubObjectsStep scrubs whole leaves of [from, to) until it has read scrubStepBytes, and returns
// the leaf to continue with.
func (m *MerkleTrees) scrubObjectsStep(from, to int, result *ScrubResult) (next, bytesRead int, err error) {
	if !m.db.refs.acquire() {
		return 0, 0, ErrClosed
	}
	defer m.db.refs.release()
	snapshot, err := m.db.GetSnapshot()
	if err != nil {
		return 0, 0, fmt.Errorf("take snapshot: %w", err)
	}
	defer snapshot.Release()

	replicaCounts := m.groups.replicaCounts.Load()
	computed := map[int]leafHashes{} // by leaf; most leaves of a small store are empty
	bucketToRegroup := ""
	currentLeaf := from
	next = to
	visit := func(key ring.Key, object ScannedObject, digest uint64) bool {
		leaf := ring.Leaf(key.Token)
		if leaf != currentLeaf && bytesRead >= scrubStepBytes {
			next = leaf
			return false
		}
		currentLeaf = leaf
		result.Objects++
		bytesRead += record.DigestLen + object.Size
		object.Load() // verifies the large values

		n := replicaCounts.get(key.Bucket).n
		hashes := computed[leaf]
		hashes[n] ^= ring.LeafHash(key.Token, digest)
		computed[leaf] = hashes
		if _, changed := m.groups.changedReplicaCount(key.Bucket, n); changed {
			bucketToRegroup = key.Bucket
		}
		return true
	}
	corrupt, err := m.db.scanObjects(snapshot, record.DataRange(from, to), &opt.ReadOptions{DontFillCache: true}, visit)
	result.Corrupt += corrupt
	if err != nil {
		return 0, 0, err
	}
	result.Bytes += int64(bytesRead)

	m.addNonEmptyLeaves(computed, from, next)
	for _, leaf := range slices.Sorted(maps.Keys(computed)) {
		matches, err := m.leafMatches(snapshot, leaf, computed[leaf])
		if errors.Is(err, ErrCorrupt) {
			result.Corrupt++
			continue
		}
		if err != nil {
			return 0, 0, err
		}
		if matches {
			continue
		}
		if err := m.recheckLeaf(leaf, result); err != nil {
			return 0, 0, err
		}
	}
	if bucketToRegroup != "" {
		if err := m.regroupIfChanged(bucketToRegroup); err != nil {
			return 0, 0, err
		}
	}
	return next, bytesRead, nil
}

// addNonEmptyLeaves adds an entry for each leaf in [from, to) that has a hash in some group, but in which
// no object was found. The leaves must be in one partition.
func (m *MerkleTrees) addNonEmptyLeaves(computed map[int]leafHashes, from, to int) {
	m.groups.forEachGroupInPartition(m.groups.partitionOfLeaf(from), func(state *groupState) {
		if state.nonEmptyLeaves.Load() == 0 {
			return
		}
		for leaf := from; leaf < to; leaf++ {
			if state.leafHash(leaf) == 0 {
				continue
			}
			if _, found := computed[leaf]; !found {
				computed[leaf] = leafHashes{}
			}
		}
	})
}

// leafMatches compares a leaf's hashes in memory and on disk with those computed from its objects.
// Because writes continue, it may return false for a correct leaf.
func (m *MerkleTrees) leafMatches(reader dbReader, leaf int, computed leafHashes) (bool, error) {
	for n := 1; n <= ring.MaxReplicas; n++ {
		group := ring.ReplicaGroup{Partition: m.groups.partitionOfLeaf(leaf), N: n}
		inMemory := m.groups.leafHash(group, leaf)
		if inMemory != computed[n] {
			return false, nil
		}
		if inMemory == 0 {
			continue
		}
		if onDisk, err := m.readLeafHash(reader, group, leaf); err != nil || onDisk != inMemory {
			return false, err
		}
	}
	return true, nil
}

// recheckLeaf checks a suspect leaf again under its stripe, and repairs it if it is wrong.
func (m *MerkleTrees) recheckLeaf(leaf int, result *ScrubResult) error {
	if !m.db.refs.acquire() {
		return ErrClosed
	}
	defer m.db.refs.release()

	wrong, expected, err := m.repairLeaf(leaf)
	switch {
	case errors.Is(err, ErrCorrupt): // already counted; the leaf is unchanged
		return nil
	case err != nil:
		return err
	case len(wrong) == 0 || expected:
		return nil
	}
	result.WrongLeaves++
	return m.recovery.reportMissingObjects(leaf, wrong)
}

// scrubDerivedRecords validates a range of records that are derived from objects.
func (m *MerkleTrees) scrubDerivedRecords(keys *util.Range, pace func(bytes int) error, result *ScrubResult) error {
	for {
		suspectLeaves, bytesRead, err := m.scrubDerivedStep(keys, result)
		for _, leaf := range suspectLeaves {
			err = errors.Join(err, m.recheckLeaf(leaf, result))
		}
		if err != nil {
			return err
		}
		if err := pace(bytesRead); err != nil {
			return err
		}
		if bytesRead == 0 {
			return nil
		}
	}
}

// scrubDerivedStep validates records until it has read scrubStepBytes, and advances keys.Start past
// them. It returns the stored leaves that differ from those in memory; a stored leaf without objects
// is detected only here. After a corrupt block it skips the rest of the range, which can be rebuilt
// from the objects.
func (m *MerkleTrees) scrubDerivedStep(keys *util.Range, result *ScrubResult) (suspectLeaves []int, bytesRead int, err error) {
	if !m.db.refs.acquire() {
		return nil, 0, ErrClosed
	}
	defer m.db.refs.release()

	iter := newUncachedIterator(m.db.DB, keys)
	defer iter.Release()
	for iter.Next() {
		dbKey := iter.Key()
		value := iter.Value()
		if dbKey[0] == record.SpaceTree {
			group, leaf, hash, err := record.ParseLeaf(dbKey, value)
			if err == nil && group.N > 0 && m.groups.getOrCreate(group).leafHash(leaf) != hash {
				suspectLeaves = append(suspectLeaves, leaf)
			}
		}
		if err := record.Validate(dbKey, value); err != nil {
			result.Corrupt++
			_ = m.db.reportCorruptObject(ring.Key{}, err)
		}
		bytesRead += len(dbKey) + len(value)
		if bytesRead >= scrubStepBytes {
			keys.Start = appendKeyAfter(nil, dbKey)
			break
		}
	}
	result.Bytes += int64(bytesRead)
	if bytesRead < scrubStepBytes {
		keys.Start = keys.Limit
	}

	if iter.Error() != nil {
		if err := m.db.wrapAndReportReadError(iter.Error()); !errors.Is(err, ErrCorrupt) {
			return suspectLeaves, bytesRead, err
		}
		result.Corrupt++
	}
	return suspectLeaves, bytesRead, nil
}
