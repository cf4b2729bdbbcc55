package cache

import (
	"bytes"
	"encoding/binary"
	"sync"
)

const (
	slotLen          = 8        // size of a hash table slot in bytes
	bytesPerSlot     = 256      // a shard has at most one slot for this many bytes
	growthRoom       = 16       // bytes by which a value can grow in place, such as by a clock entry
	maxEntryBytes    = 68 << 10 // fits an object of 64 KiB with its key and clock
	maxChain         = 32       // entries that a lookup examines at most, even if hashes collide
	maxSecondChances = 16       // entries that one insertion may move instead of evicting them
)

// shard is a chained hash table over a ring buffer, in which new entries overwrite the oldest ones.
// Positions only grow; an entry is stored at its position modulo the size of the ring. A slot holds
// the position of its newest entry, and each entry that of the next older one. A chain ends at the
// first position before the tail, so evicted entries need not be unlinked.
type shard struct {
	mu    sync.Mutex // guards all fields
	slots []byte     // the hash table, with slotLen bytes per slot; it grows up to its capacity

	// ring has space for one entry beyond size, so that every entry is contiguous. It is nil after
	// release.
	ring []byte

	size    uint64 // of the ring in bytes, without the extra space
	head    uint64 // position of the next entry
	tail    uint64 // position of the oldest entry
	entries uint64 // number of entries that are not dead

	// digests never has a key that find would return.
	digests digestTable

	unlocked unlockedView // not guarded by mu

	_ [80]byte // keeps shards in separate pairs of cache lines
}

// entry is the memory that starts at an entry: a header of little-endian numbers, the key, the
// value, and room to grow.
type entry []byte

// The offsets of the fields in an entry's header. The first field has 8 bytes, the others have 4.
const (
	offsetNext     = 0  // position of the next older entry in the slot's chain
	offsetTag      = 8  // part of the hash
	offsetSize     = 12 // size of the whole entry in bytes
	offsetKeyLen   = 16
	offsetValueLen = 20
	offsetState    = 24
	headerLen      = 28
)

// The states of an entry.
const (
	stateUnused = iota
	stateUsed   // read or overwritten since it was written at the head
	stateDead   // replaced or removed
)

func (e entry) headerField(offset int) int   { return int(binary.LittleEndian.Uint32(e[offset:])) }
func (e entry) setHeaderField(offset, n int) { binary.LittleEndian.PutUint32(e[offset:], uint32(n)) }
func (e entry) key() []byte                  { return e[headerLen:][:e.headerField(offsetKeyLen)] }
func (e entry) value() []byte {
	return e[headerLen+e.headerField(offsetKeyLen):][:e.headerField(offsetValueLen)]
}

func (e entry) setValue(v []byte) {
	e.setHeaderField(offsetValueLen, len(v))
	copy(e.value(), v)
}

func (e entry) markUsed() {
	if e.headerField(offsetState) != stateUsed { // a write would evict the entry from other processors' caches
		e.setHeaderField(offsetState, stateUsed)
	}
}

// init assigns memory to the shard. The memory must be zero.
func (s *shard) init(memory []byte) {
	digestBytes := len(memory) / digestShare / setLen * setLen
	s.digests.memory = memory[:digestBytes]
	memory = memory[digestBytes:]

	slots := len(memory) / bytesPerSlot * slotLen
	s.slots = memory[:slotLen:slots]
	s.ring = memory[slots:]
	s.size = uint64(len(s.ring) - s.maxEntrySize())
	s.unlocked.slots = s.slots
	s.unlocked.ring = s.ring
	s.unlocked.slotBytes.Store(slotLen)
	s.head = s.size
	s.tail = s.size // 0 is not a valid position
}

// maxEntrySize returns the maximum size of an entry in bytes.
func (s *shard) maxEntrySize() int { return min(maxEntryBytes, len(s.ring)/8) }

func (s *shard) entryAt(position uint64) entry { return entry(s.ring[position%s.size:]) }

func (s *shard) get(dst []byte, tag uint32, key []byte) ([]byte, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	position := s.find(tag, key)
	if position == 0 {
		return dst, false
	}
	e := s.entryAt(position)
	e.markUsed()
	return append(dst, e.value()...), true
}

func (s *shard) getDigest(tag uint32, key []byte) (uint64, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	position := s.find(tag, key)
	if position == 0 {
		return s.digests.get(tag, key)
	}
	e := s.entryAt(position)
	e.markUsed()
	return digestOf(e.value())
}

func (s *shard) delete(tag uint32, key []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forget(s.find(tag, key), tag, key)
}

func (s *shard) setDigest(tag uint32, key, value []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ring != nil {
		s.forget(s.find(tag, key), tag, key)
		s.digests.add(tag, key, value)
	}
}

// forget removes the value or the digest of a key. position is the result of find.
func (s *shard) forget(position uint64, tag uint32, key []byte) {
	if position == 0 {
		s.digests.remove(tag, key)
		return
	}
	s.entryAt(position).setHeaderField(offsetState, stateDead)
	s.entries--
}

func (s *shard) set(tag uint32, key, value []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ring == nil {
		return
	}
	size := headerLen + len(key) + len(value)
	position := s.find(tag, key)
	if position != 0 {
		e := s.entryAt(position)
		if size <= e.headerField(offsetSize) {
			e.setValue(value)
			e.setHeaderField(offsetState, stateUsed)
			return
		}
	}
	s.forget(position, tag, key)

	size += growthRoom
	if size > s.maxEntrySize() {
		s.digests.add(tag, key, value)
		return
	}
	s.makeRoom(size)
	s.mapAhead(size)
	e := s.entryAt(s.head)
	e.setHeaderField(offsetTag, int(tag))
	e.setHeaderField(offsetSize, size)
	e.setHeaderField(offsetKeyLen, len(key))
	copy(e[headerLen:], key)
	e.setValue(value)
	s.linkAtHead(e)
	s.entries++
	s.growSlots()
}

// mapAhead maps the next pages of the ring together while it fills for the first time, which is cheaper than a fault
// for each. size is that of the entry to be written. A shard with few entries maps only what they touch.
func (s *shard) mapAhead(size int) {
	const step = 64 << 10
	used := s.head - s.size
	next := (used + uint64(size)) / step * step
	if next > used && next < s.size {
		mapPages(s.ring[next:min(next+step, s.size)])
	}
}

// find returns the position of a key's entry, or 0. An entry that is too deep in its chain is never
// found again, because the newer entries before it are evicted later.
func (s *shard) find(tag uint32, key []byte) uint64 {
	if s.ring == nil {
		return 0
	}
	position := binary.LittleEndian.Uint64(s.slot(tag))
	for range maxChain {
		if position < s.tail {
			return 0
		}
		e := s.entryAt(position)
		if e.headerField(offsetTag) == int(tag) && e.headerField(offsetState) != stateDead && bytes.Equal(e.key(), key) {
			return position
		}
		position = binary.LittleEndian.Uint64(e[offsetNext:])
	}
	return 0
}

// makeRoom evicts the oldest entries until size bytes are free at the head, and keeps their digests.
// It moves recently used entries to the head instead. That always fits, because their own space is
// free by then.
func (s *shard) makeRoom(size int) {
	chancesLeft := maxSecondChances
	for s.head+uint64(size) > s.tail+s.size {
		oldest := s.entryAt(s.tail)
		state := oldest.headerField(offsetState)
		length := oldest.headerField(offsetSize)
		tag := uint32(oldest.headerField(offsetTag))

		// An entry that is too deep in its chain may have been replaced without being marked as dead.
		isCurrent := state != stateDead && s.find(tag, oldest.key()) == s.tail
		s.tail += uint64(length)

		switch {
		case isCurrent && state == stateUsed && chancesLeft > 0:
			moved := s.entryAt(s.head)
			copy(moved, oldest[:length])
			s.linkAtHead(moved)
			chancesLeft--
		case isCurrent:
			s.digests.add(tag, oldest.key(), oldest.value())
			s.entries--
		case state != stateDead:
			s.entries--
		}
	}
}

// linkAtHead links the entry at the head as the newest one of its slot.
func (s *shard) linkAtHead(e entry) {
	slot := s.slot(uint32(e.headerField(offsetTag)))
	copy(e[offsetNext:], slot)
	binary.LittleEndian.PutUint64(slot, s.head)
	e.setHeaderField(offsetState, stateUnused)
	s.head += uint64(e.headerField(offsetSize))
}

func (s *shard) usage() (bytes, entries uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ring == nil {
		return 0, 0
	}
	return uint64(len(s.slots)+s.digests.touched) + min(s.head-s.size, uint64(len(s.ring))), s.entries
}

// release gives up the memory, which the shard does not access again.
func (s *shard) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.slots = nil
	s.ring = nil
	s.digests = digestTable{}
}
