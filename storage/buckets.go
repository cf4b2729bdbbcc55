package storage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/storage/record"
)

// putHadKeysMarker records that a bucket has held a key. Every batch that deletes a key's value,
// removes its object, or stores it in a hint includes this record, even if the record already
// exists. So it is on disk whenever a key has no listing entry, whichever batches survive a crash
// or corruption.
func putHadKeysMarker(batch *leveldb.Batch, bucket string) {
	batch.Put(record.MetadataKey(record.MetaHadKeys+bucket), []byte{record.HadKeysVersion})
}

// HadKeys reports whether this store holds or has ever held a key of the bucket, even in a hint for another node.
// It bypasses the scan cache, which would then follow every write to a new bucket.
func (l *ListingIndex) HadKeys(bucket string) (bool, error) {
	if !l.db.refs.acquire() {
		return false, ErrClosed
	}
	defer l.db.refs.release()

	for partition := range l.groups.partitions {
		found, err := hasListingEntry(l.db.DB, partition, bucket)
		if err != nil {
			return false, l.db.wrapAndReportReadError(err)
		}
		if found {
			return true, nil
		}
	}
	// This must come second, because a key may be garbage collected meanwhile.
	value, err := l.db.readMetadata(record.MetaHadKeys+bucket, 1)
	return value != nil, wrapError("check for former keys", err)
}

// hasListingEntry reports whether a key of a bucket has a value in a partition. See database.scanIndex for why each
// partition has its own iterator.
func hasListingEntry(reader dbReader, partition int, bucket string) (bool, error) {
	iter := newUncachedIterator(reader, record.ListingRange(partition, bucket))
	defer iter.Release()
	return iter.First(), iter.Error()
}

// Buckets returns the sorted names of at most limit buckets of which this store holds or has held
// keys. While the keys are being counted after a start, it reads one per bucket and partition.
func (l *ListingIndex) Buckets(limit int) ([]string, error) {
	counts, err := l.KeyCounts()
	if err != nil {
		return l.buckets(context.Background(), limit)
	}
	if !l.db.refs.acquire() {
		return nil, ErrClosed
	}
	defer l.db.refs.release()

	names, err := l.bucketsThatHadKeys(limit)
	if err != nil {
		return nil, err
	}
	for bucket := range counts {
		if len(names) < limit {
			names[bucket] = true
		}
	}
	return slices.Sorted(maps.Keys(names)), nil
}

// BucketsWithValues returns all buckets in which a key has a value, in no order. While the keys are
// being counted after a start, it reads the index, and also returns those that only had one.
func (l *ListingIndex) BucketsWithValues(ctx context.Context) ([]string, error) {
	counts, err := l.KeyCounts()
	if err != nil {
		return l.buckets(ctx, math.MaxInt)
	}
	return slices.Collect(maps.Keys(counts)), nil
}

// buckets is Buckets, but stops when ctx ends.
func (l *ListingIndex) buckets(ctx context.Context, limit int) ([]string, error) {
	if !l.db.refs.acquire() {
		return nil, ErrClosed
	}
	defer l.db.refs.release()

	names, err := l.bucketsThatHadKeys(limit)
	if err != nil {
		return nil, err
	}
	for rest := record.KeySpaceRange(record.SpaceListing); len(names) < limit; {
		dbKey, err := l.db.firstKey(rest)
		if err != nil {
			return nil, fmt.Errorf("list buckets: %w", err)
		}
		if dbKey == nil {
			break
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		partition, bucket, _, err := record.ParseListingKey(dbKey)
		if err != nil {
			return nil, l.db.reportCorruptMetadata(err)
		}
		names[bucket] = true
		rest.Start = record.ListingKeyAfterBucket(partition, bucket)
	}
	return slices.Sorted(maps.Keys(names)), nil
}

// bucketsThatHadKeys returns at most limit buckets with a record.MetaHadKeys.
func (l *ListingIndex) bucketsThatHadKeys(limit int) (map[string]bool, error) {
	names := map[string]bool{}
	hadKeysPrefix := record.MetadataKey(record.MetaHadKeys)
	err := l.db.scanMetadata(record.MetaHadKeys, func(dbKey, _ []byte) error {
		if len(names) >= limit {
			return errStopScan
		}
		names[string(dbKey[len(hadKeysPrefix):])] = true
		return nil
	})
	if ignoreStopScan(err) != nil {
		return nil, fmt.Errorf("list buckets: %w", err)
	}
	return names, nil
}

// KeyCounts returns, for each non-empty bucket, the number of its keys that have a value. Expired values
// count until they are collected. It reads nothing from disk, and fails while the keys are being counted
// after a start.
func (l *ListingIndex) KeyCounts() (map[string]int64, error) {
	if !l.live.known.Load() {
		return nil, errors.New("the keys are still being counted")
	}
	counts := map[string]int64{}
	for bucket, count := range l.live.byBucket.Load().Range {
		if keys := count.(*atomic.Int64).Load(); keys > 0 {
			counts[bucket.(string)] = keys
		}
	}
	return counts, nil
}
