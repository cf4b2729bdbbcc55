package storage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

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

// HadKeys reports whether this store has ever held a key of the bucket that List does not show: one
// that was deleted, garbage collected or evicted, or stored in a hint for another node.
func (l *ListingIndex) HadKeys(bucket string) (bool, error) {
	if !l.db.refs.acquire() {
		return false, ErrClosed
	}
	defer l.db.refs.release()

	value, err := l.db.readMetadata(record.MetaHadKeys+bucket, 1)
	return value != nil, wrapError("check for former keys", err)
}

// Buckets returns the sorted names of at most limit buckets of which this store holds or has held
// keys. It reads one key per bucket and partition.
func (l *ListingIndex) Buckets(limit int) ([]string, error) {
	return l.buckets(context.Background(), limit)
}

// BucketsWithValues returns all buckets in which a key has a value, in no order. While the keys are
// being counted after a start, it reads the index, and also returns those that only had one.
func (l *ListingIndex) BucketsWithValues(ctx context.Context) (buckets []string, err error) {
	if !l.live.known.Load() {
		return l.buckets(ctx, math.MaxInt)
	}
	for bucket, count := range l.live.byBucket.Load().Range {
		if count.(*atomic.Int64).Load() > 0 {
			buckets = append(buckets, bucket.(string))
		}
	}
	return buckets, nil
}

// buckets is Buckets, but stops when ctx ends.
func (l *ListingIndex) buckets(ctx context.Context, limit int) ([]string, error) {
	if !l.db.refs.acquire() {
		return nil, ErrClosed
	}
	defer l.db.refs.release()
	iter := l.db.NewIterator(nil, nil)
	defer iter.Release()

	names := map[string]bool{}
	hadKeysPrefix := record.MetadataKey(record.MetaHadKeys)
	for ok := iter.Seek(hadKeysPrefix); ok && len(names) < limit; ok = iter.Next() {
		bucket, found := bytes.CutPrefix(iter.Key(), hadKeysPrefix)
		if !found {
			break
		}
		names[string(bucket)] = true
	}

	ok := iter.Seek([]byte{record.SpaceListing})
	for ok && iter.Key()[0] == record.SpaceListing && len(names) < limit {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		partition, bucket, _, err := record.ParseListingKey(iter.Key())
		if err != nil {
			return nil, l.db.reportCorruptMetadata(err)
		}
		names[bucket] = true
		ok = iter.Seek(record.ListingKeyAfterBucket(partition, bucket))
	}
	if err := iter.Error(); err != nil {
		return nil, fmt.Errorf("list buckets: %w", l.db.wrapAndReportReadError(err))
	}
	return slices.Sorted(maps.Keys(names)), nil
}

// BucketSizes stops sampling a bucket once it has read this many keys or bytes.
const (
	sampleKeys  = 16
	sampleBytes = 1 << 20
)

// bucketSample is the sample from which BucketSizes estimates the size of a bucket.
type bucketSample struct {
	totalKeys    int64 // keys with a value in the whole store
	sampledKeys  int64
	sampledBytes int64
}

func (s *bucketSample) isComplete() bool {
	return s.sampledKeys >= min(s.totalKeys, sampleKeys) || s.sampledBytes >= sampleBytes
}

// BucketSizes calls yield for each non-empty bucket with the number of its keys that have a value,
// and with the size of their objects, estimated from a sample. Expired values count until they are
// collected. Buckets that were not sampled within timeLimit have 0 bytes. BucketSizes fails while
// the keys are being counted after a start.
func (l *ListingIndex) BucketSizes(ctx context.Context, timeLimit time.Duration, yield func(bucket string, keys, bytes int64)) error {
	if !l.db.refs.acquire() {
		return ErrClosed
	}
	defer l.db.refs.release()
	if !l.live.known.Load() {
		return errors.New("the keys are still being counted")
	}

	samples := map[string]*bucketSample{}
	for bucket, count := range l.live.byBucket.Load().Range {
		if keys := count.(*atomic.Int64).Load(); keys > 0 {
			samples[bucket.(string)] = &bucketSample{totalKeys: keys}
		}
	}

	// One scan serves all buckets, because there may be many small ones spread over all partitions.
	deadline := time.Now().Add(timeLimit)
	incomplete := len(samples)
	for partition := 0; partition < l.groups.partitions && incomplete > 0; partition++ {
		completed, err := l.samplePartition(ctx, partition, samples, deadline)
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		if !time.Now().Before(deadline) {
			break
		}
		incomplete -= completed
	}

	for bucket, sample := range samples {
		yield(bucket, sample.totalKeys, sample.totalKeys*sample.sampledBytes/max(sample.sampledKeys, 1))
	}
	return nil
}

// samplePartition adds objects of a partition to the incomplete samples, and returns how many
// samples it has completed.
func (l *ListingIndex) samplePartition(ctx context.Context, partition int, samples map[string]*bucketSample, deadline time.Time) (completed int, err error) {
	iter := newUncachedIterator(l.db.DB, record.PartitionRange(record.SpaceListing, partition))
	defer iter.Release()

	ok := iter.First()
	for ok && ctx.Err() == nil && time.Now().Before(deadline) {
		_, bucket, name, err := record.ParseListingKey(iter.Key())
		if err != nil {
			return completed, l.db.reportCorruptMetadata(err)
		}
		sample := samples[bucket]
		if sample == nil || sample.isComplete() {
			ok = iter.Seek(record.ListingKeyAfterBucket(partition, bucket))
			continue
		}

		value, err := l.db.readRecord(record.AppendDataKey(nil, l.groups.keyInPartition(partition, bucket, name)))
		if err != nil {
			return completed, err
		}
		if value != nil {
			sample.sampledKeys++
			sample.sampledBytes += int64(len(value))
			if sample.isComplete() {
				completed++
			}
		}
		ok = iter.Next()
	}
	if err := iter.Error(); err != nil {
		return completed, fmt.Errorf("estimate bucket sizes: %w", l.db.wrapAndReportReadError(err))
	}
	return completed, nil
}
