package cache

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// testCache has its memory from the Go heap, where the race detector sees it.
func testCache(bytes int) *Cache { return newCache(make([]byte, bytes)) }

func testKey(i int) (hash uint64, key []byte) {
	key = binary.BigEndian.AppendUint64([]byte("a key of a bucket"), uint64(i))
	return (uint64(i) + 1) * 0x9e3779b97f4a7c15, key
}

// tooLarge is a value of which only the digest is cached.
var tooLarge = make([]byte, maxEntryBytes)

// A hit is what was set last, whatever is set, grows, shrinks and is forgotten in whatever order;
// and what was just set is there if it is not too large.
func TestCacheIsTheModel(t *testing.T) {
	rounds, moved := 0, 0
	seed := maphash.MakeSeed()
	rapid.Check(t, func(t *rapid.T) {
		const size = 4 << 10 // a few values of the largest size fit
		c := testCache(size)
		s := &c.shards[0]
		// few of them: chains
		spread := rapid.SampledFrom([]uint64{1, 3, 1 << 63}).Draw(t, "hashes")
		sizes := rapid.OneOf(rapid.IntRange(0, 40), rapid.IntRange(0, 200), rapid.IntRange(0, 600), rapid.Just(maxEntryBytes))
		last := map[string][]byte{}
		for n := range rapid.SampledFrom([]int{20, 100, 500}).Draw(t, "steps") {
			i := int(rapid.Byte().Draw(t, "key")) % 100
			k := bytes.Repeat([]byte{byte(i)}, 1+i%8)
			hash := maphash.Bytes(seed, k) % spread * 0x9e3779b97f4a7c15
			switch rapid.IntRange(0, 9).Draw(t, "what") {
			default:
				v := bytes.Repeat([]byte{byte(n)}, sizes.Draw(t, "size"))
				if old := last[string(k)]; old != nil && rapid.Bool().Draw(t, "grow") {
					v = bytes.Repeat([]byte{byte(n)}, len(old)+
						rapid.IntRange(0, 2*growthRoom).Draw(t, "by"))
				}
				head, round := s.head, s.head/s.size
				c.Set(hash, k, v)
				last[string(k)] = v
				got, ok := c.Get(nil, hash, k)
				need := headerLen + len(k) + len(v)
				if ok {
					require.Equal(t, string(v), string(got))
					require.LessOrEqual(t, need, s.maxEntrySize(), "an oversized entry was cached")
				} else {
					require.Greater(t, need+growthRoom, s.maxEntrySize(), "an entry that fits was not cached")
				}
				if s.head/s.size > round {
					rounds++
				}
				if s.head > head+uint64(need+growthRoom) {
					moved++
				}
			case 0:
				c.Delete(hash, k)
				delete(last, string(k))
			case 1, 2:
				if got, ok := c.GetDigest(hash, k); ok {
					want := last[string(k)]
					require.GreaterOrEqual(t, len(want), digestLen, "hit for key %q, which has no digest", k)
					require.Equal(t, binary.BigEndian.Uint64(want), got, "key %q", k)
				}
			case 3, 4:
				got, ok := c.Get([]byte("before"), hash, k)
				want, set := last[string(k)]
				if ok {
					require.True(t, set, "hit for key %q, which is not set", k)
					require.Equal(t, "before"+string(want), string(got), "key %q", k)
				} else {
					require.Equal(t, "before", string(got), "a miss must leave the buffer unchanged")
				}
			}
			if s.head-s.tail > s.size {
				t.Fatalf("entries from %d to %d, in a ring of %d bytes", s.tail, s.head, s.size)
			}
			live := uint64(0)
			for at := s.tail; at < s.head; at += uint64(s.entryAt(at).headerField(offsetSize)) {
				if s.entryAt(at).headerField(offsetState) != stateDead {
					live++
				}
			}
			used, entries := c.Usage()
			require.LessOrEqual(t, used, uint64(size))
			require.Equal(t, live, entries)
		}
	})
	t.Logf("the ring came around %d times, %d inserts moved entries", rounds, moved)
	assert.NotZero(t, rounds, "the ring buffer never wrapped around")
	assert.NotZero(t, moved, "no insert moved an entry")
}

// The same, with a real load: every size, all shards, more than fits.
func TestUnderLoad(t *testing.T) {
	const size = 16 << 20
	c := testCache(size)
	rng := rand.New(rand.NewPCG(1, 1))
	last := map[int][]byte{}
	hits := 0
	for n := range 200_000 {
		i := rng.IntN(20_000)
		hash, k := testKey(i)
		switch rng.IntN(8) {
		case 0, 1, 2:
			v := make([]byte, 8+rng.IntN(1<<rng.IntN(13)))
			binary.BigEndian.PutUint64(v, uint64(n))
			c.Set(hash, k, v)
			last[i] = v
		case 3:
			c.Set(hash, k, tooLarge)
			delete(last, i)
		default:
			got, ok := c.Get(nil, hash, k)
			if ok {
				want, set := last[i]
				require.True(t, set, "hit for key %d, which is not set", i)
				if !bytes.Equal(got, want) {
					t.Fatalf("key %d: got %.10x, want %.10x", i, got, want)
				}
			}
			if ok {
				hits++
			}
		}
	}
	used, entries := c.Usage()
	require.Len(t, c.shards, 8)
	assert.GreaterOrEqual(t, used, uint64(size*9/10))
	assert.LessOrEqual(t, used, uint64(size))
	assert.NotZero(t, entries)
	assert.NotZero(t, hits)
}
