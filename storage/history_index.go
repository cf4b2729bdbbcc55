package storage

import (
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/past"
	"github.com/rondodb/rondo/storage/record"
)

// The index of changes (record.SpaceHistory) orders the entries of each history bucket by past.ID.Until. It finds
// the keys that have changed in an interval, and the entries that are no longer kept.

// historySizeOf returns how many bytes an object of the given size adds to a history, or 0 if it is not in the index.
func historySizeOf(key ring.Key, size int) int {
	if !ring.IsHistoryBucket(key.Bucket) || past.IsErasure(key) {
		return 0
	}
	const recordsWithName = 3 // the object, its listing entry, and the index
	return size + recordsWithName*(len(key.Bucket)+len(key.Name))
}

// putHistoryIndex adds the change of an entry's record in the index to a batch. Its size must have changed.
func putHistoryIndex(batch *leveldb.Batch, keyBuf []byte, key ring.Key, partition, size int) []byte {
	keyBuf = record.AppendHistoryKey(keyBuf[:0], partition, key.Bucket, key.Name)
	if size == 0 {
		batch.Delete(keyBuf)
	} else {
		batch.Put(keyBuf, record.HistorySize(size))
	}
	return keyBuf
}

// readHistorySize returns the size that the index has for an object, or 0.
func (l *ListingIndex) readHistorySize(partition int, key ring.Key) (int, error) {
	if historySizeOf(key, 0) == 0 {
		return 0, nil
	}
	value, err := l.db.readRecord(record.AppendHistoryKey(nil, partition, key.Bucket, key.Name))
	if err != nil || value == nil {
		return 0, err
	}
	size, err := record.ParseHistorySize(value)
	if err != nil {
		return -1, nil // differs from every size, so that a rebuild overwrites it
	}
	return size, nil
}

// applyHistoryChange updates the state in memory after putHistoryIndex.
func (l *ListingIndex) applyHistoryChange(state *groupState, key ring.Key, before, after int) {
	if before == after {
		return
	}
	l.countHistoryChange(key.Bucket, max(before, 0), after)
	if after != 0 {
		state.historyHead(key.Bucket).lowerTo(past.ParseID(key.Name).Until)
	}
}

// countHistoryChange records in memory that the size of an entry has changed.
func (l *ListingIndex) countHistoryChange(bucket string, before, after int) {
	isLarge := func(size int) int64 { return int64(min(size/record.SplitSize, 1)) }
	l.historyBytes.add(bucket, int64(after-before))
	l.largeEntries.add(bucket, isLarge(after)-isLarge(before))
}

// countHistory adds the entries in a snapshot to the counts.
func (l *ListingIndex) countHistory(snapshot dbReader) error {
	return l.db.scanReader(snapshot, record.KeySpaceRange(record.SpaceHistory), func(dbKey, value []byte) error {
		bucket, _ := record.ListingBucket(dbKey) // the keys begin alike
		size, err := record.ParseHistorySize(value)
		l.countHistoryChange(string(bucket), 0, size)
		return err
	})
}

// mayHaveLargeEntries is false if no entry of a history bucket needs memory to be reserved before it is read.
func (l *ListingIndex) mayHaveLargeEntries(bucket string) bool {
	return !l.live.known.Load() || l.largeEntries.inBucket(bucket) > 0
}

// HistorySize returns the number of entries in a history bucket, and about how many bytes they take before
// compression. It reads nothing from disk. Both are too low while the keys are being counted after a start.
func (l *ListingIndex) HistorySize(bucket string) (entries, bytes int64) {
	return max(0, l.live.inBucket(bucket)), max(0, l.historyBytes.inBucket(bucket))
}
