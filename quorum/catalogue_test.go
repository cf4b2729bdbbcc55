package quorum

import (
	"context"
	"slices"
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

// F37: one node's clock is ahead. Contexts alone decide which version replaces which, except in a
// last-write-wins bucket, where a concurrent write may be acknowledged and still lose. That is
// documented, and is why last-write-wins is not the default.
func TestOneClockIsAhead(t *testing.T) {
	const fast = vclock.Actor(7)
	for _, lww := range []bool{false, true} {
		for _, test := range []struct {
			name     string
			seen     bool // the writer's replica has the fast node's version
			blind    bool // the writer sends no context and replaces nothing
			siblings []string
			last     []string // in a bucket of the last writer
		}{
			{"the writer replaces what its replica holds", true, false, []string{"new"}, []string{"new"}},
			{"the writer replaces nothing, its replica has seen all", true, true, []string{"fast", "new"}, []string{"new"}},
			{"the writer's replica missed it", false, false, []string{"new"}, []string{"new"}},
			{"the writer replaces nothing, its replica missed it", false, true, []string{"fast", "new"}, []string{"fast"}},
		} {
			t.Run(test.name+map[bool]string{true: ", last writer"}[lww], func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newCluster(t, 3)
					defer c.close()
					key := ring.NewKey("b", "k")
					owners := c.owners(key)
					if lww {
						settings := request.DefaultBucket
						settings.LWW = true
						require.NoError(t, owners[0].buckets.Set(t.Context(), "b", settings))
						time.Sleep(time.Second) // the settings are everywhere
					}
					ahead := uint64(time.Now().Add(time.Hour).UnixNano())
					o, _ := vclock.Object{}.Put(fast, vclock.Clock{},
						vclock.Sibling{
							Time: ahead, ContentType: "text/plain",
							Value: []byte("fast"),
						})
					for i, n := range owners {
						if i == 0 && !test.seen {
							continue
						}
						require.NoError(t, n.store.Merge(key, vclock.AppendObject(nil, o)))
					}
					_, err := owners[0].coordinator.Put(t.Context(), key, text("new"), WriteOptions{EmptyContext: test.blind})
					require.NoError(t, err)
					want := test.siblings
					if lww {
						want = test.last
					}
					for _, n := range owners {
						got, err := n.coordinator.Get(t.Context(), key, ReadOptions{R: request.All})
						require.NoError(t, err)
						have := values(got.Object)
						slices.Sort(have)
						if !slices.Equal(have, want) {
							t.Errorf("through %s: got %q, want %q", n.id, have, want)
						}
					}
				})
			})
		}
	}
}

// F37: a node whose clock was years ahead has written a version that reached no other replica. The
// version is repaired and replaced like any other.
func TestVersionFromTheFuture(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		owners := c.owners(key)
		o, _ := vclock.Object{}.Put(7, vclock.Clock{}, vclock.Sibling{
			Time:        uint64(time.Now().Add(10 * 365 * 24 * time.Hour).UnixNano()),
			ContentType: "text/plain",
			Value:       []byte("future"),
		})
		require.NoError(t, owners[0].store.Merge(key, vclock.AppendObject(nil, o)))
		for _, n := range owners {
			got, err := n.coordinator.Get(t.Context(), key, ReadOptions{R: request.All})
			require.NoError(t, err, "through %s", n.id)
			assert.Equal(t, []string{"future"}, values(got.Object), "through %s", n.id)
		}
		_, err := owners[1].coordinator.Put(t.Context(), key, text("new"), WriteOptions{})
		assert.NoError(t, err)
		for _, n := range owners {
			got, err := n.coordinator.Get(t.Context(), key, ReadOptions{})
			require.NoError(t, err, "through %s", n.id)
			assert.Equal(t, []string{"new"}, values(got.Object), "through %s", n.id)
		}
	})
}

// F35: one owner's disk stalls for half a minute. Whichever node coordinates, the other two owners
// acknowledge and sync writes at once, and the receipt claims nothing for the stalled disk.
func TestOneDiskStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		owners := c.owners(key)
		owners[0].store.set(func() { owners[0].store.syncDelay = 30 * time.Second })
		// so that no request waits for a message
		c.setFates(func(_, _ ring.NodeID, _ string) fate { return fate{delay: 1} })
		for i, n := range owners {
			began := time.Now()
			put, err := n.coordinator.Put(t.Context(), key, text("x"), WriteOptions{})
			took := time.Since(began)
			require.NoError(t, err, "coordinated by owner %d", i)
			assert.LessOrEqual(t, took, 100*time.Millisecond, "coordinated by owner %d", i)
			assert.Equal(t, 2, put.Receipt.Durable, "coordinated by owner %d", i)
			got, err := n.coordinator.Get(t.Context(), key, ReadOptions{})
			took = time.Since(began)
			require.NoError(t, err, "read through owner %d", i)
			assert.LessOrEqual(t, took, 200*time.Millisecond, "read through owner %d", i)
			assert.Len(t, values(got.Object), 1, "read through owner %d", i)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := owners[1].coordinator.Put(ctx, key, text("x"), WriteOptions{W: request.All, DW: request.All})
		e := errorOf(t, err, api.CodeQuorumTimeout)
		assert.Equal(t, api.Unknown, e.Outcome, "dw=all")
		assert.LessOrEqual(t, e.Durable, 2, "dw=all")
		owners[0].store.set(func() {
			owners[0].store.cold, owners[0].store.stuck = true, time.Now().Add(time.Minute)
		})
		for i := range 100 {
			began := time.Now()
			_, err := owners[0].coordinator.Get(t.Context(), key, ReadOptions{})
			took := time.Since(began)
			require.NoError(t, err, "read %d with a stalled disk", i)
			assert.LessOrEqual(t, took, time.Second, "read %d with a stalled disk", i)
			if i > 0 {
				assert.LessOrEqual(t, took, 50*time.Millisecond, "read %d with a stalled disk", i)
			}
		}
		ctx, cancel = context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		began := time.Now()
		_, err = owners[0].coordinator.List(ctx, "b", ListOptions{Limit: 10})
		took := time.Since(began)
		require.NoError(t, err, "listing with a stalled disk")
		assert.LessOrEqual(t, took, 1500*time.Millisecond, "listing with a stalled disk")
		ctx, cancel = context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		began = time.Now()
		_, err = owners[0].coordinator.Put(ctx, key, text("y"), WriteOptions{})
		require.NoError(t, err, "write with a stalled disk")
		assert.LessOrEqual(t, time.Since(began), 1500*time.Millisecond, "write with a stalled disk")
		time.Sleep(2 * time.Minute) // what that node has not begun it does not do later
		got,
			err := owners[1].coordinator.Get(t.Context(), key, ReadOptions{R: request.All})
		require.NoError(t, err, "after it moved")
		assert.Equal(t, []string{"y"}, values(got.Object), "after it moved")
	})
}

// A write that the store has started when the deadline passes may still be applied, so its outcome
// must be unknown. No quorum read may depend on it until it is on disk.
func TestLateLocalWriteIsUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		node := c.owners(key)[0]
		node.store.set(func() {
			node.store.journal, node.store.syncDelay = time.Minute, time.Minute
		})
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		began := time.Now()
		_, err := node.coordinator.Put(ctx, key, text("x"), WriteOptions{})
		assert.Equal(t, api.Unknown, errorOf(t, err, api.CodeQuorumTimeout).Outcome)
		assert.Equal(t, 2*time.Second, time.Since(began))
		for _, want := range []bool{true, false} { // written, and synced
			time.Sleep(time.Minute)
			got, _, err := node.coordinator.replica.TryRead(node.id, c.layout.Version(), key, false)
			require.NoError(t, err, "after %v", time.Since(began))
			assert.False(t, node.store.object(key).Empty(), "the write must reach the store")
			assert.Equal(t, want, got.Dirty, "after %v", time.Since(began))
		}
	})
}
