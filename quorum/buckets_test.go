package quorum

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

func TestBucketsSpread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		five := request.Bucket{N: 5, R: 2, W: request.All, DW: 1, LWW: true}
		node := c.nodes[c.ids[0]]
		require.NoError(t, node.buckets.Set(t.Context(), "b", five))
		for _, n := range c.nodes {
			assert.Equal(t, five, n.buckets.Get("b"))
			reopened, err := bucket.NewRegistry(bucket.Config{Membership: n.membership})
			require.NoError(t, err, "after a restart")
			assert.Equal(t, five, reopened.Get("b"), "after a restart")
			assert.True(t, reopened.HasLayout(), "the layout must survive a restart")
			got := n.buckets.All()
			require.Len(t, got, 1, "all")
			assert.Equal(t, five, got["b"], "all")
		}
		away := c.nodes[c.ids[2]]
		c.set(func() { c.down[away.id], c.dead[away.id] = true, true })
		later := request.Bucket{N: 5, R: 3, W: 3, DW: request.None, LWW: true}
		require.NoError(t, node.buckets.Set(t.Context(), "b", later))
		c.set(func() { c.down[away.id], c.dead[away.id] = false, false })
		c.gossip()
		assert.Equal(t, later, away.buckets.Get("b"), "the node that was away")
		require.NoError(t, node.buckets.Reset(t.Context(), "b"))
		for _, n := range c.nodes {
			got := n.buckets.Get("b")
			assert.Equal(t, request.DefaultBucket, got, "after delete")
			assert.Empty(t, n.buckets.All(), "after delete")
		}
	})
}

func TestBucketChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		b := c.nodes[c.ids[0]].buckets
		for _, bad := range []request.Bucket{
			{N: 0, R: 1, W: 1, DW: 1},
			{N: 8, R: 1, W: 1, DW: 1},
			{N: 3, R: 4, W: 1, DW: 1},
			{N: 3, R: 1, W: 4, DW: 1},
			{N: 3, R: 1, W: 1, DW: 2},
			{N: 3, R: 1, W: 1, DW: request.All},
			{N: 3, R: request.Unset, W: 1, DW: 1},
			{N: 3, R: request.None, W: 1, DW: 1},
			{N: 3, R: 1, W: request.None, DW: request.None},
			{N: 3, R: 1, W: 1, DW: 1, TTL: time.Millisecond},
			{N: 3, R: 1, W: 1, DW: 1, TTL: -time.Hour},
			{N: 3, R: 1, W: 1, DW: 1, TTL: request.MaxTTL + 1},
		} {
			e := errorOf(t, b.Set(t.Context(), "b", bad), api.CodeInvalidArgument)
			assert.Equal(t, api.NotApplied, e.Outcome, "%+v", bad)
		}
		errorOf(t, b.Set(t.Context(), "", request.DefaultBucket), api.CodeInvalidArgument)
		assert.Empty(t, b.All(), "something was set")
	})
}

func TestBucketNIsFixedOnceItHoldsAKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		node := c.nodes[c.ids[0]]
		one := request.Bucket{N: 1, R: 1, W: 1, DW: 1}
		two := request.Bucket{N: 2, R: 1, W: 1, DW: 1}
		require.NoError(t, node.buckets.Set(t.Context(), "b", one))
		put, err := node.coordinator.Put(t.Context(), ring.NewKey("b", "k"), text("x"), WriteOptions{})
		require.NoError(t, err)
		require.Equal(t, 1, put.Receipt.N)
		for _, n := range c.nodes { // wherever the key is
			e := errorOf(t, n.buckets.Set(t.Context(), "b", two), api.CodeConflict)
			assert.Equal(t, api.NotApplied, e.Outcome)
			errorOf(t, n.buckets.Reset(t.Context(), "b"), api.CodeConflict)
		}
		lww := one
		lww.LWW = true
		assert.NoError(t, node.buckets.Set(t.Context(), "b", lww), "the other settings can change")
		_, err = node.coordinator.Put(t.Context(), ring.NewKey("b", "k"), request.Value{Delete: true}, WriteOptions{})
		require.NoError(t, err)
		// tombstones count as keys
		errorOf(t, node.buckets.Set(t.Context(), "b", two), api.CodeConflict)
		forget(ring.NewKey("b", "k"), 1, c.owners(ring.NewKey("b", "k"))[:1]...)
		errorOf(t, node.buckets.Set(t.Context(), "b", two), api.CodeConflict) // and that there were some
	})
}

// TestCreationWithoutAMemberStartsANewGeneration checks that keys which only the missing member may
// hold are kept apart from the new bucket.
func TestCreationWithoutAMemberStartsANewGeneration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		buckets := c.nodes[c.ids[0]].buckets
		two := request.Bucket{N: 2, R: 1, W: 1, DW: 1}
		require.NoError(t, buckets.Set(t.Context(), "complete", two))
		id, _ := buckets.Resolve("complete")
		assert.Equal(t, "complete", id, "all members have responded")

		c.set(func() { c.down[c.ids[4]] = true })
		require.NoError(t, buckets.Set(t.Context(), "b", two))
		id, settings := buckets.Resolve("b")
		assert.NotEqual(t, "b", id)
		assert.Equal(t, two, settings)
		assert.Equal(t, ring.GenerationSuperseded, buckets.GenerationState("b"))

		// Neither a reset nor a drop may return to an earlier generation.
		seen := map[string]bool{"b": true, id: true}
		drop := func(ctx context.Context, name string) error {
			return buckets.Drop(ctx, name, func(request.Bucket) error { return nil })
		}
		for _, change := range []func(context.Context, string) error{buckets.Reset, drop, drop} {
			require.NoError(t, change(t.Context(), "b"))
			id, settings = buckets.Resolve("b")
			require.NotContains(t, seen, id, "a bucket ID must not be reused")
			require.Equal(t, request.DefaultBucket, settings)
			seen[id] = true
		}
		require.NoError(t, buckets.Reset(t.Context(), "b"))
		after, _ := buckets.Resolve("b")
		assert.Equal(t, id, after, "after a reset")
		assert.Equal(t, ring.GenerationDropped, buckets.GenerationState("b"), "after a reset")
	})
}

// TestReplicasRefuseEndedGenerations sends the requests of a coordinator that has missed a drop. They
// must be refused from the moment at which a replica has confirmed the drop's mark.
func TestReplicasRefuseEndedGenerations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		node := c.nodes[c.ids[0]]
		key := ring.NewKey("b", "k")
		_, err := node.coordinator.Put(t.Context(), key, text("v"), WriteOptions{W: request.All})
		require.NoError(t, err)
		local := node.coordinator.Replica()
		stored, err := local.Read("", node.coordinator.config.Membership.Layout().Version(), key, message.ReadMode{})
		require.NoError(t, err)

		next := bucket.Generations{Current: 1, AfterLastDrop: 1}
		for name, entry := range map[string]bucket.Entry{
			"marked":  {Settings: request.DefaultBucket, Changing: true},
			"dropped": {Settings: request.DefaultBucket, Generations: next},
		} {
			err := node.ChangeSettings(t.Context(), func(*ring.Layout) ([]byte, error) {
				return bucket.Encode(map[string]bucket.Entry{"b": entry}), nil
			})
			require.NoError(t, err)
			version := node.coordinator.config.Membership.Layout().Version()
			errs := map[string]error{}
			_, errs["read"] = local.Read("", version, key, message.ReadMode{})
			_, errs["scan"] = local.Scan(t.Context(), version, &replica.ScanRequest{Bucket: "b", Partitions: []int{0}, Limit: 1, MaxScanned: 1})
			_, errs["fallback"] = local.ServeFallback(version, &replica.FallbackRequest{Key: key})
			local.Write("", version, key, stored.Object, false, false, func(_ bool, err error) { errs["write"] = err })
			for op, err := range errs {
				if message.OutcomeOf(err) != health.Stale {
					t.Errorf("%s bucket: %s: got %v, want a refusal", name, op, err)
				}
			}
		}
	})
}

// The minority side of a network partition serves requests with the settings that it knows, and
// cannot change them.
func TestSettingsWithoutAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		node, key := c.nodes[c.ids[0]], ring.NewKey("b", "k")
		one := request.Bucket{N: 3, R: 1, W: 1, DW: request.None}
		require.NoError(t, node.buckets.Set(t.Context(), "b", one))
		c.set(func() {
			c.down[c.ids[1]], c.down[c.ids[2]], c.dead[c.ids[1]], c.dead[c.ids[2]] = true, true, true,
				true
		})
		_, err := node.coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
		assert.NoError(t, err)
		got, err := node.coordinator.Get(t.Context(), key, ReadOptions{})
		require.NoError(t, err)
		assert.Equal(t, 1, got.Object.CountValues())
		e := errorOf(t, node.buckets.Set(t.Context(), "b", request.DefaultBucket), api.CodeQuorumUnavailable)
		assert.Equal(t, api.NotApplied, e.Outcome)
		assert.Equal(t, one, node.buckets.Get("b"))
	})
}

// Buckets are created and deleted repeatedly, and deleted settings leave nothing behind.
func TestBucketsComeAndGo(t *testing.T) {
	race.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		b := c.nodes[c.ids[0]].buckets
		size := func() int { return len(c.nodes[c.ids[0]].membership.Layout().Encode()) }
		settings, empty := request.Bucket{N: 3, R: 1, W: 1, DW: 1, TTL: time.Hour}, 0
		for i := range 20_000 {
			name := fmt.Sprint("bucket", i)
			require.NoError(t, b.Set(t.Context(), name, settings))
			require.NoError(t, b.Reset(t.Context(), name))
			if i == 0 {
				empty = size()
			}
		}
		assert.Equal(t, empty, size())
		assert.Empty(t, b.All())
	})
}

// manySettings returns the encoded settings of the given number of buckets.
func manySettings(many int) []byte {
	entries := map[string]bucket.Entry{}
	for i := range many {
		entries[fmt.Sprintf("a bucket with a name of its own %d", i)] = bucket.Entry{
			Settings: request.Bucket{N: 1 + i%ring.MaxReplicas, R: 1, W: 1, DW: 1, TTL: time.Hour},
		}
	}
	return bucket.Encode(entries)
}

// The settings of 10,000 buckets take less than 20 MiB, and do not noticeably delay startup.
func TestManyBuckets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		n, encoded := c.nodes[c.ids[0]], manySettings(10_000)
		heap := func() int64 {
			runtime.GC()
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			return int64(m.HeapAlloc)
		}
		before := heap()
		l, err := n.membership.Layout().WithBucketSettings(encoded)
		require.NoError(t, err)
		n.membership.layout.Store(l)
		b, err := bucket.NewRegistry(bucket.Config{Membership: n.membership})
		require.NoError(t, err)
		require.Len(t, b.All(), 10_000)
		assert.LessOrEqual(t, heap()-before, int64(20<<20), "cost in bytes")
		runtime.KeepAlive(b)
	})
}

// When the registry is full, adding settings for another bucket fails and changes nothing. Existing
// settings can still be changed.
func TestBucketsAreTooMany(t *testing.T) {
	race.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		n, name := c.nodes[c.ids[0]], strings.Repeat("x", bucket.MaxNameLength-8)
		entries := map[string]bucket.Entry{}
		entry := bucket.Entry{Settings: request.DefaultBucket}
		one := len(bucket.Encode(map[string]bucket.Entry{name + "00000000": entry})) - 2
		for i := range (ring.MaxSettings - 8) / one {
			entries[fmt.Sprintf("%s%08d", name, i)] = entry
		}
		l, err := n.membership.Layout().WithBucketSettings(bucket.Encode(entries))
		require.NoError(t, err)
		require.GreaterOrEqual(t, len(entries), 15_000)
		n.membership.layout.Store(l)
		e := errorOf(t, n.buckets.Set(t.Context(), name+"another", request.DefaultBucket), api.CodeConflict)
		assert.Equal(t, api.NotApplied, e.Outcome)
		assert.NoError(t, n.buckets.Set(t.Context(), name+"00000001", request.Bucket{N: 3, R: 1, W: 1, DW: 1}))
		assert.NoError(t, n.buckets.Reset(t.Context(), name+"00000001"))
	})
}

// A node does not adopt a layout whose settings were written in a later format.
func TestUnknownSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		l, err := c.layout.WithBucketSettings([]byte{bucket.FormatVersion + 1})
		require.NoError(t, err)
		if err := c.nodes[c.ids[0]].buckets.PrepareLayout(l); err == nil {
			t.Error("they were read")
		}
	})
}
