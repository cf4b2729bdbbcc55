package antientropy

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/fakestore"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// lose removes all data and stops serving, as after a disk loss.
func (s *testNode) lose(t testing.TB) {
	t.Helper()
	fresh := fakestore.New(s.store.Partitions, s.store.Actor)
	for p := range s.store.Partitions {
		for n := 1; n <= ring.MaxReplicas; n++ {
			fresh.Recovering[ring.ReplicaGroup{Partition: p, N: n}] = true
		}
	}
	s.store = fresh
	s.config.Store = fresh
	s.reopen(t)
}

// alone reports whether a group has no other owner.
func alone(g ring.ReplicaGroup) bool { return g.N == 1 }

// A node that lost its disk serves each group again once it has synced with every other owner,
// and never earlier.
func TestRecoveryNeedsEveryOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 16, 3, nil)
		a, c := nodes[0], nodes[2]
		everywhere(t, nodes, 300)
		only := c.write(testKey(1000), "only on c")
		a.lose(t)
		c.dead.Store(true)
		stop := run(t, a)
		defer stop()
		time.Sleep(30 * time.Second)
		if got := len(a.store.Dump()); got != 300 {
			t.Fatalf("%d objects, want what b holds", got)
		}
		// Groups with two owners, of which the other one is b, are synced; the others wait for c.
		for _, group := range a.store.RecoveringGroups() {
			owners := a.Layout().Owners(group.Partition, group.N)
			if !alone(group) && slices.Contains(owners, a.id) {
				assert.Contains(t, owners, c.id, "%v is still recovering", group)
			}
		}
		for _, group := range a.store.MarkedServing {
			if owners := a.Layout().Owners(group.Partition, group.N); slices.Contains(owners, c.id) &&
				slices.Contains(owners, a.id) {
				t.Errorf("group %v without c: got serving, want recovering", group)
			}
		}
		s := a.Status()
		assert.GreaterOrEqual(t, s.Repair.Recovering, 16*5)
		assert.NotEmpty(t, s.Trees)
		c.dead.Store(false)
		time.Sleep(12 * time.Second)
		assert.Equal(t, string(only), a.store.Dump()[testKey(1000)], "what only c held has not come")
		for _, group := range a.store.RecoveringGroups() {
			if !alone(group) && a.Layout().Owns(a.id, group.Partition, group.N) {
				t.Errorf("group %v: got recovering, want serving", group)
			}
		}
		if s := a.Status(); s.Repair.Recovering != 0 {
			t.Errorf("recovering groups: got %d, want 0", s.Repair.Recovering)
		}
	})
}

// If two of three owners have lost their disks, syncing does not let them serve again, because an
// acknowledged write may have been only on these two. Once the loss of one is accepted, the other
// resumes serving automatically.
func TestAMajorityThatLostDataDoesNotRecover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 16, 3, nil)
		a, b := nodes[0], nodes[1]
		everywhere(t, nodes, 50)
		a.lose(t)
		b.lose(t)
		for _, s := range []*testNode{a, b} {
			defer run(t, s)()
		}
		time.Sleep(30 * time.Second)
		left := toSet(a.store.RecoveringGroups())
		for p := range 16 {
			if !left[ring.ReplicaGroup{Partition: p, N: 3}] {
				t.Errorf("partition %d: got serving, want recovering", p)
			}
		}
		require.NoError(t, b.store.SetState(b.store.RecoveringGroups(), storage.Serving, ""))
		time.Sleep(30 * time.Second)
		if got := a.store.RecoveringGroups(); slices.ContainsFunc(got, func(g ring.ReplicaGroup) bool { return g.N == 3 }) {
			t.Errorf("recovering groups: got %v, want none with n=3, as a majority has the data", got)
		}
	})
}

// Corruption during recovery delays the affected group only.
func TestRecoveryOfADamagedGroupWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 16, 3, nil)
		a, b := nodes[0], nodes[1]
		everywhere(t, nodes, 300)
		b.write(testKey(5), "newer on b, and nowhere else")
		b.store.Damaged[testKey(5)] = true
		group := b.store.Group(testKey(5))
		a.lose(t)
		stop := run(t, a)
		defer stop()
		time.Sleep(30 * time.Second)
		for c := range 16 {
			g := ring.ReplicaGroup{Partition: c, N: 3}
			if got, want := slices.Contains(a.store.RecoveringGroups(), g), g == group; got != want {
				t.Errorf("%v: unsynced %v, want %v", g, got, want)
			}
		}
		for _, p := range a.Status().Trees {
			for _, d := range p.Peers {
				if p.Partition == group.Partition && p.N == group.N && d.Node == b.name(b.id) {
					assert.Contains(t, d.Error, fakestore.ErrDamaged.Error(), "%v with %s", p, d.Node)
					assert.Nil(t, d.SyncAgeS, "%v with %s", p, d.Node)
				} else {
					assert.NotContains(t, d.Error, fakestore.ErrDamaged.Error(), "%v with %s", p, d.Node)
					assert.NotNil(t, d.SyncAgeS, "%v with %s", p, d.Node)
				}
			}
		}
		b.store.Lock()
		delete(b.store.Damaged, testKey(5))
		b.store.Unlock()
		time.Sleep(15 * time.Second)
		if got := a.store.RecoveringGroups(); slices.Contains(got, group) {
			t.Errorf("recovering groups after the repair: got %v, want %v not among them", got, group)
		}
	})
}

// A group without other owners resumes serving immediately if no data was lost, and never if some
// was.
func TestRecoveryOfGroupsWithoutOtherOwners(t *testing.T) {
	for _, restored := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			nodes := newNodes(t, 16, 3, func(c *Config) { c.NoExchange = true })
			a := nodes[0]
			a.lose(t)
			a.store.Restored = restored
			stop := run(t, a)
			defer stop()
			time.Sleep(5 * time.Second)
			left := toSet(a.store.RecoveringGroups())
			for p := range 16 {
				g := ring.ReplicaGroup{Partition: p, N: 1}
				if got, want := left[g], !restored && a.Layout().Owns(a.id, p, 1); got != want {
					// groups that it does not own are not reported
					t.Errorf("restored %v: %v unsynced: %v, want %v", restored, g, got, want)
				}
				g.N = 3
				if !left[g] {
					t.Errorf("%v is serving without an exchange", g)
				}
			}
		})
	}
}

// A node whose stable timestamp is below another owner's collected timestamp was rolled back.
// Whichever node initiates the exchange, it stops serving and immediately raises its closed
// timestamp. It resumes serving, and regains its stable timestamp only after later exchanges with
// all other owners.
func TestRolledBackNodeStopsServing(t *testing.T) {
	for _, asks := range []int{0, 1} {
		nodes := newNodes(t, 16, 3, nil)
		a, b, c := nodes[0], nodes[1], nodes[2]
		everywhere(t, nodes, 200)
		group := ring.ReplicaGroup{Partition: 4, N: 3}
		timestamps := storage.Timestamps{Closed: 100, Stable: 100, Collected: 100}
		b.store.GroupTimestamps[group], c.store.GroupTimestamps[group] = timestamps, timestamps
		a.store.GroupTimestamps[group] = storage.Timestamps{Closed: 60, Stable: 60, Collected: 60}
		told := 0
		a.config.OnRollback = func(string) error {
			told++
			return nil
		}
		a.reopen(t)
		mustExchange(t, nodes[asks], nodes[1-asks])
		assert.Equal(t, 1, told, "its node was told %d times", told)
		got := a.store.RecoveringGroups()
		require.Equal(t, []ring.ReplicaGroup{group}, got, "unsynced")
		require.Len(t, a.store.RecoveryReasons, 1, "unsynced")
		require.Zero(t, len(b.store.RecoveryReasons)+len(c.store.RecoveryReasons), "unsynced")
		if got, want := a.store.Timestamps(group), (storage.Timestamps{Closed: 100}); got != want {
			t.Errorf("timestamps %+v, want %+v", got, want)
		}
		mustExchange(t, a, c) // b has not been compared since
		require.Len(t, a.store.RecoveringGroups(), 1, "unsynced")
		mustExchange(t, b, a) // what b finds is not known to a
		require.Len(t, a.store.RecoveringGroups(), 1, "unsynced")
		mustExchange(t, a, b)
		if got := a.store.RecoveringGroups(); len(got) != 0 {
			t.Fatalf("recovering groups: got %v, want none", got)
		}
		if got, want := a.store.Timestamps(group),
			(storage.Timestamps{Closed: 100, Stable: 100}); got != want {
			t.Errorf("timestamps %+v, want %+v", got, want)
		}
		mustExchange(t, a, b)
		mustExchange(t, c, a)
		got = a.store.RecoveringGroups()
		assert.Empty(t, got, "distrusts itself again")
		assert.Len(t, a.store.RecoveryReasons, 1, "distrusts itself again")
	}
}

// A group that is empty after garbage collection is still compared, because a rolled back node may
// have objects in it.
func TestRollbackIsDetectedInEmptyGroup(t *testing.T) {
	for _, asks := range []int{0, 1} {
		nodes := newNodes(t, 16, 3, nil)
		a, b := nodes[0], nodes[1]
		o := a.write(testKey(1), "long deleted")
		at := decoded(t, o).MaxTime() + 10
		group := a.store.Group(testKey(1))
		b.store.GroupTimestamps[group] = storage.Timestamps{Closed: at, Stable: at, Collected: at}
		if bad := unequal(mustExchange(t, nodes[asks], nodes[1-asks])); len(bad) > 0 {
			t.Errorf("unequal groups: got %v, want none", bad)
		}
		assert.Equal(t, []ring.ReplicaGroup{group}, a.store.RecoveringGroups(), "unsynced")
		assert.Zero(t, len(a.store.Dump())+len(b.store.Dump()), "it is back, or was not forgotten")
	}
}

// An exchange that began before the groups stopped serving does not count, even if another component
// revoked them.
func TestOlderExchangesDoNotCountForRecovery(t *testing.T) {
	nodes := newNodes(t, 16, 2, nil)
	a, b := nodes[0], nodes[1]
	everywhere(t, nodes, 100)
	group := ring.ReplicaGroup{Partition: 4, N: 3}
	mustExchange(t, a, b)
	var lost atomic.Bool
	a.network.fault = func(ring.NodeID, ring.NodeID, []byte) (time.Duration, bool, error) {
		if !lost.Swap(true) {
			assert.NoError(t, a.store.SetState([]ring.ReplicaGroup{group}, storage.Recovering, "another reason"))
		}
		return 0, false, nil
	}
	mustExchange(t, a, b)
	require.Len(t, a.store.RecoveringGroups(), 1, "recovered by an exchange that began before the loss")
	mustExchange(t, a, b)
	if got := a.store.RecoveringGroups(); len(got) != 0 {
		t.Fatalf("recovering groups: got %v, want none", got)
	}
}

// When a tree turns out to be incorrect, earlier results are discarded, including those of a
// running exchange.
func TestIncorrectTreesInvalidateSyncs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 16, 3, nil)
		a, b := nodes[0], nodes[1]
		everywhere(t, nodes, 100)
		wrong := ring.ReplicaGroup{Partition: 4, N: 3}
		a.store.OnScrub = func(partition int, pace func(int) error) (storage.ScrubResult, error) {
			return storage.ScrubResult{Objects: 6, WrongLeaves: 1}, nil
		}
		mustExchange(t, a, b)
		if a.peerSyncs.get(wrong, b.id).seq == 0 {
			t.Fatal("not equal")
		}
		a.network.fault = func(ring.NodeID, ring.NodeID, []byte) (time.Duration, bool, error) {
			a.scrubPartition(t.Context(), wrong.Partition, time.Second)
			return 0, false, nil
		}
		result := mustExchange(t, a, b)
		bad := unequal(result)
		require.Len(t, bad, 1, "unequal")
		assert.Equal(t, wrong, bad[0].ReplicaGroup, "unequal")
		got := a.peerSyncs.get(wrong, b.id)
		assert.Zero(t, got.seq)
		assert.NotEmpty(t, got.lastError)
		s := a.Status().Repair
		assert.Equal(t, uint64(1), s.CorrectedLeaves)
		assert.Equal(t, uint64(6), s.ScrubbedObjects)
	})
}

// A recovering node retries once a second at first, and then backs off. Differences between other
// nodes do not delay it.
func TestRecoveringNodeRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 16, 3, func(c *Config) { c.Interval = 10 * time.Minute })
		a, b := nodes[0], nodes[1]
		everywhere(t, nodes, 50)
		a.lose(t)
		var tries []time.Duration
		start := time.Now()
		a.network.fault = func(_, to ring.NodeID, _ []byte) (time.Duration, bool, error) {
			if to == b.id {
				tries = append(tries, time.Since(start).Round(time.Second))
				return 0, false, fmt.Errorf("connection broke")
			}
			return 0, false, nil
		}
		stop := run(t, a)
		time.Sleep(2 * time.Minute)
		stop()
		var starts []time.Duration // each exchange tries its message three times
		for i := 0; i < len(tries); i += 3 {
			starts = append(starts, tries[i])
		}
		require.GreaterOrEqual(t, len(starts), 6, "exchanges began at %v", starts)
		assert.LessOrEqual(t, len(starts), 9, "exchanges began at %v", starts)
		assert.LessOrEqual(t, starts[1], 3*time.Second, "exchanges began at %v", starts)
	})
}
