package quorum

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rondodb/rondo/api"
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
		if err := node.buckets.Set(t.Context(), "b", five); err != nil {
			t.Fatal(err)
		}
		for _, n := range c.nodes {
			if got := n.buckets.Get("b"); got != five {
				t.Errorf("got %+v", got)
			}
			reopened, err := bucket.NewRegistry(bucket.Config{Membership: n.membership})
			if err != nil || reopened.Get("b") != five || !reopened.HasLayout() {
				t.Errorf("after a restart: %+v, %v", reopened.All(), err)
			}
			if got := n.buckets.All(); len(got) != 1 || got["b"] != five {
				t.Errorf("all: %+v", got)
			}
		}
		away := c.nodes[c.ids[2]]
		c.set(func() { c.down[away.id], c.dead[away.id] = true, true })
		later := request.Bucket{N: 5, R: 3, W: 3, DW: request.None}
		if err := node.buckets.Set(t.Context(), "b", later); err != nil {
			t.Fatal(err)
		}
		c.set(func() { c.down[away.id], c.dead[away.id] = false, false })
		c.gossip()
		if away.buckets.Get("b") != later {
			t.Errorf("the node that was away has %+v", away.buckets.Get("b"))
		}
		if err := node.buckets.Reset(t.Context(), "b"); err != nil {
			t.Fatal(err)
		}
		for _, n := range c.nodes {
			if got := n.buckets.Get("b"); got != request.DefaultBucket || len(n.buckets.All()) != 0 {
				t.Errorf("after delete: %+v", got)
			}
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
			{N: 3, R: 1, W: 1, DW: request.Quorum},
			{N: 3, R: request.Unset, W: 1, DW: 1},
			{N: 3, R: request.None, W: 1, DW: 1},
			{N: 3, R: 1, W: request.None, DW: request.None},
			{N: 3, R: 1, W: 1, DW: 1, TTL: time.Millisecond},
			{N: 3, R: 1, W: 1, DW: 1, TTL: -time.Hour},
			{N: 3, R: 1, W: 1, DW: 1, TTL: request.MaxTTL + 1},
		} {
			if e := errorOf(t, b.Set(t.Context(), "b", bad), api.CodeInvalidArgument); e.Outcome != api.NotApplied {
				t.Errorf("%+v: outcome %s", bad, e.Outcome)
			}
		}
		errorOf(t, b.Set(t.Context(), "", request.DefaultBucket), api.CodeInvalidArgument)
		if len(b.All()) != 0 {
			t.Error("something was set")
		}
	})
}

func TestBucketNIsFixedOnceItHoldsAKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		node := c.nodes[c.ids[0]]
		one := request.Bucket{N: 1, R: 1, W: 1, DW: 1}
		two := request.Bucket{N: 2, R: 1, W: 1, DW: 1}
		if err := node.buckets.Set(t.Context(), "b", one); err != nil {
			t.Fatal(err)
		}
		put, err := node.coordinator.Put(t.Context(), ring.NewKey("b", "k"), text("x"), WriteOptions{})
		if err != nil || put.Receipt.N != 1 {
			t.Fatalf("%+v, %v", put, err)
		}
		for _, n := range c.nodes { // wherever the key is
			e := errorOf(t, n.buckets.Set(t.Context(), "b", two), api.CodeConflict)
			if e.Outcome != api.NotApplied {
				t.Errorf("outcome %s", e.Outcome)
			}
			errorOf(t, n.buckets.Reset(t.Context(), "b"), api.CodeConflict)
		}
		lww := one
		lww.LWW = true
		if err := node.buckets.Set(t.Context(), "b", lww); err != nil {
			t.Errorf("the other settings can change: %v", err)
		}
		if _, err := node.coordinator.Put(t.Context(), ring.NewKey("b", "k"), request.Value{Delete: true}, WriteOptions{}); err != nil {
			t.Fatal(err)
		}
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
		if err := buckets.Set(t.Context(), "complete", two); err != nil {
			t.Fatal(err)
		}
		if id, _ := buckets.Resolve("complete"); id != "complete" {
			t.Errorf("all members have responded, but the bucket has the ID %q", id)
		}

		c.set(func() { c.down[c.ids[4]] = true })
		if err := buckets.Set(t.Context(), "b", two); err != nil {
			t.Fatal(err)
		}
		id, settings := buckets.Resolve("b")
		if id == "b" || settings != two || buckets.GenerationState("b") != ring.GenerationSuperseded {
			t.Errorf("the bucket has the ID %q and the settings %+v, and generation 0 has state %d", id, settings, buckets.GenerationState("b"))
		}

		// Neither a reset nor a drop may return to an earlier generation.
		seen := map[string]bool{"b": true, id: true}
		drop := func(ctx context.Context, name string) error {
			return buckets.Drop(ctx, name, func(request.Bucket) error { return nil })
		}
		for _, change := range []func(context.Context, string) error{buckets.Reset, drop, drop} {
			if err := change(t.Context(), "b"); err != nil {
				t.Fatal(err)
			}
			id, settings = buckets.Resolve("b")
			if seen[id] || settings != request.DefaultBucket {
				t.Fatalf("the bucket has the ID %q after %v, and the settings %+v", id, seen, settings)
			}
			seen[id] = true
		}
		if err := buckets.Reset(t.Context(), "b"); err != nil {
			t.Fatal(err)
		}
		if after, _ := buckets.Resolve("b"); after != id || buckets.GenerationState("b") != ring.GenerationDropped {
			t.Errorf("a reset has changed the ID from %q to %q, and generation 0 has state %d", id, after, buckets.GenerationState("b"))
		}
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
		if _, err := node.coordinator.Put(t.Context(), key, text("v"), WriteOptions{W: request.All}); err != nil {
			t.Fatal(err)
		}
		local := node.coordinator.Replica()
		stored, err := local.Read("", node.coordinator.config.Membership.Layout().Version(), key, false)
		if err != nil {
			t.Fatal(err)
		}

		next := bucket.Generations{Current: 1, AfterLastDrop: 1}
		for name, entry := range map[string]bucket.Entry{
			"marked":  {Settings: request.DefaultBucket, Changing: true},
			"dropped": {Settings: request.DefaultBucket, Generations: next},
		} {
			err := node.ChangeSettings(t.Context(), func(*ring.Layout) ([]byte, error) {
				return bucket.Encode(map[string]bucket.Entry{"b": entry}), nil
			})
			if err != nil {
				t.Fatal(err)
			}
			version := node.coordinator.config.Membership.Layout().Version()
			errs := map[string]error{}
			_, errs["read"] = local.Read("", version, key, false)
			_, errs["scan"] = local.Scan(t.Context(), version, &replica.ScanRequest{Bucket: "b", Partitions: []int{0}, Limit: 1, MaxScanned: 1})
			_, errs["fallback"] = local.ServeFallback("", version, &replica.FallbackRequest{Key: key})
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
		if err := node.buckets.Set(t.Context(), "b", one); err != nil {
			t.Fatal(err)
		}
		c.set(func() {
			c.down[c.ids[1]], c.down[c.ids[2]], c.dead[c.ids[1]], c.dead[c.ids[2]] = true, true, true,
				true
		})
		if _, err := node.coordinator.Put(t.Context(), key, text("v"), WriteOptions{}); err != nil {
			t.Error(err)
		}
		if got, err := node.coordinator.Get(t.Context(), key, ReadOptions{}); err != nil || got.Object.CountValues() != 1 {
			t.Errorf("got %+v, %v", got, err)
		}
		e := errorOf(t, node.buckets.Set(t.Context(), "b", request.DefaultBucket), api.CodeQuorumUnavailable)
		if e.Outcome != api.NotApplied || node.buckets.Get("b") != one {
			t.Errorf("%+v, and the bucket has %+v", e, node.buckets.Get("b"))
		}
	})
}

// Buckets are created and deleted repeatedly, and deleted settings leave nothing behind.
func TestBucketsComeAndGo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		b := c.nodes[c.ids[0]].buckets
		size := func() int { return len(c.nodes[c.ids[0]].membership.Layout().Encode()) }
		settings, empty := request.Bucket{N: 3, R: 1, W: 1, DW: 1, TTL: time.Hour}, 0
		for i := range 20_000 {
			name := fmt.Sprint("bucket", i)
			if err := b.Set(t.Context(), name, settings); err != nil {
				t.Fatal(err)
			}
			if err := b.Reset(t.Context(), name); err != nil {
				t.Fatal(err)
			}
			if i == 0 {
				empty = size()
			}
		}
		if size() != empty || len(b.All()) != 0 {
			t.Errorf("%d bytes, want %d; %d buckets", size(), empty, len(b.All()))
		}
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
		if err != nil {
			t.Fatal(err)
		}
		n.membership.layout.Store(l)
		b, err := bucket.NewRegistry(bucket.Config{Membership: n.membership})
		if err != nil || len(b.All()) != 10_000 {
			t.Fatal(err)
		}
		if cost := heap() - before; cost > 20<<20 {
			t.Errorf("it costs %d bytes", cost)
		}
		runtime.KeepAlive(b)
	})
}

// When the registry is full, adding settings for another bucket fails and changes nothing. Existing
// settings can still be changed.
func TestBucketsAreTooMany(t *testing.T) {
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
		if err != nil || len(entries) < 15_000 {
			t.Fatalf("%d buckets: %v", len(entries), err)
		}
		n.membership.layout.Store(l)
		e := errorOf(t, n.buckets.Set(t.Context(), name+"another", request.DefaultBucket), api.CodeConflict)
		if e.Outcome != api.NotApplied {
			t.Errorf("got %+v", e)
		}
		if err := n.buckets.Set(t.Context(), name+"00000001", request.Bucket{N: 3, R: 1, W: 1, DW: 1}); err != nil {
			t.Error(err)
		}
		if err := n.buckets.Reset(t.Context(), name+"00000001"); err != nil {
			t.Error(err)
		}
	})
}

// A node does not adopt a layout whose settings were written in a later format.
func TestUnknownSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		l, err := c.layout.WithBucketSettings([]byte{bucket.FormatVersion + 1})
		if err != nil {
			t.Fatal(err)
		}
		if err := c.nodes[c.ids[0]].buckets.PrepareLayout(l); err == nil {
			t.Error("they were read")
		}
	})
}
