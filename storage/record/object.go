package record

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/engine/disk"
	"github.com/rondodb/rondo/storage/vclock"
)

// DigestLen is the size of the digest that precedes a stored object.
const DigestLen = 8

// AppendDigestAndObject appends the stored form of an encoded object: its digest, then the object.
func AppendDigestAndObject(dst, object []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, ring.Digest(object))
	return append(dst, object...)
}

// SplitAndVerifyValue is the inverse of AppendDigestAndObject. object points into value. If the
// digest does not match, the error wraps disk.ErrCorrupt.
func SplitAndVerifyValue(value []byte) (object []byte, digest uint64, err error) {
	if len(value) <= DigestLen {
		return nil, 0, fmt.Errorf("%w: value of %d bytes", disk.ErrCorrupt, len(value))
	}
	object = value[DigestLen:]
	digest = binary.BigEndian.Uint64(value)
	if computed := ring.Digest(object); computed != digest {
		return nil, 0, fmt.Errorf("%w: digest %016x, stored as %016x", disk.ErrCorrupt, computed, digest)
	}
	return object, digest, nil
}

// StoredObject is an object in its stored form. It is zero if there is none.
type StoredObject struct {
	Digest uint64 // of the whole encoded object
	Size   int    // of the whole encoded object, in bytes

	// Outline is the encoded object without the Values. It points into the record.
	Outline []byte

	// Values are the values that are stored in parts, in the order of their siblings; see parts.go.
	Values []ValueRef
}

// IsSplit reports whether some values are stored in parts.
func (s *StoredObject) IsSplit() bool { return len(s.Values) > 0 }

// ParseStoredObject parses the stored form of an object, split or not. If its checksum does not match, the error
// wraps disk.ErrCorrupt.
func ParseStoredObject(value []byte) (StoredObject, error) {
	if isSplit(value) {
		return parseSplitObject(value)
	}
	object, digest, err := SplitAndVerifyValue(value)
	return StoredObject{Digest: digest, Size: len(object), Outline: object}, err
}

// ParseObject validates a record of SpaceData or SpaceHint and decodes its outline. The results are zero for a
// hint that carries no object.
func ParseObject(dbKey, value []byte) (stored StoredObject, outline vclock.Object, err error) {
	if dbKey[0] == SpaceHint {
		if _, _, err := ParseHint(dbKey, value); err != nil || !HintHasObject(value) {
			return stored, outline, err
		}
		value = value[HintHeaderLen:]
	}
	stored, err = ParseStoredObject(value)
	if err != nil {
		return stored, outline, err
	}
	outline, err = vclock.DecodeObject(stored.Outline)
	if err != nil {
		return stored, outline, err
	}
	if outline.Empty() {
		return stored, outline, errors.New("empty object")
	}
	if slices.ContainsFunc(stored.Values, func(ref ValueRef) bool { return ref.Sibling >= len(outline.Siblings) }) {
		return stored, outline, errors.New("a large value has no sibling")
	}
	return stored, outline, nil
}
