package quorum

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

func TestTTL(t *testing.T) {
	for _, test := range []struct {
		name        string
		value, room time.Duration // of the value, of the bucket
		want        time.Duration // 0 = for ever, negative = refused
	}{
		{"none", 0, 0, 0},
		{"the value's", time.Minute, 0, time.Minute},
		{"the bucket's", 0, time.Hour, time.Hour},
		{"the value's before the bucket's", time.Minute, time.Hour, time.Minute},
		{"never, in spite of the bucket", -1, time.Hour, 0},
		{"the shortest", request.MinTTL, 0, request.MinTTL},
		{"the longest", request.MaxTTL, 0, request.MaxTTL},
		{"too short", request.MinTTL - 1, 0, -1},
		{"too long", request.MaxTTL + 1, 0, -1},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 4)
				defer c.close()
				key := ring.NewKey("b", "k")
				nodes := c.owners(key)
				if test.room > 0 {
					settings := request.DefaultBucket
					settings.TTL = test.room
					require.NoError(t, nodes[0].buckets.Set(t.Context(), "b", settings))
				}
				// an owner, and a node that forwards
				for _, by := range []*memNode{nodes[0], nodes[3]} {
					value := text("v")
					value.TTL = test.value
					began := version.Nanos(time.Now())
					put, err := by.coordinator.Put(t.Context(), key, value, WriteOptions{W: request.All, ReturnValue: true})
					if test.want < 0 {
						assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeInvalidArgument).Outcome)
						continue
					}
					require.NoError(t, err)
					s := put.Object.Siblings[0]
					want := uint64(0)
					if test.want > 0 {
						want = began + uint64(test.want)
					}
					assert.Equal(t, want, s.Expiry)
					assert.Equal(t, want, put.Expiry)
				}
			})
		})
	}
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		_, err := c.nodes[c.ids[0]].coordinator.Put(t.Context(), ring.NewKey("b", "k"),
			request.Value{Delete: true, TTL: time.Minute}, WriteOptions{})
		errorOf(t, err, api.CodeInvalidArgument)
	})
	// Tombstones do not expire, even in a bucket with a TTL.
	m := &version.Write{Actor: 1, Now: time.Now, Value: request.Value{Delete: true}}
	m.TTL = m.Value.EffectiveTTL(request.Bucket{TTL: time.Hour})
	o, err := m.Apply(vclock.Object{}, 0)
	require.NoError(t, err)
	assert.Zero(t, o.Siblings[0].Expiry)
}

// A value with an absolute expiry keeps it, in every bucket type and through any coordinator.
func TestGivenExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		for i, settings := range []request.Bucket{{}, {LWW: true}, {Merge: true}, {Linearizable: true}} {
			key := ring.NewKey(string(rune('a'+i)), "k")
			nodes := c.owners(key)
			settings.N, settings.R, settings.W, settings.DW = 3, request.Quorum, request.Quorum, request.Quorum
			settings.TTL = time.Hour
			require.NoError(t, nodes[0].buckets.Set(t.Context(), key.Bucket, settings))
			for n, by := range []*memNode{nodes[0], nodes[3]} {
				want := version.Nanos(time.Now()) + uint64(time.Minute) + uint64(n)
				value := request.Value{ContentType: vclock.TypeJSON, Bytes: []byte("{}"), Expiry: want}
				put, err := by.coordinator.Put(t.Context(), key, value, WriteOptions{})
				require.NoError(t, err, "%+v", settings)
				assert.Equal(t, want, put.Expiry, "%+v", settings)
			}
		}
	})
}

// A TTL counts from the wall clock, not from the timestamp of the write. An expiry beyond
// request.MaxTimestamp is rejected.
func TestTTLCountsFromTheClock(t *testing.T) {
	wall := time.Unix(0, int64(request.MaxTimestamp)).Add(-time.Minute)
	m := &version.Write{
		Actor: 1, Now: func() time.Time { return wall }, Value: text("v"),
		TTL: time.Minute,
	}
	o, err := m.Apply(vclock.Object{}, request.MaxTimestamp-7)
	require.NoError(t, err)
	assert.Equal(t, request.MaxTimestamp-6, o.Siblings[0].Time)
	assert.Equal(t, request.MaxTimestamp, o.Siblings[0].Expiry)
	m.TTL++
	_, err = m.Apply(vclock.Object{}, 0)
	assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeInvalidArgument).Outcome)
}

// A value is visible to every reader until it expires, and hidden from then on. The stored object
// does not change, so the replicas still agree.
func TestExpiredValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		nodes := c.owners(ring.NewKey("b", "k"))
		put := func(name, value string, ttl time.Duration, o WriteOptions) WriteResult {
			t.Helper()
			v := text(value)
			v.TTL = ttl
			o.W = request.All
			got, err := nodes[0].coordinator.Put(t.Context(), ring.NewKey("b", name), v, o)
			require.NoError(t, err)
			return got
		}
		read := func(name string, want ...string) ReadResult {
			t.Helper()
			var last ReadResult
			for _, n := range nodes {
				got, err := n.coordinator.Get(t.Context(), ring.NewKey("b", name), ReadOptions{R: request.All})
				require.NoError(t, err)
				assert.Equal(t, want, values(got.Object), "%s through node %d", name, n.number())
				assert.True(t, got.Receipt.Agreed, "%s through node %d: the replicas must agree", name, n.number())
				assert.Zero(t, got.Receipt.Repaired, "%s through node %d", name, n.number())
				last = got
			}
			return last
		}
		list := func(want ...string) {
			t.Helper()
			for _, withValues := range []bool{false, true} {
				got, objects := walkAll(t, func() *memNode { return nodes[3] }, "b", ListOptions{Limit: 2, Values: withValues}, func() {})
				slices.Sort(got)
				if !slices.Equal(got, want) {
					t.Errorf("keys %q, want %q", got, want)
				}
				for i, o := range objects {
					if o.CountValues() == 0 {
						t.Errorf("%s is listed without a value", got[i])
					}
				}
			}
		}
		put("k", "soon", 10*time.Second, WriteOptions{})
		put("both", "soon", 10*time.Second, WriteOptions{})
		put("both", "later", time.Minute, WriteOptions{EmptyContext: true})
		put("mixed", "stays", 0, WriteOptions{})
		put("mixed", "soon", 10*time.Second, WriteOptions{EmptyContext: true})
		put("ever", "stays", 0, WriteOptions{})
		time.Sleep(9999 * time.Millisecond)
		read("k", "soon")
		read("both", "later", "soon")
		list("both", "ever", "k", "mixed")
		time.Sleep(2 * time.Millisecond)
		gone := read("k")
		require.Equal(t, vclock.Deleted, gone.Object.State(), "an expired value must read as a tombstone")
		assert.Empty(t, gone.Object.Siblings[0].Value)
		assert.Zero(t, gone.Object.Siblings[0].Expiry)
		read("both", "later")
		read("mixed", "stays")
		list("both", "ever", "mixed")
		o := nodes[1].store.object(ring.NewKey("b", "k"))
		assert.Equal(t, 1, o.CountValues(), "stored")
		assert.NotZero(t, o.Siblings[0].Expiry, "stored")
		explained, err := nodes[0].coordinator.Explain(t.Context(), ring.NewKey("b", "k"), nil)
		require.NoError(t, err)
		assert.Equal(t, 1, explained.Replicas[1].Object.CountValues())
		// The context of a read covers the expired versions. A blind write replaces them too.
		context := gone.Object.Context()
		if got := put("k", "again", 0, WriteOptions{
			Context: &context, ReturnValue: true,
		}); len(got.Object.Siblings) != 1 {
			t.Errorf("after a write with the context: got %+v, want 1 sibling", got.Object)
		}
		got := put("both", "blind", 0, WriteOptions{EmptyContext: true, ReturnValue: true})
		assert.Equal(t, []string{"blind", "later"}, values(got.Object))
		assert.Len(t, got.Object.Siblings, 3)
		assert.Len(t, put("both", "only", 0, WriteOptions{ReturnValue: true}).Object.Siblings, 1, "after a write without a context")
	})
}

// In a last-write-wins bucket, an expired version still wins over older ones.
func TestExpiredLastWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		node := c.owners(key)[0]
		settings := request.DefaultBucket
		settings.LWW = true
		require.NoError(t, node.buckets.Set(t.Context(), "b", settings))
		for _, v := range []request.Value{text("stays"), {Bytes: []byte("soon"), TTL: time.Second}} {
			_, err := node.coordinator.Put(t.Context(), key, v, WriteOptions{EmptyContext: true})
			require.NoError(t, err)
		}
		time.Sleep(time.Second + time.Millisecond)
		got, err := node.coordinator.Get(t.Context(), key, ReadOptions{})
		require.NoError(t, err)
		assert.Equal(t, vclock.Deleted, got.Object.State())
	})
}
