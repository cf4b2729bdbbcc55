package cache

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestMemoryIsTakenAsItIsUsed(t *testing.T) {
	const pageSize, keys = 4096, 2000
	c := testCache(64 << 20)
	for i := range keys {
		hash, key := testKey(i)
		c.Set(hash, key, key)
	}
	for i := range keys {
		hash, key := testKey(i)
		value, _ := c.Get(nil, hash, key)
		require.Equal(t, key, value)
	}

	touched := 0
	untouched := make([]byte, pageSize)
	for page := range slices.Chunk(c.memory, pageSize) {
		if !bytes.Equal(page, untouched) {
			touched += pageSize
		}
	}
	reported, _ := c.Usage()
	assert.Less(t, reported, uint64(keys*200))
	assert.InDelta(t, reported, touched, float64(4*pageSize*len(c.shards)), "only partly used pages may differ")
}

func TestSplitDoesNotExposeStaleEntries(t *testing.T) {
	const splitAt = 1024 // the tags 0 and splitAt share a slot until there are more slots than this
	s := &testCache(1 << 20).shards[0]
	key := []byte("key")
	s.set(0, key, []byte("stale"))
	for i := range maxChain {
		s.set(splitAt, fmt.Append(nil, i), nil)
	}
	require.Zero(t, s.find(0, key), "the entry is too deep to be found")
	s.set(0, key, tooLarge)

	for range splitAt {
		s.splitSlot()
	}
	assert.Zero(t, s.find(0, key))
	assert.NotZero(t, s.find(splitAt, []byte("0")), "the deepest entry that could be found")
}
