package quorum

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

var grouped = request.Bucket{N: 3, R: request.Quorum, W: request.Quorum, DW: request.Quorum, Group: "/"}

// The keys of a group are in one partition, spread over its leaves. A key without a delimiter is in
// the partition that it would have in any bucket.
func TestGroupsAreInOnePartition(t *testing.T) {
	l, err := ring.NewLayout("c", 256, []ring.Member{{ID: nodeID(1), Name: "n1", Weight: 1}})
	require.NoError(t, err)
	partitions := map[int]bool{}
	for group := range 200 {
		name := fmt.Sprint("room", group)
		home := l.Partition(ring.NewKey("chat", name).Token)
		partitions[home] = true
		leaves := map[int]bool{}
		for i := range 100 {
			key := grouped.PlaceKey(l, "chat", fmt.Sprintf("%s/%d/x", name, i))
			if got := l.Partition(key.Token); got != home {
				t.Fatalf("%q is in partition %d, its group in %d", key.Name, got, home)
			}
			leaves[ring.Leaf(key.Token)] = true
		}
		assert.GreaterOrEqual(t, len(leaves), 80, "leaves used by 100 keys of %s", name)
		assert.Equal(t, ring.NewKey("chat", name), grouped.PlaceKey(l, "chat", name), "key %q", name)
	}
	assert.GreaterOrEqual(t, len(partitions), 100, "partitions used by 200 groups")
}

// 10,000 groups of 100 keys are spread over 3 to 12 nodes: none has more than 15 % above its share.
func TestGroupsAreSpreadOverTheNodes(t *testing.T) {
	race.SkipSlow(t)
	const groups, keys = 10_000, 100
	member := func(i int) ring.Member {
		return ring.Member{ID: nodeID(i), Name: fmt.Sprint("n", i), Weight: 1}
	}
	members := []ring.Member{member(1), member(2), member(3)}
	l, err := ring.NewLayout("c", 256, members)
	require.NoError(t, err)
	held := make([]int, l.Partitions())
	for group := range groups {
		for i := range keys {
			held[l.Partition(grouped.PlaceKey(l, "chat", fmt.Sprintf("%d/%d", group, i)).Token)]++
		}
	}
	for {
		load, most := map[ring.NodeID]int{}, 0
		for p, n := range held {
			for _, id := range l.Owners(p, grouped.N) {
				load[id] += n
				most = max(most, load[id])
			}
		}
		share := float64(groups*keys*grouped.N) / float64(len(members))
		assert.LessOrEqual(t, float64(most)/share-1, 0.15, "largest excess share among %d nodes", len(members))
		if len(members) == 12 {
			return
		}
		members = append(members, member(len(members)+1))
		l, err = l.WithMembers(members)
		require.NoError(t, err)
	}
}

// Key groups must be set before the first key is written. After that, the change is rejected.
func TestGroupsAreFixedByTheFirstKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		first, other := c.node(1), c.node(2)
		require.NoError(t, first.buckets.Set(t.Context(), "chat", grouped))
		for i := range 20 {
			key := ring.NewKey("chat", fmt.Sprintf("room%d/%d", i%3, i))
			_, err := other.coordinator.Put(t.Context(), key, text("x"), WriteOptions{})
			require.NoError(t, err)
			got, err := first.coordinator.Get(t.Context(), key, ReadOptions{R: request.All})
			require.NoError(t, err, "%q", key.Name)
			assert.Equal(t, 1, got.Object.CountValues(), "%q", key.Name)
		}
		e := errorOf(t, other.buckets.Set(t.Context(), "chat", request.DefaultBucket), api.CodeConflict)
		assert.ErrorContains(t, e, "a new bucket")
		errorOf(t, other.buckets.Reset(t.Context(), "chat"), api.CodeConflict)
		lww := grouped
		lww.LWW = true
		assert.NoError(t, other.buckets.Set(t.Context(), "chat", lww), "a setting that moves no key")
		_, err := first.coordinator.Put(t.Context(), ring.NewKey("plain", "room1/1"), text("x"), WriteOptions{})
		require.NoError(t, err)
		errorOf(t, other.buckets.Set(t.Context(), "plain", grouped), api.CodeConflict)
	})
}

// A batch finds the keys of groups, whichever node is asked.
func TestGroupsInBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		require.NoError(t, c.node(1).buckets.Set(t.Context(), "chat", grouped))
		var writes []Write
		var reads []Read
		for i := range 60 {
			key := ring.NewKey("chat", fmt.Sprintf("room%d/%d", i%6, i))
			writes = append(writes, Write{Key: key, Value: text("x")})
			reads = append(reads, Read{Key: key})
		}
		require.NoError(t, c.node(1).coordinator.Batch(t.Context(), nil, writes, nil))
		for _, w := range writes {
			got, err := c.node(2).coordinator.Get(t.Context(), w.Key, ReadOptions{})
			require.NoError(t, err, "%q", w.Key.Name)
			require.NoError(t, w.Err, "%q", w.Key.Name)
			require.Equal(t, 1, got.Object.CountValues(), "%q", w.Key.Name)
		}
		time.Sleep(time.Second) // every owner has them
		before := c.sent("read")
		require.NoError(t, c.node(3).coordinator.Batch(t.Context(), reads, nil, nil))
		for _, r := range reads {
			require.NoError(t, r.Err, "%q", r.Key.Name)
			assert.Equal(t, 1, r.Result.Object.CountValues(), "%q", r.Key.Name)
		}
		if alone := c.sent("read") - before; alone > 0 {
			t.Errorf("unbatched reads: got %d, want 0", alone)
		}
	})
}

// A node that does not know a bucket's key groups yet would look for keys in the wrong partition.
// The replicas refuse its requests, so it does not respond with "not found".
func TestNodeThatDoesNotKnowTheGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		before := c.layout
		require.NoError(t, c.node(1).buckets.Set(t.Context(), "chat", grouped))
		key := ring.NewKey("chat", "room1/1")
		for l := c.node(1).membership.Layout(); !grouped.PlaceKey(l, key.Bucket, key.Name).IsRelocated(); {
			key = ring.NewKey("chat", key.Name+"1")
		}
		_, err := c.node(1).coordinator.Put(t.Context(), key, text("x"), WriteOptions{})
		require.NoError(t, err)
		c.node(3).membership.layout.Store(before)
		got, err := c.node(3).coordinator.Get(t.Context(), key, ReadOptions{})
		if err == nil {
			t.Errorf("a node without the setting finds %d values", got.Object.CountValues())
		}
		if _, err := c.node(3).coordinator.Put(t.Context(), key, text("y"), WriteOptions{}); err == nil {
			t.Error("a node without the setting writes")
		}
		got, err = c.node(1).coordinator.Get(t.Context(), key, ReadOptions{})
		require.NoError(t, err, "through a node that has the setting")
		assert.Equal(t, 1, got.Object.CountValues(), "through a node that has the setting")
	})
}
