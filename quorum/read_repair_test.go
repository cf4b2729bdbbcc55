package quorum

import (
	"context"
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

// Many clients read a key of which one owner is stale. The object is fetched and repaired only
// once.
func TestReadRepairsAreCoalesced(t *testing.T) {
	for _, through := range []int{0, 1, 3} {
		// the up-to-date owner, a stale owner, and a node that is no owner
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 4)
			defer c.close()
			c.setFates(func(ring.NodeID, ring.NodeID, string) fate {
				return fate{delay: 10 * time.Millisecond}
			})
			key := ring.NewKey("b", "k")
			owners := c.owners(key)
			held(t, key, owners, "ab", "a", "a")
			var readers sync.WaitGroup
			began := time.Now()
			for i := range 100 {
				readers.Go(func() {
					time.Sleep(time.Duration(i%20) * time.Millisecond)
					got, err := owners[through].coordinator.Get(t.Context(), key, ReadOptions{R: request.All})
					assert.NoError(t, err, "through node %d", through)
					assert.Equal(t, []string{"ab"}, values(got.Object), "through node %d", through)
				})
			}
			readers.Wait()
			assert.LessOrEqual(t, time.Since(began), 200*time.Millisecond, "through node %d", through)
			// A node that is no owner fetches one object per read in any case. The others need at
			// most two in total.
			if through < 3 {
				assert.LessOrEqual(t, c.sent("read"), 2, "objects fetched through node %d", through)
			}
			assert.LessOrEqual(t, c.sent("write"), 3, "objects written through node %d", through)
		})
	}
}

// A restore counts a key as written if a read at the level each finds it, so that read must leave the key
// on the disks of a quorum.
func TestReadRepairAtLevelEachIsDurable(t *testing.T) {
	for level, wantSyncs := range map[request.Level]int{request.Quorum: 0, request.EachQuorum: 1} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3)
			defer c.close()
			key := ring.NewKey("b", "k")
			owners := c.owners(key)
			settings := request.DefaultBucket
			settings.DW = request.None
			require.NoError(t, owners[0].buckets.Set(t.Context(), "b", settings))
			held(t, key, owners, "a")
			countSyncs := func() int { return int(owners[1].store.syncs.Load() + owners[2].store.syncs.Load()) }
			before := countSyncs()

			got, err := owners[0].coordinator.Get(t.Context(), key, ReadOptions{R: level})
			require.NoError(t, err)
			require.Equal(t, 1, got.Receipt.Repaired)
			assert.Equal(t, wantSyncs, countSyncs()-before, "r=%v", level)
		})
	}
}

// A write in flight causes a digest mismatch. It has arrived by the time the digests are compared
// again, so nothing is fetched or repaired.
func TestWriteInFlightNeedsNoRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		c.setFates(func(ring.NodeID, ring.NodeID, string) fate {
			return fate{delay: 10 * time.Millisecond}
		})
		key := ring.NewKey("b", "k")
		owners := c.owners(key)
		held(t, key, owners, "ab", "a", "a")
		go func() {
			time.Sleep(15 * time.Millisecond) // between the first digest and the second
			held(t, key, owners, "ab", "ab", "ab")
		}()
		got, err := owners[0].coordinator.Get(t.Context(), key, ReadOptions{})
		require.NoError(t, err)
		assert.True(t, got.Receipt.Agreed, "got.Receipt.Agreed")
		if reads, writes := c.sent("read"), c.sent("write"); reads+writes > 0 {
			t.Errorf("got %d reads and %d writes, want none", reads, writes)
		}
	})
}

// A client reads with the context of a write that no live node has, and waits until its deadline.
// The owners' objects are fetched only once.
func TestSessionFetchesOnlyWhatIsNew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		c.setFates(func(ring.NodeID, ring.NodeID,
			string,
		) fate {
			return fate{delay: time.Millisecond}
		})
		key := ring.NewKey("b", "k")
		held(t, key, c.owners(key), "a", "a", "a")
		c.dead[c.owners(key)[3].id] = true
		session := vclock.Context{
			Clock: vclock.Clock{}.With(vclock.Dot{Actor: 77, Counter: 1}),
			Time:  uint64(time.Now().UnixNano()),
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		_, err := c.owners(key)[4].coordinator.Get(ctx, key, ReadOptions{Session: &session})
		errorOf(t, err, api.CodeQuorumTimeout)
		assert.Equal(t, 1, c.sent("read"), "fetches of the same object")
	})
}
