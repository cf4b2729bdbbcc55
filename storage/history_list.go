package storage

import (
	"errors"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/storage/past"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

const (
	// viewChunk is how many names the listing of a view reads at a time.
	viewChunk = 128

	// maxSortedChanges is how many changes of a partition a page takes from the index, and sorts by name. If the
	// interval has more, it is cheaper to examine the keys in order.
	maxSortedChanges = 20_000
)

// nameRange holds the names in [from, to). An empty to is no bound.
type nameRange struct {
	from, to string
	reverse  bool
}

func (r nameRange) contains(name string) bool { return name >= r.from && (r.to == "" || name < r.to) }

// after returns the part of the range that follows a name in the order of the listing.
func (r nameRange) after(name string) nameRange {
	if r.reverse {
		r.to = name
	} else {
		r.from = max(r.from, name+"\x00")
	}
	return r
}

// sort puts names into the order of the listing, and removes duplicates.
func (r nameRange) sort(names []string) []string {
	slices.Sort(names)
	if r.reverse {
		slices.Reverse(names)
	}
	return slices.Compact(names)
}

// listingKeys returns the range in a bucket's listing index, in which the names begin with encode(name).
func (r nameRange) listingKeys(partition int, bucket string, encode func(string) string) util.Range {
	keys := util.Range{Start: record.AppendListingKey(nil, partition, bucket, encode(r.from)), Limit: record.ListingKeyAfterBucket(partition, bucket)}
	if r.to != "" {
		keys.Limit = record.AppendListingKey(nil, partition, bucket, encode(r.to))
	}
	return keys
}

// listView is ListingIndex.Range for a view. Only a read can tell whether a key had a value, so all keys that have
// one now, or have entries, are vclock.Mixed. With past.View.ChangedSince, the changed keys are vclock.Live. more is
// false if yield has stopped the listing.
func (o *Objects) listView(id string, partition int, names nameRange, yield func(int, string, vclock.State) bool) (more bool, err error) {
	v, err := o.openView(id, partition)
	if err != nil || !names.contains(names.from) {
		return err == nil, err
	}
	if v.ChangedSince != 0 {
		changed, err := v.sortChangedKeys(names)
		if !errors.Is(err, errStopScan) {
			stops := func(name string) bool { return !yield(partition, name, vclock.Live) }
			return err == nil && !slices.ContainsFunc(changed, stops), err
		}
	}

	for {
		chunk, err := v.nextKeys(names)
		if err != nil {
			return false, err
		}
		for _, name := range chunk {
			state, err := v.listedState(name)
			if err != nil || !yield(partition, name, state) {
				return false, err
			}
		}
		if len(chunk) < viewChunk {
			return true, nil
		}
		names = names.after(chunk[len(chunk)-1])
	}
}

// sortChangedKeys returns the changed keys from the index of changes, or errStopScan if that has too many.
func (v *partitionView) sortChangedKeys(names nameRange) (changed []string, err error) {
	scanned := 0
	err = v.o.db.scan(record.HistoryRange(v.partition, v.History, v.ChangedSince, v.At+1), func(dbKey, _ []byte) error {
		_, _, entry, err := record.ParseHistoryKey(dbKey)
		if err != nil {
			return v.o.db.reportCorruptMetadata(err)
		}
		if name := past.KeyOf(entry); names.contains(name) && v.isChange(past.ParseID(entry)) {
			changed = append(changed, name)
		}
		scanned++
		if scanned > maxSortedChanges {
			return errStopScan
		}
		return nil
	})
	return names.sort(changed), err
}

// isChange reports whether an entry shows a write in the view's interval. No client's write has ended a final state.
func (v *partitionView) isChange(id past.ID) bool {
	isInInterval := func(time uint64) bool { return time >= v.ChangedSince && time <= v.At }
	return isInInterval(id.Time) || id.Kind != past.Final && isInInterval(id.Until)
}

// listedState returns the state with which listView yields a key.
func (v *partitionView) listedState(name string) (vclock.State, error) {
	if v.ChangedSince == 0 {
		return vclock.Mixed, nil
	}
	ids, err := v.findEntries(name, past.Created, 1)
	if slices.ContainsFunc(ids, v.isChange) {
		return vclock.Live, err
	}
	return vclock.Absent, err // a scan would doubt that a register is vclock.Deleted
}

// nextKeys returns the first viewChunk names that have a value or entries. It looks for the values first, because a
// key that is deleted meanwhile then has an entry.
func (v *partitionView) nextKeys(names nameRange) (found []string, err error) {
	db := v.o.db
	nameStart := len(record.AppendListingKey(nil, v.partition, v.source, ""))
	values := names.listingKeys(v.partition, v.source, func(name string) string { return name })
	_, err = db.scanIndex(values, names.reverse, func(dbKey, _ []byte) (bool, error) {
		found = append(found, string(dbKey[nameStart:]))
		return len(found) < viewChunk, nil
	})
	if err != nil {
		return nil, err
	}

	iter := newUncachedIterator(db.DB, new(names.listingKeys(v.partition, v.History, past.Prefix)))
	defer iter.Release()
	nameStart = len(record.AppendListingKey(nil, v.partition, v.History, ""))
	seek := func(name string) bool {
		return iter.Seek(record.AppendListingKey(nil, v.partition, v.History, past.Prefix(name)))
	}
	more := !names.reverse && iter.First() || names.reverse && iter.Last()
	for count := 0; more && count < viewChunk; count++ {
		name := past.KeyOf(string(iter.Key()[nameStart:]))
		found = append(found, name)
		if names.reverse { // a key may have millions of entries
			more = seek(name) && iter.Prev()
		} else {
			more = seek(name + "\x00")
		}
	}
	if err := iter.Error(); err != nil {
		return nil, db.scanError(err)
	}
	found = names.sort(found)
	return found[:min(len(found), viewChunk)], nil
}
