package version

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/vclock"
)

// Visible returns an object as readers see it: expired and overruled versions become tombstones, and
// the siblings of a document are joined into one JSON value. The argument is not modified. If a document
// cannot be decoded, Visible returns it unchanged, together with the error.
func Visible(object vclock.Object, clock func() time.Time) (vclock.Object, error) {
	if object.IsDocument() {
		release := document.Reserve(object.Siblings)
		defer release()
		return renderDocument(object, Nanos(clock()))
	}
	if object.IsRegister() {
		// All readers must agree on when a register expires, so its leader decides that.
		return object, nil
	}
	object = object.HideOverruled()
	if !slices.ContainsFunc(object.Siblings, func(s vclock.Sibling) bool { return s.Expiry != 0 }) {
		return object, nil
	}

	now := Nanos(clock())
	object.Siblings = slices.Clone(object.Siblings)
	for i, s := range object.Siblings {
		if s.Expired(now) {
			object.Siblings[i] = vclock.Sibling{Dot: s.Dot, Time: s.Time, Tombstone: true}
		}
	}
	return object, nil
}

// renderDocument returns an object of a merge bucket with a single JSON value or tombstone.
func renderDocument(object vclock.Object, now uint64) (vclock.Object, error) {
	doc, expiry, err := document.JoinAt(object, now)
	if err != nil {
		return object, err
	}
	newest := object.Siblings[0]
	s := vclock.Sibling{Dot: newest.Dot, Time: newest.Time, Tombstone: HasExpired(expiry, now) || !doc.Exists()}
	if !s.Tombstone {
		s.ContentType = vclock.TypeJSON
		s.Value = doc.AppendJSON(nil)
		s.Expiry = expiry
	}
	return vclock.Object{Clock: object.Clock, Siblings: []vclock.Sibling{s}}, nil
}

// HasExpired reports whether an expiry has passed. Both times are in nanoseconds since 1970, and an
// expiry of 0 means never.
func HasExpired(expiry, now uint64) bool {
	return expiry != 0 && now >= expiry
}

// HasLiveValue reports whether an object has a version that is neither deleted nor expired at the
// given time, in nanoseconds since 1970.
func HasLiveValue(object vclock.Object, now uint64) bool {
	return slices.ContainsFunc(object.HideOverruled().Siblings, func(s vclock.Sibling) bool {
		return !s.Tombstone && !s.Expired(now)
	})
}

// IsExpiredRegister reports whether an object is a register whose value has expired at the given
// time.
func IsExpiredRegister(object vclock.Object, now time.Time) bool {
	return object.IsRegister() && object.Siblings[0].Expired(Nanos(now))
}

// NeedsLeader reports whether an object is a register whose current value only its leader can tell,
// because it has expired or is locked.
func NeedsLeader(object vclock.Object, now time.Time) bool {
	return object.IsLocked() || IsExpiredRegister(object, now)
}

// DependsOnClock reports whether a read at another time could return a value that this one has not. A
// single live value does not count, because it carries its expiry with it.
func DependsOnClock(stored, visible vclock.Object) bool {
	expires := slices.ContainsFunc(stored.Siblings, func(s vclock.Sibling) bool { return s.Expiry != 0 })
	return expires && (visible.CountValues() == 0 || len(stored.Siblings) > 1)
}

// ValuesDigest returns a hash of a key and its visible object, or 0 if that has no value. It must
// cover everything that api.AppendSavedVersion saves. It covers no more, so that a backup keeps the line
// of a key that was written again with the same value. In a bucket with history, lines also have timestamps.
func ValuesDigest(key ring.Key, visible vclock.Object, settings request.Bucket) uint64 {
	if visible.CountValues() == 0 {
		return 0
	}
	hash := sha256.New()
	buf := binary.AppendUvarint(make([]byte, 0, 128), uint64(len(key.Name)))
	buf = append(buf, key.Name...) // the same value under two keys with one token must not cancel out
	buf = binary.BigEndian.AppendUint64(buf, key.Token)
	if visible.IsRegister() {
		buf = binary.BigEndian.AppendUint64(buf, visible.Siblings[0].Time) // the revision
	}
	for _, s := range visible.Siblings {
		if s.Tombstone {
			continue
		}
		if settings.KeepHistory != 0 {
			buf = binary.BigEndian.AppendUint64(buf, s.Time)
		}
		buf = binary.AppendUvarint(buf, s.Expiry)
		buf = binary.AppendUvarint(buf, uint64(len(s.ContentType)))
		buf = binary.AppendUvarint(buf, uint64(len(s.Value)))
		buf = append(buf, s.ContentType...)
		hash.Write(buf)
		hash.Write(s.Value)
		buf = buf[:0]
	}
	return binary.BigEndian.Uint64(hash.Sum(buf))
}
