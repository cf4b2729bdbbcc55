package storage

import (
	"bytes"
	"errors"
	"math/big"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/storage/record"
)

// goleveldb compacts tables only where new ones arrive, so without further writes, deleted data would
// stay on disk forever. DiskSpace therefore estimates the garbage in each partition, and compacts
// those with much of it manually.

const (
	reclaimInterval = 5 * time.Second // between checks for garbage

	// quietPeriod is how long writes must have been light before garbage is compacted. After a shorter
	// lull, heavy writes are likely to return, and the compaction would slow them down.
	quietPeriod = 30 * time.Second

	// maxCompactionBytes limits the tables that are compacted at once, which needs as much free space.
	maxCompactionBytes = 32 << 20

	// minCompactionBytes is the least garbage that is worth a compaction.
	minCompactionBytes = 1 << 20

	// maxSplitKeyLen limits the keys at which a range is split. Without it, a range that holds one
	// large object would be split forever.
	maxSplitKeyLen = 256
)

// recordObjectResize updates the garbage estimate after an object's size has changed.
func (d *DiskSpace) recordObjectResize(partition int, oldSize, newSize int64) {
	garbage := &d.garbage[partition]
	for {
		current := garbage.Load()
		next := max(0, current+oldSize-newSize)
		if next == current || garbage.CompareAndSwap(current, next) {
			return
		}
	}
}

// recordHintOrIndexResize is recordObjectResize for a hint or a field index entry.
func (d *DiskSpace) recordHintOrIndexResize(oldSize, newSize int64) {
	d.recordObjectResize(len(d.garbage)-1, oldSize, newSize)
}

// runReclaimLoop frees the space of deleted data until the store is closed.
func (d *DiskSpace) runReclaimLoop() {
	checkedAll := false
	for offset := int64(0); d.db.sleep(reclaimInterval); offset = d.db.disk.JournalOffset() {
		// Deletions before this start were not counted, so compact everything when space first runs low.
		if !checkedAll && d.volume.isLow() && d.db.partitionCount() != 0 {
			checkedAll = true
			for i := range d.garbage {
				d.garbage[i].Store(1 << 40)
			}
		}
		err := errors.Join(d.reclaimChangeLogs(), d.compactSlowRange(offset), d.reclaimPartitions(offset), d.splitLargeRecords())
		if err != nil && !d.db.isClosing() {
			d.db.log.Warn("cannot reclaim the space of deleted data; retrying in a minute", "error", err)
			d.db.sleep(maxRetryDelay)
		}
	}
}

// SizeOf makes Close wait, because goleveldb's SizeOf can panic if the database closes meanwhile.
func (d *database) SizeOf(ranges []util.Range) (leveldb.Sizes, error) {
	if !d.refs.acquire() {
		return nil, ErrClosed
	}
	defer d.refs.release()
	return d.DB.SizeOf(ranges)
}

// hasHeavyWrites reports whether a manual compaction would be wasteful, given the journal offset of one
// reclaimInterval ago. It rewrites all of levels 0 and 1, and again for each memtable that fills meanwhile.
func (d *database) hasHeavyWrites(offset int64) bool {
	return d.disk.JournalOffset()-offset > int64(d.writeBuffer)/8
}

// shouldPauseCompaction reports whether manual compactions must pause because of the writes since a
// journal offset, or within the quietPeriod. goleveldb then compacts automatically. If space is low,
// manual compactions take priority.
func (d *DiskSpace) shouldPauseCompaction(offset int64) bool {
	if d.db.hasHeavyWrites(offset) {
		d.lastHeavyWrites = time.Now()
	}
	return time.Since(d.lastHeavyWrites) < quietPeriod && !d.volume.isLow()
}

// reclaimPartitions compacts runs of partitions of which a quarter is garbage, or a sixteenth if space
// is low. It stops early if shouldPauseCompaction(offset).
func (d *DiskSpace) reclaimPartitions(offset int64) error {
	partitions := d.db.partitionCount()
	if partitions == 0 {
		return nil
	}
	var stats leveldb.DBStats
	if err := d.db.Stats(&stats); err != nil {
		return err
	}
	totalBytes := 1 + stats.LevelSizes.Sum()
	garbageDivisor := int64(4)
	minGarbage := int64(minCompactionBytes)
	if d.volume.isLow() {
		garbageDivisor = 16
		minGarbage = 1
	}
	runLength := int(min(max(1, int64(partitions)*d.volume.compactionBudget()/totalBytes), int64(partitions)))

	for from, to := 0, 0; from <= partitions; from = to {
		if d.shouldPauseCompaction(offset) {
			return nil
		}
		to = min(from+runLength, partitions)
		if from == partitions {
			to++ // the last run stands for hints and field indexes
		}

		// Compare with the average size first, which is cheap. If the node owns only some partitions,
		// those are even larger than the average.
		garbage := int64(0)
		for i := from; i < to; i++ {
			garbage += d.garbage[i].Load()
		}
		averageBytes := totalBytes / int64(partitions) * int64(to-from)
		if garbage < max(minGarbage, averageBytes/garbageDivisor) {
			continue
		}
		ranges := d.partitionKeyRanges(from, to)
		sizes, err := d.db.SizeOf(ranges)
		if err != nil {
			return err
		}
		if garbage*garbageDivisor < sizes.Sum() || d.volume.compactionBudget() <= 0 {
			continue
		}

		for i := from; i < to; i++ {
			d.garbage[i].Store(0)
		}
		offset, err = d.compactInSteps(ranges)
		if err != nil {
			d.garbage[from].Add(garbage)
			return err
		}
	}
	return nil
}

// compactInSteps compacts ranges in pieces that fit the compaction budget, and pauses while clients
// write heavily. It returns the journal offset from which client writes count for
// shouldPauseCompaction.
func (d *DiskSpace) compactInSteps(ranges []util.Range) (offset int64, err error) {
	for len(ranges) > 0 {
		offset = d.db.disk.JournalOffset()
		var size int64
		ranges, size, err = d.splitFirstRange(ranges, max(minCompactionBytes, d.volume.compactionBudget()))
		if err != nil {
			return offset, err
		}
		if size > 0 {
			if err := d.compactRange(ranges[0]); err != nil {
				return offset, err
			}
		}
		ranges = ranges[1:]

		for len(ranges) > 0 && d.shouldPauseCompaction(offset) {
			offset = d.db.disk.JournalOffset()
			if !d.db.sleep(reclaimInterval) {
				return offset, ErrClosed
			}
		}
	}
	return offset, nil
}

// compactWithoutPause is compactInSteps for work that cannot wait for a quiet period. It skips pieces of at most
// minBytes.
func (d *DiskSpace) compactWithoutPause(ranges []util.Range, minBytes int64) error {
	for len(ranges) > 0 {
		split, size, err := d.splitFirstRange(ranges, max(minCompactionBytes, d.volume.compactionBudget()))
		if err == nil && size > minBytes {
			err = d.compactRange(split[0])
		}
		if err != nil {
			return err
		}
		ranges = split[1:]
	}
	return nil
}

// splitFirstRange halves the first range until its tables contain at most maxBytes, and returns the new
// ranges and the size of the first. A partition of a large store has gigabytes, and goleveldb would
// compact no other tables while it compacts those.
func (d *DiskSpace) splitFirstRange(ranges []util.Range, maxBytes int64) (_ []util.Range, size int64, _ error) {
	for {
		first := ranges[0]
		sizes, err := d.db.SizeOf(ranges[:1])
		if err != nil {
			return ranges, 0, err
		}
		keyLen := max(len(first.Start), len(first.Limit)) + 1
		if sizes[0] <= maxBytes || keyLen > maxSplitKeyLen {
			return ranges, sizes[0], nil
		}
		middle := middleKey(first, keyLen)
		ranges[0].Start = middle
		ranges = slices.Insert(ranges, 0, util.Range{Start: first.Start, Limit: middle})
	}
}

// middleKey returns the key halfway between the ends of a range, read as numbers of keyLen bytes.
func middleKey(keys util.Range, keyLen int) []byte {
	toNumber := func(key []byte) *big.Int {
		padded := make([]byte, keyLen)
		copy(padded, key)
		return new(big.Int).SetBytes(padded)
	}
	middle := new(big.Int).Add(toNumber(keys.Start), toNumber(keys.Limit))
	middle.Rsh(middle, 1)
	return bytes.TrimRight(middle.FillBytes(make([]byte, keyLen)), "\x00")
}

// partitionKeyRanges returns the key ranges of the partitions [from, to) whose size depends on
// their objects. If from is the partition count, it returns those of the field indexes and hints.
func (d *DiskSpace) partitionKeyRanges(from, to int) []util.Range {
	partitions := d.groups.partitions
	if from == partitions {
		hints := *record.KeySpaceRange(record.SpaceHint)
		return []util.Range{*record.KeySpaceRange(record.SpaceFields), hints, record.PartsRange(hints)}
	}

	objects := *record.DataRange(from*d.groups.leavesPerGroup, to*d.groups.leavesPerGroup)
	ranges := []util.Range{objects, record.PartsRange(objects)}
	for _, space := range []byte{record.SpaceListing, record.SpaceGCQueue, record.SpaceHistory} {
		keys := util.Range{Start: record.AppendPartitionPrefix(nil, space, from), Limit: []byte{space + 1}}
		if to < partitions {
			keys.Limit = record.AppendPartitionPrefix(nil, space, to)
		}
		ranges = append(ranges, keys)
	}
	return ranges
}

// compactRange compacts a range. Unless space is low, it then pauses for as long as that took.
func (d *DiskSpace) compactRange(keys util.Range) error {
	started := time.Now()
	err := d.db.compactManually(keys)
	if err != nil || d.volume.isLow() {
		return err
	}
	if !d.db.sleep(time.Since(started)) {
		return ErrClosed
	}
	return nil
}
