package record

import (
	"bytes"
	"encoding/binary"
	"errors"

	"github.com/rondodb/rondo/ring"
)

// The value of a hint begins with a header: the time(8) of the first hint for this target and key,
// a version(8) that differs after each change, and the kind(1).
const HintHeaderLen = 17

// legacyReferenceLen is the size of a hint of kind hintLegacyReference.
const legacyReferenceLen = HintHeaderLen + 20

// The kinds of hints.
const (
	// HintReference refers to this node's replica of the object. Nothing follows the header.
	HintReference = 1

	// hintLegacyReference is a HintReference followed by bytes that are ignored. It is no longer written.
	hintLegacyReference = 2

	// HintWithObject is followed by an object in its stored form; see AppendDigestAndObject.
	HintWithObject = 3
)

// AppendHintKey appends the database key of the hint for target and key.
func AppendHintKey(dst []byte, target ring.NodeID, key ring.Key) []byte {
	return appendRingKey(AppendHintPrefix(dst, target), key)
}

// AppendHintPrefix appends the common prefix of all hints for target.
func AppendHintPrefix(dst []byte, target ring.NodeID) []byte {
	dst = append(dst, SpaceHint)
	dst = append(dst, target...)
	return append(dst, 0)
}

// HintKeyAfterTarget returns the smallest key that sorts after all hints for target.
func HintKeyAfterTarget(target ring.NodeID) []byte {
	next := AppendHintPrefix(nil, target)
	next[len(next)-1]++ // the zero byte that ends the target
	return next
}

// ParseHintKey is the inverse of AppendHintKey.
func ParseHintKey(dbKey []byte) (target ring.NodeID, key ring.Key, err error) {
	targetEnd := bytes.IndexByte(dbKey, 0)
	if targetEnd < 1 || dbKey[0] != SpaceHint {
		return "", ring.Key{}, malformedKeyError(dbKey)
	}
	key, err = parseRingKey(dbKey[targetEnd+1:])
	return ring.NodeID(dbKey[1:targetEnd]), key, err
}

// ParseHint parses the key of a hint, and checks the kind and length of its value.
func ParseHint(dbKey, hint []byte) (target ring.NodeID, key ring.Key, err error) {
	target, key, err = ParseHintKey(dbKey)
	if err == nil && !isValidHint(hint) {
		err = errors.New("malformed hint")
	}
	return target, key, err
}

func isValidHint(hint []byte) bool {
	if len(hint) < HintHeaderLen {
		return false
	}
	switch hintKind(hint) {
	case HintReference:
		return len(hint) == HintHeaderLen
	case hintLegacyReference:
		return len(hint) == legacyReferenceLen
	}
	return HintHasObject(hint)
}

// AppendHintHeader appends the header of a hint. created is in nanoseconds since 1970.
func AppendHintHeader(dst []byte, created int64, version uint64, kind byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(created))
	dst = binary.BigEndian.AppendUint64(dst, version)
	return append(dst, kind)
}

// HintCreationTime returns when a valid hint was first recorded, in nanoseconds since 1970.
func HintCreationTime(hint []byte) int64 { return int64(binary.BigEndian.Uint64(hint)) }

// HintVersion returns the version of a valid hint.
func HintVersion(hint []byte) uint64 { return binary.BigEndian.Uint64(hint[8:]) }

func hintKind(hint []byte) byte { return hint[HintHeaderLen-1] }

// HintHasObject reports whether a hint, which may be nil, is of kind HintWithObject.
func HintHasObject(hint []byte) bool {
	return len(hint) > HintHeaderLen && hintKind(hint) == HintWithObject
}

// HintSize returns the approximate size of a hint on disk, including its parts, or 0 if hint is nil.
func HintSize(dbKey, hint []byte) int64 {
	if hint == nil {
		return 0
	}
	if HintHasObject(hint) && isSplit(hint[HintHeaderLen:]) {
		objectSize, _ := binary.Uvarint(hint[HintHeaderLen+DigestLen+1:])
		return int64(len(dbKey)+HintHeaderLen+DigestLen) + int64(objectSize)
	}
	return int64(len(dbKey) + len(hint))
}
