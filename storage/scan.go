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
// many if it takes Config.SlowScan longer than expected for the entries that it returns.
const (
	defaultSlowScan  = 200 * time.Microsecond
	scanTimePerEntry = 2 * time.Microsecond
)

// scanRange is a range of one index, and the direction in which it is scanned.
type scanRange struct {
	util.Range
	reverse bool
}

func (r scanRange) isEmpty() bool { return bytes.Compare(r.Start, r.Limit) >= 0 }

func (r scanRange) contains(key []byte) bool {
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

// beginsIn reports whether r has the direction of other, and begins in it or at one of its bounds.
func (r scanRange) beginsIn(other scanRange) bool {
	return r.reverse == other.reverse && (other.contains(r.origin()) || bytes.Equal(r.origin(), other.Limit))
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

// withEnd returns the range with another end, which it copies.
func (r scanRange) withEnd(bound []byte) scanRange {
	if r.reverse {
		r.Start = bytes.Clone(bound)
	} else {
		r.Limit = bytes.Clone(bound)
	}
	return r
}

// before returns the part of the range that a scan visits before key.
func (r scanRange) before(key []byte) scanRange {
	if r.reverse {
		return r.withEnd(keyAfter(key))
	}
	return r.withEnd(key)
}

// through returns the part of the range that a scan visits up to and including key.
func (r scanRange) through(key []byte) scanRange {
	if r.reverse {
		return r.withEnd(key)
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
	if scan != nil {
		return d.scanFromHead(scan, keys, yield)
	}

	snapshot, err := d.GetSnapshot()
	if err != nil {
		return false, d.scanError(err)
	}
	defer snapshot.Release()
	more, delay, err := d.iterate(snapshot, keys, yield)
	if delay > d.slowScan {
		d.scans.admit(keys)
	}
	return more, err
}

// scanFromHead yields the entries of a cached head, and continues in the snapshot. It extends the head
// by what it reads there.
func (d *database) scanFromHead(scan *cachedScan, keys scanRange, yield yieldEntry) (more bool, err error) {
	var extended *rangeHead
	defer func() { d.scans.endScan(scan, extended) }()

	head := &scan.head
	for _, key := range scan.unsettled {
		value, err := scan.snapshot.Get(key, nil)
		deleted := errors.Is(err, leveldb.ErrNotFound)
		if err != nil && !deleted {
			return false, d.scanError(err)
		}
		head.apply(indexEntry{key: key, value: value, deleted: deleted})
	}
	if !keys.beginsIn(head.scanRange) { // those keys have shortened the head
		more, _, err := d.iterate(scan.snapshot, keys, yield)
		return more, err
	}

	for _, entry := range head.entries {
		if !keys.contains(entry.key) {
			continue
		}
		if more, err := yield(entry.key, entry.value); err != nil || !more {
			return false, err
		}
	}
	rest := keys.withOrigin(head.end())
	if rest.isEmpty() {
		return true, nil
	}

	head.scanRange = head.withEnd(rest.end())
	visited := rest.withEnd(rest.end())
	more, delay, err := d.iterate(scan.snapshot, rest, func(dbKey, value []byte) (bool, error) {
		head.apply(indexEntry{key: dbKey, value: value})
		more, err := yield(dbKey, value)
		if !more {
			visited = rest.through(dbKey)
			if head.contains(dbKey) {
				head.scanRange = head.through(dbKey)
			}
		}
		return more, err
	})
	if err != nil {
		return false, err
	}
	extended = head
	if delay > d.slowScan {
		d.slowScans.record(visited.Range, delay)
	}
	return more, nil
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
