package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	lderrors "github.com/syndtr/goleveldb/leveldb/errors"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/engine/cache"
	"github.com/rondodb/rondo/storage/engine/directory"
	"github.com/rondodb/rondo/storage/engine/disk"
	"github.com/rondodb/rondo/storage/engine/lookup"
	"github.com/rondodb/rondo/storage/engine/recovery"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// database is the layer that all parts of a store share. It wraps goleveldb with the object cache,
// the lock stripes, failure reporting and the lifetime of background work. The parts write through
// write and writeSynced, never directly to goleveldb.
type database struct {
	*lookup.DB // nil until the database is open

	disk   *disk.Disk
	dir    *directory.Directory
	volume *diskReserve
	log    *slog.Logger

	clock       func() time.Time // Config.Now
	writeBuffer int              // Config.WriteBuffer

	scans     scanCache
	slowScans slowScans

	// cache holds stored values by database key, and is never older than the database. A writer
	// holds the key's stripe while it updates the database, the cache and the stripe's generation,
	// in this order. A reader loads the generation before it reads the database. It fills the cache
	// under the stripe, and only if the generation is unchanged; see Objects.fillCache.
	cache   *cache.Cache
	stripes [stripeCount]stripe

	memory *budget.Stage // see Config.Memory

	// partitions is the partition count. It is 0 until all state that depends on it is loaded.
	partitions atomic.Int64

	// skippedRecords is true if the database was opened without some corrupt records, so that
	// derived records may not match the objects. It does not change after Open.
	skippedRecords bool

	counters counters
	failure  failureState

	backlog         backlogMeter
	large           largeBatches
	backgroundPacer admission.Pacer

	refs       *refCount      // operations in progress
	background sync.WaitGroup // tasks started by runInBackground
	closing    chan struct{}  // closed when the store begins to close
}

func newDatabase(cfg *Config, dir *directory.Directory, objectCache *cache.Cache, volume *diskReserve) *database {
	return &database{
		dir:         dir,
		volume:      volume,
		log:         cfg.Logger,
		clock:       cfg.Now,
		writeBuffer: cfg.WriteBuffer,
		scans:       scanCache{maxBytes: scanCacheBytes(cfg.CacheBytes)},
		cache:       objectCache,
		memory:      cfg.Memory,
		failure:     failureState{reports: make(chan *BrokenError, 1)},
		large:       largeBatches{written: pacing.NewSignal()},
		refs:        newRefCount(),
		closing:     make(chan struct{}),
	}
}

// dbReader is the database or a snapshot of it.
type dbReader interface {
	Get(key []byte, ro *opt.ReadOptions) ([]byte, error)
	NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator
}

// errStopScan ends a scan early. It is not a failure.
var errStopScan = errors.New("scan stopped")

func ignoreStopScan(err error) error {
	if errors.Is(err, errStopScan) {
		return nil
	}
	return err
}

// partitionCount returns the number of partitions, or 0 if it is not set yet.
func (d *database) partitionCount() int { return int(d.partitions.Load()) }

// nowNanos returns the wall clock time in nanoseconds since 1970, the unit that objects use.
func (d *database) nowNanos() uint64 { return uint64(max(0, d.clock().UnixNano())) }

// beginOperation begins an operation that needs the partition count. If it returns nil, the caller must
// call refs.release.
func (d *database) beginOperation(operation string) error {
	if !d.refs.acquire() {
		return ErrClosed
	}
	if d.partitionCount() == 0 {
		d.refs.release()
		return fmt.Errorf("%s: %w is not set yet", operation, ErrPartitions)
	}
	return nil
}

// readRecord returns the value of a record, or nil if it does not exist.
func (d *database) readRecord(dbKey []byte) ([]byte, error) { return d.readRecordFrom(d.DB, dbKey) }

// readRecordFrom is readRecord for a reader that may be a snapshot.
func (d *database) readRecordFrom(reader dbReader, dbKey []byte) ([]byte, error) {
	value, err := reader.Get(dbKey, nil)
	switch {
	case err == nil:
		return value, nil
	case errors.Is(err, leveldb.ErrNotFound):
		return nil, nil
	}
	return nil, d.wrapAndReportReadError(err)
}

// readMetadata returns a metadata value, or nil if it does not exist. A value that does not have the
// given size is corrupt.
func (d *database) readMetadata(name string, size int) ([]byte, error) {
	value, err := d.readRecord(record.MetadataKey(name))
	if err == nil && value != nil && len(value) != size {
		err = d.reportCorruptMetadata(fmt.Errorf("%q is %x", name, value))
	}
	return value, err
}

// loadOutline returns the record of an object, without reading its large values. The result may point into value,
// which may reuse buf. The caller holds the key's stripe. memory may be nil; afterwards it covers value.
func (d *database) loadOutline(key ring.Key, dbKey, buf []byte, memory *budget.Grant) (stored storedObject, value []byte, err error) {
	stored = storedObject{key: key, dbKey: dbKey}
	value, cached := d.cache.Get(buf[:0], key.Token, dbKey)
	if cached && len(value) <= record.DigestLen {
		return stored, value[:0], nil
	}
	if cached {
		stored.Digest = binary.BigEndian.Uint64(value)
		stored.Outline = value[record.DigestLen:]
		stored.Size = len(stored.Outline)
		stored.outline, err = vclock.DecodeObject(stored.Outline)
		if err == nil && !record.NeedsSplit(stored.outline) { // otherwise only the record knows the parts
			return stored, value, nil
		}
	}

	d.reserveLookup(memory, key.Token)
	stored, value, err = d.readStored(d.DB, key, dbKey)
	if len(value) < largeObject {
		memory.Release()
	}
	if value == nil {
		value = buf[:0]
	}
	return stored, value, err
}

// loadVersions returns an object that may lack its large values, and is empty if the key does not exist. The caller
// holds the key's stripe.
func (d *database) loadVersions(key ring.Key) (vclock.Object, error) {
	stored, _, err := d.loadOutline(key, record.AppendDataKey(nil, key), nil, nil)
	return stored.outline, err
}

// loadObject is loadVersions with all values.
func (d *database) loadObject(key ring.Key) (vclock.Object, error) {
	stored, _, err := d.loadOutline(key, record.AppendDataKey(nil, key), nil, nil)
	if err != nil {
		return vclock.Object{}, err
	}
	return d.wholeObject(d.DB, &stored)
}

// hasPrefix reports whether any database key has this prefix.
func (d *database) hasPrefix(prefix []byte) (bool, error) {
	first, err := d.firstKey(util.BytesPrefix(prefix))
	return first != nil, err
}

// newUncachedIterator returns an iterator that does not fill goleveldb's caches. It is only for a few
// records or a bounded step, during which nothing waits; see iteratorLifetime.
func newUncachedIterator(reader dbReader, keys *util.Range) iterator.Iterator {
	return reader.NewIterator(keys, &opt.ReadOptions{DontFillCache: true})
}

// scan calls visit for each record in a range, or for all records if keys is nil. It stops at the
// first error, and with ErrClosed when the store closes. The arguments of visit are valid until it
// returns. visit may wait. The scan may or may not see writes that happen meanwhile; see readRange.
func (d *database) scan(keys *util.Range, visit func(dbKey, value []byte) error) error {
	return d.scanReader(d.DB, keys, visit)
}

// scanMetadata is scan for the metadata records whose names have a prefix.
func (d *database) scanMetadata(prefix string, visit func(dbKey, value []byte) error) error {
	return d.scan(util.BytesPrefix(record.MetadataKey(prefix)), visit)
}

// scanReader is scan for a reader that may be a snapshot.
func (d *database) scanReader(reader dbReader, keys *util.Range, visit func(dbKey, value []byte) error) (err error) {
	var bounds scanRange
	if keys != nil {
		bounds.Range = *keys
	}
	readErr := readRange(reader, bounds, &opt.ReadOptions{DontFillCache: true}, func(dbKey, value []byte) bool {
		if d.isClosing() {
			err = ErrClosed
			return false
		}
		err = visit(dbKey, value)
		return err == nil
	})
	if readErr != nil {
		return d.wrapAndReportReadError(readErr)
	}
	return err
}

// checkWritable returns nil if the disk responds and has space for repairs.
func (d *database) checkWritable() error {
	if err := d.disk.CheckStall(); err != nil {
		return err
	}
	return d.volume.checkRoomForRepair()
}

// write passes a batch to the kernel, without an fsync.
func (d *database) write(batch *leveldb.Batch) error { return d.writeWithOptions(batch, nil) }

// writeSynced syncs all earlier writes, then writes and syncs a batch.
func (d *database) writeSynced(batch *leveldb.Batch) error {
	if err := d.disk.SyncAll(); err != nil {
		return fmt.Errorf("write database: %w", err)
	}
	recovery.PutSyncRecord(batch, d.disk)
	return d.writeWithOptions(batch, &opt.WriteOptions{Sync: true})
}

// putSynced writes and syncs one record, or deletes it if value is empty.
func (d *database) putSynced(dbKey, value []byte) error {
	if !d.refs.acquire() {
		return ErrClosed
	}
	defer d.refs.release()

	var batch leveldb.Batch
	if len(value) == 0 {
		batch.Delete(dbKey)
	} else {
		batch.Put(dbKey, value)
	}
	return d.writeSynced(&batch)
}

func (d *database) writeWithOptions(batch *leveldb.Batch, options *opt.WriteOptions) error {
	if bytes := int64(len(batch.Dump())); bytes > admission.SmallWrite {
		d.reserveMemtable(bytes)
		defer d.releaseMemtable(bytes)
	}
	if err := d.disk.Failure(); err != nil {
		return notApplied(err)
	}
	if d.disk.TakeSyncRecordDue() {
		recovery.PutSyncRecord(batch, d.disk)
	}

	d.disk.BeginWrite()
	d.scans.beginWrite(batch)
	err := d.Write(batch, options)
	d.scans.endWrite(batch, err)
	d.disk.EndWrite()
	if err == nil {
		return nil
	}

	// A failed journal write fails the disk, and may have stored the batch. Any other error comes
	// from a compaction, and goleveldb has then written nothing.
	if failure := d.disk.Failure(); failure != nil {
		return fmt.Errorf("write database: %w", failure)
	}
	switch {
	case lderrors.IsCorrupted(err): // goleveldb is now read-only
		err = d.disk.RecordFailure("compact", err)
	case reopenCauseOf(err) == DiskFull: // goleveldb will retry the compaction
		err = fmt.Errorf("%w: %w", d.volume.fullError(spaceLow), err)
	}
	return notApplied(err)
}

// notApplied returns the error of a write that has certainly not reached the database.
func notApplied(err error) error { return disk.NotApplied(fmt.Errorf("write database: %w", err)) }

// sync implements Store.Sync.
func (d *database) sync(done func(error)) {
	d.counters.syncs.Add(1)
	if d.refs.isClosed() {
		done(ErrClosed)
		return
	}
	if d.disk.IsSyncedAndHealthy() {
		done(nil)
		return
	}
	if queued := d.disk.Sync(done); !queued {
		done(ErrClosed)
	}
}

// syncAndWait blocks until all earlier writes are on disk. It takes part in group commit.
func (d *database) syncAndWait() error {
	done := make(chan error, 1)
	d.sync(func(err error) { done <- err })
	return <-done
}
