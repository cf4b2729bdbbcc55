package cache

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
)

// What fits stays, however often it is overwritten, also where values grow and shrink a little.
func TestOverwritingKeepsWhatFits(t *testing.T) {
	size, keys := 128<<20, 90_000
	if !effort.AtLeast(effort.Full) {
		size, keys = size/16, keys/18 // few shards are filled less evenly
	}
	a, err := New(int64(size))
	require.NoError(t, err)
	rng := rand.New(rand.NewPCG(2, 2))
	value := make([]byte, 1100+growthRoom)
	for i := range keys {
		hash, k := testKey(i)
		a.Set(hash, k, value[:1100])
	}
	hits := 0
	space := make([]byte, 0, len(value))
	for range 3 * keys {
		hash, k := testKey(rng.IntN(keys))
		if _, ok := a.Get(space, hash, k); ok {
			hits++
		}
		a.Set(hash, k, value[:1100-growthRoom+rng.IntN(2*growthRoom+1)])
	}
	used, entries := a.Usage()
	t.Logf("%d of %d writes hit; %d entries in %d bytes", hits, 3*keys, entries, used)
	assert.Equal(t, 3*keys, hits)
	assert.Equal(t, uint64(keys), entries)
	assert.NoError(t, a.Close())
}

// Keys that are in use all the time survive others that are met once, be they ten times as many as
// fit; and they give way once they are no longer in use.
func TestHotSetSurvivesAScan(t *testing.T) {
	effort.Require(t, effort.Full)
	const size, fits, hot = 8 << 20, 6300, 2500
	value := make([]byte, 1000)
	for name, touch := range map[string]func(a *Cache, hash uint64, k []byte){
		"read":        func(a *Cache, hash uint64, k []byte) { a.Get(nil, hash, k) },
		"overwritten": func(a *Cache, hash uint64, k []byte) { a.Set(hash, k, value) },
	} {
		t.Run(name, func(t *testing.T) {
			a := testCache(size)
			rng := rand.New(rand.NewPCG(3, 3))
			there := func(i int) bool { // without a trace
				hash, k := testKey(i)
				s, tag := a.shardFor(hash)
				return s.find(tag, k) != 0
			}
			meet := func(i int) bool {
				hash, k := testKey(i)
				if there(i) {
					touch(a, hash, k)
					return true
				}
				a.Set(hash, k, value)
				return false
			}
			for i := range hot { // side by side in the ring, which is the hard case
				meet(i)
				meet(i)
			}
			hits, uses := 0, 0
			for i := range 10 * fits {
				meet(hot + i)
				for range 3 {
					uses++
					if meet(rng.IntN(hot)) {
						hits++
					}
				}
			}
			rate := float64(hits) / float64(uses)
			t.Logf("%.2f %% of the uses of hot keys hit", 100*rate)
			if rate < 0.97 {
				t.Errorf("%.2f %% of the uses of hot keys hit, want 97 %%", 100*rate)
			}
			for i := range 3 * fits {
				meet(100_000 + i)
			}
			for i := range hot {
				if there(i) {
					t.Fatalf("key %d is still there, unused for three times what fits", i)
				}
			}
		})
	}
}

func TestSizes(t *testing.T) {
	a := testCache(1 << 20)
	hash, k := testKey(1)
	for _, c := range []struct {
		size int
		kept bool
	}{
		{0, true}, {1, true}, {64<<10 + 100, true}, {maxEntryBytes, false}, {5, true}, {1 << 20, false}, {0, true},
	} {
		v := bytes.Repeat([]byte{7}, c.size)
		a.Set(hash, k, v)
		got, ok := a.Get(nil, hash, k)
		assert.Equal(t, c.kept, ok, "value of %d bytes", c.size)
		if ok {
			assert.Equal(t, string(v), string(got), "value of %d bytes", c.size)
		}
	}
	// An eighth of a small shard is the limit there.
	a = testCache(64 << 10)
	a.Set(hash, k, make([]byte, 100))
	a.Set(hash, k, make([]byte, 8<<10))
	if _, ok := a.Get(nil, hash, k); ok {
		t.Error("a value of an eighth of the shard was kept, or the one before it")
	}
	a.Set(hash, make([]byte, 64<<10), nil)
	if _, entries := a.Usage(); entries != 0 {
		t.Errorf("%d entries, want none", entries)
	}
	for bytes, want := range map[int64]int{
		64 << 10: 1, 1 << 20: 1, 4 << 20: 2, 32 << 20: 16, 128 << 20: 64, 512 << 20: 256,
		1 << 30: 256,
	} {
		c, err := New(bytes)
		require.NoError(t, err)
		require.Len(t, c.shards, want, "%d bytes", bytes)
		assert.Equal(t, bytes, int64(len(c.memory)), "%d bytes", bytes)
		assert.NoError(t, c.Close())
	}
}

// A value that grows by one clock entry is updated in place.
func TestGrowthInPlace(t *testing.T) {
	a := testCache(1 << 20)
	for i := range 100 {
		hash, k := testKey(i)
		a.Set(hash, k, make([]byte, 100+i))
	}
	before, _ := a.Usage()
	for i := range 100 {
		hash, k := testKey(i)
		a.Set(hash, k, make([]byte, 100+i+growthRoom))
		a.Set(hash, k, make([]byte, i))
		a.Set(hash, k, make([]byte, 100+i+growthRoom))
	}
	after, entries := a.Usage()
	assert.Equal(t, before, after)
	assert.Equal(t, uint64(100), entries)
}

// Keys with equal hashes displace each other, but a lookup examines only a short chain.
func TestEqualHashes(t *testing.T) {
	a := testCache(1 << 20)
	for i := range 1000 {
		a.Set(7, fmt.Append(nil, i), fmt.Append(nil, "value ", i))
	}
	for i := range 1000 {
		got, ok := a.Get(nil, 7, fmt.Append(nil, i))
		assert.Equal(t, i >= 1000-maxChain, ok, "key %d", i)
		if ok {
			assert.Equal(t, fmt.Sprint("value ", i), string(got), "key %d", i)
		}
	}
}

// One goroutine writes a key, all read it. No hit is older than the last set that had returned, nor
// torn.
func TestConcurrently(t *testing.T) {
	a := testCache(256 << 10)
	const keys, writers = 400, 4
	var returned [keys]atomic.Uint64
	var group sync.WaitGroup
	for w := range writers {
		group.Go(func() {
			rng := rand.New(rand.NewPCG(4, uint64(w)))
			for n := uint64(1); n <= 20_000; n++ {
				i := rng.IntN(keys/writers)*writers + w
				hash, k := testKey(i)
				a.Set(hash, k, bytes.Repeat(binary.BigEndian.AppendUint64(nil, uint64(i)<<32|n), 1+rng.IntN(200)))
				returned[i].Store(n)

				i = rng.IntN(keys)
				least := returned[i].Load()
				hash, k = testKey(i)
				v, ok := a.Get(nil, hash, k)
				if !ok {
					continue
				}
				have := binary.BigEndian.Uint64(v)
				if have>>32 != uint64(i) {
					t.Errorf("key %d: got the value of key %d", i, have>>32)
					return
				}
				if write := have & (1<<32 - 1); write < least {
					t.Errorf("key %d: got write %d, want %d or later", i, write, least)
					return
				}
				if !bytes.Equal(v, bytes.Repeat(v[:8], len(v)/8)) {
					t.Errorf("key %d: got %x, want repetitions of %x", i, v, v[:8])
					return
				}
				if rng.IntN(100) == 0 {
					a.Set(hash, k, tooLarge)
					a.Usage()
				}
			}
		})
	}
	group.Wait()
}

// The memory is unmapped while the cache is in use. Any later access would crash the process.
func TestNothingTouchesMemoryThatIsGone(t *testing.T) {
	for range 20 {
		a, err := New(4 << 20)
		require.NoError(t, err)
		var group sync.WaitGroup
		stop := make(chan struct{})
		var ready sync.WaitGroup
		for w := range 4 {
			ready.Add(1)
			group.Go(func() {
				for i := w; ; i += 4 {
					hash, k := testKey(i % 1000)
					a.Set(hash, k, k)
					a.Get(nil, hash, k)
					a.GetDigest(hash, k)
					if i%16 == 0 {
						a.Set(hash, k, tooLarge)
					}
					if i == w+400 {
						ready.Done()
					}
					select {
					case <-stop:
						return
					default:
					}
				}
			})
		}
		ready.Wait()
		require.NoError(t, a.Close())
		hash, k := testKey(1)
		a.Set(hash, k, k)
		if _, ok := a.Get(nil, hash, k); ok {
			t.Error("a hit after Close")
		}
		used, entries := a.Usage()
		assert.Zero(t, used, "after Close")
		assert.Zero(t, entries, "after Close")
		close(stop)
		group.Wait()
	}
}
