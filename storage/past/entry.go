package past

import (
	"slices"
	"time"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// StateOf returns the state of a stored object, and the ID of its entry without Until.
func StateOf(object vclock.Object) (vclock.Object, ID) {
	if object.IsRegister() {
		object = register.LastChanged(object)
	}
	if len(object.Siblings) == 0 {
		return vclock.Object{}, ID{Kind: Created}
	}
	newest := &object.Siblings[0]
	return object, ID{Kind: Replaced, Dot: newest.Dot, Time: newest.Time}
}

// AsFinal returns the ID of a Final entry for the same state. All of a key's are in one section.
func (id ID) AsFinal(until uint64) ID {
	final := ID{Kind: Final, Time: id.Time, Until: until}
	if id.Actor == vclock.Register {
		final.Dot = id.Dot
	}
	return final
}

// WithoutValues returns a state in which all values are expiry markers or, if they never expire, tombstones.
func WithoutValues(state vclock.Object) vclock.Object {
	state.Siblings = slices.Clone(state.Siblings)
	for i := range state.Siblings {
		version := &state.Siblings[i]
		version.Tombstone = true
		version.ContentType = ""
		version.Value = nil
	}
	return state
}

// NewEntry returns the object of an entry, with one version that has the given timestamp. Its dot derives from
// the content, so equal entries are one version, and different ones with the same name are siblings.
func NewEntry(state vclock.Object, timestamp uint64) vclock.Object {
	value := vclock.AppendObject(make([]byte, 0, vclock.EncodedSize(state)), state)
	dot := vclock.Dot{Actor: vclock.Actor(ring.LeafHash(timestamp, ring.Digest(value))), Counter: 1}
	return vclock.Object{
		Clock:    vclock.Clock{}.With(dot),
		Siblings: []vclock.Sibling{{Dot: dot, Time: timestamp, ContentType: vclock.TypeBytes, Value: value}},
	}
}

// erasureLife is how long an erasure outlives the delete that precedes it, whose Final entry it must remove too.
const erasureLife = vclock.MinRegisterTombstoneAge + uint64(time.Hour)

// ErasureName returns the name of a key's erasure. That is an ordinary value with the expiry ErasureExpiry. It
// stays in effect until it is garbage collected, which happens only after every replica has received it.
func ErasureName(key string) string { return Name(key, ID{Kind: Erasure}) }

// IsErasure reports whether a key is that of an erasure.
func IsErasure(key ring.Key) bool {
	return ring.IsHistoryBucket(key.Bucket) && len(key.Name) >= idLen && ParseID(key.Name).Kind == Erasure
}

// ErasureExpiry returns the expiry of an erasure for a delete with the given timestamp.
func ErasureExpiry(deleted uint64) uint64 { return deleted + erasureLife }

// ErasedUpTo returns the timestamp of the delete in the object of an erasure, or 0 if the object is empty.
func ErasedUpTo(erasure vclock.Object) (deleted uint64) {
	for i := range erasure.Siblings {
		deleted = max(deleted, max(erasure.Siblings[i].Expiry, erasureLife)-erasureLife)
	}
	return deleted
}

// IsErased reports whether an erasure removes the entry. The entry of the delete itself stays if it dates a later write.
func (id ID) IsErased(upTo uint64) bool {
	switch id.Kind {
	case Erasure:
		return false
	case Created:
		return id.Until <= upTo
	}
	return id.Until <= upTo || id.Time < upTo
}
