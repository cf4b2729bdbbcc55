package storage

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
)

// sectorState tells incremental backups whether a sector of a replica group has changed. It is only in
// memory. Backups omit hidden buckets, so their objects do not count here, although they are in the leaves.
type sectorState struct {
	digest  atomic.Uint64 // the XOR of its leaves, without the objects of hidden buckets
	changes atomic.Uint32
}

func (g *groupState) sectorOf(leaf int) *sectorState {
	return &g.sectors[leaf%len(g.leaves)/ring.LeavesPerSector]
}

// SectorDigests returns the digests and change counts of the sectors in the given ascending partitions,
// for the buckets with n replicas. It omits sectors in which both are 0. Change counts can be compared only
// while runID is the same. ready is false if a tree is being rebuilt.
func (m *MerkleTrees) SectorDigests(partitions []int, n int) (sectors []api.SectorDigest, runID uint64, ready bool) {
	// Wait for the writes that readers can already see, but that have not updated their leaves yet.
	m.db.drainWrites(0, ring.Leaves)

	for _, partition := range partitions {
		group := ring.ReplicaGroup{Partition: partition, N: n}
		if !m.TreeReady(group) {
			return nil, 0, false
		}
		if state := m.groups.get(group); state != nil {
			sectors = state.appendSectorDigests(sectors)
		}
	}
	return sectors, m.groups.runID, true
}

func (g *groupState) appendSectorDigests(dst []api.SectorDigest) []api.SectorDigest {
	first := g.group.Partition * len(g.sectors)
	for i := range g.sectors {
		// The count is read first, so that it never includes a change that the digest lacks.
		sector := api.SectorDigest{Sector: uint16(first + i), Changes: g.sectors[i].changes.Load()}
		sector.Digest = g.sectors[i].digest.Load()
		if sector.Digest != 0 || sector.Changes != 0 {
			dst = append(dst, sector)
		}
	}
	return dst
}

// startExcludingHiddenObjects removes from the sectors what the objects of hidden buckets have contributed
// to the leaves that were loaded. It must be called before the first write. The work runs in the background,
// because a busy cluster has millions of tokens. An object that is not removed yet, or that a damaged index
// omits, only makes a backup read its sector.
func (m *MerkleTrees) startExcludingHiddenObjects() error {
	snapshot, err := m.db.GetSnapshot()
	if err != nil {
		return fmt.Errorf("take snapshot: %w", err)
	}
	partition := 0 // a retry continues here
	m.db.runInBackground("exclude hidden buckets from sector digests", func() error {
		for ; partition < m.groups.partitions; partition++ {
			if err := m.excludeHiddenObjects(snapshot, partition); err != nil {
				if isPermanent(err) {
					snapshot.Release()
				}
				return err
			}
		}
		snapshot.Release()
		return nil
	})
	return nil
}

// excludeHiddenObjects removes one partition's hidden objects from its sector digests.
// After an error, it has changed nothing.
func (m *MerkleTrees) excludeHiddenObjects(snapshot dbReader, partition int) error {
	keys, err := m.hiddenKeys(snapshot, partition)
	if err != nil {
		return err
	}
	hashes := map[ring.Key]uint64{}
	for key := range keys {
		if m.db.isClosing() {
			return ErrClosed
		}
		value, err := snapshot.Get(record.AppendDataKey(nil, key), nil)
		if errors.Is(err, leveldb.ErrNotFound) {
			continue // the indexes are being rebuilt
		}
		if err != nil {
			return m.db.wrapAndReportReadError(err)
		}
		stored, err := record.ParseStoredObject(value)
		if err != nil {
			return m.db.reportCorruptObject(key, err)
		}
		hashes[key] = ring.LeafHash(key.Token, stored.Digest)
	}

	for key, hash := range hashes {
		state := m.groups.getOrCreate(m.groups.groupOf(key))
		atomicXOR(&state.sectorOf(ring.Leaf(key.Token)).digest, hash)
	}
	return nil
}

// hiddenKeys returns the keys of the hidden buckets in a partition. Values are in the listing index, and
// tombstones in the garbage collection queue.
func (m *MerkleTrees) hiddenKeys(snapshot dbReader, partition int) (map[ring.Key]bool, error) {
	keys := map[ring.Key]bool{}
	add := func(bucket, name string, parseErr error) error {
		if parseErr != nil {
			return m.db.reportCorruptObject(ring.Key{}, parseErr)
		}
		if ring.IsHiddenBucket(bucket) {
			keys[m.groups.keyInPartition(partition, bucket, name)] = true
		}
		return nil
	}

	prefix := append(record.AppendPartitionPrefix(nil, record.SpaceListing, partition), ring.HiddenBucketPrefix...)
	err := m.db.scanReader(snapshot, util.BytesPrefix(prefix), func(dbKey, _ []byte) error {
		_, bucket, name, err := record.ParseListingKey(dbKey)
		return add(bucket, name, err)
	})
	if err != nil {
		return nil, err
	}
	err = m.db.scanReader(snapshot, record.PartitionRange(record.SpaceGCQueue, partition), func(dbKey, _ []byte) error {
		_, _, bucket, name, err := record.ParseGCKey(dbKey)
		return add(bucket, name, err)
	})
	return keys, err
}
