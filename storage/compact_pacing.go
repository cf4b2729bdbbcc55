package storage

import (
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
)

// staggerCompactions varies the thresholds of flushes and compactions at random. Replicas receive the
// same writes, so with equal thresholds, every quorum would be busy with that work at the same time.
// Memtables only get smaller, which keeps the limits on memory and disk space. The higher level 0
// trigger compensates for that on average.
func staggerCompactions(options *opt.Options, randomBelow func(int) int) {
	options.WriteBuffer -= randomBelow(options.WriteBuffer / 5)
	options.CompactionL0Trigger += randomBelow(2)
}

// compactionPacer decides whether compactions should run slowly, to leave the CPU and the disk to
// requests. They should while there are requests, writes are moderate, and level 0 has no backlog.
type compactionPacer struct {
	// These are set by init.
	moderateBytes   int64 // the most that moderate writes add to the journal between two updates
	maxLevel0Tables int   // more are a backlog

	// slowUntil is the journal offset up to which compactions run slowly. A burst of writes thus
	// restores the normal pace immediately, not at the next update.
	slowUntil atomic.Int64

	// The arguments of the last update.
	offset int64
	reads  uint64
}

func (p *compactionPacer) init(options *opt.Options) {
	p.moderateBytes = int64(options.WriteBuffer) / 4
	p.maxLevel0Tables = options.CompactionL0Trigger + 2
}

// update takes the journal offset, the number of reads so far, and the state of the levels. One
// goroutine calls it every spaceCheckInterval.
func (p *compactionPacer) update(offset int64, reads uint64, stats *leveldb.DBStats) {
	idle := offset == p.offset && reads == p.reads
	heavyWrites := offset-p.offset > p.moderateBytes
	backlog := len(stats.LevelTablesCounts) > 0 && stats.LevelTablesCounts[0] > p.maxLevel0Tables
	p.offset = offset
	p.reads = reads
	if idle || heavyWrites || backlog {
		p.slowUntil.Store(0)
		return
	}
	p.slowUntil.Store(offset + p.moderateBytes)
}

// updateCompactionPace passes the current load to the pacer.
func (d *database) updateCompactionPace() {
	var stats leveldb.DBStats
	if err := d.Stats(&stats); err != nil { // measureFreeSpace reports it
		return
	}
	d.pacer.update(d.disk.JournalOffset(), d.counters.gets.Load(), &stats)
}

// mayCompactSlowly reports whether nothing depends on the end of the running compaction. Writes may
// wait for a manual compaction, and for free space.
func (d *database) mayCompactSlowly() bool {
	if d.compaction.Load() != nil || d.volume.isLow() {
		return false
	}
	return d.disk.JournalOffset() < d.pacer.slowUntil.Load()
}
