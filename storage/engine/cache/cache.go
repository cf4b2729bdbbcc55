// Package cache provides the read cache of the store: a bounded map from byte keys to byte values
// outside the Go heap. Its memory, including the index, is mapped once and never grows. It contains
// no pointers, and the garbage collector neither scans nor counts it.
//
// A value begins with its digest, which the cache keeps for much longer than the rest of the value.
package cache

import (
	"fmt"
	"math"
)

// The limits of a cache's size, in bytes.
const (
	MinBytes = sizeStep
	MaxBytes = min(1<<40, math.MaxInt)
)

const (
	sizeStep      = 4 << 10 // the size is a multiple of this
	maxShards     = 256
	minShardBytes = 2 << 20 // a few large shards fill more evenly than many small ones
)

// Cache evicts in FIFO order, but gives recently used entries a second chance, so that one scan does
// not evict popular entries. The zero Cache stores nothing. It is safe for concurrent use.
type Cache struct {
	memory []byte  // the mapping, which the shards divide among them
	shards []shard // their number is a power of two, or 0
}

// New returns a cache that uses at most the given number of bytes, including its index. Close
// releases them.
func New(bytes int64) (*Cache, error) {
	memory, err := mapMemory(int(bytes / sizeStep * sizeStep))
	if err != nil {
		return nil, fmt.Errorf("create cache: %w", err)
	}
	return newCache(memory), nil
}

// newCache returns a cache that uses the given memory, which must be zero.
func newCache(memory []byte) *Cache {
	shards := 1
	for shards < maxShards && len(memory)/(2*shards) >= minShardBytes {
		shards *= 2
	}
	c := &Cache{memory: memory, shards: make([]shard, shards)}
	size := len(memory) / shards
	for i := range c.shards {
		c.shards[i].init(memory[i*size : (i+1)*size : (i+1)*size])
	}
	return c
}

// shardFor returns the shard and tag of a hash. The lowest bits select the shard. The highest bits are
// not used, because they are similar in all keys of a node.
func (c *Cache) shardFor(hash uint64) (*shard, uint32) {
	return &c.shards[hash&uint64(len(c.shards)-1)], uint32(hash >> 8)
}

// Get appends the value of a key to dst. hash must always be the same for a key.
func (c *Cache) Get(dst []byte, hash uint64, key []byte) ([]byte, bool) {
	if len(c.shards) == 0 {
		return dst, false
	}
	s, tag := c.shardFor(hash)
	return s.get(dst, tag, key)
}

// GetDigest returns the first eight bytes of a key's latest value, as a big-endian number. It may
// succeed even if the value was evicted, or was too large to be cached.
func (c *Cache) GetDigest(hash uint64, key []byte) (digest uint64, ok bool) {
	if len(c.shards) == 0 {
		return 0, false
	}
	s, tag := c.shardFor(hash)
	return s.getDigest(tag, key)
}

// Set replaces the value of a key. If the new value is too large, only its digest is kept.
func (c *Cache) Set(hash uint64, key, value []byte) {
	if len(c.shards) > 0 {
		s, tag := c.shardFor(hash)
		s.set(tag, key, value)
	}
}

// SetDigest replaces the value of a key by only the digest with which value begins.
func (c *Cache) SetDigest(hash uint64, key, value []byte) {
	if len(c.shards) > 0 {
		s, tag := c.shardFor(hash)
		s.setDigest(tag, key, value)
	}
}

// Delete removes the value and the digest of a key.
func (c *Cache) Delete(hash uint64, key []byte) {
	if len(c.shards) > 0 {
		s, tag := c.shardFor(hash)
		s.delete(tag, key)
	}
}

// Usage returns the number of bytes touched so far, and the number of values.
func (c *Cache) Usage() (bytes, entries uint64) {
	for i := range c.shards {
		shardBytes, shardEntries := c.shards[i].usage()
		bytes += shardBytes
		entries += shardEntries
	}
	return bytes, entries
}

// Close releases the memory. It must be called only once. Concurrent and later calls of other methods
// behave as on an empty cache.
func (c *Cache) Close() error {
	if len(c.shards) == 0 {
		return nil
	}
	for i := range c.shards {
		c.shards[i].release()
	}
	if err := unmapMemory(c.memory); err != nil {
		return fmt.Errorf("close cache: %w", err)
	}
	return nil
}
