package quorum

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// gatedStore is a store whose writes block, after they have started, until they are released.
type gatedStore struct {
	*memStore
	through chan struct{}
}

func (s gatedStore) MergeWrite(key ring.Key, object []byte) (bool, error) {
	<-s.through
	return s.memStore.MergeWrite(key, object)
}

func (s gatedStore) Overwrite(key ring.Key, overwriter storage.Overwriter, fn func(vclock.Object, uint64) (vclock.Object, error)) ([]byte, uint64, error) {
	<-s.through
	return s.memStore.Overwrite(key, overwriter, fn)
}

// gated returns one of three nodes, during a ring change, with a gatedStore.
func gated(t *testing.T) (c *cluster, change [4]*ring.Layout, n *memNode, through chan struct{}) {
	c = newCluster(t, 4)
	change = c.turn(c.ids[:3], c.ids[1:])
	c.adopt(change[1])
	n, through = c.nodes[c.ids[1]], make(chan struct{})
	store := gatedStore{n.store, through}
	n.coordinator.store.Local = store
	return c, change, n, through
}

// raiseFloor calls RaiseRingFloor in the background.
func raiseFloor(ctx context.Context, n *memNode, version uint64) (done chan error) {
	done = make(chan error, 1)
	go func() { done <- n.coordinator.RaiseRingFloor(ctx, version) }()
	return done
}

func waits(t *testing.T, done chan error) {
	t.Helper()
	synctest.Wait()
	select {
	case err := <-done:
		t.Fatalf("the write gate did not wait: %v", err)
	default:
	}
}

// The gate waits for a replica write that was admitted and is not stored yet. A later write is
// refused and changes nothing.
func TestWriteGateWaitsForReplicaWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, change, n, through := gated(t)
		defer c.close()
		early, late := ring.NewKey("b", "early"), ring.NewKey("b", "late")
		object := vclock.AppendObject(nil, sample("a"))
		wrote := make(chan error, 1)
		go n.coordinator.Replica().Write("peer", 1, early, object, false, false,
			func(_ bool, err error) {
				wrote <- err
			})
		synctest.Wait()
		c.adopt(change[2])
		done := raiseFloor(t.Context(), n, change[2].Version())
		waits(t, done)
		for _, repair := range []bool{false, true} {
			n.coordinator.Replica().Write("peer", 2, late, object, false, repair,
				func(_ bool, err error) {
					assert.Equal(t, health.Stale, message.OutcomeOf(err), "late write")
					assert.Equal(t, uint64(3), message.NewerRingVersion(err), "late write")
					assert.True(t, message.NotApplied(err), "%v must be marked as not applied", err)
				})
		}
		_, _, err := n.coordinator.Replica().TryRead("peer", 2, late, false)
		assert.Equal(t, uint64(3), message.NewerRingVersion(err), "a late read")
		close(through)
		assert.NoError(t, errors.Join(<-done, <-wrote))
		assert.False(t, n.store.object(early).Empty(), "the early write must be stored when the write gate completes")
		assert.Zero(t, n.store.object(late), "the late write must not be stored")
		n.coordinator.Replica().Write("peer", 3, late, object, false, false,
			func(_ bool, err error) {
				assert.NoError(t, err, "a write of the version at the floor")
			})
	})
}

// The gate also waits for a write that this node coordinates. If a call of RaiseRingFloor times
// out, the next call waits for the same write.
func TestWriteGateWaitsForOwnWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, change, n, through := gated(t)
		defer c.close()
		key := ring.NewKey("b", "k")
		wrote := make(chan error, 1)
		go func() {
			_, err := n.coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
			wrote <- err
		}()
		synctest.Wait()
		c.adopt(change[2])
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		assert.ErrorIs(t, n.coordinator.RaiseRingFloor(ctx, 3), context.DeadlineExceeded)
		done := raiseFloor(t.Context(), n, 3)
		lower := raiseFloor(t.Context(), n, 2) // waits likewise, and lowers nothing
		waits(t, done)
		waits(t, lower)
		close(through)
		assert.NoError(t, errors.Join(<-done, <-lower, <-wrote))
		assert.Equal(t, uint64(3), n.coordinator.gate.Floor())
		assert.Zero(t, n.coordinator.gate.OldCohortCount())
		if n.store.object(key).Empty() {
			t.Error("the write is not there")
		}
	})
}

// A stalled disk has not started a write when its client gives up. The write will never start, so
// the write gate does not wait for the disk.
func TestWriteGateIgnoresCanceledWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		n := c.owners(key)[0]
		n.store.set(func() { n.store.stuck = time.Now().Add(time.Minute) })
		_, err := n.coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
		assert.NoError(t, err)
		require.NoError(t, n.coordinator.RaiseRingFloor(t.Context(), 2))
		assert.Less(t, time.Now(), n.store.stuck, "the write gate must not wait for the disk")
	})
}

// The second round of a blind write is canceled before the disk has started it. That releases only
// its own reference to the cohort, so the write gate still waits for the next write.
func TestWriteGateWaitsAfterACanceledRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		n := missed(t, c, key)[0]
		c.set(func() {
			c.setFates(func(_, _ ring.NodeID, class string) fate {
				if class != "write" {
					return fate{delay: time.Second}
				}
				return fate{}
			})
		})
		time.AfterFunc(500*time.Millisecond, func() {
			n.store.set(func() { n.store.stuck = time.Now().Add(time.Minute) })
		})
		_, err := n.coordinator.Put(t.Context(), key, text("new"), WriteOptions{})
		assert.Equal(t, api.Unknown, errorOf(t, err, api.CodeQuorumTimeout).Outcome)
		time.Sleep(2 * time.Minute)
		n.store.set(func() { n.store.journal = time.Minute })
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		_, err = n.coordinator.Put(ctx, key, text("next"), WriteOptions{})
		if err == nil {
			t.Fatal("the disk has not taken it")
		}
		began := time.Now()
		require.NoError(t, n.coordinator.RaiseRingFloor(t.Context(), 2))
		assert.GreaterOrEqual(t, time.Since(began), 50*time.Second, "the write gate must wait for the write in progress")
	})
}

// A write that was planned under a ring version below the floor restarts under the newer version,
// and nothing of the first attempt remains. Without a newer version it fails as not applied.
func TestWriteBelowTheFloorBeginsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		change := c.turn(c.ids[:3], c.ids[1:])
		c.adopt(change[1])
		key := ring.NewKey("b", "k")
		for _, by := range []*memNode{c.nodes[c.ids[1]], c.nodes[c.ids[3]]} {
			// an owner; one that forwards
			c.adopt(change[1])
			for _, n := range c.nodes {
				require.NoError(t, n.coordinator.RaiseRingFloor(t.Context(), 3))
			}
			time.AfterFunc(300*time.Millisecond, func() { c.adopt(change[2]) })
			began := time.Now()
			got, err := by.coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
			require.NoError(t, err)
			assert.Equal(t, uint64(3), got.Receipt.Ring)
			assert.GreaterOrEqual(t, time.Since(began), 300*time.Millisecond)
			time.Sleep(time.Second)
		}
		assert.Len(t, values(c.nodes[c.ids[2]].store.object(key)), 1, "after two blind writes")
		c.adopt(change[1])
		began := time.Now()
		_, err := c.nodes[c.ids[1]].coordinator.Put(t.Context(), key, text("w"), WriteOptions{})
		e := errorOf(t, err, api.CodeQuorumUnavailable)
		assert.Equal(t, api.NotApplied, e.Outcome)
		assert.LessOrEqual(t, time.Since(began), 4*time.Second)
	})
}

// A replica accepts the ring versions from its minimum version, or its floor, up to the one after
// its own.
func TestCompatibleRingVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 6)
		defer c.close()
		one := c.turn(c.ids[:3], c.ids[1:4])                                      // 1 to 4, minimum version 3
		two := steps(t, one[3], c.layout.Members()[2:5]...)                       // 4 to 7, minimum version 6
		cancelled, err := steps(t, one[3], one[0].Members()...)[2].CancelChange() // 7, minimum version 3
		require.NoError(t, err)
		n := c.nodes[c.ids[2]] // an owner throughout
		key := ring.NewKey("b", "k")
		for _, test := range []struct {
			own         *ring.Layout
			floor       uint64
			first, last uint64
		}{
			{one[0], 0, 1, 2},
			{one[1], 0, 1, 3},
			{one[2], 0, 1, 4},
			{one[2], 3, 3, 4},
			{one[3], 3, 3, 5},
			{one[3], 0, 3, 5}, // a node that was away
			{two[1], 3, 3, 6},
			{two[2], 6, 6, 7},
			{two[2], 3, 3, 7},
			{two[3], 6, 6, 8},
			{cancelled, 3, 3, 8},
			{cancelled, 6, 6, 8},
		} {
			n.membership.layout.Store(test.own)
			n.coordinator.Close()
			n.start(Config{})
			require.NoError(t, n.coordinator.RaiseRingFloor(t.Context(), test.floor))
			for version := range uint64(12) {
				_, _, read := n.coordinator.Replica().TryRead("peer", version, key, false)
				var write error
				n.coordinator.Replica().Write("peer", version, key,
					vclock.AppendObject(nil, sample("a")), false,
					false, func(_ bool, err error) { write = err })
				list := replica.ScanRequest{Bucket: "b", Limit: 1, MaxScanned: 1, Partitions: []int{0}}
				_, listed := n.coordinator.HandleList(t.Context(), "peer", version, message.Encode(&list, 0))
				ask := message.Encode(&replica.FallbackRequest{Key: key}, 0)
				_, fallback := n.coordinator.HandleFallback(t.Context(), "peer", version, ask)
				for what, err := range map[string]error{
					"read": read, "write": write, "list": listed, "fallback": fallback,
				} {
					want := version >= test.first && version <= test.last
					switch {
					case (err == nil) != want:
						t.Errorf("own %d, floor %d: %s of version %d: %v", test.own.Version(), test.floor, what, version, err)
					case want:
					case message.OutcomeOf(err) != health.Stale || !message.NotApplied(err):
						t.Errorf("own %d: %s of version %d: %v, outcome %s", test.own.Version(), what, version, err, message.OutcomeOf(err))
					case version < test.first && message.NewerRingVersion(err) != test.own.Version(),
						version > test.last && message.NewerRingVersion(err) != 0:
						t.Errorf("own %d: %s of version %d: tells of version %d", test.own.Version(), what, version, message.NewerRingVersion(err))
					}
				}
			}
		}
		assert.Equal(t, []string{"a"}, values(n.store.object(key)), "nothing was written")
	})
}

// A node that does not hold a key reports whether it is behind, the sender is behind, or neither.
func TestNotOwnerUnderAnotherRingVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		change := c.turn(c.ids[:3], c.ids[2:])
		key := ring.NewKey("b", "k")
		gains, leaves := c.nodes[c.ids[3]], c.nodes[c.ids[0]]
		object := vclock.AppendObject(nil, sample("a"))
		forwarded := message.Encode(&forwardedWrite{key: key, value: text("v")}, 0)
		write := func(n *memNode, version uint64) (err error) {
			n.coordinator.Replica().Write("peer", version, key, object, false, false,
				func(_ bool, e error) {
					err = e
				})
			return err
		}
		coordinate := func(n *memNode, version uint64) error {
			_, err := n.coordinator.HandleForwardedWrite(t.Context(), "peer", version, forwarded)
			return err
		}
		for _, test := range []struct {
			name    string
			call    func(*memNode, uint64) error
			node    *memNode
			own     *ring.Layout
			version uint64
			outcome string
			stale   uint64
			text    string
		}{
			{"a gain that has not heard of it", write, gains, change[0], 2, health.Stale, 0, "does not know the new ring"},
			{"a gain that has", write, gains, change[1], 2, health.OK, 0, ""},
			{"a gain, from one who has not heard of it", write, gains, change[1], 1, health.OK, 0, ""},
			{"a gain, with the same ring", write, gains, change[0], 1, health.Failed, 0, "does not own"},
			{"one that has left, from one who has not heard of it", write, leaves, change[3], 3, health.Stale, 4, "has changed"},
			{"one that has left, with the same ring", write, leaves, change[3], 4, health.Failed, 0, "does not own"},
			{"one that leaves, and has not heard that it has", write, leaves, change[2], 4, health.OK, 0, ""},
			{"a gain does not mint", coordinate, gains, change[2], 3, health.Failed, 0, "does not own"},
			{"a gain does not mint before it owns", coordinate, gains, change[2], 4, health.Stale, 0, "does not know the new ring"},
			{"one that has left does not mint", coordinate, leaves, change[3], 3, health.Stale, 4, "has changed"},
		} {
			test.node.membership.layout.Store(test.own)
			err := test.call(test.node, test.version)
			assert.Equal(t, test.outcome, message.OutcomeOf(err), test.name)
			assert.Equal(t, test.stale, message.NewerRingVersion(err), test.name)
			if err != nil {
				assert.True(t, message.NotApplied(err), "%s: %v must be marked as not applied", test.name, err)
				assert.ErrorContains(t, err, test.text, test.name)
			}
		}
	})
}
