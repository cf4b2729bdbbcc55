package storage

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
)

const (
	// recordsPerStep limits a batch of the maintenance of change logs.
	recordsPerStep = 2000

	// minChangeLogBytes is kept even on a full disk, so that watches that keep up are not reset.
	minChangeLogBytes = 1 << 20

	// defaultChangeLogBytes limits the logs on a volume of unknown size.
	defaultChangeLogBytes = 1 << 30
)

// Maintain logs the expiries that are due, and trims entries that are too old or exceed MaxBytes. Call it
// every second, and sooner if it returns more, but only once the cluster time is known. Calls must not overlap.
func (c *ChangeLogs) Maintain() (more bool, err error) {
	settings := c.settings()
	if len(settings) == 0 {
		return false, nil
	}
	if err := c.db.beginOperation("maintain change logs"); err != nil {
		return false, err
	}
	defer c.db.refs.release()
	now := c.db.nowNanos()
	if err := c.checkClock(now); err != nil {
		return false, err
	}
	// Writers have paid for this work in admission control, so it waits only when they all do.
	if c.db.backlog.current() >= admission.StopsAll {
		return false, nil
	}

	maxBytes := c.maxBytesPerLog(settings)
	for bucket, setting := range settings {
		log := c.getOrCreate(setting.ID)
		moreExpired, expiryErr := c.logExpiries(bucket, log, now-min(now, uint64(expiryLag)))
		moreToTrim, trimErr := c.trim(log, now-min(now, uint64(setting.Keep)), maxBytes)
		more = more || moreExpired || moreToTrim
		err = errors.Join(err, expiryErr, trimErr)
	}
	return more, err
}

// MaxBytes returns the limit for the entries of all logs together. It is a tenth of the volume, but no more
// than is still free for client writes, so the logs shrink before those are refused.
func (c *ChangeLogs) MaxBytes() uint64 {
	free, total, reserve := c.db.volume.usage()
	if total == 0 {
		return defaultChangeLogBytes
	}
	return uint64(max(min(total/10, free-reserve), minChangeLogBytes))
}

// maxBytesPerLog returns the size to which the largest logs must be cut, so that a busy bucket does not cost
// a quiet one its changes.
func (c *ChangeLogs) maxBytesPerLog(settings map[string]ring.ChangeLog) uint64 {
	var sizes []uint64
	for _, setting := range settings {
		trimmed, newest := c.getOrCreate(setting.ID).bounds()
		sizes = append(sizes, newest.offset-trimmed.offset)
	}
	slices.Sort(sizes)
	remaining := c.MaxBytes()
	for len(sizes) > 1 && sizes[0] <= remaining/uint64(len(sizes)) {
		remaining -= sizes[0]
		sizes = sizes[1:]
	}
	return remaining / uint64(len(sizes))
}

// trim deletes up to recordsPerStep entries that are older than cutoff, or make the log larger than maxBytes.
func (c *ChangeLogs) trim(log *changeLog, cutoff, maxBytes uint64) (more bool, err error) {
	trimmed, newest := log.bounds()
	mark := trimmed
	mayKeep := func(stamp uint64) bool { return stamp >= cutoff && newest.offset-mark.offset <= maxBytes }
	if trimmed == newest || mayKeep(log.oldest.Load()) {
		return false, nil
	}
	if _, err := c.seal(log); err != nil { // no entry may appear behind the mark
		return false, err
	}

	var batch leveldb.Batch
	var oldest uint64
	err = c.db.scan(record.LogRange(log.id, record.LogChanges, trimmed.stamp+1, newest.stamp+1), func(dbKey, value []byte) error {
		change, err := c.parseChange(dbKey, value)
		if err != nil {
			return err
		}
		more = batch.Len() == recordsPerStep
		if more || mayKeep(change.Stamp) {
			oldest = change.Stamp
			return errStopScan
		}
		batch.Delete(dbKey)
		mark = logPoint{change.Stamp, change.Offset}
		return nil
	})
	if ignoreStopScan(err) != nil {
		return false, err
	}
	if batch.Len() > 0 {
		batch.Put(record.LogKey(log.id, record.LogTrimMark, 0, ""), record.EncodeUint64Pair(mark.stamp, mark.offset))
		log.setTrimmed(mark) // first, so that a reader that misses the entries sees the mark
		if err := c.db.write(&batch); err != nil {
			log.setTrimmed(trimmed)
			return false, err
		}
	}
	log.oldest.Store(oldest)
	c.deletedBytes.Add(mark.offset - trimmed.offset)
	return more, nil
}

func (l *changeLog) setTrimmed(mark logPoint) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.trimmed = mark
}

// ChangeLogStats describes the change log of one bucket.
type ChangeLogStats struct {
	Bytes uint64        // of its entries, before compression
	Age   time.Duration // of its oldest entry as of the last Maintain; 0 if there is none
}

// Stats returns the statistics by bucket ID. It does no I/O.
func (c *ChangeLogs) Stats() map[string]ChangeLogStats {
	all := map[string]ChangeLogStats{}
	now := c.db.nowNanos()
	for bucket, setting := range c.settings() {
		log := c.getOrCreate(setting.ID)
		trimmed, newest := log.bounds()
		stats := ChangeLogStats{Bytes: newest.offset - trimmed.offset}
		if oldest := log.oldest.Load(); oldest != 0 && oldest < now {
			stats.Age = time.Duration(now - oldest)
		}
		all[bucket] = stats
	}
	return all
}

// ApplySettings deletes the logs that no bucket names any more, and backfills the expiries of new ones. That can
// take long. Call it regularly, but only once the settings are known. Calls must not overlap.
func (c *ChangeLogs) ApplySettings(ctx context.Context) error {
	if err := c.db.beginOperation("update change logs"); err != nil {
		return err
	}
	defer c.db.refs.release()

	ids := c.logIDs() // before the settings, so that a new log does not look unused
	settings := c.settings()
	isUsed := map[uint64]bool{}
	for _, setting := range settings {
		isUsed[setting.ID] = true
	}
	var err error
	for _, id := range ids {
		if !isUsed[id] {
			err = errors.Join(err, c.deleteLog(ctx, id))
		}
	}
	for bucket, setting := range settings {
		err = errors.Join(err, c.backfillExpiries(ctx, bucket, c.getOrCreate(setting.ID)))
	}
	return err
}

// logIDs returns the IDs of all logs, in ascending order.
func (c *ChangeLogs) logIDs() (ids []uint64) {
	for id := range c.logs.Range {
		ids = append(ids, id.(uint64))
	}
	slices.Sort(ids)
	return ids
}

func (c *ChangeLogs) deleteLog(ctx context.Context, id uint64) error {
	c.db.drainWrites(0, ring.Leaves)
	var batch leveldb.Batch
	flush := func() error {
		defer batch.Reset()
		if err := c.db.admitBackground(ctx, pacing.Maintenance, batch.Len(), 0); err != nil {
			return err
		}
		return c.db.write(&batch)
	}
	deleted := 0
	keys := &util.Range{Start: record.LogKey(id, record.LogTrimMark, 0, ""), Limit: record.LogKey(id, record.LogEnd, 0, "")}
	err := c.db.scan(keys, func(dbKey, value []byte) error {
		deleted += len(dbKey) + len(value)
		batch.Delete(dbKey)
		if batch.Len() < recordsPerStep {
			return nil
		}
		return flush()
	})
	if err := errors.Join(err, flush()); err != nil {
		return err
	}
	c.logs.Delete(id)
	c.deletedBytes.Add(uint64(deleted))
	return nil
}

// deletedRanges returns the key ranges of deleted logs and of trimmed entries.
func (c *ChangeLogs) deletedRanges() (ranges []util.Range) {
	rest := record.KeySpaceRange(record.SpaceChanges)
	for _, id := range c.logIDs() {
		trimmed, _ := c.getOrCreate(id).bounds()
		ranges = append(ranges, util.Range{Start: rest.Start, Limit: record.LogKey(id, record.LogChanges, trimmed.stamp+1, "")})
		rest.Start = record.LogKey(id, record.LogEnd, 0, "")
	}
	return append(ranges, *rest)
}

// reclaimChangeLogs compacts the deleted parts of the change logs once they amount to a quarter of the logs'
// limit. That happens more often as the disk fills, so it does not wait for a quiet period.
func (d *DiskSpace) reclaimChangeLogs() error {
	worthwhile := d.changes.MaxBytes() / 4
	deleted := d.changes.deletedBytes.Load()
	if deleted < worthwhile || d.volume.compactionBudget() <= 0 {
		return nil
	}
	ranges := d.changes.deletedRanges()
	minBytes := int64(worthwhile) / int64(4*len(ranges)) // automatic compactions may have done the work
	if err := d.compactWithoutPause(ranges, min(minBytes, minCompactionBytes)); err != nil {
		return err
	}
	d.changes.deletedBytes.Add(-deleted)
	return nil
}
