package storage

import (
	"bytes"
	"errors"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/pacing"
)

// iteratorLifetime is how long readRange keeps one iterator open.
//
// goleveldb deletes obsolete tables strictly in order. So an open iterator keeps not only its own tables,
// but also all that compactions write and replace later, which can fill a volume within seconds.
const iteratorLifetime = 100 * time.Millisecond

// readRange calls yield for the records in a range until it returns false. The arguments of yield are
// valid until it returns. The error is goleveldb's, which the caller must report.
//
// However long the range is and yield waits, no iterator outlives iteratorLifetime by more than one
// step. Unless reader is a snapshot, the records therefore come from different moments: a key that
// exists throughout is visited exactly once, and one that is added or deleted meanwhile at most once.
func readRange(reader dbReader, keys scanRange, options *opt.ReadOptions, yield func(dbKey, value []byte) bool) error {
	for {
		lastKey, err := readUntilReleased(reader, keys, options, yield)
		if !errors.Is(err, leveldb.ErrIterReleased) {
			return err
		}
		keys = keys.withOrigin(keys.through(lastKey).end())
	}
}

// readUntilReleased is readRange with one iterator. Once the lifetime of that has ended, it returns the
// last key that it has visited, and leveldb.ErrIterReleased.
func readUntilReleased(reader dbReader, keys scanRange, options *opt.ReadOptions, yield func(dbKey, value []byte) bool) (lastKey []byte, err error) {
	iter := reader.NewIterator(&keys.Range, options)
	first := iter.First
	next := iter.Next
	if keys.reverse {
		first = iter.Last
		next = iter.Prev
	}

	// The timer may release the iterator during yield. goleveldb has copied the key and the value into
	// buffers that it does not reuse after a release.
	var mu pacing.Mutex
	release := func() {
		mu.Lock()
		defer mu.Unlock()
		iter.Release()
	}
	defer release()
	step := func(move func() bool) (dbKey, value []byte, ok bool) {
		mu.Lock()
		defer mu.Unlock()
		ok = move()
		err = iter.Error()
		return iter.Key(), iter.Value(), ok
	}

	// The lifetime begins after the first step, so that a scan advances however slow that is.
	dbKey, value, ok := step(first)
	defer time.AfterFunc(iteratorLifetime, release).Stop()
	for ok && yield(dbKey, value) {
		lastKey = dbKey
		dbKey, value, ok = step(next)
	}
	return lastKey, err
}

// skipTo is iter.Seek for a key after the current one. It first tries some steps, because a seek reads a block of
// every level again.
func skipTo(iter iterator.Iterator, dbKey []byte) (found bool) {
	const maxSteps = 32
	for range maxSteps {
		if !iter.Next() {
			return false
		}
		if bytes.Compare(iter.Key(), dbKey) >= 0 {
			return true
		}
	}
	return iter.Seek(dbKey)
}

// firstKey returns the smallest database key in a range, or nil if there is none.
func (d *database) firstKey(keys *util.Range) ([]byte, error) {
	iter := d.NewIterator(keys, nil)
	defer iter.Release()
	if iter.First() {
		return bytes.Clone(iter.Key()), nil
	}
	if err := iter.Error(); err != nil {
		return nil, d.wrapAndReportReadError(err)
	}
	return nil, nil
}
