package storage

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
)

// HintStat describes the hints for one target.
type HintStat struct {
	Target    ring.NodeID
	Count     int64
	Bytes     int64 // approximate size on disk
	Oldest    int64 // in nanoseconds since 1970, accurate to about a minute; 0 if none or unknown
	Divergent []int // partitions for which hints were rejected, ascending
}

// HintStats returns the statistics of each target, ordered by ID. It omits targets with neither
// hints nor divergent partitions. It does no I/O. known is false while the hints of an earlier run
// are still being counted, so that the numbers are too low.
func (h *HintStore) HintStats() (stats []HintStat, known bool) {
	known = h.counted.Load()
	h.mu.RLock()
	defer h.mu.RUnlock()

	for _, id := range slices.Sorted(maps.Keys(h.targets)) {
		if stat := h.targets[id].stat(id); stat.Count > 0 || len(stat.Divergent) > 0 {
			stats = append(stats, stat)
		}
	}
	return stats, known
}

// CountHintsInPartition returns the number of hints in a partition that carry an object (Hint.Own
// is false). known is as in HintStats.
func (h *HintStore) CountHintsInPartition(partition int) (count int64, known bool) {
	known = h.counted.Load()
	if !known || partition < 0 || partition >= len(h.withObject) {
		return 0, known
	}
	return h.withObject[partition].Load(), true
}

// findTarget returns the counts for a node, or nil if it has had no hints.
func (h *HintStore) findTarget(id ring.NodeID) *hintTarget {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.targets[id]
}

// getOrCreateTarget returns the counts for a node, creating them if necessary.
func (h *HintStore) getOrCreateTarget(id ring.NodeID) *hintTarget {
	if target := h.findTarget(id); target != nil {
		return target
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	target := h.targets[id]
	if target == nil {
		target = &hintTarget{ages: map[int64]ageBucket{}, divergent: map[int]bool{}}
		h.targets[ring.NodeID(strings.Clone(string(id)))] = target
	}
	return target
}

// targetIDs returns the nodes for which there may be hints.
func (h *HintStore) targetIDs() []ring.NodeID {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return slices.Collect(maps.Keys(h.targets))
}

// updateHintCounts counts the replacement of oldHint by newHint, either of which may be nil. It
// does not count bytes; see hintTarget.tryReserveBytes.
func (h *HintStore) updateHintCounts(target *hintTarget, key ring.Key, oldHint, newHint []byte) {
	target.mu.Lock()
	defer target.mu.Unlock()

	count := func(hint []byte, delta int64) {
		if hint == nil {
			return
		}
		target.count += delta
		if record.HintHasObject(hint) {
			h.withObject[partitionOf(key.Token, h.groups.partitions)].Add(delta)
		}
		if size := record.HintSize(nil, hint); size >= largeHint {
			h.addLargeBytes(key, int(delta*size))
		}
		target.addToAgeBucket(record.HintCreationTime(hint), delta)
	}
	count(oldHint, -1)
	count(newHint, +1)
}

// largeHint is the size in bytes from which a hint counts for HintedSize. That takes about 200 KiB of memory for
// each GiB of such hints.
const largeHint = 128 << 10

// HintedSize returns about how many bytes MergedHintedObject would read, without any I/O. It leaves out small
// hints, and those of an earlier run that are not counted yet.
func (h *HintStore) HintedSize(key ring.Key) int {
	h.largeMu.Lock()
	defer h.largeMu.Unlock()
	return max(0, h.largeBytes[key.Token])
}

// sizeToReserve is HintedSize, but lets only a few hints be loaded at a time while their sizes are unknown.
func (h *HintStore) sizeToReserve(key ring.Key) int {
	if !h.counted.Load() {
		return max(h.HintedSize(key), largeBlockBytes)
	}
	return h.HintedSize(key)
}

func (h *HintStore) addLargeBytes(key ring.Key, delta int) {
	h.largeMu.Lock()
	defer h.largeMu.Unlock()
	h.largeBytes[key.Token] += delta
	if h.largeBytes[key.Token] == 0 {
		delete(h.largeBytes, key.Token)
	}
}

// load loads the targets and divergent partitions of earlier runs. It then counts their hints
// in the background, from a snapshot taken before it returns. No hint can change yet.
func (h *HintStore) load(partitions int) error {
	h.withObject = make([]atomic.Int64, partitions)
	if err := h.loadClosed(); err != nil {
		return err
	}
	if err := h.loadTargets(); err != nil {
		return err
	}
	if err := h.loadDivergentPartitions(); err != nil {
		return fmt.Errorf("read divergent partitions: %w", err)
	}

	snapshot, err := h.db.GetSnapshot()
	if err != nil {
		return fmt.Errorf("take snapshot: %w", err)
	}
	uncounted := record.KeySpaceRange(record.SpaceHint)
	h.db.runInBackground("count hints", func() error {
		if err := h.countStoredHints(snapshot, uncounted); err != nil {
			return err
		}
		snapshot.Release()
		h.counted.Store(true)
		return nil
	})
	return nil
}

// loadTargets finds the targets of all hints, with one seek for each.
func (h *HintStore) loadTargets() error {
	iter := newUncachedIterator(h.db.DB, record.KeySpaceRange(record.SpaceHint))
	defer iter.Release()
	for ok := iter.First(); ok; {
		id, key, err := record.ParseHintKey(iter.Key())
		if err != nil {
			return h.db.reportCorruptObject(key, err)
		}
		h.getOrCreateTarget(id) // creates it
		ok = iter.Seek(record.HintKeyAfterTarget(id))
	}
	if err := iter.Error(); err != nil {
		return fmt.Errorf("read hints: %w", h.db.wrapAndReportReadError(err))
	}
	return nil
}

func (h *HintStore) loadDivergentPartitions() error {
	return h.db.scanMetadata(record.MetaDivergent, func(dbKey, _ []byte) error {
		id, partition, ok := record.ParseDivergentKey(dbKey)
		if !ok {
			return h.db.reportCorruptMetadata(fmt.Errorf("mark of a divergent partition %x", dbKey))
		}
		h.getOrCreateTarget(id).setDivergent(partition, true)
		return nil
	})
}

// countStoredHints counts the hints in a range of a snapshot. It advances keys.Start as it goes, so
// that a retry counts no hint twice.
func (h *HintStore) countStoredHints(snapshot *leveldb.Snapshot, keys *util.Range) error {
	return h.db.scanReader(snapshot, keys, func(dbKey, hint []byte) error {
		id, key, err := record.ParseHint(dbKey, hint)
		if err != nil {
			return h.db.reportCorruptObject(key, err)
		}
		target := h.getOrCreateTarget(id)
		target.addBytes(record.HintSize(dbKey, hint))
		h.updateHintCounts(target, key, nil, hint)
		keys.Start = appendKeyAfter(keys.Start[:0], dbKey)
		return nil
	})
}

// hintAgeResolution is the width of an ageBucket, in nanoseconds.
const hintAgeResolution = int64(time.Minute)

// hintTarget counts the hints for one node.
type hintTarget struct {
	divergentMu pacing.Mutex // held while a divergence mark is written; locked before mu

	mu        sync.Mutex // guards the fields below
	bytes     int64      // includes hints that are being written
	count     int64
	ages      map[int64]ageBucket // by creation time, in units of hintAgeResolution
	divergent map[int]bool        // by partition
}

// ageBucket counts the hints that were created within one hintAgeResolution.
type ageBucket struct {
	count  int64
	oldest int64 // earliest creation time, in nanoseconds since 1970
}

// tryReserveBytes adds bytes to the total if the limit allows it. It always allows the first hint of a
// target, and changes that need no more space.
func (t *hintTarget) tryReserveBytes(bytes, limit int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if bytes > 0 && t.bytes > 0 && t.bytes+bytes > limit {
		return false
	}
	t.bytes += bytes
	return true
}

// addBytes changes the total regardless of the limit.
func (t *hintTarget) addBytes(delta int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.bytes += delta
}

func (t *hintTarget) size() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.bytes
}

// addToAgeBucket adds delta to the number of hints with the given creation time. The caller holds mu.
func (t *hintTarget) addToAgeBucket(created, delta int64) {
	slot := created / hintAgeResolution
	bucket := t.ages[slot]
	bucket.count += delta
	if delta > 0 && (bucket.oldest == 0 || created < bucket.oldest) {
		bucket.oldest = created
	}
	if bucket.count == 0 {
		delete(t.ages, slot)
	} else {
		t.ages[slot] = bucket
	}
}

func (t *hintTarget) isDivergent(partition int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.divergent[partition]
}

func (t *hintTarget) setDivergent(partition int, divergent bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if divergent {
		t.divergent[partition] = true
	} else {
		delete(t.divergent, partition)
	}
}

func (t *hintTarget) stat(id ring.NodeID) HintStat {
	t.mu.Lock()
	defer t.mu.Unlock()

	stat := HintStat{
		Target:    id,
		Count:     max(0, t.count),
		Bytes:     max(0, t.bytes),
		Divergent: slices.Sorted(maps.Keys(t.divergent)),
	}
	for _, bucket := range t.ages {
		if bucket.count > 0 && (stat.Oldest == 0 || bucket.oldest < stat.Oldest) {
			stat.Oldest = bucket.oldest
		}
	}
	return stat
}
