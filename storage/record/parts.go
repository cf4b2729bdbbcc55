package record

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/engine/disk"
	"github.com/rondodb/rondo/storage/vclock"
)

// An object with large values is split. Its values are stored in parts, and its record has this form:
//
//	digest    8 bytes   of the whole object, as in a record that is not split
//	marker    1 byte    splitMarker, with which no encoded object begins
//	size      uvarint   of the whole object
//	values    uvarint   number of ValueRefs, each: sibling (uvarint), size (uvarint), hash(8), ID(8)
//	outline   bytes     the encoded object, in which those values are empty
//	checksum  8 bytes   of all of the above
//
// A copy of the record precedes the parts. One table can hold the records of 100,000 values, which would
// otherwise be lost with it.
const (
	splitMarker = 0x80

	// PartSize is the size in bytes of each part of a value, except the last.
	PartSize = 128 << 10

	// SplitSize is the total size in bytes of an object's values from which it is split. It may be lowered but not
	// raised: a write takes a cached object below it for one without parts.
	SplitSize = 16 << 10

	// minSplitValue is the size in bytes below which a value stays in the record, and does not count for SplitSize.
	minSplitValue = 128

	partSuffixLen = 8 + 4
)

// ValueRef describes a value that is stored in parts.
type ValueRef struct {
	Sibling int    // index in the object
	Size    int    // in bytes
	Hash    uint64 // ring.Digest of the value
	ID      uint64 // in the keys of the parts; random, and never CopyID
}

// Parts returns the number of the value's parts.
func (v ValueRef) Parts() int { return (v.Size + PartSize - 1) / PartSize }

// IsStoredApart reports whether a split object keeps a value in parts.
func IsStoredApart(value []byte) bool { return len(value) >= minSplitValue }

// NeedsSplit reports whether an object is split when it is written.
func NeedsSplit(object vclock.Object) bool {
	total := 0
	for i := range object.Siblings {
		if value := object.Siblings[i].Value; IsStoredApart(value) {
			total += len(value)
		}
	}
	return total >= SplitSize
}

// WithoutSplitValues returns the outline of an object.
func WithoutSplitValues(object vclock.Object, values []ValueRef) vclock.Object {
	object.Siblings = slices.Clone(object.Siblings)
	for _, ref := range values {
		object.Siblings[ref.Sibling].Value = nil
	}
	return object
}

// AppendSplitObject appends the stored form of a split object.
func AppendSplitObject(dst []byte, stored StoredObject) []byte {
	start := len(dst)
	dst = append(binary.BigEndian.AppendUint64(dst, stored.Digest), splitMarker)
	dst = binary.AppendUvarint(dst, uint64(stored.Size))
	dst = binary.AppendUvarint(dst, uint64(len(stored.Values)))
	for _, ref := range stored.Values {
		dst = binary.AppendUvarint(dst, uint64(ref.Sibling))
		dst = binary.AppendUvarint(dst, uint64(ref.Size))
		dst = binary.BigEndian.AppendUint64(dst, ref.Hash)
		dst = binary.BigEndian.AppendUint64(dst, ref.ID)
	}
	dst = append(dst, stored.Outline...)
	return binary.BigEndian.AppendUint64(dst, ring.Digest(dst[start:]))
}

func isSplit(value []byte) bool { return len(value) > 2*DigestLen && value[DigestLen] == splitMarker }

// parseSplitObject is the inverse of AppendSplitObject.
func parseSplitObject(value []byte) (StoredObject, error) {
	checked := value[:len(value)-DigestLen]
	if ring.Digest(checked) != binary.BigEndian.Uint64(value[len(checked):]) {
		return StoredObject{}, fmt.Errorf("%w: the record of a large value has a wrong checksum", disk.ErrCorrupt)
	}

	r := wire.NewReader(checked, disk.ErrCorrupt)
	stored := StoredObject{Digest: r.Fixed64()}
	r.Byte() // the marker
	stored.Size = r.UvarintUpTo(math.MaxInt32)
	for range r.ListLen(18) {
		ref := ValueRef{Sibling: r.UvarintUpTo(math.MaxInt32), Size: r.UvarintUpTo(stored.Size), Hash: r.Fixed64(), ID: r.Fixed64()}
		stored.Values = append(stored.Values, ref)
	}
	stored.Outline = r.Rest()
	return stored, r.Err()
}

// CopyID is the ID of the only part that holds no value, but the copy of its owner's record.
const CopyID = 0

// AppendPartKey appends the database key of a part. owner is the database key of an object or a hint.
func AppendPartKey(dst, owner []byte, id uint64, index int) []byte {
	dst = append(append(dst, SpaceParts), owner...)
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(dst, id), uint32(index))
}

// PartsRange returns the range of the parts whose owners are in a range of whole tokens or key spaces.
func PartsRange(owners util.Range) util.Range {
	return util.Range{Start: append([]byte{SpaceParts}, owners.Start...), Limit: append([]byte{SpaceParts}, owners.Limit...)}
}

// ParsePartKey is the inverse of AppendPartKey. owner aliases dbKey.
func ParsePartKey(dbKey []byte) (owner []byte, id uint64, err error) {
	if len(dbKey) < 2+partSuffixLen || dbKey[0] != SpaceParts {
		return nil, 0, malformedKeyError(dbKey)
	}
	owner = dbKey[1 : len(dbKey)-partSuffixLen]
	_, err = ParseOwnerKey(owner)
	return owner, binary.BigEndian.Uint64(dbKey[1+len(owner):]), err
}

// ParseOwnerKey parses the database key of an object or a hint.
func ParseOwnerKey(dbKey []byte) (ring.Key, error) {
	if dbKey[0] == SpaceHint {
		_, key, err := ParseHintKey(dbKey)
		return key, err
	}
	return ParseDataKey(dbKey)
}

func validatePart(dbKey, value []byte) error {
	owner, id, err := ParsePartKey(dbKey)
	if err != nil || id != CopyID {
		return err
	}
	return Validate(owner, value)
}
