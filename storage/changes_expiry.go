package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// An expiry is not a write. Each change log therefore has a queue with the expiry time of every sibling, from
// which ChangeLogs.Maintain moves keys to the log. Transfers fill the queue too, so it moves with the data.

// expiryLookahead is how far a scan looks for the next expiry. The queue may have millions of deleted entries
// beyond that.
const expiryLookahead = time.Minute

// updateExpiries adds the changes of the queue for one key to a batch. The caller holds the key's stripe.
func (l *changeLog) updateExpiries(batch *leveldb.Batch, now uint64, name string, old, new []vclock.Sibling) {
	oldTimes := expiryTimes(old)
	newTimes := expiryTimes(new)
	for _, at := range oldTimes {
		// Garbage collection may be faster than Maintain, and even than the backfill.
		switch {
		case slices.Contains(newTimes, at):
		case at > now:
			batch.Delete(record.LogKey(l.id, record.LogExpiries, at, name))
		case !l.isBackfilled.Load():
			l.queueExpiry(batch, at, name)
		}
	}
	for _, at := range newTimes {
		if !slices.Contains(oldTimes, at) {
			l.queueExpiry(batch, at, name)
		}
	}
}

func (l *changeLog) queueExpiry(batch *leveldb.Batch, at uint64, name string) {
	batch.Put(record.LogKey(l.id, record.LogExpiries, at, name), nil)
	l.expiryHead.lowerTo(at)
}

func expiryTimes(siblings []vclock.Sibling) (times []uint64) {
	for i := range siblings {
		if sibling := &siblings[i]; sibling.Expiry > vclock.ExpiryDeleted && !sibling.Tombstone {
			times = append(times, sibling.Expiry)
		}
	}
	return times
}

// checkClock starts a new generation if the cluster time has gone back over a logged expiry. Those values
// are visible again, and no longer in the queue.
func (c *ChangeLogs) checkClock(now uint64) error {
	lastExpiry := c.lastExpiry.Load()
	if now >= lastExpiry {
		return nil
	}
	c.db.log.Warn("the cluster time went back over the expiry of values; watches may be reset", "by", time.Duration(lastExpiry-now))
	if err := c.startGeneration(); err != nil {
		return err
	}
	c.lastExpiry.Store(0)
	return c.db.putSynced(record.MetadataKey(record.MetaLastLoggedExpiry), nil)
}

// logExpiries moves up to recordsPerStep keys whose values have expired by until from the queue to the log.
func (c *ChangeLogs) logExpiries(bucket string, log *changeLog, until uint64) (more bool, err error) {
	if log.expiryHead.time.Load() > until {
		return false, nil
	}
	// Raise the head first. A write that has lowered it before is waited for, and a later one lowers it again.
	from := log.expiryHead.time.Swap(math.MaxUint64)
	defer func() { log.expiryHead.lowerTo(max(from, 1)) }()
	c.db.drainWrites(0, ring.Leaves)

	var batch leveldb.Batch
	var names []string
	var latest uint64
	next := until + uint64(expiryLookahead)
	err = c.db.scan(record.LogRange(log.id, record.LogExpiries, from, next), func(dbKey, _ []byte) error {
		_, _, at, name, err := record.ParseLogKey(dbKey)
		if err != nil {
			return c.db.reportCorruptMetadata(err)
		}
		if at > until || len(names) == recordsPerStep {
			next = at
			return errStopScan
		}
		batch.Delete(dbKey)
		names = append(names, name)
		latest = at
		return nil
	})
	if ignoreStopScan(err) != nil {
		return false, err
	}
	if len(names) > 0 {
		if err := c.writeExpired(log, &batch, latest, names); err != nil {
			return false, err
		}
	}

	for _, name := range names {
		c.onChange(bucket, name)
	}
	from = next
	return next <= until, nil
}

func (c *ChangeLogs) writeExpired(log *changeLog, batch *leveldb.Batch, latest uint64, names []string) error {
	latest = max(latest, c.lastExpiry.Load())
	c.lastExpiry.Store(latest)
	batch.Put(record.MetadataKey(record.MetaLastLoggedExpiry), binary.BigEndian.AppendUint64(nil, latest))
	log.sealMu.Lock()
	defer log.sealMu.Unlock()
	log.putChanges(batch, c.db.nowNanos(), names)
	return c.db.write(batch)
}

// backfillExpiries queues the expiries of all objects of a bucket, once in each generation. That includes
// those in the past, which may be later than a reader's position.
func (c *ChangeLogs) backfillExpiries(ctx context.Context, bucket string, log *changeLog) (err error) {
	doneKey := record.LogKey(log.id, record.LogBackfill, 0, "")
	generation := binary.BigEndian.AppendUint64(nil, c.generation.Load())
	if log.backfilledIn == nil {
		log.backfilledIn, err = c.db.readRecord(doneKey)
	}
	log.isBackfilled.Store(bytes.Equal(log.backfilledIn, generation))
	if err != nil || log.isBackfilled.Load() {
		return err
	}

	c.db.drainWrites(0, ring.Leaves) // those that began before the bucket had the setting
	keys := 0
	for partition := range c.groups.partitions {
		if !c.groups.treesReady(partition) {
			return nil // until then, the listing index may lack keys
		}
		err := c.db.scan(record.ListingRange(partition, bucket), func(dbKey, _ []byte) error {
			if c.settings()[bucket].ID != log.id {
				return errStopScan
			}
			keys++
			return c.backfillKey(ctx, log, dbKey)
		})
		if err != nil {
			return ignoreStopScan(err)
		}
	}
	if err := c.db.putSynced(doneKey, generation); err != nil {
		return err
	}
	log.backfilledIn = generation
	log.isBackfilled.Store(true)
	c.db.log.Info("the change log covers the expiry of existing keys", "bucket", ring.BucketName(bucket), "keys", keys)
	return nil
}

func (c *ChangeLogs) backfillKey(ctx context.Context, log *changeLog, listingKey []byte) error {
	partition, bucket, name, err := record.ParseListingKey(listingKey)
	if err != nil {
		return c.db.reportCorruptMetadata(err)
	}
	if err := c.db.admitBackground(ctx, pacing.Maintenance, 1, 0); err != nil {
		return err
	}
	key := c.groups.keyInPartition(partition, bucket, name)
	stripe := c.db.stripeOf(key)
	stripe.Lock()
	defer stripe.Unlock()
	object, err := c.db.loadVersions(key)
	if err != nil {
		return err
	}

	var batch leveldb.Batch
	log.updateExpiries(&batch, 0, name, nil, object.Siblings)
	if batch.Len() == 0 {
		return nil
	}
	if err := c.db.volume.checkRoomForClientWrite(); err != nil {
		return err
	}
	return c.db.write(&batch)
}
