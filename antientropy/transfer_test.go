package antientropy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// newCluster returns nodes, the first of which are ring members. AllAcked is true up to the version
// in acked.
func newCluster(t testing.TB, partitions, nodes, members int, adapt func(*Config)) (cluster []*testNode, acked *atomic.Uint64) {
	t.Helper()
	acked = &atomic.Uint64{}
	cluster = newNodes(t, partitions, nodes, func(c *Config) {
		c.AllAcked = func(v uint64) bool { return v <= acked.Load() }
		if adapt != nil {
			adapt(c)
		}
	})
	l := testLayout(t, partitions, members)
	for _, s := range cluster {
		s.layout.Store(l)
	}
	return cluster, acked
}

// membersOf returns nodes as members, in this order.
func membersOf(nodes ...*testNode) (out []ring.Member) {
	for _, s := range nodes {
		out = append(out, ring.Member{ID: s.id, Name: "n" + string(s.id[:1]), Weight: 1})
	}
	return out
}

// adopt activates a layout, as package gossip does.
func adopt(t testing.TB, l *ring.Layout, nodes ...*testNode) {
	t.Helper()
	for _, s := range nodes {
		require.NoError(t, s.PrepareLayout(s.Layout(), l))
		s.layout.Store(l)
		s.LayoutChanged()
	}
}

// step returns the layout of the next phase of a ring change.
func step(t testing.TB, next func() (*ring.Layout, error)) *ring.Layout {
	t.Helper()
	l, err := next()
	require.NoError(t, err)
	return l
}

// start begins a change to these nodes.
func start(t testing.TB, from *ring.Layout, lost []ring.NodeID, to ...*testNode) *ring.Layout {
	t.Helper()
	return step(t, func() (*ring.Layout, error) { return from.BeginChange(membersOf(to...), lost) })
}

// synced waits until all nodes are synced, for at most the given number of virtual seconds.
func synced(t testing.TB, seconds int, nodes ...*testNode) {
	t.Helper()
	for range 4 * seconds {
		if !slices.ContainsFunc(nodes, func(s *testNode) bool { return s.Synced() < s.Layout().Version() }) {
			return
		}
		time.Sleep(250 * time.Millisecond)
	}
	for _, s := range nodes {
		t.Errorf("%s: synced %d, ring %d: %+v", s.name(s.id), s.Synced(), s.Layout().Version(), s.TransferStatus())
	}
	t.FailNow()
}

// retired waits in the same way until all nodes have evicted their leftovers.
func retired(t testing.TB, seconds int, nodes ...*testNode) {
	t.Helper()
	for range 4 * seconds {
		if !slices.ContainsFunc(nodes, func(s *testNode) bool { return s.Retired() < s.Layout().Version() }) {
			return
		}
		time.Sleep(250 * time.Millisecond)
	}
	for _, s := range nodes {
		t.Errorf("%s: retired %d, ring %d: %+v", s.name(s.id), s.Retired(), s.Layout().Version(), s.TransferStatus())
	}
	t.FailNow()
}

// writeTo writes a value on the owners of its key that pick chooses.
func writeTo(t testing.TB, nodes []*testNode, key ring.Key, value string, pick func(i int) bool) {
	t.Helper()
	l := nodes[0].Layout()
	var object []byte
	for i, id := range l.Owners(l.Partition(key.Token), nodes[0].store.Replicas(key.Bucket)) {
		if !pick(i) {
			continue
		}
		s := nodes[0].network.nodes[id]
		if object == nil {
			object = s.write(key, value)
		} else if err := s.store.Merge(key, object); err != nil {
			t.Fatal(err)
		}
	}
}

func all(int) bool { return true }

func groupsOf(moves []groupMove) (out []ring.ReplicaGroup) {
	for _, m := range moves {
		out = append(out, m.group)
	}
	return out
}

// holdsAll fails the test unless a node has every key of the groups that it owns or gains.
func holdsAll(t testing.TB, keys int, nodes ...*testNode) {
	t.Helper()
	for _, s := range nodes {
		held, l := s.store.Dump(), s.Layout()
		for i := range keys {
			p := l.Partition(testKey(i).Token)
			if _, got := held[testKey(i)]; !got &&
				l.OwnsOrWillOwn(s.id, p, s.store.Replicas(testKey(i).Bucket)) {
				t.Fatalf("%s does not hold key %d of partition %d", s.name(s.id), i, p)
			}
		}
	}
}

// A joining node receives all its data before it serves any group, with little more traffic than
// the data itself.
func TestTransferToNewNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, acked := newCluster(t, 64, 4, 3, nil)
		d := nodes[3]
		const keys = 2000
		for i := range keys {
			writeTo(t, nodes, testKey(i), strings.Repeat("x", 500), all)
		}
		l := start(t, nodes[0].Layout(), nil, nodes...)
		adopt(t, l, nodes...)
		gains := len(d.incomingMoves(l))
		require.NotZero(t, gains)
		require.Len(t, d.store.RecoveringGroups(), gains)
		assert.Zero(t, d.RecoveringPartitions(), "gained partitions must not count as lost")
		assert.Empty(t, d.Status().Trees, "gained partitions must not count as lost")
		nodes[0].network.forgetTraffic()
		stop := run(t, d)
		defer stop()
		synced(t, 20, d)
		if got := d.store.RecoveringGroups(); len(got) != 0 {
			t.Errorf("recovering groups: got %v, want none", got)
		}
		holdsAll(t, keys, d)
		data := 0
		for key, o := range d.store.Dump() {
			data += len(key.Bucket) + len(key.Name) + len(o)
		}
		messages, bytes, kinds := nodes[0].network.traffic()
		t.Logf("%d bytes of data, %d sent, %d messages: %v", data, bytes, messages, kinds)
		assert.LessOrEqual(t, float64(bytes), 1.1*float64(data), "%d bytes were sent for %d of data", bytes, data)
		got := d.TransferStatus()
		assert.Equal(t, gains, got.Groups)
		assert.Zero(t, got.Left)
		assert.Equal(t, int64(data), got.Bytes)
		assert.Empty(t, got.Error)

		adopt(t, step(t, l.AdvancePhase), nodes...)
		time.Sleep(20 * time.Second)
		assert.Equal(t, l.Version(), d.Synced(), "synced before all have acknowledged")
		acked.Store(l.Version() + 1)
		d.LayoutChanged()
		nodes[0].network.forgetTraffic()
		synced(t, 5, d)
		if _, bytes, _ := nodes[0].network.traffic(); bytes > data/20 {
			t.Errorf("bytes sent to compare %d bytes again: got %d, want at most %d", data, bytes, data/20)
		}
	})
}

// Every write is on two of three owners, so no single source has everything.
func TestTransferFromEveryOldOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		assert.NoError(t, transferFromIncompleteOwners(t))
	})
}

// transferFromIncompleteOwners transfers data to a node from owners that each lack some keys.
func transferFromIncompleteOwners(t *testing.T) error {
	// the owners do not repair each other
	nodes, _ := newCluster(t, 64, 5, 4, func(c *Config) { c.NoExchange = true })
	const keys = 600
	for i := range keys {
		writeTo(t, nodes, testKey(i), "v", func(owner int) bool { return owner != i%3 })
	}
	adopt(t, start(t, nodes[0].Layout(), nil, nodes...), nodes...)
	stop := run(t, nodes...)
	defer stop()
	synced(t, 30, nodes...)
	held, l := nodes[4].store.Dump(), nodes[4].Layout()
	for i := range keys {
		if _, got := held[testKey(i)]; !got &&
			l.OwnsOrWillOwn(nodes[4].id, l.Partition(testKey(i).Token), 3) {
			return fmt.Errorf("key %d is with two old owners, and not with the new one", i)
		}
	}
	return nil
}

// A dead owner may have data that no other has. The transfer waits for it, and names it, unless it
// is declared lost.
func TestTransferWaitsForDeadButNotLostOwners(t *testing.T) {
	for _, lost := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			nodes, acked := newCluster(t, 16, 4, 3, nil)
			dead, d := nodes[1], nodes[3]
			for i := range 200 {
				writeTo(t, nodes, testKey(i), "v", all)
			}
			dead.dead.Store(true)
			to, without := nodes, []ring.NodeID(nil)
			if lost {
				to, without = []*testNode{nodes[0], nodes[2], d}, []ring.NodeID{dead.id}
			}
			l := start(t, nodes[0].Layout(), without, to...)
			adopt(t, l, nodes[0], nodes[2], d)
			stop := run(t, d)
			defer stop()
			if lost {
				synced(t, 20, d)
				adopt(t, step(t, l.AdvancePhase), nodes[0], nodes[2], d)
				acked.Store(l.Version() + 1)
				synced(t, 20, d)
				holdsAll(t, 200, d)
				return
			}
			time.Sleep(time.Minute)
			got := d.TransferStatus()
			assert.Zero(t, d.Synced())
			assert.NotZero(t, got.Left)
			assert.Contains(t, got.Error, "n2 is dead")
			if risks := nodes[0].StopRisks(d.id); len(risks) > 0 {
				t.Errorf("stop risks of a source that receives no transfer: got %v, want none", risks)
			}
			risks := d.StopRisks(dead.id)
			require.Len(t, risks, 1, "risks")
			assert.Contains(t, risks[0], "n2", "risks")
			dead.dead.Store(false)
			adopt(t, l, dead)
			d.NodeConnected(dead.id)
			synced(t, 20, d)
			got = d.TransferStatus()
			assert.Empty(t, got.Error)
			assert.Empty(t, d.StopRisks(dead.id))
		})
	}
}

// A source that does not have the new ring yet is not reported as a problem, because it soon will.
func TestTransferFromSourceWithStaleRing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, _ := newCluster(t, 16, 4, 3, nil)
		late, d := nodes[1], nodes[3]
		for i := range 50 {
			writeTo(t, nodes, testKey(i), "v", all)
		}
		l := start(t, nodes[0].Layout(), nil, nodes...)
		adopt(t, l, nodes[0], nodes[2], d)
		stop := run(t, d)
		defer stop()
		time.Sleep(5 * time.Second)
		got := d.TransferStatus()
		assert.NotZero(t, got.Left)
		assert.Empty(t, got.Error)
		adopt(t, l, late)
		synced(t, 20, d)
	})
	synctest.Test(t, func(t *testing.T) {
		nodes, _ := newCluster(t, 16, 4, 4, nil)
		late, gone := nodes[1], nodes[3]
		for i := range 50 {
			writeTo(t, nodes, testKey(i), "v", all)
		}
		l := step(t,
			func() (*ring.Layout,
				error,
			) {
				return nodes[0].Layout().WithMembers(membersOf(nodes[:3]...))
			})
		adopt(t, l, nodes[0], nodes[2], gone)
		stop := run(t, gone)
		defer stop()
		time.Sleep(5 * time.Second)
		got := gone.TransferStatus()
		assert.NotZero(t, got.Leftovers, "afterwards")
		assert.Empty(t, got.Error, "afterwards")
		adopt(t, l, late)
		retired(t, 20, gone)
	})
}

// A source loses its data during a transfer. If no other node may have that data, the transfer
// stops and says why, until the data is back or the operator accepts the loss. Otherwise it
// continues.
func TestSourceLosesDataDuringTransfer(t *testing.T) {
	effort.Require(t, effort.Full)
	for name, test := range map[string]struct {
		replicas        int
		counts          []int // replica counts in use
		dead            bool  // another owner is dead, and declared lost
		accepted, waits bool
	}{
		"one of three":                      {3, []int{3}, false, false, false},
		"one of three, another one is dead": {3, []int{3}, true, false, true},
		"accepted":                          {3, []int{3}, true, true, false},
		"the only one":                      {1, []int{1, 3}, false, false, true},
		"the only one, accepted":            {1, []int{1, 3}, false, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes, acked := newCluster(t, 16, 4, 3, func(c *Config) {
					c.Buckets = fakeBuckets{used: test.counts}
				})
				a, b, dead, d := nodes[0], nodes[1], nodes[2], nodes[3]
				for _, s := range nodes {
					s.store.SetReplicas(test.replicas)
				}
				for i := range 200 {
					writeTo(t, nodes, testKey(i), "v", all)
				}
				crew, live, lost := []*testNode{a, b, dead, d}, nodes, []ring.NodeID(nil)
				if test.dead {
					dead.dead.Store(true)
					crew, lost = []*testNode{a, b, d}, []ring.NodeID{dead.id}
					live = crew
				}
				l := start(t, a.Layout(), lost, crew...)
				if test.accepted {
					l = step(t, l.AcceptLoss)
				}
				before := a.store
				a.lose(t)
				adopt(t, l, live...)
				stop := run(t, live...)
				defer func() { stop() }()
				if test.waits {
					time.Sleep(time.Minute)
					got := d.TransferStatus()
					require.Zero(t, d.Synced())
					require.NotZero(t, got.Left)
					require.Contains(t, got.Error, "n1 has lost data")
					stop()
					a.store, a.config.Store = before, before // its disk is back
					a.reopen(t)
					stop = run(t, live...)
				}
				synced(t, 60, live...)
				l = step(t, l.AdvancePhase)
				adopt(t, l, live...)
				acked.Store(l.Version())
				synced(t, 60, live...)
				if test.waits || test.replicas > 1 {
					holdsAll(t, 200, d)
				}
			})
		})
	}
}

// A source loses its data after the transfer, and another is declared lost. The pending owner has
// what both had, and every later write is on a third owner, so the change continues.
func TestSourceLosesDataAfterTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, acked := newCluster(t, 16, 4, 3, nil)
		a, b, dead, d := nodes[0], nodes[1], nodes[2], nodes[3]
		for i := range 100 {
			// two of three owners: acknowledged
			writeTo(t, nodes, testKey(i), "v", func(owner int) bool { return owner != i%3 })
		}
		dead.dead.Store(true)
		l := start(t, a.Layout(), []ring.NodeID{dead.id}, a, b, d)
		adopt(t, l, a, b, d)
		stop := run(t, a, b, d)
		synced(t, 60, a, b, d)
		stop()
		a.lose(t)
		d.reopen(t)
		l = step(t, l.AdvancePhase)
		adopt(t, l, a, b, d)
		acked.Store(l.Version())
		stop = run(t, a, b, d)
		defer func() { stop() }()
		synced(t, 60, a, b, d)
		holdsAll(t, 100, d)
	})
}

// Two of five sources lose their data while a third is declared lost. The transfer continues if
// either gets its data back.
func TestTransferResumesWhenDataIsRestored(t *testing.T) {
	t.Parallel()
	effort.Require(t, effort.Full)
	for back := range uint64(2) {
		synctest.Test(t, func(t *testing.T) {
			nodes, _ := newCluster(t, 16, 6, 5, func(c *Config) {
				c.Buckets = fakeBuckets{used: []int{5}}
			})
			for _, s := range nodes {
				s.store.SetReplicas(5)
			}
			for i := range 200 {
				writeTo(t, nodes, testKey(i), "v", func(owner int) bool { return owner < 3 })
			}
			dead, d, live := nodes[2], nodes[5], slices.Delete(slices.Clone(nodes), 2, 3)
			dead.dead.Store(true)
			l := start(t, dead.Layout(), []ring.NodeID{dead.id}, live...)
			before := nodes[back].store
			nodes[0].lose(t)
			nodes[1].lose(t)
			adopt(t, l, live...)
			stop := run(t, live...)
			defer func() { stop() }()
			time.Sleep(time.Minute)
			require.Zero(t, d.Synced())
			require.Contains(t, d.TransferStatus().Error, "has lost data")
			stop()
			nodes[back].store, nodes[back].config.Store = before, before
			nodes[back].reopen(t)
			stop = run(t, live...)
			synced(t, 60, d)
			holdsAll(t, 200, d)
		})
	}
}

// Two of five sources report data loss at the same time, while a third is declared lost. Neither
// may be relied on for what the other has lost.
func TestTwoSourcesLoseDataAtOnce(t *testing.T) {
	nodes,
		_ := newCluster(t, 16, 6, 5, func(c *Config) { c.Buckets = fakeBuckets{used: []int{5}} })
	dead, d, live := nodes[2], nodes[5], slices.Delete(slices.Clone(nodes), 2, 3)
	l := start(t, dead.Layout(), []ring.NodeID{dead.id}, live...)
	nodes[0].lose(t)
	nodes[1].lose(t)
	adopt(t, l, live...)
	group := slices.IndexFunc(d.incomingMoves(l), func(m groupMove) bool { return m.group.N == 5 })
	told := func(by *testNode) string { // once the group is equal, but before other exchanges can see that
		x := &exchange{
			Repairer: d.Repairer, ctx: t.Context(), peer: by.id, role: rolePendingOwner, layout: l,
			groups: []groupProgress{{
				groupResult: groupResult{ReplicaGroup: d.incomingMoves(l)[group].group}, needsRecovery: true,
			}},
		}
		x.resumeWork()
		require.NoError(t, x.fetchGCTimestamps())
		return x.groups[0].Error
	}
	assert.Empty(t, told(nodes[0]))
	assert.Contains(t, told(nodes[1]), "n2 has lost data")
}

// A node has lost its data, and another owner is declared lost. That owner's data is given up only
// when the change completes. Until then the group does not serve, even after restarts or a canceled
// change, but does not block the change.
func TestNoRecoveryUntilLostOwnerIsRemoved(t *testing.T) {
	effort.Require(t, effort.Full)
	for _, cancelled := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			nodes, acked := newCluster(t, 16, 4, 3, nil)
			a, dead, b, d := nodes[0], nodes[1], nodes[2], nodes[3]
			for i := range 200 {
				if err := dead.store.Merge(testKey(i), a.write(testKey(i), "v")); err != nil {
					// two of three owners: acknowledged
					t.Fatal(err)
				}
			}
			a.lose(t)
			dead.dead.Store(true)
			serves := func(when string, want bool) {
				t.Helper()
				time.Sleep(15 * time.Second)
				for _, g := range a.store.RecoveringGroups() {
					if want && g.N > 1 {
						require.False(t, a.Layout().Owns(a.id, g.Partition, g.N), "%s: the owned group %v is recovering", when, g)
					}
				}
				for p := range 16 {
					if g := (ring.ReplicaGroup{Partition: p, N: 3}); !want &&
						!slices.Contains(a.store.RecoveringGroups(), g) {
						t.Fatalf("%s: group %v: got serving, want recovering until compared with an owner that may return",
							when, g)
					}
				}
			}
			l := step(t, start(t, a.Layout(), []ring.NodeID{dead.id}, a, b, d).AcceptLoss)
			adopt(t, l, a, b, d)
			stop := run(t, a, b, d)
			synced(t, 20, a, b, d)
			serves("filling", false)
			stop()
			a.reopen(t)
			stop = run(t, a, b, d)
			defer func() { stop() }()
			synced(t, 20, a, b, d)
			l = step(t, l.AdvancePhase)
			adopt(t, l, a, b, d)
			acked.Store(l.Version())
			synced(t, 20, a, b, d)
			serves("joint", false)
			if !cancelled {
				adopt(t, step(t, l.AdvancePhase), a, b, d)
				serves("over", true)
				return
			}
			l = step(t, l.CancelChange)
			adopt(t, l, a, b, d)
			serves("cancelled", false)
			stop()
			a.reopen(t)
			stop = run(t, a, b, d)
			serves("cancelled, and started again", false)
			adopt(t, l, dead)
			dead.dead.Store(false)
			serves("everybody is back", true)
			holdsAll(t, 200, a)
		})
	}
}

// The pending owner crashes at each message in turn, in both phases, and restarts from what is on
// its disk.
func TestTransferCrashesAtEveryMessage(t *testing.T) {
	effort.Require(t, effort.Full)
	for _, joint := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			nodes, acked := newCluster(t, 4, 4, 3, nil)
			d := nodes[3]
			for i := range 100 {
				writeTo(t, nodes, testKey(i), strings.Repeat("x", 100), func(owner int) bool {
					return owner != i%3
				})
			}
			l := start(t, nodes[0].Layout(), nil, nodes...)
			adopt(t, l, nodes...)
			if joint {
				stop := run(t, d)
				synced(t, 20, d)
				stop()
				l = step(t, l.AdvancePhase)
				adopt(t, l, nodes...)
				acked.Store(l.Version())
			}
			if serves := len(d.store.RecoveringGroups()) == 0; serves != joint {
				t.Fatalf("all groups serving: got %v, want %v (only in the joint phase)", serves, joint)
			}
			starts := 0
			for at := 1; d.Synced() < l.Version(); at++ {
				d.reopen(t)
				starts++
				ctx, die := context.WithCancel(t.Context())
				var n atomic.Int64
				nodes[0].network.mu.Lock()
				nodes[0].network.fault = func(from, _ ring.NodeID, _ []byte) (time.Duration, bool,
					error,
				) {
					if from == d.id && n.Add(1) == int64(at) {
						die()
						return 0, false, errors.New("dead")
					}
					return time.Millisecond, rand.IntN(4) == 0, nil
				}
				nodes[0].network.mu.Unlock()
				done := make(chan struct{})
				go func() {
					defer close(done)
					d.Run(ctx)
				}()
				for ctx.Err() == nil && d.Synced() < l.Version() {
					time.Sleep(10 * time.Millisecond)
				}
				die()
				<-done
			}
			t.Logf("joint %v: it died %d times", joint, starts-1)
			assert.GreaterOrEqual(t, starts, 5, "it died %d times only", starts-1)
			holdsAll(t, 100, d)
		})
	}
}

// Groups that were transferred before a restart are not transferred again.
func TestTransferResumesAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, _ := newCluster(t, 64, 4, 3, nil)
		d := nodes[3]
		for i := range 500 {
			writeTo(t, nodes, testKey(i), "v", all)
		}
		adopt(t, start(t, nodes[0].Layout(), nil, nodes...), nodes...)
		stop := run(t, d)
		synced(t, 20, d)
		stop()
		received := d.TransferStatus().Bytes
		d.reopen(t)
		nodes[0].network.forgetTraffic()
		stop = run(t, d)
		defer stop()
		synced(t, 5, d)
		assert.InEpsilon(t, received, d.TransferStatus().Resumed, 0.1, "the progress must not begin at zero again")
		if messages, _, kinds := nodes[0].network.traffic(); messages != 0 {
			t.Errorf("messages: got %d (%v), want 0", messages, kinds)
		}
	})
}

// If a change is canceled in the middle of a transfer, exactly the transferred data is evicted
// again.
func TestTransferIsCanceled(t *testing.T) {
	for _, messages := range []int64{0, 3, 20, 1000} {
		synctest.Test(t, func(t *testing.T) {
			nodes, _ := newCluster(t, 64, 4, 3, nil)
			d := nodes[3]
			const keys = 1000
			for i := range keys {
				writeTo(t, nodes, testKey(i), strings.Repeat("x", 100), all)
			}
			before := nodes[0].store.Dump()
			l := start(t, nodes[0].Layout(), nil, nodes...)
			adopt(t, l, nodes...)
			var n atomic.Int64
			now := make(chan struct{})
			nodes[0].network.fault = func(from, _ ring.NodeID, _ []byte) (time.Duration, bool,
				error,
			) {
				if from == d.id && n.Add(1) == messages {
					close(now)
				}
				return time.Millisecond, false, nil
			}
			stop := run(t, d)
			defer stop()
			select {
			case <-now:
			case <-time.After(5 * time.Second):
			}
			had := len(d.store.Dump())
			adopt(t, step(t, l.CancelChange), nodes...)
			retired(t, 20, d)
			t.Logf("it had %d objects", had)
			if got := len(d.store.Dump()); got != 0 {
				t.Errorf("objects left: got %d, want 0", got)
			}
			if got := d.store.RecoveringGroups(); len(got) != 0 {
				t.Errorf("recovering groups: got %v, want none", got)
			}
			after := nodes[0].store.Dump()
			assert.Len(t, after, len(before))
			got := d.TransferStatus()
			assert.Zero(t, got.Leftovers)
			assert.Empty(t, got.Error)
			assert.Zero(t, got.Groups)
		})
	}
}

// Clients keep writing to two of three old owners, and to the required new owners. When a new owner
// reports itself as synced, it has every acknowledged write, whichever replicas that write reached.
func TestTransferWhileClientsWrite(t *testing.T) {
	t.Parallel()
	for seed := range effort.Pick[uint64](1, 8) {
		synctest.Test(t, func(t *testing.T) {
			nodes, acked := newCluster(t, 16, 5, 4, nil)
			rng := rand.New(rand.NewPCG(seed, 3))
			nodes[0].network.fault = func(ring.NodeID, ring.NodeID, []byte) (time.Duration, bool,
				error,
			) {
				return time.Millisecond, false, nil
			}
			written := 0
			write := func(times int) {
				for range times {
					key, l := testKey(rng.IntN(400)), nodes[0].Layout()
					p := l.Partition(key.Token)
					// a quorum, and more now and then
					group := func(ids []ring.NodeID) (out []*testNode) {
						ids = slices.Clone(ids)
						rng.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
						for _, id := range ids[:min(len(ids), 2+rng.IntN(2))] {
							out = append(out, nodes[0].network.nodes[id])
						}
						return out
					}
					old := group(l.Owners(p, 3))
					written++
					object := old[0].write(key, fmt.Sprint("value ", written))
					for _, s := range slices.Concat(old[1:], group(l.OwnersAfterChange(p, 3))) {
						require.NoError(t, s.store.Merge(key, object))
					}
				}
			}
			write(600)
			// the first one leaves, the last one joins
			l := start(t, nodes[0].Layout(), nil, nodes[1:]...)
			adopt(t, l, nodes...)
			stop := run(t, nodes...)
			defer stop()
			for range 10 {
				write(20)
				time.Sleep(20 * time.Millisecond)
			}
			synced(t, 30, nodes...)
			write(100)
			l = step(t, l.AdvancePhase)
			adopt(t, l, nodes...)
			acked.Store(l.Version())
			for range 10 {
				write(20)
				time.Sleep(20 * time.Millisecond)
			}
			synced(t, 30, nodes...)
			l = step(t, l.AdvancePhase)
			adopt(t, l, nodes...)
			for i := range 400 { // any two new owners have all that any node has
				p := l.Partition(testKey(i).Token)
				var held []string
				for _, s := range nodes {
					if o := s.store.Dump()[testKey(i)]; o != "" {
						held = append(held, o)
					}
				}
				owners := l.Owners(p, 3)
				for _, pair := range [][2]int{{0, 1}, {0, 2}, {1, 2}} {
					var read vclock.Object
					for _, at := range pair {
						if o := nodes[0].network.nodes[owners[at]].store.Dump()[testKey(i)]; o != "" {
							read = vclock.MergeObjects(read, decoded(t, []byte(o)))
						}
					}
					for _, want := range held {
						if !read.Clock.Covers(decoded(t, []byte(want)).Clock) {
							t.Fatalf("seed %d: owners %v of key %d lack what another node has", seed, pair, i)
						}
					}
				}
			}
			retired(t, 30, nodes...)
			checkOnlyOwnedKeys(t, l, nodes)
		})
	}
}

// Before it serves, a new owner adopts the highest closed and collected timestamps of all old
// owners.
func TestTransferCarriesTimestamps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, _ := newCluster(t, 16, 4, 3, nil)
		d := nodes[3]
		for i := range 100 {
			writeTo(t, nodes, testKey(i), "v", all)
		}
		l := start(t, nodes[0].Layout(), nil, nodes...)
		// of which one has been collected, the other one only closed
		var group, bare ring.ReplicaGroup
		for _, g := range groupsOf(d.incomingMoves(l)) {
			if g.N == 3 && group.N == 0 {
				group = g
			} else if g.N == 3 {
				bare = g
			}
		}
		nodes[0].store.GroupTimestamps[group] = storage.Timestamps{Closed: 70, Stable: 70, Collected: 60}
		nodes[1].store.GroupTimestamps[group] = storage.Timestamps{Closed: 90, Stable: 70, Collected: 50}
		nodes[2].store.GroupTimestamps[group] = storage.Timestamps{Closed: 70, Stable: 70, Collected: 70}
		nodes[1].store.GroupTimestamps[bare] = storage.Timestamps{Closed: 40}
		// it owned it once
		d.store.GroupTimestamps[group] = storage.Timestamps{Closed: 5, Stable: 5, Collected: 5}
		adopt(t, l, nodes...)
		stop := run(t, d)
		defer stop()
		synced(t, 20, d)
		if got, want := d.store.Timestamps(group),
			(storage.Timestamps{Closed: 90, Stable: 70}); got != want {
			t.Errorf("timestamps %+v, want %+v", got, want)
		}
		if got, want := d.store.Timestamps(bare), (storage.Timestamps{Closed: 40}); got != want {
			t.Errorf("timestamps %+v, want %+v", got, want)
		}
		if len(d.store.RecoveryReasons) > 0 {
			t.Errorf("recovery reasons: got %q, want none", d.store.RecoveryReasons)
		}
	})
}

// A node that gains nothing reports itself as synced immediately, unless it has lost data.
func TestSyncedWithoutGainedGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, acked := newCluster(t, 16, 5, 4, func(c *Config) { c.NoExchange = true })
		for i := range 200 {
			writeTo(t, nodes, testKey(i), "v", all)
		}
		l := start(t, nodes[0].Layout(), nil, nodes...)
		adopt(t, l, nodes...)
		c := slices.IndexFunc(nodes[0].store.Groups(), func(g ring.ReplicaGroup) bool {
			return l.Owns(nodes[1].id, g.Partition, 3) && slices.Contains(l.OwnersAfterChange(g.Partition, 3), nodes[1].id)
		})
		lost := nodes[0].store.Groups()[c]
		require.NoError(t, nodes[1].store.SetState([]ring.ReplicaGroup{lost}, storage.Recovering, "a test"))
		stop := run(t, nodes[:4]...)
		defer stop()
		time.Sleep(5 * time.Second)
		for i, s := range nodes[:4] {
			if got, want := s.Synced() == l.Version(), i != 1; got != want {
				t.Errorf("%s synced: %v, want %v", s.name(s.id), got, want)
			}
		}
		assert.Contains(t, nodes[1].TransferStatus().Error, "has lost data in 1 partition")
		require.NoError(t, nodes[1].store.SetState([]ring.ReplicaGroup{lost}, storage.Serving, ""))
		synced(t, 5, nodes[:4]...)
		l = step(t, l.AdvancePhase)
		adopt(t, l, nodes...)
		time.Sleep(5 * time.Second)
		for _, s := range nodes[:4] { // a node that gains nothing need not wait
			if got, want := s.Synced() == l.Version(), len(s.incomingMoves(l)) == 0; got != want {
				t.Errorf("%s synced: %v, want %v", s.name(s.id), got, want)
			}
		}
		acked.Store(l.Version())
		synced(t, 5, nodes[:4]...)
	})
}

// The rate limit holds in every second, and a new limit takes effect within a second.
func TestTransferLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, _ := newCluster(t, 16, 4, 3, nil)
		d := nodes[3]
		const keys = 2000
		for i := range keys {
			writeTo(t, nodes, testKey(i), strings.Repeat("x", 1000), all)
		}
		adopt(t, start(t, nodes[0].Layout(), nil, nodes...), nodes...)
		d.SetTransferLimit(50_000)
		stop := run(t, d)
		defer stop()
		rate := func(seconds int) int64 {
			was := d.TransferStatus().Bytes
			time.Sleep(time.Duration(seconds) * time.Second)
			return (d.TransferStatus().Bytes - was) / int64(seconds)
		}
		near := func(got, want int64) {
			t.Helper()
			assert.GreaterOrEqual(t, got, want*8/10, "bytes per second")
			assert.LessOrEqual(t, got, want*12/10, "bytes per second")
		}
		time.Sleep(time.Second)
		near(rate(5), 50_000)
		assert.InDelta(t, 50_000, d.TransferStatus().Rate, 15_000, "reported bytes per second")
		d.SetTransferLimit(10_000)
		time.Sleep(time.Second)
		near(rate(10), 10_000)
		d.SetTransferLimit(200_000)
		time.Sleep(time.Second)
		near(rate(2), 200_000)
		assert.Zero(t, d.Synced(), "it is over too early")
		d.SetTransferLimit(0)
		time.Sleep(time.Second)
		if got := d.Synced(); got != d.Layout().Version() {
			t.Errorf("synced version without a limit: got %d, want %d; status %+v",
				got, d.Layout().Version(), d.TransferStatus())
		}
	})
}

// Covers each phase of a ring change, for a node that sees all of them or misses some.
func TestGroupsToSync(t *testing.T) {
	nodes := newNodes(t, 16, 5, nil)
	d := nodes[3]
	first := testLayout(t, 16, 3)
	filling := start(t, first, nil, nodes[:4]...)
	joint := step(t, filling.AdvancePhase)
	stable := step(t, joint.AdvancePhase)
	cancelled := step(t, filling.CancelChange)
	second := start(t, cancelled, nil, nodes[:4]...)
	other := start(t, stable, nil, nodes[0], nodes[1], nodes[2], d, nodes[4])
	instead := start(t, filling, nil, nodes[0], nodes[1], d, nodes[4])
	count := func(
		l *ring.Layout, is func(l *ring.Layout, g ring.ReplicaGroup, id ring.NodeID) bool,
		id ring.NodeID,
	) (n int) {
		for p := range 16 {
			for r := 1; r <= ring.MaxReplicas; r++ {
				if is(l, ring.ReplicaGroup{Partition: p, N: r}, id) {
					n++
				}
			}
		}
		return n
	}
	own, holding, gain := isOwner, isOwnerOrPending, isGainingGroup
	anew := func(l *ring.Layout, g ring.ReplicaGroup, id ring.NodeID) bool {
		return isGainingGroup(l, g, id) && !isGainingGroup(filling, g, id)
	}
	n := count(instead, anew, d.id)
	require.NotZero(t, n, "replica groups gained only by the second change")
	require.NotEqual(t, count(instead, gain, d.id), n, "replica groups gained only by the second change")
	for _, test := range []struct {
		name      string
		old, next *ring.Layout
		node      *testNode
		want      int
	}{
		{"the first ring", nil, first, nodes[0], 0},
		{"it joins", first, filling, d, count(filling, gain, d.id)},
		{"it joins and knew no ring", nil, filling, d, count(filling, gain, d.id)},
		{"it stays", first, filling, nodes[0], count(filling, gain, nodes[0].id)},
		{"the change goes on", filling, joint, d, 0},
		{"it missed that one", first, joint, d, count(joint, gain, d.id)},
		{"it is over", joint, stable, d, 0},
		{"it missed the end", filling, stable, d, count(stable, own, d.id)},
		{"it missed everything", first, stable, nodes[0], count(stable, own, nodes[0].id)},
		{"it knew nothing", nil, stable, d, count(stable, own, d.id)},
		{"cancelled", filling, cancelled, d, 0},
		{"cancelled, for a member", filling, cancelled, nodes[1], 0},
		{"begun again", cancelled, second, d, count(second, gain, d.id)},
		{"begun again, and it missed that it was cancelled", filling, second, d, count(second, gain, d.id)},
		{"another change takes its place", filling, instead, d, count(instead, anew, d.id)},
		{"the next change", stable, other, d, count(other, gain, d.id)},
		{"the next change, and it missed the end of this one", filling, other, d, count(other, holding, d.id)},
		{"the next change, and it saw the joint version", joint, other, d, count(other, gain, d.id)},
	} {
		got := GroupsToSync(test.old, test.next, test.node.id)
		assert.Len(t, got, test.want, test.name)
		assert.True(t, slices.IsSortedFunc(got, ring.ReplicaGroup.Compare), "%s: not sorted: %v", test.name, got)
	}
}

// Data that is still needed from a peer is reported in partitions, regardless of the buckets'
// replica counts.
func TestStopRisksCountPartitions(t *testing.T) {
	nodes, _ := newCluster(t, 64, 4, 3, nil)
	d := nodes[3]
	l := start(t, nodes[0].Layout(), nil, nodes...)
	adopt(t, l, nodes...)
	gains := 0
	for p := range l.Partitions() {
		gains += len(l.NewOwners(p, 3))
	}
	want := fmt.Sprintf("n4 is receiving %d partitions from n1", gains)
	got := d.StopRisks(nodes[0].id)
	assert.NotEqual(t, 64, gains)
	assert.Equal(t, []string{want}, got)
	var filled []ring.ReplicaGroup
	for _, g := range d.store.RecoveringGroups() {
		if g.N <= 3 {
			filled = append(filled, g)
		}
	}
	require.NoError(t, d.store.SetState(filled, storage.Serving, ""))
	assert.Equal(t, []string{"n4 is receiving 64 partitions of buckets with n=4 from n1"}, d.StopRisks(nodes[0].id))
}

// Once a layout is being prepared, nothing is evicted based on the previous one.
func TestPrepareStopsEviction(t *testing.T) {
	nodes, _ := newCluster(t, 16, 4, 3, nil)
	d, l := nodes[3], nodes[0].Layout()
	done := 0
	do := func() error { done++; return nil }
	err := d.evictIfLayoutUnchanged(l, do)
	require.NoError(t, err)
	require.Equal(t, 1, done)
	next := start(t, l, nil, nodes...)
	require.NoError(t, d.PrepareLayout(l, next))
	err = d.evictIfLayoutUnchanged(l, do)
	assert.True(t, message.IsRingMismatch(err), "got %v, want a ring mismatch", err)
	assert.Equal(t, 1, done, "evicted although another ring is prepared")
	var logged strings.Builder
	d.Repairer.config.Logger = slog.New(slog.NewTextHandler(&logged, nil))
	d.evictLeftovers(t.Context(), l)
	if logged.Len() > 0 {
		t.Errorf("log during a ring change: got %q, want empty", &logged)
	}
	d.layout.Store(next)
	assert.Error(t, d.evictIfLayoutUnchanged(l, do))
	assert.Equal(t, 1, done, "evicted although another ring is in force")
}

// A majority of five owners has each key. When the ring shrinks to three, two of them remain without it.
func TestOwnersOfAShrinkingGroupCatchUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, acked := newCluster(t, 16, 5, 5, func(c *Config) {
			c.NoExchange = true
			buckets := c.Buckets.(fakeBuckets)
			buckets.used = []int{3, 5}
			c.Buckets = buckets
		})
		for _, s := range nodes {
			s.store.Replicas = func(string) int { return 5 }
		}
		staying := nodes[:3]
		stop := run(t, staying...)
		defer stop()
		l := start(t, nodes[0].Layout(), nil, staying...)
		adopt(t, l, nodes...)
		synced(t, 20, staying...)

		const keys = 50
		for i := range keys {
			object := nodes[2].write(testKey(i), "v")
			for _, leaving := range nodes[3:] {
				require.NoError(t, leaving.store.Merge(testKey(i), object))
			}
		}
		l = step(t, l.AdvancePhase)
		adopt(t, l, nodes...)
		acked.Store(l.Version())
		synced(t, 20, staying...)
		holdsAll(t, keys, staying...)
	})
}
