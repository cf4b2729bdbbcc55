package storage

import (
	"bytes"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/past"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// ListingIndex lists the keys that have a value, by partition, bucket and name, without reading their
// objects. It also counts them. Its entries (record.ListingEntry) are written in the same batch as
// the objects. It is safe for concurrent use.
type ListingIndex struct {
	db     *database
	groups *groupTable
	live   liveKeyCounts

	// These count by history bucket, like live.
	historyBytes liveKeyCounts
	largeEntries liveKeyCounts

	listView func(id string, partition int, names nameRange, yield func(int, string, vclock.State) bool) (more bool, err error)
}

func newListingIndex(db *database, groups *groupTable) *ListingIndex {
	l := &ListingIndex{db: db, groups: groups}
	l.resetCounts()
	return l
}

func (l *ListingIndex) resetCounts() {
	l.live.reset()
	l.historyBytes.reset()
	l.largeEntries.reset()
}

// List calls yield for the keys of a bucket that start with prefix and have a value, ordered by
// partition and name. It covers the given partitions, which must be ascending, and starts after the
// position (afterPartition, afterName). It stops when yield returns false. It may report the earlier
// state of an object that changes meanwhile. Values that have expired by the time of the call count
// as tombstones. yield may call the store, except Close. The bucket may be a past.View; see listView.
func (l *ListingIndex) List(bucket, prefix string, partitions []int, afterPartition int, afterName string, yield func(partition int, name string, state vclock.State) bool) error {
	if err := l.db.beginOperation("list keys"); err != nil {
		return err
	}
	defer l.db.refs.release()

	now := l.db.nowNanos()
	var prefixKey []byte
	for _, partition := range partitions {
		if partition < afterPartition {
			continue
		}
		if err := l.validatePartition(partition); err != nil {
			return err
		}
		if past.IsView(bucket) {
			names := nameRange{from: prefix, to: string(util.BytesPrefix([]byte(prefix)).Limit)}
			if partition == afterPartition {
				names = names.after(afterName)
			}
			if more, err := l.listView(bucket, partition, names, yield); !more {
				return err
			}
			continue
		}
		prefixKey = record.AppendListingKey(prefixKey[:0], partition, bucket, prefix)
		keys := util.BytesPrefix(prefixKey)
		if partition == afterPartition {
			afterCursor := append(record.AppendListingKey(nil, partition, bucket, afterName), 0)
			if bytes.Compare(afterCursor, keys.Start) > 0 {
				keys.Start = afterCursor
			}
		}

		nameStart := len(prefixKey) - len(prefix)
		more, err := l.db.scanIndex(*keys, false, func(dbKey, value []byte) (bool, error) {
			name := string(dbKey[nameStart:])
			state, err := l.parseEntryState(bucket, name, value, now)
			return err == nil && yield(partition, name, state), err
		})
		if err != nil || !more {
			return err
		}
	}
	return nil
}

// Range is List for the keys of one partition with names in [from, to), in ascending or reverse
// order.
func (l *ListingIndex) Range(bucket string, partition int, from, to string, reverse bool, yield func(partition int, name string, state vclock.State) bool) error {
	if err := l.db.beginOperation("list keys"); err != nil {
		return err
	}
	defer l.db.refs.release()
	if err := l.validatePartition(partition); err != nil {
		return err
	}
	if from >= to {
		return nil
	}
	if past.IsView(bucket) {
		_, err := l.listView(bucket, partition, nameRange{from: from, to: to, reverse: reverse}, yield)
		return err
	}

	now := l.db.nowNanos()
	keys := util.Range{
		Start: record.AppendListingKey(nil, partition, bucket, from),
		Limit: record.AppendListingKey(nil, partition, bucket, to),
	}
	nameStart := len(keys.Start) - len(from)
	_, err := l.db.scanIndex(keys, reverse, func(dbKey, value []byte) (bool, error) {
		name := string(dbKey[nameStart:])
		state, err := l.parseEntryState(bucket, name, value, now)
		return err == nil && yield(partition, name, state), err
	})
	return err
}

func (l *ListingIndex) validatePartition(partition int) error {
	if partition < 0 || partition >= l.groups.partitions {
		return fmt.Errorf("list keys: partition %d of %d", partition, l.groups.partitions)
	}
	return nil
}

// parseEntryState returns the state that a stored entry has at the given time.
func (l *ListingIndex) parseEntryState(bucket, name string, value []byte, now uint64) (vclock.State, error) {
	entry, err := record.ParseListingEntry(value)
	if err != nil {
		return 0, l.db.reportCorruptObject(ring.Key{Bucket: bucket, Name: name}, err)
	}
	return entry.StateAt(now), nil
}

// readEntry returns the stored entry of a key, for a rebuild. If the entry is malformed, the result
// differs from every valid entry, so that the rebuild overwrites it.
func (l *ListingIndex) readEntry(partition int, key ring.Key) (record.ListingEntry, error) {
	value, err := l.db.readRecord(record.AppendListingKey(nil, partition, key.Bucket, key.Name))
	if err != nil || value == nil {
		return record.ListingEntry{}, err
	}
	entry, err := record.ParseListingEntry(value)
	if err != nil {
		return record.ListingEntry{LastExpiry: 1}, nil // an expiry without a state
	}
	return entry, nil
}

// liveKeyCounts counts the keys that have a value, expired or not. At first it holds only the changes
// since the start; countLiveKeys adds the keys that existed before.
type liveKeyCounts struct {
	total    atomic.Int64
	known    atomic.Bool              // countLiveKeys has finished
	byBucket atomic.Pointer[sync.Map] // from bucket name to *atomic.Int64; replaced by reset
}

func (k *liveKeyCounts) reset() {
	k.total.Store(0)
	k.byBucket.Store(new(sync.Map))
}

func (k *liveKeyCounts) applyStateChange(bucket string, before, after vclock.State) {
	k.add(bucket, liveCount(after)-liveCount(before))
}

func (k *liveKeyCounts) add(bucket string, delta int64) {
	if delta == 0 {
		return
	}
	if !ring.IsHistoryBucket(bucket) {
		k.total.Add(delta)
	}
	buckets := k.byBucket.Load()
	count, ok := buckets.Load(bucket)
	if !ok { // clone the name, which may be part of a large buffer that must not stay in memory
		count, _ = buckets.LoadOrStore(strings.Clone(bucket), new(atomic.Int64))
	}
	count.(*atomic.Int64).Add(delta)
}

// inBucket returns the count of one bucket.
func (k *liveKeyCounts) inBucket(bucket string) int64 {
	if count, ok := k.byBucket.Load().Load(bucket); ok {
		return count.(*atomic.Int64).Load()
	}
	return 0
}

// liveCount returns 1 if a key in this state has a value, and 0 otherwise.
func liveCount(state vclock.State) int64 {
	if state == vclock.Live || state == vclock.Mixed {
		return 1
	}
	return 0
}

// countLiveKeys counts the entries in a snapshot. It takes the snapshot and resets the counts while
// no write is in progress, so that each key is counted either here or as a later change.
func (l *ListingIndex) countLiveKeys() error {
	unlock := l.db.lockAll()
	l.resetCounts()
	snapshot, err := l.db.GetSnapshot()
	unlock()
	if err != nil {
		return fmt.Errorf("take snapshot: %w", err)
	}
	defer snapshot.Release()

	// The entries of a bucket are adjacent within a partition. Count each such run in one step.
	var runBucket []byte
	var runCount int64
	err = l.db.scanReader(snapshot, record.KeySpaceRange(record.SpaceListing), func(dbKey, value []byte) error {
		bucket, ok := record.ListingBucket(dbKey)
		if ok && !bytes.Equal(bucket, runBucket) {
			l.live.add(string(runBucket), runCount)
			runBucket = append(runBucket[:0], bucket...)
			runCount = 0
		}
		entry, err := record.ParseListingEntry(value)
		runCount += liveCount(entry.State)
		return err
	})
	if err != nil {
		return err
	}
	l.live.add(string(runBucket), runCount)
	if err := l.countHistory(snapshot); err != nil {
		return err
	}
	l.live.known.Store(true)
	return nil
}
