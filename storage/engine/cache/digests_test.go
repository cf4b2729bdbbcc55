package cache

import (
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/cespare/xxhash/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func valueWithDigest(digest, size int) []byte {
	value := make([]byte, size)
	binary.BigEndian.PutUint64(value, uint64(digest))
	return value
}

// This is 600,000 values of 1 KB in 128 MiB, scaled down to one shard.
func TestDigestsOutliveValues(t *testing.T) {
	const keys = 600_000 / 64
	c := testCache(128 << 20 / 64)
	for i := range keys {
		_, key := testKey(i)
		c.Set(xxhash.Sum64(key), key, valueWithDigest(i, 1100))
	}

	hits := 0
	for i := range keys {
		_, key := testKey(i)
		if digest, ok := c.GetDigest(xxhash.Sum64(key), key); ok {
			require.EqualValues(t, i, digest)
			hits++
		}
	}
	assert.Greater(t, hits, keys*99/100)
	_, values := c.Usage()
	assert.Less(t, values, uint64(keys/5))
}

func TestDigestTableIsUntouchedWhileValuesFit(t *testing.T) {
	c := testCache(1 << 20)
	for i := range 500 {
		hash, key := testKey(i)
		c.Set(hash, key, valueWithDigest(i, 1100))
	}
	assert.Zero(t, c.shards[0].digests.touched)
}

func TestDigestInUseIsNotEvicted(t *testing.T) {
	c := testCache(MinBytes)
	hotHash, hotKey := testKey(0)
	c.Set(hotHash, hotKey, tooLarge)
	for i := 1; i < 100; i++ {
		hash, key := testKey(i)
		c.Set(hash, key, tooLarge)
		_, ok := c.GetDigest(hotHash, hotKey)
		require.True(t, ok, "after %d other keys", i)
	}
}

func TestReplacedDigestDoesNotReturn(t *testing.T) {
	c := testCache(MinBytes)
	hash, key := testKey(0)
	c.Set(hash, key, valueWithDigest(1, MinBytes))
	c.Set(hash, key, valueWithDigest(2, digestLen))
	c.Delete(hash, key)
	_, ok := c.GetDigest(hash, key)
	assert.False(t, ok)
}

// A write cannot mark an entry as dead if it is too deep in its chain.
func TestUnreachableEntryLeavesNoDigest(t *testing.T) {
	const hash = 7
	c := testCache(MinBytes)
	key := []byte("key")
	c.Set(hash, key, valueWithDigest(1, digestLen))
	for i := range maxChain {
		c.Set(hash, fmt.Append(nil, i), nil)
	}
	c.Set(hash, key, valueWithDigest(2, MinBytes))
	for i := range MinBytes / headerLen { // evicts the first entry
		c.Set(hash, fmt.Append(nil, "later", i), nil)
	}

	digest, ok := c.GetDigest(hash, key)
	require.True(t, ok)
	assert.EqualValues(t, 2, digest)
}
