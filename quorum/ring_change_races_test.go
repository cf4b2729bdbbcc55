package quorum

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// A page begins in a partition whose owners stay the same, and continues into partitions whose
// owners change. There it also needs a quorum of the pending owners, because a node that knows only
// those may already have accepted a write.
func TestListNeedsBothGroupsWhereverItBegins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 8)
		defer c.close()
		change := c.turn(c.ids[:6], c.ids[2:])
		joint := change[2]
		stays, moves := -1, -1
		for p := range joint.Partitions() {
			gains := len(joint.NewOwners(p, 3))
			if gains == 0 && stays < 0 {
				stays = p
			}
			if gains >= 2 && stays >= 0 && moves < 0 {
				moves = p
			}
		}
		if moves < 0 {
			t.Fatal("no such partitions")
		}
		key := keyIn(joint, moves)
		c.adopt(joint)
		for _, id := range joint.NewOwners(moves, 3)[:2] {
			mustMerge(t, c.nodes[id], key, sample("a"))
		}
		for _, n := range c.nodes {
			page, err := n.coordinator.List(t.Context(), "b",
				ListOptions{Limit: 10, Cursor: encodeCursor("b", "", replica.Position{Partition: stays, Name: ""})})
			require.NoError(t, err, "through %s", n.id)
			assert.Equal(t, []string{key.Name}, page.Keys, "through %s", n.id)
		}
	})
}

// keyIn is a key of a partition.
func keyIn(l *ring.Layout, partition int) ring.Key {
	for i := 0; ; i++ {
		if key := ring.NewKey("b", string(rune('a'+i%26))+string(rune('a'+i/26))); l.Partition(key.Token) == partition {
			return key
		}
	}
}

// A read is admitted under a ring version that falls below the floor while it waits for the store.
// It then finds a write that came after the last anti-entropy exchange with this owner. It must not
// succeed under the old version: that write would never reach the new owners, and the next read
// would go back in time.
func TestReadsEndWithTheirVersion(t *testing.T) {
	for _, by := range []int{1, 6} { // one of the owners; another node
		synctest.Test(t, func(t *testing.T) {
			c, change, key := turned(t, 6, 4, 5, 6)
			defer c.close()
			c.adopt(change[2])
			c.adopt(change[1], c.node(by))
			var once sync.Once
			turn := func() {
				once.Do(func() {
					c.adopt(change[2])
					for _, n := range c.nodes {
						assert.NoError(t, n.coordinator.RaiseRingFloor(t.Context(), 3))
					}
					// At this point the new owners are compared with the old ones. Then a write
					// begins, and its coordinator dies halfway.
					for i := 1; i <= 3; i++ {
						mustMerge(t, c.node(i), key, sample("a"))
					}
				})
			}
			for i := 1; i <= 3; i++ {
				n := c.node(i)
				n.store.set(func() { n.store.cold = i == 2 })
				store := turningStore{n.store, turn}
				n.coordinator.store.Local = store
			}
			before, err := c.node(by).coordinator.Get(t.Context(), key, ReadOptions{})
			require.NoError(t, err)
			c.adopt(change[3])
			after, err := c.node(4).coordinator.Get(t.Context(), key, ReadOptions{})
			require.NoError(t, err)
			assert.Equal(t, values(before.Object), values(after.Object), "reads under rings %d and %d", before.Receipt.Ring, after.Receipt.Ring)
		})
	}
}

// A pending owner that does not know the new ring yet causes no retry while no quorum depends on
// it.
func TestStalePendingOwnerCausesNoRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, change, key := turned(t, 4, 2, 3, 4)
		defer c.close()
		c.adopt(change[1])
		c.node(4).membership.layout.Store(nil)
		for i := 2; i <= 3; i++ {
			c.node(i).store.mergeErr = errors.New("a broken table")
		}
		began := time.Now()
		_, err := c.node(1).coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
		e := errorOf(t, err, api.CodeQuorumUnavailable)
		assert.Equal(t, 1, e.Acked)
		assert.Zero(t, time.Since(began), "the write must fail at once")
		assert.Equal(t, 3, c.sent("write"), "one message to each of three nodes")
	})
}

// A retry does not wait if this node already has the newer ring, and waits only briefly if it
// arrives soon.
func TestNewerRingsAreTakenAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		defer c.close()
		change := c.turn(c.ids[:1], c.ids[1:]) // one replica, which moves
		c.adopt(change[3])
		for _, late := range []time.Duration{0, 2 * time.Millisecond, 30 * time.Millisecond} {
			key := ring.NewKey("b", late.String())
			mustMerge(t, c.node(2), key, sample("a"))
			for name, do := range map[string]func(*Coordinator) error{
				"read": func(o *Coordinator) error {
					_, err := o.Get(t.Context(), key, ReadOptions{})
					return err
				},
				"write": func(o *Coordinator) error {
					_, err := o.Put(t.Context(), key, text("v"), WriteOptions{})
					return err
				},
			} {
				c.adopt(change[2], c.node(1))
				turn := func() { c.adopt(change[3], c.node(1)) }
				if late == 0 {
					c.set(func() {
						c.setFates(func(_, _ ring.NodeID,
							_ string,
						) fate {
							turn()
							return fate{}
						})
					})
				} else {
					time.AfterFunc(late, turn)
				}
				began := time.Now()
				require.NoError(t, do(c.node(1).coordinator), "%s, new ring known after %v", name, late)
				assert.LessOrEqual(t, time.Since(began), 2*late, "%s, new ring known after %v", name, late)
				c.setFates(func(_, _ ring.NodeID, _ string) fate { return fate{} })
			}
		}
	})
}

// A pending owner that is still receiving data gets every write, but syncs none. Syncing would slow
// down the transfer, and no quorum waits for it.
func TestTransferringOwnerDoesNotSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, change, key := turned(t, 4, 2, 3, 4)
		defer c.close()
		for phase, want := range []int64{0, 0, 10, 10} {
			c.adopt(change[phase])
			was := c.node(4).store.syncs.Load()
			for range 10 {
				got, err := c.node(2).coordinator.Put(t.Context(), key, text("v"), WriteOptions{W: request.All, DW: request.All})
				r := got.Receipt
				require.NoError(t, err)
				require.Equal(t, 3, r.Durable)
			}
			got := c.node(4).store.syncs.Load() - was
			assert.Equal(t, want, got, "syncs in phase %v", change[phase].Phase())
			if phase > 0 {
				assert.False(t, c.node(4).store.object(key).Empty(), "node 4 must store the write in phase %v", change[phase].Phase())
			}
		}
	})
}

// In the joint phase, a write is forwarded to a node that is both an owner and a pending owner. Its
// own replica counts in both quorums, and it accepts the write even if it already knows that the
// change is complete.
func TestForwardedToAnOwnerThatStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, change, key := turned(t, 5, 2, 3, 4)
		defer c.close()
		c.adopt(change[2])
		for _, over := range []bool{false, true} {
			if over {
				c.adopt(change[3], c.node(1), c.node(2), c.node(3), c.node(4))
			}
			c.set(func() { clear(c.calls) })
			for range 10 {
				_, err := c.node(5).coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
				require.NoError(t, err)
			}
			all, leaves := c.sent("coordinate"), c.sent("coordinate "+string(c.ids[0]))
			assert.Equal(t, 10, all, "over=%v", over)
			assert.Zero(t, leaves, "over=%v", over)
		}
	})
}

// While the ring shrinks, no bucket may get an n that needs the leaving members: three of five
// replicas before and two of three afterwards need not overlap.
func TestNoMoreReplicasInAShrinkingRing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		change := c.turn(c.ids, c.ids[:3])
		five := request.Bucket{N: 5, R: request.Quorum, W: request.Quorum, DW: request.Quorum}
		for phase, code := range []api.Code{"", api.CodeConflict, api.CodeConflict, ""} {
			c.adopt(change[phase])
			name := "b" + change[phase].Phase().String() + string(rune('0'+phase))
			switch err := c.node(1).buckets.Set(t.Context(), name, five); {
			case code != "":
				assert.Equal(t, api.NotApplied, errorOf(t, err, code).Outcome, "bucket %s", name)
				assert.Equal(t, request.DefaultBucket, c.node(2).buckets.Get(name), "bucket %s", name)
			case err != nil:
				t.Error(err)
			}
			two := request.Bucket{N: 2, R: request.Quorum, W: request.Quorum, DW: request.Quorum}
			assert.NoError(t, c.node(1).buckets.Set(t.Context(), name+"-two", two))
		}
	})
}
