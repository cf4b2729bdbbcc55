package quorum

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

var fiveReplicas = request.Bucket{N: 5, R: request.Quorum, W: request.Quorum, DW: 1}

// Several clients set n=5 for one bucket at about the same time, and each writes as soon as its
// change succeeds. No change is rolled back because of a key that another client has written.
func TestBucketCreatedConcurrently(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		c.setFates(func(_, to ring.NodeID, _ string) fate {
			return fate{delay: time.Duration(c.nodes[to].number()) * time.Millisecond}
		})
		for round := range 60 {
			name := fmt.Sprint("b", round)
			var group sync.WaitGroup
			for i := range 3 {
				group.Go(func() {
					n := c.node(i + 1)
					time.Sleep(time.Duration(i*round) * time.Millisecond)
					if err := n.buckets.Set(t.Context(), name, fiveReplicas); err != nil {
						t.Errorf("round %d, client %d: %v", round, i, err)
						return
					}
					put, err := n.coordinator.Put(t.Context(), ring.NewKey(name, fmt.Sprint(i)), text("x"), WriteOptions{})
					assert.NoError(t, err, "round %d, client %d", round, i)
					assert.Equal(t, 5, put.Receipt.N, "round %d, client %d", round, i)
				})
			}
			group.Wait()
			for _, n := range c.nodes {
				require.Equal(t, fiveReplicas, n.buckets.Get(name), "round %d", round)
			}
		}
	})
}

// Another client sets the same settings and writes a key, at each point at which a change has just
// looked at the current settings.
func TestSameSettingsOvertakeAChange(t *testing.T) {
	for _, overtakeAt := range []int{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 5)
			defer c.close()
			calls := 0
			err := c.node(1).buckets.Update(t.Context(), "b", func(request.Bucket) (request.Bucket, error) {
				calls++
				if calls != overtakeAt {
					return fiveReplicas, nil
				}
				require.NoError(t, c.node(2).buckets.Set(t.Context(), "b", fiveReplicas))
				_, err := c.node(2).coordinator.Put(t.Context(), ring.NewKey("b", "k"), text("x"), WriteOptions{})
				require.NoError(t, err)
				return fiveReplicas, nil
			})
			assert.NoError(t, err, "overtaken at call %d", overtakeAt)
		})
	}
}

// Owners that respond before the bucket is marked, but not afterward, may have accepted a write in
// between. If they form a quorum, the change fails and the mark is removed.
func TestChangeOfNNeedsResponsesUnderTheMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		buckets := c.node(1).buckets
		asked := map[ring.NodeID]int{}
		c.setFates(func(_, to ring.NodeID, class string) fate {
			if class != "settings" || to != c.ids[3] && to != c.ids[4] {
				return fate{}
			}
			asked[to]++
			return fate{dropRequest: asked[to] == 2}
		})
		e := errorOf(t, buckets.Set(t.Context(), "b", fiveReplicas), api.CodeQuorumUnavailable)
		assert.Equal(t, api.NotApplied, e.Outcome)
		assert.ErrorContains(t, e, "n4, n5")
		assert.Equal(t, 3, e.N)
		assert.Equal(t, 2, e.Required)
		assert.Equal(t, 1, e.Acked)
		assert.Empty(t, buckets.All(), "after the failed change")
		assert.Zero(t, buckets.ChangingCount(), "after the failed change")

		require.NoError(t, buckets.Set(t.Context(), "b", fiveReplicas))
		c.away(true, c.node(4), c.node(5))
		assert.NoError(t, buckets.Set(t.Context(), "b", request.Bucket{N: 5, R: 1, W: 1, DW: 1}), "other settings need only a majority of the members")
	})
}

// Keys are written while n or the key groups change, on nodes that already know of the change.
// Either the change is rolled back, or the keys are written after it. In both cases every read
// finds them.
func TestKeysWrittenWhilePlacementChanges(t *testing.T) {
	for i, at := range []time.Duration{20, 80, 120, 180, 220, 280, 20, 80, 120, 180, 220, 280} {
		to := grouped
		if i < 6 {
			to = request.Bucket{N: 5, R: 1, W: request.All, DW: 1}
		}
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 5)
			defer c.close()
			c.setFates(func(_, to ring.NodeID, _ string) fate {
				if to == c.ids[4] {
					return fate{delay: 100 * time.Millisecond}
				}
				return fate{delay: time.Millisecond}
			})
			var change sync.WaitGroup
			change.Go(func() {
				if err := c.node(1).buckets.Set(t.Context(), "b", to); err != nil {
					errorOf(t, err, api.CodeConflict)
				}
			})
			time.Sleep(at * time.Millisecond)
			var written []ring.Key
			for i := range 40 {
				key := ring.NewKey("b", fmt.Sprintf("g%d/%d", i%7, i))
				if _, err := c.node(2).coordinator.Put(t.Context(), key, text("x"), WriteOptions{}); err == nil {
					written = append(written, key)
				}
			}
			change.Wait()
			for _, key := range written {
				for _, n := range c.nodes {
					got, err := n.coordinator.Get(t.Context(), key, ReadOptions{})
					require.NoError(t, err, "after %d ms: key %q through %s", at, key.Name, n.id)
					require.Equal(t, 1, got.Object.CountValues(), "after %d ms: key %q through %s", at, key.Name, n.id)
				}
			}
			assert.GreaterOrEqual(t, len(written), 30, "keys written, change after %d ms", at)
		})
	}
}

// A node that joins the ring while n changes is asked too.
func TestChangeOfNWhileTheRingBeginsToChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, change, _ := turned(t, 5, 3, 4, 5)
		defer c.close()
		began, asked := false, 0
		c.setFates(func(_, to ring.NodeID, class string) fate {
			if class == "settings" && to == c.ids[4] {
				asked++
			}
			if resizing := c.node(1).buckets.ChangingCount() > 0; class == "settings" &&
				resizing && !began {
				began = true
				for _, n := range c.nodes {
					n.membership.layout.Store(change[1].WithSettingsOf(n.membership.Layout()))
				}
			}
			return fate{}
		})
		err := c.node(1).buckets.Set(t.Context(), "b", fiveReplicas)
		_, settings := c.node(5).buckets.Resolve("b")
		require.NoError(t, err)
		assert.Equal(t, fiveReplicas, settings)
		require.True(t, began, "began")
		assert.GreaterOrEqual(t, asked, 2)
	})
}

// The node that changes n dies halfway. Requests for the bucket wait briefly, and then all nodes
// continue with the old n. Other buckets are not delayed.
func TestNodeDiesWhileChangingN(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		c.setFates(func(from, _ ring.NodeID, _ string) fate {
			if c.node(1).buckets.ChangingCount() > 0 && !c.down[from] {
				c.down[c.ids[0]], c.dead[c.ids[0]] = true, true
				for _, n := range c.nodes { // the others have heard of it
					n.hear(c.node(1).membership.Layout())
				}
			}
			return fate{}
		})
		errorOf(t, c.node(1).buckets.Set(t.Context(), "b", request.Bucket{N: 1, R: 1, W: 1, DW: 1}), api.CodeQuorumUnavailable)
		if c.node(2).buckets.ChangingCount() == 0 {
			t.Fatal("n is not being changed")
		}
		for name, least := range map[string]time.Duration{"other": 0, "b": time.Second} {
			began := time.Now()
			put, err := c.node(2).coordinator.Put(t.Context(), ring.NewKey(name, "k"), text("x"), WriteOptions{})
			took := time.Since(began)
			require.NoError(t, err, name)
			assert.Equal(t, 3, put.Receipt.N, name)
			assert.GreaterOrEqual(t, took, least, name)
			assert.LessOrEqual(t, took, least*4, name)
		}
		c.back(c.node(1))
		for _, n := range c.nodes {
			assert.Empty(t, n.buckets.All(), "node %s", n.id)
			assert.Zero(t, n.buckets.ChangingCount(), "node %s", n.id)
		}
	})
}

// A write starts under the old n, and its disk stalls while n changes. Either the write comes first
// and the change is rejected, or the write is applied under the new n. If the owner stalls for so long
// that the change proceeds without it, the write must not be acknowledged.
func TestWriteStallsWhileNChanges(t *testing.T) {
	for _, journal := range []time.Duration{0, 300 * time.Millisecond, 3 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 5)
			defer c.close()
			key := ring.NewKey("b", "k")
			owner, other := c.owners(key)[0], c.owners(key)[4]
			owner.store.set(func() { owner.store.journal = journal })
			var writing sync.WaitGroup
			var writeErr error
			writing.Go(func() {
				time.Sleep(time.Millisecond)
				_, writeErr = owner.coordinator.Put(t.Context(), key, text("x"), WriteOptions{})
			})
			c.setFates(func(ring.NodeID, ring.NodeID,
				string,
			) fate {
				return fate{delay: time.Millisecond}
			})
			err := other.buckets.Set(t.Context(), "b", fiveReplicas)
			writing.Wait()
			if other.buckets.GenerationState("b") == ring.GenerationSuperseded {
				assert.GreaterOrEqual(t, journal, time.Second, "journal %v", journal)
				assert.Equal(t, api.Unknown, errorOf(t, writeErr, api.CodeQuorumUnavailable).Outcome, "journal %v", journal)
				return
			}
			assert.NoError(t, writeErr)
			for _, n := range c.nodes {
				got, failed := n.coordinator.Get(t.Context(), key, ReadOptions{})
				require.NoError(t, failed, "journal %v, node %s, change: %v", journal, n.id, err)
				assert.Equal(t, 1, got.Object.CountValues(), "journal %v, node %s, change: %v", journal, n.id, err)
				if err == nil {
					assert.Equal(t, 5, got.Receipt.N, "journal %v, node %s, change: %v", journal, n.id, err)
				} else {
					assert.NotEqual(t, 5, got.Receipt.N, "journal %v, node %s, change: %v", journal, n.id, err)
				}
			}
		})
	}
}

// paused is a membership that pauses before it returns the layout.
type paused struct {
	request.Membership
	still func()
}

func (m paused) Layout() *ring.Layout {
	m.still()
	return m.Membership.Layout()
}

// A node receives a write, and pauses before it locates the key. In the meantime it confirms that
// it holds no key of the bucket, whose n then changes. The write must not contradict that
// confirmation.
func TestNodePausesWhileNChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		key := ring.NewKey("b", "k")
		owners := c.owners(key)
		c.setFates(func(_, to ring.NodeID, class string) fate {
			if to == owners[4].id && class == "settings" {
				return fate{delay: 50 * time.Millisecond} // it answers last, each time
			}
			return fate{}
		})
		var began atomic.Bool
		var changing sync.WaitGroup
		owners[0].coordinator.config.Membership = paused{owners[0].membership, func() {
			if began.Swap(true) {
				return
			}
			changing.Go(func() {
				assert.NoError(t, owners[1].buckets.Set(t.Context(), "b", fiveReplicas))
			})
			time.Sleep(75 * time.Millisecond)
		}}
		put, err := owners[0].coordinator.Put(t.Context(), key, text("x"), WriteOptions{})
		changing.Wait()
		require.NoError(t, err)
		assert.Equal(t, 5, put.Receipt.N)
	})
}

// A read starts under the old n, and n changes before it ends. Later reads see what it has
// returned.
func TestReadThatTakesLongWhileNChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		key := ring.NewKey("b", "k")
		owners := c.owners(key)
		c.setFates(func(from, _ ring.NodeID, class string) fate {
			if from == owners[1].id && (class == "read" || class == "digest") {
				return fate{delay: time.Second}
			}
			return fate{dropRequest: from == owners[0].id && class == "write"}
		})
		c.dead[owners[2].id] = true // so the read asks the first two
		var reading sync.WaitGroup
		var first []string
		reading.Go(func() { // it may also fail
			r, _ := owners[1].coordinator.Get(t.Context(), key, ReadOptions{R: request.Quorum})
			for _, s := range r.Object.Siblings {
				first = append(first, string(s.Value))
			}
		})
		synctest.Wait()
		c.set(func() { clear(c.dead) })
		require.NoError(t, owners[3].buckets.Set(t.Context(), "b", fiveReplicas))
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if _, err := owners[0].coordinator.Put(ctx, key, text("x"), WriteOptions{}); err == nil {
			t.Error("a write that one replica holds was acknowledged")
		}
		c.set(func() { c.dead[owners[2].id] = true })
		reading.Wait()
		c.set(func() { clear(c.dead) })
		c.away(true, owners[0], owners[1])
		if got := shownBy(t, owners[4], key); len(got) < len(first) {
			t.Errorf("second read: got %q, want at least as many values as the first, %q", got, first)
		}
	})
}

// The node that changes n dies halfway, and clients have a timeout of one second. They can still
// use the bucket again.
func TestNodeDiesWhileChangingNWithShortTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		marked, err := c.layout.WithBucketSettings(bucket.Encode(map[string]bucket.Entry{
			"b": {Changing: true, Settings: request.DefaultBucket, ChangeRevision: 3, ChangedBy: "gone"},
		}))
		require.NoError(t, err)
		c.adopt(marked)
		for try := 1; ; try++ {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, err := c.node(1).coordinator.Put(ctx, ring.NewKey("b", "k"), text("x"), WriteOptions{})
			cancel()
			if err == nil {
				break
			}
			if try == 10 {
				t.Fatalf("after %d tries: %v", try, err)
			}
		}
	})
}

// From its first write on, all nodes count a bucket with its own n as holding keys, so that
// planning a ring change takes it into account.
func TestFirstWriteWithAnNOfItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		one, key := request.Bucket{N: 1, R: 1, W: 1, DW: 1}, ring.NewKey("one", "key")
		used := func(want ...int) {
			t.Helper()
			for _, n := range c.nodes {
				if _, got := n.buckets.ReplicaCounts(nil); !slices.Equal(got, want) {
					t.Errorf("%s: keys have n=%v, want %v", n.id, got, want)
				}
			}
		}
		set := func() {
			t.Helper()
			require.NoError(t, c.node(1).buckets.Set(t.Context(), key.Bucket, one))
		}
		set()
		_, err := c.node(2).coordinator.Get(t.Context(), key, ReadOptions{})
		assert.NoError(t, err)
		set()
		used(3)
		for i := range 4 { // one of them owns the key, and the others forward the write
			_, err := c.node(i+1).coordinator.Put(t.Context(), key, text("x"), WriteOptions{})
			require.NoError(t, err)
			used(1, 3)
		}
		one.LWW = true
		set()
		used(1, 3)
	})
}

// Settings that have grown to their limit refuse more, leave no bucket waiting, and allow drops.
func TestFullSettingsAllowDrops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		n := c.node(1)
		tableOf := func(size int) request.Bucket {
			settings := request.DefaultBucket
			settings.Linearizable = true
			settings.Group = "/"
			settings.Table = strings.Repeat("x", size)
			return settings
		}
		entries := map[string]bucket.Entry{"growing": {Settings: tableOf(1)}}
		for i := range ring.MaxSettings / request.MaxTableSchema {
			entries[fmt.Sprint("large", i)] = bucket.Entry{Settings: tableOf(request.MaxTableSchema - 256)}
		}
		layout, err := n.membership.Layout().WithBucketSettings(bucket.Encode(entries))
		require.NoError(t, err)
		n.membership.layout.Store(layout)

		wantFull := func(err error) {
			t.Helper()
			e := errorOf(t, err, api.CodeConflict)
			assert.ErrorIs(t, e, request.ErrSettingsFull)
			assert.Equal(t, api.NotApplied, e.Outcome)
		}
		wantFull(n.buckets.Set(t.Context(), "new", tableOf(request.MaxTableSchema)))
		assert.Zero(t, n.buckets.ChangingCount(), "the refused creation has left its mark")
		for step := 1 << 15; step > 0; step /= 2 { // to the last byte
			err := n.buckets.Update(t.Context(), "growing", func(current request.Bucket) (request.Bucket, error) {
				return tableOf(len(current.Table) + step), nil
			})
			if err != nil {
				wantFull(err)
			}
		}

		err = n.buckets.Drop(t.Context(), "large0", func(request.Bucket) error { return nil })
		require.NoError(t, err)
		assert.NoError(t, n.buckets.Set(t.Context(), "new", tableOf(1)))
	})
}
