package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/past"
	"github.com/rondodb/rondo/storage/record"
)

// ErrRoundAborted aborts this store's part in a garbage collection round. Since the round began,
// the store has restarted or detected data loss, or it never set the round's closed timestamp. The
// next round starts from the beginning.
var ErrRoundAborted = errors.New("the garbage collection round was aborted on this node")

// Timestamps show how far the garbage collection of tombstones has progressed in a group. They are
// hybrid timestamps in nanoseconds since 1970, and are stored on disk. They only grow, with two
// exceptions: Stable and Collected return to 0 if the group turns out to be incomplete, and Closed
// is lowered if a wrong clock had set it.
type Timestamps struct {
	// Closed means that this store creates no more versions with timestamps up to it.
	Closed uint64

	// Stable means that every owner has received all versions up to it. Late arrivals are rejected.
	Stable uint64

	// Collected is a stable timestamp that every owner has reached, so tombstones up to it may be
	// removed.
	Collected uint64
}

// gcTimestamps holds the Timestamps of one group in memory. The fields change only under
// groupTable.timestampsMu.
type gcTimestamps struct {
	closed       atomic.Uint64
	stable       atomic.Uint64
	collected    atomic.Uint64
	closedOnDisk uint64

	// closedInThisRun is the last closed timestamp set since the start, or 0 if the round was aborted.
	// Only stable timestamps up to it are accepted, because only then did the round begin with this
	// run of the store, and with its data intact.
	closedInThisRun atomic.Uint64
}

// lowerBound returns the timestamp that new versions must exceed.
func (t *gcTimestamps) lowerBound() uint64 { return max(t.closed.Load(), t.stable.Load()) }

// Timestamps returns the garbage collection progress of a group.
func (gc *TombstoneGC) Timestamps(group ring.ReplicaGroup) Timestamps {
	if !gc.groups.isValid(group) {
		return Timestamps{}
	}
	state := gc.groups.get(group)
	if state == nil {
		return Timestamps{}
	}
	collected := state.timestamps.collected.Load()
	return Timestamps{
		Closed:    state.timestamps.closed.Load(),
		Stable:    state.timestamps.stable.Load(),
		Collected: collected,
	}
}

// StableTimestamp returns the stable timestamp that Objects.Merge applies to a key. A version up to
// that time was garbage collected here if the clock of the key's object does not contain it. Stable
// returns 0 if there is no such timestamp, or if it is currently unknown.
func (gc *TombstoneGC) StableTimestamp(key ring.Key) uint64 {
	if gc.db.partitionCount() == 0 || past.IsView(key.Bucket) {
		return 0
	}
	replicas := gc.groups.bucketGrouping(key.Bucket)
	partition := partitionOf(key.Token, gc.groups.partitions)
	state := gc.groups.get(ring.ReplicaGroup{Partition: partition, N: replicas.n})
	if state == nil {
		return 0
	}

	stable := state.timestamps.stable.Load()
	if stable <= replicas.stableAtJoin || !gc.groups.treesReady(partition) {
		return 0
	}
	if _, changed := gc.groups.changedReplicaCount(key.Bucket, replicas.n); changed {
		return 0
	}
	return stable
}

// SetClosed stops this store from creating versions with timestamps up to at in these groups. When
// it returns, the timestamp is on disk, and all earlier versions are in the store. It lowers a higher
// closed timestamp, but not below the stable one. It returns ErrTreeNotReady while a group's trees
// are being rebuilt. It accepts recovering groups, because a closed timestamp promises nothing about
// existing data; the caller decides whether they may take part in a round.
func (gc *TombstoneGC) SetClosed(groups []ring.ReplicaGroup, at uint64) error {
	const operation = "set closed timestamp"
	if err := gc.db.beginOperation(operation); err != nil {
		return err
	}
	defer gc.db.refs.release()
	if err := gc.trees.regroupAll(); err != nil {
		return fmt.Errorf("%s: %w", operation, err)
	}

	return gc.updateTimestamps(operation, groups, func(state *groupState, batch *leveldb.Batch) (func(), error) {
		if !gc.groups.treesReady(state.group.Partition) {
			return nil, ErrTreeNotReady
		}
		timestamps := &state.timestamps
		closed := max(at, timestamps.stable.Load())
		if closed != timestamps.closedOnDisk {
			batch.Put(record.GroupMetadataKey(record.MetaClosed, state.group), binary.BigEndian.AppendUint64(nil, closed))
		}

		// Later writes see the new timestamp. Wait for those that may not have seen it.
		timestamps.closed.Store(max(timestamps.closed.Load(), closed))
		gc.db.drainWrites(gc.groups.leafRangeOf(state.group.Partition))
		return func() {
			timestamps.closedOnDisk = closed
			timestamps.closed.Store(closed)
			timestamps.closedInThisRun.Store(closed)
		}, nil
	})
}

// SetStable records that all owners have all versions of these groups up to at. From then on, a
// version up to that time which this store does not know counts as garbage collected. The
// timestamps are on disk when it returns. It returns ErrRoundAborted unless SetClosed was called
// with this time or a later one since the store started and since the group was last found
// incomplete.
func (gc *TombstoneGC) SetStable(groups []ring.ReplicaGroup, at uint64) error {
	return gc.updateTimestamps("set stable timestamp", groups, func(state *groupState, batch *leveldb.Batch) (func(), error) {
		timestamps := &state.timestamps
		switch {
		case at <= timestamps.stable.Load():
			return nil, nil
		case !gc.groups.treesReady(state.group.Partition):
			return nil, ErrTreeNotReady
		case at > timestamps.closedInThisRun.Load():
			return nil, ErrRoundAborted
		}
		putGCTimestamps(batch, state.group, at, timestamps.collected.Load())
		return func() { timestamps.stable.Store(at) }, nil
	})
}

// SetCollected records that all owners of these groups have reached the stable timestamp at, which
// allows collecting what was deleted or had expired by then. The timestamps are on disk when it
// returns. It returns ErrRoundAborted if this store has not reached that stable timestamp, or has
// lost it.
func (gc *TombstoneGC) SetCollected(groups []ring.ReplicaGroup, at uint64) error {
	return gc.updateTimestamps("set collected timestamp", groups, func(state *groupState, batch *leveldb.Batch) (func(), error) {
		timestamps := &state.timestamps
		switch {
		case at > timestamps.stable.Load():
			return nil, ErrRoundAborted
		case at <= timestamps.collected.Load():
			return nil, nil
		}
		putGCTimestamps(batch, state.group, timestamps.stable.Load(), at)
		return func() { gc.publishCollected(timestamps, at) }, nil
	})
}

func (gc *TombstoneGC) publishCollected(timestamps *gcTimestamps, at uint64) {
	gc.latestCollected.Store(max(gc.latestCollected.Load(), at))
	timestamps.collected.Store(at)
}

// LatestCollected returns the highest Timestamps.Collected of any group. It is in the future if all clocks were ahead.
func (gc *TombstoneGC) LatestCollected() uint64 { return gc.latestCollected.Load() }

func putGCTimestamps(batch *leveldb.Batch, group ring.ReplicaGroup, stable, collected uint64) {
	batch.Put(record.GroupMetadataKey(record.MetaStable, group), record.EncodeUint64Pair(stable, collected))
}

// updateTimestamps calls stage for each group to add its new timestamps to one batch. Once the batch
// is on disk, it calls the publish functions that are not nil. If stage fails, nothing is written.
func (gc *TombstoneGC) updateTimestamps(operation string, groups []ring.ReplicaGroup, stage func(*groupState, *leveldb.Batch) (publish func(), err error)) error {
	if err := gc.db.beginOperation(operation); err != nil {
		return err
	}
	defer gc.db.refs.release()
	gc.groups.timestampsMu.Lock()
	defer gc.groups.timestampsMu.Unlock()

	var batch leveldb.Batch
	var publishers []func()
	for _, group := range groups {
		if !gc.groups.isValid(group) {
			return invalidGroupError(operation, group)
		}
		publish, err := stage(gc.groups.getOrCreate(group), &batch)
		if err != nil {
			return fmt.Errorf("%s: partition %d, n=%d: %w", operation, group.Partition, group.N, err)
		}
		if publish != nil {
			publishers = append(publishers, publish)
		}
	}

	if batch.Len() > 0 {
		if err := gc.db.writeSynced(&batch); err != nil {
			return fmt.Errorf("%s: %w", operation, err)
		}
	}
	for _, publish := range publishers {
		publish()
	}
	return nil
}

func (gc *TombstoneGC) loadTimestamps() error {
	err := gc.loadGroupRecords(record.MetaClosed, 8, func(timestamps *gcTimestamps, value []byte) {
		timestamps.closedOnDisk = binary.BigEndian.Uint64(value)
		timestamps.closed.Store(timestamps.closedOnDisk)
	})
	if err != nil {
		return err
	}
	return gc.loadGroupRecords(record.MetaStable, 16, func(timestamps *gcTimestamps, value []byte) {
		stable, collected := record.DecodeUint64Pair(value)
		timestamps.stable.Store(stable)
		gc.publishCollected(timestamps, collected)
	})
}

// loadGroupRecords calls apply for each group's metadata record with this name and size.
func (gc *TombstoneGC) loadGroupRecords(name string, size int, apply func(*gcTimestamps, []byte)) error {
	return gc.db.scanMetadata(name, func(dbKey, value []byte) error {
		group, ok := record.ParseGroupMetadataKey(name, dbKey)
		if !ok || !isValidGroup(group, gc.groups.partitions) || len(value) != size {
			return fmt.Errorf("%w: metadata %q is %x", ErrCorrupt, dbKey, value)
		}
		apply(&gc.groups.getOrCreate(group).timestamps, value)
		return nil
	})
}
