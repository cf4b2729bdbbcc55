package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/storage/record"
)

// The replica count of a bucket ID can change only before its first key is written. But objects may
// reach a node before the bucket's settings do. They are then added to the trees of the wrong
// replica groups, and have to be regrouped when the settings arrive.

// regroupAll applies the settings of all buckets that have a stored replica count. Other buckets are
// regrouped when they are next written or scrubbed.
func (m *MerkleTrees) regroupAll() error {
	for bucket := range *m.groups.replicaCounts.Load() {
		if err := m.regroupIfChanged(bucket); err != nil {
			return err
		}
	}
	return nil
}

// regroupIfChanged applies the replica count in a bucket's settings. The caller holds no stripe.
func (m *MerkleTrees) regroupIfChanged(bucket string) error {
	if n, changed := m.groups.changedReplicaCount(bucket, m.groups.bucketGrouping(bucket).n); changed {
		return m.regroup(bucket, n)
	}
	return nil
}

// regroup changes the replica count under which a bucket's objects are grouped, and starts to rebuild
// the trees of all partitions that held its keys. A crash meanwhile leaves record.MetaRegrouping,
// which makes the next start rebuild all trees.
func (m *MerkleTrees) regroup(bucket string, n int) error {
	m.regroupMu.Lock()
	defer m.regroupMu.Unlock()
	if m.groups.bucketGrouping(bucket).n == n {
		return nil
	}

	// Set this before the rounds are aborted, so that no new round begins during the change.
	m.groups.regrouping.Store(true)
	defer m.groups.regrouping.Store(false)
	highestStable := m.groups.abortGCRounds(n)
	replicas := bucketReplicas{n: n}
	// Earlier rounds have missed only keys that were in the wrong groups. A store that sees the bucket
	// for the first time must reject collected versions like every other owner.
	if partitions, err := m.partitionsWithBucket(m.db.DB, bucket); err != nil || len(partitions) > 0 {
		replicas.stableAtJoin = highestStable
	}

	// The journal preserves order, so no write under the new count can survive without this batch.
	var batch leveldb.Batch
	encoded := binary.BigEndian.AppendUint64([]byte{byte(n)}, replicas.stableAtJoin)
	batch.Put(record.MetadataKey(record.MetaReplicaCount+bucket), encoded)
	batch.Put(record.MetadataKey(record.MetaRegrouping), []byte(bucket))
	if err := m.db.write(&batch); err != nil {
		return fmt.Errorf("regroup bucket: %w", err)
	}

	unlock := m.db.lockAll()
	counts := maps.Clone(*m.groups.replicaCounts.Load())
	counts[bucket] = replicas
	m.groups.replicaCounts.Store(&counts)
	snapshot, err := m.db.GetSnapshot() // contains everything grouped under the old count
	unlock()
	if err != nil {
		return fmt.Errorf("regroup bucket: take snapshot: %w", err)
	}
	defer snapshot.Release()
	return wrapError("regroup bucket", m.invalidateTrees(snapshot, bucket))
}

// invalidateTrees schedules a rebuild of the partitions that have keys of a bucket in snapshot. The
// caller holds regroupMu.
func (m *MerkleTrees) invalidateTrees(snapshot dbReader, bucket string) error {
	var batch leveldb.Batch
	partitions, err := m.partitionsWithBucket(snapshot, bucket)
	if err == nil && !m.regroupFailed { // otherwise the next start has to rebuild everything
		batch.Delete(record.MetadataKey(record.MetaRegrouping))
	}
	for _, partition := range partitions {
		putGeneration(&batch, partition, 0)
		m.groups.rebuilt[partition].Store(false)
		if partition == m.rebuildingLeavesOf {
			m.rebuildingLeavesOf = -1
		}
	}
	if len(partitions) > 0 {
		m.db.log.Warn("the replica count of a non-empty bucket has changed; rebuilding Merkle trees", "bucket", bucket, "partitions", len(partitions), "error", err)
		m.db.runInBackground("rebuild Merkle trees", m.rebuildOutdatedPartitions)
	}

	if err := m.db.write(&batch); err != nil {
		m.regroupFailed = true
		return err
	}
	return nil
}

// partitionsWithBucket returns the partitions that may hold keys of a bucket. After a read error, that
// includes all remaining ones. It skips partitions with incomplete listing entries, because their
// leaves will be rebuilt under the new count anyway. The caller holds regroupMu.
func (m *MerkleTrees) partitionsWithBucket(reader dbReader, bucket string) (partitions []int, err error) {
	// If this record exists, any partition may have tombstones, which have no listing entry.
	hadKeys, err := reader.Get(record.MetadataKey(record.MetaHadKeys+bucket), nil)
	if errors.Is(err, leveldb.ErrNotFound) {
		err = nil
	}

	for partition := range m.groups.partitions {
		if !m.groups.rebuilt[partition].Load() && partition != m.rebuildingLeavesOf {
			continue
		}
		found, readErr := hasListingEntry(reader, partition, bucket)
		err = errors.Join(err, readErr)
		if hadKeys != nil || found || err != nil {
			partitions = append(partitions, partition)
		}
	}
	if err != nil {
		return partitions, m.db.wrapAndReportReadError(err)
	}
	return partitions, nil
}
