package storage

import (
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/storage/engine/disk"
	"github.com/rondodb/rondo/storage/engine/lookup"
)

// counters count events since Open. Stats describes them.
type counters struct {
	gets         atomic.Uint64
	cacheHits    atomic.Uint64
	merges       atomic.Uint64
	updates      atomic.Uint64
	unchanged    atomic.Uint64
	syncs        atomic.Uint64
	corruptReads atomic.Uint64
	wrongLeaves  atomic.Uint64
}

// LSMLevelStats describes one level of the LSM tree.
type LSMLevelStats struct {
	Tables int
	Bytes  int64
}

// Stats is a snapshot for metrics. Counters start at Open.
type Stats struct {
	Gets           uint64 // reads of objects
	CacheHits      uint64 // reads that the cache served
	Merges         uint64
	Updates        uint64
	Unchanged      uint64 // merges and updates that changed nothing
	CorruptObjects uint64 // reads that detected corruption
	WrongLeaves    uint64 // Merkle leaves that did not match their objects

	Syncs        uint64         // calls of Sync
	SyncWaiting  int            // calls of Sync that are waiting now
	JournalSyncs disk.Histogram // latency of fsyncs of the journal
	OtherSyncs   disk.Histogram // latency of fsyncs of tables, manifests, the directory and probes

	LiveKeys      int64 // keys with a value; expired values count until they are collected
	LiveKeysKnown bool  // false while the keys are being counted after a start
	DiskBytes     int64 // size of tables and journals

	CacheBytes   uint64 // memory that the cache and its index have touched; at most Config.CacheBytes
	CacheEntries uint64 // cached objects and keys known not to exist; 0 after Close
	OpenTables   int    // for point lookups and by goleveldb; a table may count twice
	Lookups      lookup.Stats

	Backlog        admission.Backlog
	BackgroundWait time.Duration // for which background work has waited for admission

	Levels            []LSMLevelStats
	WriteDelays       int64         // write groups that goleveldb has delayed
	WriteDelay        time.Duration // total duration of these delays
	WritePaused       bool          // writes are stalled until compactions catch up
	MemoryCompactions uint64        // memtable flushes
	TableCompactions  uint64
	CompactionTime    time.Duration
	CompactionRead    int64 // bytes of tables that compactions have read
	CompactionWritten int64 // bytes of tables that compactions and memtable flushes have written

	// UncleanStart means that the previous run did not shut down cleanly.
	UncleanStart bool

	// SkippedRecords means that corrupt records were skipped, at this start or at an earlier one after
	// which the listing index was not rebuilt.
	SkippedRecords bool

	// DataLoss describes a data loss from which the store has not recovered yet, or is "".
	DataLoss string

	// RecoveringGroups is the number of replica groups that are excluded from read quorums, or -1
	// if all are and their number is unknown.
	RecoveringGroups int

	// Restored means that groups are excluded because the data is a copy, not because of data loss.
	Restored bool

	FreeBytes    int64 // on the volume; 0 if unknown
	TotalBytes   int64 // of the volume; 0 if unknown
	ReserveBytes int64 // client writes are rejected if less is free
	Full         bool  // client writes are rejected
}

// Stats returns the current statistics. It does no I/O.
func (s *Store) Stats() Stats {
	db := s.db
	stats := Stats{
		Gets:           db.counters.gets.Load(),
		CacheHits:      db.counters.cacheHits.Load(),
		Merges:         db.counters.merges.Load(),
		Updates:        db.counters.updates.Load(),
		Unchanged:      db.counters.unchanged.Load(),
		CorruptObjects: db.counters.corruptReads.Load(),
		WrongLeaves:    db.counters.wrongLeaves.Load(),
		Syncs:          db.counters.syncs.Load(),
		SyncWaiting:    db.disk.PendingSyncs(),
		LiveKeys:       s.listing.live.total.Load(),
		LiveKeysKnown:  s.listing.live.known.Load(),
		DiskBytes:      db.disk.JournalBytes(),
		UncleanStart:   s.uncleanStart,
		SkippedRecords: db.skippedRecords,
		Backlog:        db.backlog.current(),
		BackgroundWait: db.backgroundPacer.Waited(),
		Full:           db.volume.isLow(),
	}
	stats.JournalSyncs, stats.OtherSyncs = db.disk.SyncLatencies()
	stats.FreeBytes, stats.TotalBytes, stats.ReserveBytes = db.volume.usage()
	stats.CacheBytes, stats.CacheEntries = db.cache.Usage()
	if excluded := s.recovery.current.Load(); excluded != nil {
		stats.RecoveringGroups = excluded.size()
		stats.Restored = excluded.hasFlag(flagRestored)
		if !stats.Restored {
			stats.DataLoss = excluded.reason
		}
	}
	db.addEngineStats(&stats)
	return stats
}

// addEngineStats adds the statistics of goleveldb, unless it is closed.
func (d *database) addEngineStats(stats *Stats) {
	if !d.refs.acquire() {
		return
	}
	defer d.refs.release()
	var engine leveldb.DBStats
	if err := d.Stats(&engine); err != nil {
		return
	}

	stats.Lookups = d.LookupStats()
	stats.OpenTables = engine.OpenedTablesCount + stats.Lookups.Tables
	stats.WriteDelays = int64(engine.WriteDelayCount)
	stats.WriteDelay = engine.WriteDelayDuration
	stats.WritePaused = engine.WritePaused
	stats.MemoryCompactions = uint64(engine.MemComp)
	stats.TableCompactions = uint64(engine.Level0Comp) + uint64(engine.NonLevel0Comp)
	stats.CompactionRead = engine.LevelRead.Sum()
	stats.CompactionWritten = engine.LevelWrite.Sum()
	for level, size := range engine.LevelSizes {
		stats.Levels = append(stats.Levels, LSMLevelStats{Tables: engine.LevelTablesCounts[level], Bytes: size})
		stats.CompactionTime += engine.LevelDurations[level]
		stats.DiskBytes += size
	}
}
