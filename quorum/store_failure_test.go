package quorum

import (
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// hush makes nodes stop or resume serving all replica groups.
func (c *cluster) hush(silent bool, nodes ...*memNode) {
	for _, n := range nodes {
		n.store.set(func() {
			for p := range c.layout.Partitions() {
				for r := 1; r <= ring.MaxReplicas; r++ {
					n.store.silent[ring.ReplicaGroup{Partition: p, N: r}] = silent
				}
			}
		})
	}
}

// A recovering replica serves no reads, not even for its own coordinator. It accepts writes, and
// counts in their quorums.
func TestRecoveringReplicaDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		key := ring.NewKey("b", "k")
		nodes := c.owners(key)
		held(t, key, nodes[:3], "a", "a", "")
		c.hush(true, nodes[2])
		for _, by := range nodes {
			for range 5 {
				got, err := by.coordinator.Get(t.Context(), key, ReadOptions{})
				require.NoError(t, err, "through node %d", by.number())
				assert.Equal(t, values(sample("a")), values(got.Object), "through node %d", by.number())
			}
			_, err := by.coordinator.Get(t.Context(), key, ReadOptions{R: request.All})
			e := errorOf(t, err, api.CodeQuorumUnavailable)
			if !slices.ContainsFunc(e.Replicas, func(r api.ReplicaReceipt) bool { return strings.Contains(r.Error, "resynced") }) {
				t.Errorf("through node %d: got replicas %+v, want one with \"resynced\" in its error",
					by.number(), e.Replicas)
			}
		}
		// The other replica groups of the same store are not affected.
		other := key
		for i := 0; c.layout.Partition(other.Token) == c.layout.Partition(key.Token) ||
			c.owners(other)[2] != nodes[2]; i++ {
			other = ring.NewKey("b", string(rune('a'+i)))
		}
		nodes[2].store.set(func() {
			clear(nodes[2].store.silent)
			nodes[2].store.silent[ring.ReplicaGroup{
				Partition: c.layout.Partition(key.Token),
				N:         3,
			}] = true
		})
		_, err := nodes[2].coordinator.Get(t.Context(), other, ReadOptions{R: request.All})
		assert.NoError(t, err, "a key of another class")
		_, err = nodes[2].coordinator.Get(t.Context(), key, ReadOptions{R: request.All})
		errorOf(t, err, api.CodeQuorumUnavailable)
		put, err := nodes[0].coordinator.Put(t.Context(), key, text("v"), WriteOptions{W: request.All})
		require.NoError(t, err, "write to all")
		assert.Equal(t, 3, put.Receipt.Acked, "write to all")
	})
}

// A recovering owner forwards writes, because it may have lost the versions that they must replace.
// It coordinates them only if no other owner can.
func TestWritesThroughRecoveringOwners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		key := ring.NewKey("b", "k")
		nodes := c.owners(key)
		put := func(by *memNode, o WriteOptions) string {
			t.Helper()
			got, err := by.coordinator.Put(t.Context(), key, text("v"), o)
			if err != nil {
				t.Fatalf("through node %d: %v", by.number(), err)
			}
			return got.Receipt.Coordinator
		}
		c.hush(true, nodes[0])
		for _, by := range nodes {
			if got := put(by, WriteOptions{}); got == nodes[0].name() {
				t.Errorf("through node %d: coordinated by the recovering owner", by.number())
			}
		}
		// Two owners are recovering and the third is down. One of the two coordinates the write,
		// whether it was forwarded or not, unless the write depends on versions that it may have
		// lost.
		c.hush(true, nodes[1])
		c.away(true, nodes[2])
		for _, by := range []*memNode{nodes[0], nodes[1], nodes[3]} {
			_, err := by.coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
			if e := errorOf(t, err, api.CodeQuorumUnavailable); e.Outcome != api.NotApplied {
				t.Errorf("through node %d: got %v, %s, want %s", by.number(), err, e.Outcome, api.NotApplied)
			}
			if got := put(by, WriteOptions{EmptyContext: true}); got != nodes[0].name() &&
				got != nodes[1].name() {
				t.Errorf("through node %d: got coordinator %s, want %s or %s",
					by.number(), got, nodes[0].name(), nodes[1].name())
			}
		}
		c.away(true, nodes[1])
		assert.Equal(t, nodes[0].name(), put(nodes[0], WriteOptions{W: 1}), "alone")
		assert.Equal(t, nodes[0].name(), put(nodes[4], WriteOptions{W: 1}), "asked by another")
		// The remaining owner refuses connections, which no node has noticed yet.
		c.back(nodes[1])
		c.hush(false, nodes[1])
		c.away(false, nodes[1])
		assert.Equal(t, nodes[0].name(), put(nodes[0], WriteOptions{W: 1}), "the other one unreachable")
	})
}

// A listing asks a node only for partitions that it serves.
func TestListSkipsRecoveringReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		var want []string
		for i := range 64 {
			key := ring.NewKey("b", string(rune('0'+i)))
			owners := c.owners(key)
			if c.layout.Partition(key.Token)%2 == 0 {
				// each half of the partitions has lost what another node held
				held(t, key, owners[:3], "", "a", "a")
			} else {
				held(t, key, owners[:3], "a", "", "a")
			}
			want = append(want, key.Name)
		}
		for p := range c.layout.Partitions() {
			lost := c.nodes[c.layout.PreferenceList(p)[p%2]]
			lost.store.silent[ring.ReplicaGroup{Partition: p, N: 3}] = true
		}
		slices.Sort(want)
		for _, id := range c.ids {
			for _, o := range []ListOptions{{Limit: 1000}, {Limit: 7}, {Limit: 1000, Values: true}} {
				got, _ := walkAll(t, func() *memNode { return c.nodes[id] }, "b", o, func() {})
				slices.Sort(got)
				if !slices.Equal(got, want) {
					t.Errorf("got %d keys, want %d", len(got), len(want))
				}
			}
			_, err := c.nodes[id].coordinator.List(t.Context(), "b", ListOptions{Limit: 10, R: request.All})
			e := errorOf(t, err, api.CodeQuorumUnavailable)
			require.Len(t, e.Replicas, 1, "r=all")
			assert.Contains(t, e.Replicas[0].Error, "resynced", "r=all")
		}
	})
}

// A recovering node cannot confirm that a bucket holds no keys.
func TestBucketNNeedsRecoveredReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		nodes := c.owners(ring.NewKey("b", "k"))
		c.hush(true, nodes[1])
		c.hush(true, nodes[2])
		settings := request.Bucket{N: 2, R: 1, W: 1, DW: 1}
		errorOf(t, nodes[0].buckets.Set(t.Context(), "b", settings), api.CodeQuorumUnavailable)
		c.hush(false, nodes[1])
		assert.NoError(t, nodes[0].buckets.Set(t.Context(), "b", settings))
	})
}

// purgedError is the error of a store that refuses versions that it has garbage collected.
type purgedError struct{}

func (purgedError) Error() string    { return "collected here as deleted" }
func (purgedError) Collected() bool  { return true }
func (purgedError) NotApplied() bool { return true }

// A replica that has garbage collected a deleted key acknowledges its tombstone, and refuses
// versions that would resurrect it.
func TestGarbageCollectedByReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now := uint64(time.Now().UnixNano())
		object := func(siblings ...vclock.Sibling) vclock.Object {
			var o vclock.Object
			for i, s := range siblings {
				s.Time = now - 1000 + uint64(i)
				o, _ = o.Put(vclock.Actor(i+1), vclock.Clock{}, s)
			}
			return o
		}
		dead, alive := vclock.Sibling{Tombstone: true}, vclock.Sibling{Value: []byte("v")}
		past, future := vclock.Sibling{Value: []byte("p"), Expiry: now - 1}, vclock.Sibling{
			Value: []byte("f"), Expiry: now + uint64(time.Hour),
		}
		for _, test := range []struct {
			name   string
			object vclock.Object
			ok     bool
		}{
			{"a tombstone", object(dead), true},
			{"an expired value", object(past), true},
			{"both", object(dead, past), true},
			{"a value", object(alive), false},
			{"a value that will expire", object(dead, future), false},
			{"a value beside an expired one", object(past, alive), false},
		} {
			c := newCluster(t, 3)
			key := ring.NewKey("b", "k")
			nodes := c.owners(key)
			nodes[1].store.mergeErr = purgedError{}
			for _, repair := range []bool{false, true} {
				var got error
				nodes[1].coordinator.Replica().Write(nodes[0].id, 1, key,
					vclock.AppendObject(nil, test.object),
					true, repair, func(_ bool, err error) { got = err })
				if test.ok {
					assert.NoError(t, got, test.name)
				} else if assert.Error(t, got, test.name) {
					assert.True(t, message.NotApplied(got), "%s: %v must be marked as not applied", test.name, got)
				}
			}
			// A read finds the value on only one replica. The other two hold nothing, and refuse the
			// repair.
			mustMerge(t, nodes[0], key, test.object)
			nodes[2].store.mergeErr = purgedError{}
			for _, by := range nodes { // the replica that refuses is this node itself, or another one
				_, err := by.coordinator.Get(t.Context(), key, ReadOptions{R: request.All})
				assert.Equal(t, test.ok, err == nil, "%s: read through node %d: %v", test.name, by.number(), err)
			}
			c.close()
		}
	})
}

// If one replica refuses a read repair because it has garbage collected the value, the read writes
// to another one.
func TestGarbageCollectedByOneReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		nodes := c.owners(key)
		held(t, key, nodes, "a", "", "a")
		nodes[1].store.mergeErr = purgedError{}
		for _, by := range nodes {
			got, err := by.coordinator.Get(t.Context(), key, ReadOptions{})
			require.NoError(t, err, "through node %d", by.number())
			assert.Equal(t, 1, got.Object.CountValues(), "through node %d", by.number())
		}
		time.Sleep(10 * time.Second)
	})
}

// A node with a full disk accepts repairs but no client writes. Other owners coordinate in its
// place.
func TestOneDiskIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		key := ring.NewKey("b", "k")
		nodes := c.owners(key)
		nodes[0].store.fullErr = errors.New("5 MB are free, 100 MB are to be kept")
		for _, by := range nodes {
			put, err := by.coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
			require.NoError(t, err, "through node %d", by.number())
			assert.Equal(t, 2, put.Receipt.Acked, "through node %d", by.number())
			assert.NotEqual(t, nodes[0].name(), put.Receipt.Coordinator, "through node %d", by.number())
			if by != nodes[3] { // the other ones know by now, this one asks any of them
				_, err = by.coordinator.Put(t.Context(), key, text("v"), WriteOptions{W: request.All})
				assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeInsufficientStorage).Outcome, "w=all through node %d", by.number())
			}
			time.Sleep(2 * health.DiskFullPeriod)
		}
		if !nodes[0].store.object(key).Empty() {
			t.Error("the full disk took a client's write")
		}
		_, err := nodes[3].coordinator.Get(t.Context(), key, ReadOptions{R: request.All})
		assert.NoError(t, err)
		if nodes[0].store.object(key).Empty() {
			t.Error("the full disk did not take a repair")
		}
		nodes[0].store.set(func() { nodes[0].store.fullErr = nil })
		time.Sleep(2 * health.DiskFullPeriod)
		put, err := nodes[0].coordinator.Put(t.Context(), key, text("w"), WriteOptions{W: request.All})
		require.NoError(t, err, "with space again")
		assert.Equal(t, 3, put.Receipt.Acked, "with space again")
	})
}

// If too many disks are full for a quorum, writes fail fast with insufficient_storage, except for
// the first one, which discovers it.
func TestMajorityOfDisksIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		key := ring.NewKey("b", "k")
		nodes := c.owners(key)
		for _, n := range nodes[1:3] {
			n.store.fullErr = errors.New("full")
		}
		_, err := nodes[0].coordinator.Put(t.Context(), key, text("first"), WriteOptions{})
		e := errorOf(t, err, api.CodeQuorumUnavailable)
		assert.Equal(t, api.Unknown, e.Outcome)
		assert.Equal(t, 1, e.Acked)
		for _, by := range nodes {
			_, err := by.coordinator.Put(t.Context(), key, text("second"), WriteOptions{})
			e := errorOf(t, err, api.CodeInsufficientStorage)
			assert.Equal(t, api.NotApplied, e.Outcome, "through node %d", by.number())
			assert.Equal(t, 3, e.N, "through node %d", by.number())
			assert.Equal(t, 2, e.Required, "through node %d", by.number())
		}
		assert.Equal(t, []string{"first"}, values(nodes[0].store.object(key)))
		nodes[0].store.set(func() { nodes[0].store.fullErr = errors.New("full") })
		for _, by := range nodes {
			_, err := by.coordinator.Put(t.Context(), key, text("second"), WriteOptions{W: 1})
			assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeInsufficientStorage).Outcome, "all full, through node %d", by.number())
		}
	})
}

// Deletes free space, so owners with nearly full disks accept them for longer than values. Reads
// continue even when no writes are accepted.
func TestDeletesAndReadsOnFullDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		key := ring.NewKey("b", "k")
		nodes := c.owners(key)
		full := func(err error) func(*memNode) { return func(n *memNode) { n.store.fullErr = err } }
		each := func(f func(*memNode)) {
			for _, n := range nodes {
				n.store.set(func() { f(n) })
			}
		}
		for _, by := range nodes {
			_, err := by.coordinator.Put(t.Context(), key, text("v"), WriteOptions{W: request.All})
			require.NoError(t, err)
			each(full(errors.New("full")))
			_, err = by.coordinator.Put(t.Context(), key, text("w"), WriteOptions{})
			errorOf(t, err, api.CodeInsufficientStorage)
			put, err := by.coordinator.Put(t.Context(), key, request.Value{Delete: true}, WriteOptions{W: request.All})
			require.NoError(t, err, "delete through node %d", by.number())
			assert.Equal(t, 3, put.Receipt.Acked, "delete through node %d", by.number())
			each(full(nil))
			time.Sleep(2 * health.DiskFullPeriod)
		}
		each(func(n *memNode) {
			n.store.fullErr, n.store.brimErr = errors.New("full"), errors.New("full to the brim")
			n.store.sickErr = &message.Refusal{Text: "its journal met a full disk", Kind: health.DiskFull}
		})
		for _, by := range nodes {
			_, err := by.coordinator.Put(t.Context(), key, request.Value{Delete: true}, WriteOptions{})
			assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeInsufficientStorage).Outcome, "a delete through node %d", by.number())
			if _, err := by.coordinator.Get(t.Context(), key, ReadOptions{R: request.All}); err != nil {
				t.Errorf("a read through node %d: %v", by.number(), err)
			}
		}
	})
}

// The disk fills up between the check and the write.
func TestDiskFillsUpMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		nodes := c.owners(key)
		local := &filling{memStore: nodes[0].store}
		nodes[0].coordinator.store.Local = local
		put,
			err := nodes[0].coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
		require.NoError(t, err)
		assert.NotEqual(t, nodes[0].name(), put.Receipt.Coordinator)
		local.full = false
		c.away(false, nodes[1], nodes[2])
		_, err = nodes[0].coordinator.Put(t.Context(), key, text("v"), WriteOptions{W: 1})
		assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeInsufficientStorage).Outcome)
	})
}

// A write that runs out of space may be in the journal, so no other owner may repeat it.
func TestDiskFillsUpDuringTheWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		key := ring.NewKey("b", "k")
		nodes := c.owners(key)
		for _, n := range nodes {
			n.store.updateErr = syscall.ENOSPC
		}
		for _, by := range nodes {
			_, err := by.coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
			assert.Equal(t, api.Unknown, errorOf(t, err, api.CodeInsufficientStorage).Outcome, "through node %d", by.number())
		}
	})
}

// filling is full from its first write on.
type filling struct {
	*memStore
	full bool
}

func (f *filling) CheckRoom(bool) error {
	if f.full {
		return errors.New("full")
	}
	return nil
}

func (f *filling) Overwrite(ring.Key, storage.Overwriter, func(vclock.Object, uint64) (vclock.Object, error)) ([]byte, uint64, error) {
	f.full = true
	return nil, 0, purgedError{} // any error with NotApplied
}
