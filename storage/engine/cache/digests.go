package cache

import (
	"encoding/binary"
	"hash/maphash"
	"os"
)

// digestLen is the size in bytes of the digest with which a value begins; see Cache.GetDigest.
const digestLen = 8

const (
	digestShare    = 10 // a shard's digest table takes one in this many of its bytes
	fingerprintLen = 8
	wayLen         = fingerprintLen + digestLen
	setLen         = 16 * wayLen
)

// fingerprintSeed is random, so that clients cannot choose keys with equal fingerprints, as they
// can for the hashes that callers supply.
var fingerprintSeed = maphash.MakeSeed()

// digestTable is a set-associative victim cache for the digests of values that a shard has evicted,
// or that are too large for it. Its memory stays untouched until there is such a value.
//
// A way holds the fingerprint of a key and a digest, or zeros. The ways of a set are ordered from
// the most to the least recently used, followed by the empty ones. Two keys are as unlikely to have
// the same fingerprint as two values are to have the same digest.
//
// It is not safe for concurrent use.
type digestTable struct {
	memory  []byte // a whole number of sets, at least one
	touched int    // upper bound of the bytes in the pages that were written
}

// fingerprintOf returns the fingerprint of a key. It is never 0, which marks an empty way.
func fingerprintOf(key []byte) uint64 { return max(1, maphash.Bytes(fingerprintSeed, key)) }

func (t *digestTable) setFor(tag uint32) []byte {
	setCount := uint64(len(t.memory) / setLen)
	index := uint64(tag) * setCount >> 32
	return t.memory[index*setLen:][:setLen]
}

// get returns the digest of a key, and marks it as the most recently used of its set.
func (t *digestTable) get(tag uint32, key []byte) (digest uint64, ok bool) {
	set, offset, ok := t.find(tag, key)
	if !ok {
		return 0, false
	}
	way := [wayLen]byte(set[offset:])
	copy(set[wayLen:], set[:offset])
	copy(set, way[:])
	return digestOf(way[fingerprintLen:])
}

// add stores the digest of a value, if it has one. The key must not be in the table.
func (t *digestTable) add(tag uint32, key, value []byte) {
	if len(value) < digestLen {
		return
	}
	set := t.setFor(tag)
	copy(set[wayLen:], set) // drops the last way
	binary.LittleEndian.PutUint64(set, fingerprintOf(key))
	copy(set[fingerprintLen:], value[:digestLen])
	t.touched = min(t.touched+os.Getpagesize(), len(t.memory))
}

func (t *digestTable) remove(tag uint32, key []byte) {
	set, offset, ok := t.find(tag, key)
	if !ok {
		return
	}
	copy(set[offset:], set[offset+wayLen:])
	clear(set[setLen-wayLen:])
}

// find returns the set of a key, and the offset of its way in that set.
func (t *digestTable) find(tag uint32, key []byte) (set []byte, offset int, ok bool) {
	if t.touched == 0 {
		return nil, 0, false
	}
	set = t.setFor(tag)
	fingerprint := fingerprintOf(key)
	for offset := 0; offset < setLen; offset += wayLen {
		if binary.LittleEndian.Uint64(set[offset:]) == fingerprint {
			return set, offset, true
		}
	}
	return nil, 0, false
}

// digestOf returns the digest with which a value begins. ok is false if the value is too short.
func digestOf(value []byte) (digest uint64, ok bool) {
	if len(value) < digestLen {
		return 0, false
	}
	return binary.BigEndian.Uint64(value), true
}
