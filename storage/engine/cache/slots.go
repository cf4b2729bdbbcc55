package cache

import (
	"encoding/binary"
	"math/bits"
)

// The hash table of a shard grows by linear hashing (Litwin, 1980). At its full size, a few entries
// would touch all of its pages, and doubling it would stall the shard.

// slotsPerInsert is how many slots each new entry adds, until the table has its full size.
const slotsPerInsert = 4

// slot returns the hash table slot for a tag.
func (s *shard) slot(tag uint32) []byte { return slotIn(s.slots, tag) }

func slotIn(slots []byte, tag uint32) []byte {
	count := uint32(len(slots) / slotLen)
	half := highestBit(count)
	index := tag & (2*half - 1)
	if index >= count {
		index -= half // this slot has not been split yet
	}
	return slots[index*slotLen:][:slotLen]
}

func (s *shard) slotAt(index uint32) []byte { return s.slots[index*slotLen:][:slotLen] }

// highestBit returns the largest power of two that is at most n, which must be positive.
func highestBit(n uint32) uint32 { return 1 << (bits.Len32(n) - 1) }

func (s *shard) growSlots() {
	for range min(slotsPerInsert, (cap(s.slots)-len(s.slots))/slotLen) {
		s.splitSlot()
	}
	s.unlocked.slotBytes.Store(int64(len(s.slots)))
}

// splitSlot adds a slot, and divides the chain of an older slot between the two, keeping its order.
// It unlinks the entries that were too deep to be found: they may have missed a write, and a shorter
// chain would expose them.
func (s *shard) splitSlot() {
	added := uint32(len(s.slots) / slotLen)
	bit := highestBit(added)
	s.slots = s.slots[:len(s.slots)+slotLen]

	// The last link of each chain: first its slot, then the header of its oldest entry.
	oldEnd := s.slotAt(added - bit)
	newEnd := s.slotAt(added)
	position := binary.LittleEndian.Uint64(oldEnd)
	for depth := 0; depth < maxChain && position >= s.tail; depth++ {
		e := s.entryAt(position)
		end := &oldEnd
		if uint32(e.headerField(offsetTag))&bit != 0 {
			end = &newEnd
		}
		binary.LittleEndian.PutUint64(*end, position)
		*end = e[offsetNext:]
		position = binary.LittleEndian.Uint64(e[offsetNext:])
	}
	binary.LittleEndian.PutUint64(oldEnd, 0)
	binary.LittleEndian.PutUint64(newEnd, 0)
}
