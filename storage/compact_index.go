package storage

import (
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// The scan cache hides deleted entries only at the beginning of a range. If repeated scans are slow
// nevertheless, their range is compacted. That is expensive however small the range is: every table of
// level 0 overlaps it, so goleveldb rewrites the memtable and all of levels 0 and 1.
const (
	// minIndexDeletions is how many index entries must be deleted between two such compactions. With
	// fewer, scans are slow for another reason.
	minIndexDeletions = 2000

	// A compaction must save scans as much time within paybackTime as it is estimated to take.
	paybackTime           = time.Minute
	compactionTimePerByte = 10 * time.Nanosecond

	// maxIndexAmplification is how many bytes these compactions may write per byte written to journals.
	maxIndexAmplification = 2
)

// slowScans sums up the repeated scans that were slow in spite of the scan cache. It is safe for
// concurrent use.
type slowScans struct {
	mu           sync.Mutex
	totalDelay   time.Duration
	longestDelay time.Duration
	slowest      util.Range
}

// record adds a scan. The bytes of keys must not be modified afterwards.
func (s *slowScans) record(keys util.Range, delay time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.totalDelay += delay
	if delay > s.longestDelay {
		s.longestDelay = delay
		s.slowest = keys
	}
}

// take returns the range of the slowest scan since the last call, and the total delay of the others.
// One slow scan is normal, because it fills the cache.
func (s *slowScans) take() (slowest util.Range, delay time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delay = s.totalDelay - s.longestDelay
	s.totalDelay = 0
	s.longestDelay = 0
	return s.slowest, delay
}

// indexCompactions is the state of compactSlowRange.
type indexCompactions struct {
	deletions    int64 // scanCache.deletions before the last compaction
	bytesWritten int64 // by all of them
}

// compactSlowRange compacts the range of the slowest recent scan, if that is worth its cost. offset is
// the journal offset one reclaimInterval ago.
func (d *DiskSpace) compactSlowRange(offset int64) error {
	keys, delay := d.db.slowScans.take()
	deletions := d.db.scans.deletions.Load()
	if delay == 0 || deletions-d.indexCompactions.deletions < minIndexDeletions {
		return nil
	}
	if d.db.hasHeavyWrites(offset) || d.volume.isLow() {
		return nil
	}

	var before, after leveldb.DBStats
	if err := d.db.Stats(&before); err != nil {
		return err
	}
	sizes, err := d.db.SizeOf([]util.Range{keys})
	if err != nil {
		return err
	}
	cost := d.db.disk.JournalBytes() + upperLevelBytes(&before) + sizes.Sum()
	paysBack := delay*(paybackTime/reclaimInterval) >= time.Duration(cost)*compactionTimePerByte
	withinBudget := d.indexCompactions.bytesWritten+cost <= maxIndexAmplification*d.db.disk.JournalOffset()
	if !paysBack || !withinBudget {
		return nil
	}

	if sizes.Sum() == 0 { // the entries are in the memtable, which compactInSteps ignores
		err = d.compactRange(keys)
	} else {
		_, err = d.compactInSteps([]util.Range{keys})
	}
	if err != nil {
		return err
	}
	if err := d.db.Stats(&after); err != nil {
		return err
	}
	cost = after.LevelWrite.Sum() - before.LevelWrite.Sum()
	d.indexCompactions.bytesWritten += cost
	d.indexCompactions.deletions = deletions
	d.db.slowScans.take() // these scans ran before the compaction had ended
	d.db.log.Info("compacted an index range whose scans were slow after deletions", "written_bytes", cost)
	return nil
}
