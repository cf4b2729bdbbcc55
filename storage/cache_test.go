package storage

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestCacheSizes(t *testing.T) {
	for _, c := range []struct{ bytes, want int64 }{
		{-1, -1}, {0, 128 << 20}, {1, 4 << 10}, {1 << 20, 1 << 20}, {5 << 20, 5 << 20},
	} {
		cfg := Config{Dir: "d", CacheBytes: c.bytes}
		require.NoError(t, cfg.validate())
		if cfg.CacheBytes != c.want {
			t.Errorf("CacheBytes %d take %d bytes, want %d", c.bytes, cfg.CacheBytes, c.want)
		}
	}
	cfg := Config{Dir: "d", CacheBytes: math.MaxInt64}
	if err := cfg.validate(); err == nil && math.MaxInt > 1<<40 {
		t.Error("validating CacheBytes = MaxInt64: got nil, want an error")
	}
}

// The keys that a ring change brings do not enter the cache, which must still forget that they were absent.
func TestTransferredKeysAreNotCached(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	wantValues(t, s, testKey(1))

	require.NoError(t, s.Objects.Merge(testKey(1), object(1, 1, "transferred")))
	assert.Zero(t, s.Stats().CacheEntries)
	wantValues(t, s, testKey(1), "transferred")
}

// The smallest cache fills up long before all keys are written. Every read is correct, and memory
// stays within the limit.
func TestSmallCache(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), CacheBytes: 1 << 20})
	defer mustClose(t, s)
	const keys = 2000
	for i := range keys {
		mustPut(t, s, testKey(i), strings.Repeat("x", 1000)+testKey(i).Name)
	}
	for i := range keys {
		wantValues(t, s, testKey(i), strings.Repeat("x", 1000)+testKey(i).Name)
	}
	st := s.Stats()
	assert.NotZero(t, st.CacheBytes)
	assert.LessOrEqual(t, st.CacheBytes, uint64(1<<20))
	assert.NotZero(t, st.CacheEntries)
	assert.Less(t, st.CacheEntries, uint64(keys))
	wantValues(t, s, testKey(keys-1), strings.Repeat("x", 1000)+testKey(keys-1).Name)
	assert.Greater(t, s.Stats().CacheHits, st.CacheHits, "what was read last was not in the cache")
}

// A cache hit allocates only the bytes that it returns.
func TestTryGetAllocatesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(2 * time.Second) // for the goroutines of goleveldb
		s := mustOpen(t, Config{Dir: t.TempDir()})
		defer mustClose(t, s)
		k := testKey(1)
		mustPut(t, s, k, strings.Repeat("x", 1000))
		for digestOnly, want := range map[bool]float64{false: 1, true: 0} {
			got := allocationsWhenIdle(100, func() {
				if _, _, ok := s.TryGet(k, digestOnly); !ok {
					t.Error("not cached")
				}
			})
			assert.Equal(t, want, got, "allocations with digestOnly=%v", digestOnly)
		}
		_, digest, _ := s.TryGet(k, false)
		object, got, _ := s.TryGet(k, true)
		assert.Nil(t, object, "the digest alone")
		assert.Equal(t, digest, got, "the digest alone")
		assert.NotZero(t, got, "the digest alone")
	})
}

// TryGet races with Close, which unmaps the cache's memory.
func TestTryGetWhileClosing(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), CacheBytes: 1 << 20})
	const keys = 100
	for i := range keys {
		mustPut(t, s, testKey(i), strings.Repeat("x", 1000))
	}
	var group, ready sync.WaitGroup
	stop := make(chan struct{})
	for range 4 {
		ready.Add(1)
		group.Go(func() {
			for i := 0; ; i++ {
				if object, _, ok := s.TryGet(testKey(i%keys), false); ok && len(object) < 1000 {
					t.Errorf("key %d: got %d bytes, want at least 1000", i%keys, len(object))
				}
				s.Stats()
				if i == keys {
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
	mustClose(t, s)
	if _, _, ok := s.TryGet(testKey(1), false); ok {
		t.Error("a closed store answered from its cache")
	}
	close(stop)
	group.Wait()
}

// A read returns the last write, whether or not the key was cached before.
func TestReadsShowTheLastWrite(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	for i := range 20 {
		key, want := testKey(i%5), fmt.Sprint("value ", i)
		mustPut(t, s, key, want)
		if got := values(t, mustGet(t, s, key)); !slices.Equal(got, []string{want}) {
			t.Fatalf("%q holds %q, want %q", key.Name, got, want)
		}
	}
}
