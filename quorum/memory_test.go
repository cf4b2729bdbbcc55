package quorum

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

const (
	smallKeys = 30
	largeKeys = 10
)

var emptyDocument = request.Value{ContentType: vclock.TypeJSON, Bytes: []byte("{}")}

// withMixedSizes runs a test on three nodes without caches. keys is in listing order, and ends with those
// that the stores report as having 16 MiB.
func withMixedSizes(t *testing.T, settings request.Bucket, run func(t *testing.T, c *cluster, keys []ring.Key)) {
	synctest.Test(t, func(t *testing.T) {
		settings.N = 3
		settings.R = request.Quorum
		settings.W = request.Quorum
		settings.DW = request.Quorum
		c, _ := newClusterWith(t, 3, "b", settings)
		defer c.close()
		for i := range smallKeys + largeKeys {
			mustWrite(t, c.node(1), ring.NewKey("b", fmt.Sprint(i)), emptyDocument, WriteOptions{})
		}
		page, err := c.node(1).coordinator.List(t.Context(), "b", ListOptions{Limit: 100})
		require.NoError(t, err)
		var keys []ring.Key
		for _, name := range page.Keys {
			keys = append(keys, ring.NewKey("b", name))
		}
		time.Sleep(time.Second)
		for _, n := range c.nodes {
			n.store.set(func() {
				n.store.cold = true
				n.store.large = keys[smallKeys:]
			})
		}
		run(t, c, keys)
	})
}

func peakLargeReads(c *cluster) (peak int) {
	for _, n := range c.nodes {
		n.store.set(func() { peak = max(peak, n.store.peakLargeReads) })
	}
	return peak
}

func replaceInBatch(t *testing.T, c *cluster, keys []ring.Key) (writes []Write) {
	for _, key := range keys {
		writes = append(writes, Write{Key: key, Value: emptyDocument})
	}
	require.NoError(t, c.node(1).coordinator.Batch(t.Context(), nil, writes, nil))
	return writes
}

func TestBatchReplacesLargeValuesOneAtATime(t *testing.T) {
	for name, settings := range map[string]request.Bucket{"linearizable": {Linearizable: true}, "merge": {Merge: true}} {
		t.Run(name, func(t *testing.T) {
			withMixedSizes(t, settings, func(t *testing.T, c *cluster, keys []ring.Key) {
				for _, w := range replaceInBatch(t, c, keys) {
					require.NoError(t, w.Err)
				}
				assert.Positive(t, peakLargeReads(c))
				assert.LessOrEqual(t, peakLargeReads(c), len(c.nodes), "one for each coordinator")

				for _, n := range c.nodes {
					require.Zero(t, n.memory().Coordinator.Used(), "a write has kept its memory")
					defer exhaust(n.memory().Coordinator)()
				}
				writes := replaceInBatch(t, c, keys)
				for _, w := range writes[:smallKeys] {
					require.NoError(t, w.Err, "small values need no memory")
				}
				for _, w := range writes[smallKeys:] {
					assert.Equal(t, api.NotApplied, errorOf(t, w.Err, api.CodeOverloaded).Outcome)
					assert.ErrorContains(t, w.Err, "coordinator_memory")
				}
			})
		})
	}
}

func TestBatchReadsLargeValuesOneAtATime(t *testing.T) {
	withMixedSizes(t, request.Bucket{}, func(t *testing.T, c *cluster, keys []ring.Key) {
		var reads []Read
		for _, key := range keys {
			reads = append(reads, Read{Key: key})
		}
		require.NoError(t, c.node(1).coordinator.Batch(t.Context(), reads, nil, nil))
		for _, r := range reads {
			require.NoError(t, r.Err)
		}
		assert.Equal(t, 1, peakLargeReads(c))
	})
}

func TestListingReadsLargeValuesOneAtATime(t *testing.T) {
	withMixedSizes(t, request.Bucket{}, func(t *testing.T, c *cluster, keys []ring.Key) {
		page, err := c.node(1).coordinator.List(t.Context(), "b", ListOptions{Limit: 100, Values: true})
		require.NoError(t, err)
		assert.Len(t, page.Objects, len(keys))
		assert.Equal(t, 1, peakLargeReads(c))
	})
}

func TestBatchOverLargeValuesMakesProgress(t *testing.T) {
	withMixedSizes(t, request.Bucket{}, func(t *testing.T, c *cluster, keys []ring.Key) {
		n := c.node(1)
		n.store.set(func() { n.store.journal = n.coordinator.config.Timeout / 7 })
		writes := replaceInBatch(t, c, keys[smallKeys:])
		for _, w := range writes[:3] {
			require.NoError(t, w.Err)
		}
		for _, w := range writes[3:] {
			assert.Equal(t, api.NotApplied, errorOf(t, w.Err, api.CodeOverloaded).Outcome)
		}
	})
}

// The writes are forwarded, so their coordinator must learn the user from another node.
func TestLargeDocumentsDoNotStarveAnotherUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := newClusterWith(t, 2, "b", request.Bucket{Merge: true, N: 1, R: 1, W: 1, DW: 1})
		defer c.close()
		key := ring.NewKey("b", "k")
		owner := c.owners(key)[0]
		entry := c.node(1)
		if entry == owner {
			entry = c.node(2)
		}
		mustWrite(t, entry, key, emptyDocument, WriteOptions{})
		owner.store.set(func() {
			owner.store.cold = true
			owner.store.large = []ring.Key{key}
			owner.store.journal = owner.coordinator.config.Timeout / 20
		})

		noisy, cancel := context.WithTimeout(request.WithUser(t.Context(), "noisy"), time.Minute)
		defer cancel()
		var writers sync.WaitGroup
		defer writers.Wait()
		for range 64 {
			writers.Go(func() {
				_, err := entry.coordinator.Put(noisy, key, emptyDocument, WriteOptions{})
				assert.NoError(t, err)
			})
		}
		time.Sleep(100 * time.Millisecond)
		_, err := entry.coordinator.Put(request.WithUser(t.Context(), "quiet"), key, emptyDocument, WriteOptions{})
		assert.NoError(t, err)
	})
}
