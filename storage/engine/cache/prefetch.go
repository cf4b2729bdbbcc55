package cache

import (
	"encoding/binary"
	"sync/atomic"
)

// MaxPrefetch is how many hashes Prefetch takes. Their entries must stay in the processor's cache.
const MaxPrefetch = 64

// typicalKeyLen is about where the digest follows the key of an entry.
const typicalKeyLen = 48

// unlockedView is the memory of a shard as Prefetch sees it.
type unlockedView struct {
	slots     []byte       // with their full capacity; never changes
	ring      []byte       // never changes
	slotBytes atomic.Int64 // the length of shard.slots
}

// Prefetch makes the next lookups of some hashes faster. A lookup waits for memory twice, and its lock keeps the
// processor from overlapping those waits with the next one. Prefetch takes no locks, so what it reads means
// nothing. It must not run concurrently with Close, or after it. The result only keeps the reads from being
// optimized away.
//
//go:noinline
//go:norace
func (c *Cache) Prefetch(hashes []uint64) (ignored byte) {
	if len(c.shards) == 0 {
		return 0
	}
	var positions [MaxPrefetch]uint64
	for i, hash := range hashes {
		s, tag := c.shardFor(hash)
		slots := s.unlocked.slots[:s.unlocked.slotBytes.Load()]
		positions[i] = binary.LittleEndian.Uint64(slotIn(slots, tag))
	}
	for i, hash := range hashes {
		s, _ := c.shardFor(hash)
		e := s.unlocked.ring[positions[i]%s.size:]
		ignored += e[0] + e[min(headerLen+typicalKeyLen, len(e)-1)]
	}
	return ignored
}
