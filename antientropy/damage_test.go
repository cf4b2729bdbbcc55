package antientropy

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/fakestore"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// damagedExchange runs an exchange with corrupt objects on either side among others that differ,
// and reports any unexpected result.
func damagedExchange(t *testing.T) error {
	t.Helper()
	for _, at := range []int{0, 1} {
		nodes := newNodes(t, 16, 3, nil)
		a, b := nodes[0], nodes[1]
		everywhere(t, nodes[:2], 500)
		for i := range 100 {
			a.write(testKey(i), "newer on a")
			b.write(testKey(100+i), "newer on b")
		}
		bad := map[ring.ReplicaGroup]bool{}
		for _, i := range []int{3, 103, 300} { // the last one does not differ, so nobody reads it
			nodes[at].store.Damaged[testKey(i)] = true
			if i != 300 {
				bad[a.store.Group(testKey(i))] = true
			}
		}
		result, err := a.exchangeWithPeer(t.Context(), b.id, roleOwner, nil, nil)
		if err != nil {
			return fmt.Errorf("ended by damage: %w", err)
		}
		for _, g := range result.Groups {
			if g.Equal == bad[g.ReplicaGroup] {
				return fmt.Errorf("%v: equal %v, want %v: %s", g.ReplicaGroup, g.Equal, !bad[g.ReplicaGroup], g.Error)
			}
			if !g.Equal && !strings.Contains(g.Error, fakestore.ErrDamaged.Error()) {
				return fmt.Errorf("%v: %q does not say what is damaged", g.ReplicaGroup, g.Error)
			}
		}
		x, y := a.store.Dump(), b.store.Dump()
		for i := range 200 {
			if k := testKey(i); i != 3 && i != 103 && x[k] != y[k] {
				return fmt.Errorf("%q differs, which is not damaged", k.Name)
			}
		}
	}
	return nil
}

func TestExchangeContinuesDespiteCorruption(t *testing.T) {
	require.NoError(t, damagedExchange(t))
}

// A leaf with an incorrect hash still receives objects, but the group does not count as equal.
func TestExchangeRepairsDamagedLeaves(t *testing.T) {
	for _, at := range []int{0, 1} {
		nodes := newNodes(t, 16, 3, nil)
		a, b := nodes[0], nodes[1]
		everywhere(t, nodes[:2], 200)
		lost := nodes[at]
		lost.store.LoseObject(testKey(7))
		g := a.store.Group(testKey(7))
		if bad := unequal(mustExchange(t, a, b)); len(bad) != 0 {
			t.Fatalf("unequal groups before the damage is detected: got %v, want none", bad)
		}
		// Something else in this leaf differs: now the leaf is read.
		other := ring.Key{}
		for i := 1000; other.Name == ""; i++ {
			if k := testKey(i); ring.Leaf(k.Token) == ring.Leaf(testKey(7).Token) {
				other = k
			}
		}
		nodes[1-at].write(other, "new")
		bad := unequal(mustExchange(t, a, b))
		require.Len(t, bad, 1, "unequal")
		require.Equal(t, g, bad[0].ReplicaGroup, "unequal")
		require.Contains(t, bad[0].Error, lost.name(lost.id), "unequal")
		sameEverywhere(t, a, b)
	}
}

// Trees that are being rebuilt prove nothing, even if their hashes are equal.
func TestRebuildingTreesProveNothing(t *testing.T) {
	for at := range 2 {
		nodes := newNodes(t, 16, 3, nil)
		everywhere(t, nodes[:2], 200)
		nodes[at].store.RebuildingTrees = true
		result := mustExchange(t, nodes[0], nodes[1])
		require.Len(t, unequal(result), 16)
		require.Equal(t, 1, result.Messages)
		nodes[at].store.RebuildingTrees = false
		if bad := unequal(mustExchange(t, nodes[0], nodes[1])); len(bad) > 0 {
			t.Fatalf("unequal groups: got %v, want none", bad)
		}
	}
}

// If a rebuild starts in the middle of an exchange, equal hashes below the root prove nothing
// either.
func TestRebuildStartsDuringExchange(t *testing.T) {
	for _, at := range []int{0, 1} {
		nodes := newNodes(t, 16, 3, nil)
		a, b := nodes[0], nodes[1]
		everywhere(t, nodes[:2], 200)
		a.write(testKey(1), "changed")
		a.network.fault = func(_, _ ring.NodeID, request []byte) (time.Duration, bool, error) {
			if rpc.IDOf(request) == rpc.RepairNodes {
				nodes[at].store.RebuildingTrees = true
			}
			return 0, false, nil
		}
		result := mustExchange(t, a, b)
		bad := unequal(result)
		require.Len(t, bad, 1, "unequal")
		assert.Equal(t, a.store.Group(testKey(1)), bad[0].ReplicaGroup, "unequal")
		assert.Contains(t, bad[0].Error, nodes[at].name(nodes[at].id), "unequal")
		sameEverywhere(t, a, b)
	}
}

// An object that one node has garbage collected is removed from the other, whichever initiates the
// exchange, and even if the other has just collected it too. Later versions are kept.
func TestExchangeForgetsWhatWasCollected(t *testing.T) {
	for _, collector := range []int{0, 1} {
		nodes := newNodes(t, 16, 3, nil)
		a, b := nodes[0], nodes[1]
		everywhere(t, nodes[:2], 300)
		gone, late := nodes[collector].store, nodes[1-collector]
		var mark uint64
		for i := range 50 { // deleted, and collected on one node only; the other was rolled back
			late.write(testKey(i), "old")
			o, _, err := late.store.Get(testKey(i))
			require.NoError(t, err)
			mark = max(mark, decoded(t, o).MaxTime())
			gone.Put(testKey(i), nil)
		}
		for c := range 16 {
			gone.GroupTimestamps[ring.ReplicaGroup{
				Partition: c, N: 3,
			}] = storage.Timestamps{Closed: mark, Stable: mark}
		}
		fresh := late.write(ring.NewKey("b", "fresh"), "stays")
		require.Greater(t, decoded(t, fresh).MaxTime(), mark, "clock")
		meanwhile := 0
		a.network.fault = func(_, _ ring.NodeID, request []byte) (time.Duration, bool, error) {
			for ; rpc.IDOf(request) == rpc.RepairPush && meanwhile < 25; meanwhile++ {
				late.store.Lock()
				late.store.Put(testKey(meanwhile), nil)
				late.store.Unlock()
			}
			return 0, false, nil
		}
		result := mustExchange(t, a, b)
		bad := unequal(result)
		require.Empty(t, bad, "unequal")
		require.NotZero(t, meanwhile, "unequal")
		sameEverywhere(t, a, b)
		if got := len(a.store.Dump()); got != 251 {
			t.Errorf("%d objects, want 251", got)
		}
	}
}

// Absence from a damaged leaf does not prove that an object was garbage collected.
func TestDamagedLeafDoesNotProveCollection(t *testing.T) {
	for _, collector := range []int{0, 1} {
		nodes := newNodes(t, 16, 3, nil)
		a, b := nodes[0], nodes[1]
		o := nodes[1-collector].write(testKey(1), "alive")
		s := nodes[collector].store
		s.WrongLeaves[ring.Leaf(testKey(1).Token)] = true
		at := decoded(t, o).MaxTime()
		s.GroupTimestamps[s.Group(testKey(1))] = storage.Timestamps{Closed: at, Stable: at}
		if bad := unequal(mustExchange(t, a, b)); len(bad) != 1 {
			t.Fatalf("unequal: %v, want the replica group of the leaf", bad)
		}
		assert.Equal(t, 1, len(nodes[1-collector].store.Dump()), "the last copy was forgotten")
	}
}

// Store errors in a merge, or in the following fsync, are reported and do not abort the exchange.
func TestExchangeReportsStoreErrors(t *testing.T) {
	broken := errors.New("disk is gone")
	for name, test := range map[string]struct {
		at   int
		fail func(*fakestore.Store)
	}{
		"merge here":  {0, func(s *fakestore.Store) { s.MergeErr = broken }},
		"merge there": {1, func(s *fakestore.Store) { s.MergeErr = broken }},
		"sync here":   {0, func(s *fakestore.Store) { s.SyncErr = broken }},
		"sync there":  {1, func(s *fakestore.Store) { s.SyncErr = broken }},
	} {
		nodes := newNodes(t, 16, 3, nil)
		a, b := nodes[0], nodes[1]
		everywhere(t, nodes[:2], 100)
		touched := []ring.ReplicaGroup{a.store.Group(testKey(1)), a.store.Group(testKey(2))}
		nodes[1-test.at].write(testKey(1), "to be merged")
		nodes[1-test.at].write(testKey(2), "to be merged")
		test.fail(nodes[test.at].store)
		result, _ := a.exchangeWithPeer(t.Context(), b.id, roleOwner, nil, nil)
		for _, g := range result.Groups {
			wantEqual := !slices.Contains(touched, g.ReplicaGroup)
			assert.Equal(t, wantEqual, g.Equal, "%s: %+v", name, g)
			if !wantEqual {
				assert.Contains(t, g.Error, broken.Error(), "%s: %+v", name, g)
			}
		}
		assert.Len(t, result.Groups, 16, "%s: %d replica groups", name, len(result.Groups))
	}
}

// failingLeafStore fails every read that includes one leaf, as a store does after an I/O error.
type failingLeafStore struct {
	Store
	leaf int
}

func (s failingLeafStore) ReadLeaves(group ring.ReplicaGroup, leaves []int, yield func(int, ring.Key, storage.ScannedObject, uint64) bool) ([]bool, error) {
	if slices.Contains(leaves, s.leaf) {
		return nil, errors.New("input/output error")
	}
	return s.Store.ReadLeaves(group, leaves, yield)
}

func TestUnreadableLeafDoesNotBlockItsNeighbors(t *testing.T) {
	nodes := newNodes(t, 4, 3, nil)
	source, target := nodes[0], nodes[1]
	for i := range 100 {
		source.write(testKey(i), "x")
	}
	source.Repairer.config.Store = failingLeafStore{Store: source.Repairer.config.Store, leaf: ring.Leaf(testKey(0).Token)}

	result, err := source.exchangeWithPeer(t.Context(), target.id, roleOwner, nil, nil)
	require.NoError(t, err)
	assert.Contains(t, result.firstError(nil), "input/output error")
	assert.Len(t, target.store.Dump(), 99)
}
