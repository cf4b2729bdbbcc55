package antientropy

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// newDiskNodes returns three nodes with real stores.
func newDiskNodes(t testing.TB) []*testNode {
	t.Helper()
	nodes := newNodes(t, 16, 3, nil)
	onDisk(t, nodes)
	return nodes
}

// onDisk gives nodes stores on disk.
func onDisk(t testing.TB, nodes []*testNode) {
	t.Helper()
	onDiskWith(t, nodes, 1<<20)
}

// onDiskWith is onDisk with the given size for the write buffer, and the same for the read cache.
func onDiskWith(t testing.TB, nodes []*testNode, buffer int) {
	t.Helper()
	for _, s := range nodes {
		disk, err := storage.Open(storage.Config{
			Dir: t.TempDir(), WriteBuffer: buffer, CacheBytes: -1, Reserve: 1,
		})
		require.NoError(t, err)
		t.Cleanup(func() {
			assert.NoError(t, disk.Close())
		})
		require.NoError(t, disk.SetPartitions(16))
		s.config.Store = newDiskStore(disk)
		s.store.Actor = disk.Incarnation()
		s.reopen(t)
	}
}

// put writes through the real store, and returns the object.
func (s *testNode) put(t testing.TB, key ring.Key, sib vclock.Sibling) []byte {
	t.Helper()
	object, _, err := s.config.Store.(*diskStore).Update(key,
		func(old vclock.Object, after uint64) (vclock.Object, error) {
			sib.Time = max(uint64(time.Now().UnixNano()), old.MaxTime()+1, after+1)
			next, _ := old.Put(s.store.Actor, old.Clock, sib)
			return next, nil
		})
	require.NoError(t, err)
	return object
}

// stored is what a node holds under a key.
func (s *testNode) stored(t testing.TB, key ring.Key) string {
	t.Helper()
	o, _, err := s.config.Store.Get(key)
	require.NoError(t, err)
	return string(o)
}

func TestExchangeOfRealStores(t *testing.T) {
	nodes := newDiskNodes(t)
	a, b := nodes[0], nodes[1]
	value := vclock.Sibling{ContentType: vclock.TypeText, Value: []byte(strings.Repeat("x", 500))}
	for i := range 500 {
		o := a.put(t, testKey(i), value)
		if i%5 > 0 {
			require.NoError(t, b.config.Store.Merge(testKey(i), o))
		}
		switch i % 7 {
		case 0:
			b.put(t, testKey(i), value)
		case 1:
			a.put(t, testKey(i), vclock.Sibling{Tombstone: true})
		case 2:
			b.put(t, testKey(1000+i), value)
		}
	}
	if bad := unequal(mustExchange(t, a, b)); len(bad) > 0 {
		t.Fatalf("unequal groups: got %v, want none", bad)
	}
	for i := range 1500 {
		x, y := a.stored(t, testKey(i)), b.stored(t, testKey(i))
		require.Equal(t, y, x, "key %d differs", i)
	}
	again := mustExchange(t, b, a)
	assert.Zero(t, again.Different, "once more")
	assert.Equal(t, 1, again.Messages, "once more")
	for p := range 16 {
		for _, s := range nodes[:2] {
			if !s.scrubPartition(t.Context(), p, time.Second) {
				t.Errorf("partition %d of %s", p, s.name(s.id))
			}
		}
	}
	got := a.Status()
	assert.Zero(t, got.Repair.CorrectedLeaves+got.Repair.DamagedObjects)
	assert.NotZero(t, got.Repair.ScrubbedObjects)
	assert.Len(t, got.Trees, 16)
}

// The complete recovery of a rolled back node that still has a value whose delete the others have
// garbage collected.
func TestRolledBackRealStore(t *testing.T) {
	nodes := newDiskNodes(t)
	a := nodes[0]
	k := testKey(1)
	group := ring.ReplicaGroup{Partition: a.Layout().Partition(k.Token), N: 3}
	value := a.put(t, k, vclock.Sibling{ContentType: vclock.TypeText, Value: []byte("long deleted")})
	keep := testKey(2)
	for _, s := range nodes[1:] {
		require.NoError(t, s.config.Store.Merge(k, value))
	}
	gone := nodes[1].put(t, k, vclock.Sibling{Tombstone: true})
	at := decoded(t, gone).MaxTime()
	if err := nodes[2].config.Store.Merge(k, gone); err != nil { // a was rolled back to before this
		t.Fatal(err)
	}
	kept := nodes[1].put(t, keep, vclock.Sibling{ContentType: vclock.TypeText, Value: []byte("kept")})
	for _, s := range nodes[1:] {
		store := s.config.Store
		for _, err := range []error{
			store.SetClosed([]ring.ReplicaGroup{group}, at),
			store.SetStable([]ring.ReplicaGroup{group}, at),
			store.SetCollected([]ring.ReplicaGroup{group}, at),
		} {
			require.NoError(t, err)
		}
		n, _, err := store.Collect(group, 10)
		require.NoError(t, err)
		require.Equal(t, 1, n, "objects collected")
	}
	mustExchange(t, nodes[1], a)
	assert.Empty(t, a.stored(t, k), "the value is still there")
	got := a.config.Store.RecoveringGroups()
	require.Len(t, got, 1, "unsynced")
	require.Equal(t, group, got[0], "unsynced")
	mustExchange(t, a, nodes[1])
	mustExchange(t, a, nodes[2])
	if got := a.config.Store.RecoveringGroups(); len(got) != 0 {
		t.Fatalf("recovering groups: got %v, want none", got)
	}
	timestamps := a.config.Store.Timestamps(group)
	assert.Equal(t, at, timestamps.Stable)
	assert.GreaterOrEqual(t, timestamps.Closed, at)
	assert.Equal(t, string(kept), a.stored(t, keep), "what was to be kept is not here")
	for _, s := range nodes {
		if err := s.config.Store.Merge(k, value); !message.IsCollected(err) {
			t.Errorf("merging the late value on %s: got %v, want it refused as collected", s.name(s.id), err)
		}
		if got := s.stored(t, k); got != "" {
			t.Errorf("collected object on %s: got %x, want none", s.name(s.id), got)
		}
	}
	bad := unequal(mustExchange(t, a, nodes[1]))
	assert.Empty(t, bad, "unequal")
	assert.Empty(t, a.config.Store.RecoveringGroups(), "unequal")
}

// diskStore combines the parts of a real store that implement Store.
type diskStore struct {
	*storage.Store
	*storage.HintStore
	*storage.MerkleTrees
	*storage.Recovery
	*storage.TombstoneGC
}

func newDiskStore(store *storage.Store) *diskStore {
	return &diskStore{store, store.Hints(), store.Trees(), store.Recovery(), store.Tombstones()}
}
