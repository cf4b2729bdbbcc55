package storage

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// goleveldb does not report how many deleted entries an iterator skips. A scan is suspected of skipping
// many if it takes slowScan longer than expected for the entries that it returns.
const (
	slowScan         = 200 * time.Microsecond
	scanTimePerEntry = 2 * time.Microsecond
)

// scanRange is a range of one index, and the direction in which it is scanned.
type scanRange struct {
	util.Range
	reverse bool
}

func (r scanRange) isEmpty() bool { return bytes.Compare(r.Start, r.Limit) >= 0 }

func rangeContains(r util.Range, key []byte) bool {
	return bytes.Compare(r.Start, key) <= 0 && bytes.Compare(key, r.Limit) < 0
}

// origin returns the bound at which a scan begins.
func (r scanRange) origin() []byte {
	if r.reverse {
		return r.Limit
	}
	return r.Start
}

// end returns the bound at which a scan ends.
func (r scanRange) end() []byte {
	if r.reverse {
		return r.Start
	}
	return r.Limit
}

// withOrigin returns the range with another origin.
func (r scanRange) withOrigin(bound []byte) scanRange {
	if r.reverse {
		r.Limit = bound
	} else {
		r.Start = bound
	}
	return r
}

// withEnd returns the range with another end.
func (r scanRange) withEnd(bound []byte) scanRange {
	if r.reverse {
		r.Start = bound
	} else {
		r.Limit = bound
	}
	return r
}

// through returns the part of the range that a scan visits up to and including key, which it copies.
func (r scanRange) through(key []byte) scanRange {
	if r.reverse {
		return r.withEnd(bytes.Clone(key))
	}
	return r.withEnd(keyAfter(key))
}

// keyAfter returns the smallest key that is greater than key.
func keyAfter(key []byte) []byte { return append(bytes.Clone(key), 0) }

// yieldEntry receives an entry of an index, and reports whether the scan should continue. It must not
// modify or keep its arguments.
type yieldEntry func(dbKey, value []byte) (more bool, err error)

// scanIndex calls yield for the records in a range of one index, in ascending or reverse order, until
// yield returns false or an error. It reads a consistent snapshot. more is false if yield stopped the
// scan.
func (d *database) scanIndex(bounds util.Range, reverse bool, yield yieldEntry) (more bool, err error) {
	keys := scanRange{Range: bounds, reverse: reverse}
	if keys.isEmpty() {
		return true, nil
	}
	scan, err := d.scans.beginScan(d.DB.DB, keys)
	if err != nil {
		return false, d.scanError(err)
	}
	var found entryRange
	defer func() { d.scans.endScan(scan, found) }()

	for _, cached := range scan.cached {
		cached, err := scan.settle(cached)
		if err != nil {
			return false, d.scanError(err)
		}
		if more, err := cached.scan(keys, yield); err != nil || !more {
			return false, err
		}
	}
	if scan.rest.isEmpty() {
		return true, nil
	}
	found, more, err = d.scanRest(scan, yield)
	return more, err
}

// settle returns a cached range as the snapshot has it.
func (scan *cachedScan) settle(cached entryRange) (entryRange, error) {
	for _, key := range scan.unsettled {
		if !rangeContains(cached.Range, key) {
			continue
		}
		value, err := scan.snapshot.Get(key, nil)
		deleted := errors.Is(err, leveldb.ErrNotFound)
		if err != nil && !deleted {
			return entryRange{}, err
		}
		cached = cached.with(indexEntry{key: key, value: value, deleted: deleted})
	}
	return cached, nil
}

// scanRest continues a scan in its snapshot. found is the first part of what it has read, for the cache.
func (d *database) scanRest(scan *cachedScan, yield yieldEntry) (found entryRange, more bool, err error) {
	visited := scan.rest
	found.Range = scan.rest.Range
	more, delay, err := d.iterate(scan.snapshot, scan.rest, func(dbKey, value []byte) (bool, error) {
		more, err := yield(dbKey, value)
		if !more {
			visited = scan.rest.through(dbKey)
		}
		if len(found.entries) < maxFillBytes {
			found.entries = found.entries.append(dbKey, value)
			if !more || len(found.entries) >= maxFillBytes {
				found.Range = scan.rest.through(dbKey).Range
			}
		}
		return more, err
	})
	if err != nil {
		return entryRange{}, false, err
	}
	if scan.rest.reverse {
		found.entries = found.entries.reversed()
	}
	isRepeated := len(scan.cached) > 0
	if isRepeated && delay > slowScan {
		d.slowScans.record(util.Range{Start: bytes.Clone(visited.Start), Limit: bytes.Clone(visited.Limit)}, delay)
	}
	return found, more, nil
}

// iterate is scanIndex without the cache. delay is the time beyond that expected for the entries.
// It excludes the time in yield, which may read objects, and which no compaction of the range would save.
//
// The iterator is limited to the range: to find the next key beyond it, goleveldb would iterate over
// all deleted entries in between, which may be millions.
func (d *database) iterate(reader dbReader, keys scanRange, yield yieldEntry) (more bool, delay time.Duration, err error) {
	started := time.Now()
	more = true
	var expected time.Duration
	readErr := readRange(reader, keys, nil, func(dbKey, value []byte) bool {
		yieldedAt := time.Since(started)
		more, err = yield(dbKey, value)
		expected += scanTimePerEntry + time.Since(started) - yieldedAt
		return more && err == nil
	})
	if readErr != nil { // a corrupt block ends the iteration early
		return false, 0, d.scanError(readErr)
	}
	if err != nil {
		return false, 0, err
	}
	return more, max(0, time.Since(started)-expected), nil
}

func (d *database) scanError(err error) error {
	return fmt.Errorf("list keys: %w", d.wrapAndReportReadError(err))
}
