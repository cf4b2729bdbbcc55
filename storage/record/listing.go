package record

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/storage/engine/disk"
	"github.com/rondodb/rondo/storage/vclock"
)

// AppendListingKey appends the key of an entry in the listing index.
func AppendListingKey(dst []byte, partition int, bucket, name string) []byte {
	return AppendBucketAndName(AppendPartitionPrefix(dst, SpaceListing, partition), bucket, name)
}

// ParseListingKey is the inverse of AppendListingKey.
func ParseListingKey(dbKey []byte) (partition int, bucket, name string, err error) {
	if len(dbKey) < 4 || dbKey[0] != SpaceListing {
		return 0, "", "", malformedKeyError(dbKey)
	}
	bucket, name, err = ParseBucketAndName(dbKey[3:])
	return int(binary.BigEndian.Uint16(dbKey[1:])), bucket, name, err
}

// ListingBucket returns the bucket in a key of the listing index without copying it.
func ListingBucket(dbKey []byte) (bucket []byte, ok bool) {
	bucket, _, ok = bytes.Cut(dbKey[min(len(dbKey), 3):], []byte{0})
	return bucket, ok
}

// ListingRange returns the key range of a bucket's listing entries in one partition.
func ListingRange(partition int, bucket string) *util.Range {
	return util.BytesPrefix(AppendListingKey(nil, partition, bucket, ""))
}

// ListingKeyAfterBucket returns the smallest key that sorts after a bucket's listing entries in one
// partition.
func ListingKeyAfterBucket(partition int, bucket string) []byte {
	next := AppendListingKey(nil, partition, bucket, "")
	next[len(next)-1]++ // the zero byte that ends the bucket
	return next
}

// ListingEntry is an object's entry in the listing index: its state, and the times at which expiring
// values change that state. Keys without a value have the zero entry, which is not stored;
// otherwise, listing a job queue would visit all finished jobs. There are three encodings:
//
//	state(1)                   no expiry changes the state
//	state(1) last(8)           all values expire at this time; or the object is mixed, and its last
//	                           value expires then
//	state(1) first(8) last(8)  live until the first value expires, then mixed until the last one
//	                           expires (math.MaxUint64: never)
type ListingEntry struct {
	State vclock.State

	// FirstExpiry is when a live object becomes mixed, and LastExpiry is when the object counts as
	// deleted. Both are in nanoseconds since 1970; 0 means never.
	FirstExpiry uint64
	LastExpiry  uint64
}

// ListingEntryOf returns the listing entry of an object.
func ListingEntryOf(object vclock.Object) ListingEntry {
	object = object.HideOverruled()
	entry := ListingEntry{State: object.State()}
	if entry.State == vclock.Deleted {
		return ListingEntry{}
	}

	hasPermanentValue := false
	for i := range object.Siblings {
		sibling := &object.Siblings[i]
		if sibling.Tombstone {
			continue
		}
		if sibling.Expiry == 0 {
			hasPermanentValue = true
			continue
		}
		if entry.FirstExpiry == 0 || sibling.Expiry < entry.FirstExpiry {
			entry.FirstExpiry = sibling.Expiry
		}
		entry.LastExpiry = max(entry.LastExpiry, sibling.Expiry)
	}
	if hasPermanentValue {
		entry.LastExpiry = 0
	}
	if entry.State != vclock.Live {
		entry.FirstExpiry = 0
	}
	return entry
}

// IsZero reports whether the entry is that of a key without a value.
func (e ListingEntry) IsZero() bool { return e == ListingEntry{} }

// StateAt returns the state at a given time, as vclock.Object.StateAt does for the object.
func (e ListingEntry) StateAt(now uint64) vclock.State {
	switch {
	case e.LastExpiry != 0 && now >= e.LastExpiry:
		return vclock.Deleted
	case e.FirstExpiry != 0 && now >= e.FirstExpiry:
		return vclock.Mixed
	}
	return e.State
}

// Append appends the encoded entry, which has at most 17 bytes.
func (e ListingEntry) Append(dst []byte) []byte {
	dst = append(dst, byte(e.State))
	if e.FirstExpiry == 0 && e.LastExpiry == 0 {
		return dst
	}

	last := e.LastExpiry
	if e.State == vclock.Live && e.FirstExpiry != e.LastExpiry {
		if last == 0 {
			last = math.MaxUint64
		}
		dst = binary.BigEndian.AppendUint64(dst, e.FirstExpiry)
	}
	return binary.BigEndian.AppendUint64(dst, last)
}

// ParseListingEntry is the inverse of ListingEntry.Append. Its error wraps disk.ErrCorrupt.
func ParseListingEntry(value []byte) (ListingEntry, error) {
	malformed := func() (ListingEntry, error) {
		return ListingEntry{}, fmt.Errorf("%w: listing entry %x", disk.ErrCorrupt, value)
	}
	if len(value) == 0 || value[0] != byte(vclock.Live) && value[0] != byte(vclock.Mixed) {
		return malformed()
	}

	entry := ListingEntry{State: vclock.State(value[0])}
	switch times := value[1:]; {
	case len(times) == 0:
		return entry, nil
	case len(times) == 8 && entry.State == vclock.Live:
		entry.LastExpiry = binary.BigEndian.Uint64(times)
		entry.FirstExpiry = entry.LastExpiry
	case len(times) == 8 && entry.State == vclock.Mixed:
		entry.LastExpiry = binary.BigEndian.Uint64(times)
	case len(times) == 16 && entry.State == vclock.Live:
		entry.FirstExpiry, entry.LastExpiry = DecodeUint64Pair(times)
		if entry.LastExpiry == math.MaxUint64 {
			entry.LastExpiry = 0
		}
	default:
		return malformed()
	}

	lacksFirstExpiry := entry.State == vclock.Live && entry.FirstExpiry == 0
	outOfOrder := entry.LastExpiry != 0 && entry.LastExpiry < entry.FirstExpiry
	if lacksFirstExpiry || outOfOrder {
		return malformed()
	}
	return entry, nil
}
