package antientropy

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/fakestore"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/internal/test/rpctest"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

func TestMain(m *testing.M) {
	effort.RapidChecks(10, 100)
	// goleveldb's pool drainer outlives Close by a second.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/syndtr/goleveldb/leveldb.(*DB).mpoolDrain"))
}

// Differences are repaired automatically within one interval. After that, only roots are compared,
// at the configured rate.
func TestRunningNodesBecomeEqualAndStayQuiet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 256, 3, nil)
		everywhere(t, nodes, 2000)
		stop := run(t, nodes...)
		defer stop()
		time.Sleep(5 * time.Second)
		for i := range 300 {
			nodes[i%3].write(testKey(i), "changed")
		}
		// once around, and once more for what went through a third node
		time.Sleep(25 * time.Second)
		sameEverywhere(t, nodes...)
		nodes[0].network.forgetTraffic()
		time.Sleep(100 * time.Second)
		got, bytes, kinds := nodes[0].network.traffic()
		assert.Equal(t, got, kinds[rpc.RepairRoots], "only roots should be sent: %v", kinds)
		assert.GreaterOrEqual(t, got, 3*2*9, "messages in 100 s")
		assert.LessOrEqual(t, got, 3*2*11+6, "messages in 100 s")
		most := got * 4500
		assert.LessOrEqual(t, bytes, most, "bytes in 100 s")
	})
}

// A node that was down is synced as soon as the failure detector sees it alive, or it reconnects.
func TestNodeThatIsBackIsComparedAtOnce(t *testing.T) {
	for _, met := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			nodes := newNodes(t, 16, 3, func(c *Config) { c.Interval = time.Hour })
			everywhere(t, nodes, 100)
			stop := run(t, nodes[:2]...)
			defer stop()
			time.Sleep(10 * time.Second)
			if met {
				nodes[0].write(testKey(1), "changed") // invisible to the failure detector
			} else {
				nodes[2].dead.Store(true)
				time.Sleep(10 * time.Second)
				nodes[0].write(testKey(1), "changed")
				nodes[2].dead.Store(false)
			}
			if met {
				nodes[0].NodeConnected(nodes[1].id)
				nodes[0].NodeConnected(nodes[2].id)
			}
			time.Sleep(1500 * time.Millisecond)
			got, want := nodes[2].store.Dump()[testKey(1)], nodes[0].store.Dump()[testKey(1)]
			assert.Equal(t, want, got, "the node that is back has not got what it missed")
		})
	}
}

func TestNoExchangeMeansNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 16, 3, func(c *Config) { c.NoExchange = true })
		nodes[0].write(testKey(1), "changed")
		stop := run(t, nodes...)
		defer stop()
		nodes[0].NodeConnected(nodes[1].id)
		time.Sleep(time.Hour)
		if got, _, _ := nodes[0].network.traffic(); got != 0 {
			t.Errorf("messages: got %d, want 0", got)
		}
		err := nodes[0].Repair(t.Context(), -1, func(api.RepairProgress) {})
		require.NoError(t, err)
		sameEverywhere(t, nodes...)
	})
}

// A node initiates at most about four exchanges per second, regardless of the cluster size.
func TestManyNodesExchangeLessOften(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := testLayout(t, 1024, 15)
		net := &testNetwork{nodes: map[ring.NodeID]*testNode{}, kinds: map[rpc.ID]int{}}
		var nodes []*testNode
		for i := range 15 {
			s := &testNode{
				id: nodeID(i), network: net, store: fakestore.New(1024, vclock.Actor(i+1)),
			}
			s.layout.Store(l)
			s.config = Config{
				Store: s.store, Membership: s, Interval: 2 * time.Second, NoHints: true,
				NoGC: true, NoScrub: true,
			}
			s.config.rest()
			s.reopen(t)
			net.nodes[s.id] = s
			nodes = append(nodes, s)
		}
		nodes[0].write(testKey(1), "x")
		stop := run(t, nodes[0])
		defer stop()
		time.Sleep(10 * time.Second)
		net.forgetTraffic()
		time.Sleep(time.Minute)
		_, _, kinds := net.traffic()
		assert.GreaterOrEqual(t, kinds[rpc.RepairRoots], 180, "exchanges in a minute")
		assert.LessOrEqual(t, kinds[rpc.RepairRoots], 60*45/10, "exchanges in a minute")
	})
}

// contains reports whether merging what was there before into what is there now changes nothing.
func contains(t testing.TB, now, before string) bool {
	if before == "" || now == before {
		return true
	}
	if now == "" {
		return false
	}
	a, b := decoded(t, []byte(now)), decoded(t, []byte(before))
	return string(vclock.AppendObject(nil, vclock.MergeObjects(a, b))) == now
}

// With concurrent writes and a slow network, a group that an exchange reports as equal has, on both
// nodes, everything that either node held when the exchange began.
func TestEqualMeansBothHoldEverythingUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 64, 3, nil)
		everywhere(t, nodes[:2], 1000)
		nodes[0].network.fault = func(ring.NodeID, ring.NodeID, []byte) (time.Duration, bool,
			error,
		) {
			return 20 * time.Millisecond, false, nil
		}
		ctx, cancel := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		for w := range 4 {
			writers.Go(func() {
				r := rand.New(rand.NewPCG(uint64(w), 7))
				for i := 0; ctx.Err() == nil; i++ {
					k := testKey(r.IntN(1200))
					o := nodes[w%2].write(k, fmt.Sprint(w, i))
					time.Sleep(time.Duration(r.IntN(10)) * time.Millisecond)
					if r.IntN(3) > 0 {
						assert.NoError(t, nodes[1-w%2].store.Merge(k, o))
					}
				}
			})
		}
		equal, moved := 0, int64(0)
		for round := range 30 {
			from, to := nodes[round%2], nodes[1-round%2]
			x, y := from.store.Dump(), to.store.Dump()
			result := mustExchange(t, from, to)
			moved += result.Sent + result.Received
			good := map[ring.ReplicaGroup]bool{}
			for _, g := range result.Groups {
				good[g.ReplicaGroup] = g.Equal
				if g.Equal {
					equal++
				}
			}
			after := [2]map[ring.Key]string{from.store.Dump(), to.store.Dump()}
			for _, before := range [2]map[ring.Key]string{x, y} {
				for k, o := range before {
					if !good[from.store.Group(k)] {
						continue
					}
					for side := range after {
						if !contains(t, after[side][k], o) {
							t.Fatalf("round %d: %q is called equal, and side %d lacks what was there before", round, k.Name, side)
						}
					}
				}
			}
		}
		cancel()
		writers.Wait()
		assert.Equal(t, 30*64, equal, "equal replica groups")
		assert.NotZero(t, moved, "objects moved")
		mustExchange(t, nodes[0], nodes[1])
		sameEverywhere(t, nodes[:2]...)
	})
}

// Nodes converge although messages are lost, duplicated, delayed or rejected.
func TestExchangeOverABadNetwork(t *testing.T) {
	race.SkipSlow(t)
	for seed := range uint64(3) {
		synctest.Test(t, func(t *testing.T) {
			nodes := newNodes(t, 64, 3, nil)
			r := rand.New(rand.NewPCG(seed, 3))
			var mu sync.Mutex
			nodes[0].network.fault = func(ring.NodeID, ring.NodeID, []byte) (time.Duration, bool,
				error,
			) {
				mu.Lock()
				defer mu.Unlock()
				var err error
				if r.IntN(4) == 0 {
					err = errors.New("connection broke")
				}
				return time.Duration(r.IntN(3000)) * time.Millisecond, r.IntN(5) == 0, err
			}
			for i := range 1000 {
				nodes[r.IntN(3)].write(testKey(r.IntN(700)), fmt.Sprint(i))
			}
			stop := run(t, nodes...)
			defer stop()
			time.Sleep(3 * time.Minute)
			sameEverywhere(t, nodes...)
			moved := uint64(0)
			for _, s := range nodes {
				st := s.Status().Repair
				moved += st.ObjectsSent + st.ObjectsReceived
				if st.Exchanges == 0 {
					t.Errorf("%s has not exchanged", s.name(s.id))
				}
			}
			if moved == 0 {
				t.Error("nothing has moved")
			}
		})
	}
}

// Two nodes that initiate exchanges with each other at the same time do not deadlock.
func TestBothSidesExchangeAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 64, 3, nil)
		a, b := nodes[0], nodes[1]
		a.network.fault = func(ring.NodeID, ring.NodeID, []byte) (time.Duration, bool, error) {
			return 100 * time.Millisecond, false, nil
		}
		for i := range 1000 {
			nodes[i%2].write(testKey(i), "x")
			nodes[(i+1)%2].write(testKey(i), "y")
		}
		var both sync.WaitGroup
		for i := range 2 {
			both.Go(func() {
				if bad := unequal(mustExchange(t, nodes[i], nodes[1-i])); len(bad) > 0 {
					t.Errorf("unequal groups: got %v, want none", bad)
				}
			})
		}
		both.Wait()
		sameEverywhere(t, a, b)
		assert.LessOrEqual(t, a.network.messages, 40, "messages")
		a.network.forgetTraffic()
		if got := mustExchange(t, a, b); got.Different != 0 {
			t.Errorf("next exchange: got %+v, want no differences", got.RepairProgress)
		}
	})
}

// A second exchange with the same peer waits for the first, so that its result describes a time
// after the call. Canceling its context ends the wait.
func TestOneExchangeWithANodeAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 16, 3, nil)
		a, b := nodes[0], nodes[1]
		everywhere(t, nodes, 10)
		a.network.fault = func(ring.NodeID, ring.NodeID, []byte) (time.Duration, bool, error) {
			return 2 * time.Second, false, nil
		}
		start := time.Now()
		var all sync.WaitGroup
		var began [2]time.Duration
		for i := range 2 {
			all.Go(func() { began[i] = mustExchange(t, a, b).Began.Sub(start) })
		}
		all.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			synctest.Wait()
			_, err := a.exchangeWithPeer(ctx, b.id, roleOwner, nil, nil)
			assert.ErrorIs(t, err, context.DeadlineExceeded)
		})
		all.Go(func() { // another node does not wait
			if got := mustExchange(t, a, nodes[2]).Began.Sub(start); got != 0 {
				t.Errorf("the exchange with another node began after %v, want no delay", got)
			}
		})
		all.Wait()
		assert.Zero(t, min(began[0], began[1]), "start of the first exchange")
		assert.Equal(t, 2*time.Second, max(began[0], began[1]), "start of the second exchange")
	})
}

// Nodes with different ring versions do not exchange. A ring change aborts a running exchange, and
// the next one succeeds.
func TestExchangeUnderAChangingLayout(t *testing.T) {
	for _, side := range []int{0, 1} {
		nodes := newNodes(t, 64, 3, nil)
		a, b := nodes[0], nodes[1]
		for i := range 200 {
			a.write(testKey(i), "x")
		}
		next, err := a.layout.Load().WithMembers(a.layout.Load().Members())
		require.NoError(t, err)
		a.network.fault = func(_, _ ring.NodeID, request []byte) (time.Duration, bool, error) {
			if rpc.IDOf(request) == rpc.RepairLists {
				nodes[side].layout.Store(next)
			}
			return 0, false, nil
		}
		result, err := a.exchangeWithPeer(t.Context(), b.id, roleOwner, nil, nil)
		require.ErrorContains(t, err, "ring")
		for _, g := range result.Groups {
			if g.Equal {
				t.Errorf("group %v: got equal, want unequal", g)
			}
		}
		got := a.peerSyncs.get(result.Groups[0].ReplicaGroup, b.id)
		assert.Zero(t, got.seq)
		assert.NotEmpty(t, got.lastError)
		for _, s := range nodes {
			s.layout.Store(next)
		}
		if bad := unequal(mustExchange(t, a, b)); len(bad) > 0 {
			t.Fatalf("unequal groups: got %v, want none", bad)
		}
		sameEverywhere(t, a, b)
	}
}

// A request with another ring version is rejected with an error that the sender recognizes.
func TestHandleRefuses(t *testing.T) {
	cluster := newNodes(t, 64, 3, nil)
	a := cluster[0]
	good := rpctest.Request(rpc.RepairRoots, &rootsRequest{end: 64})
	next, err := a.layout.Load().WithMembers(a.layout.Load().Members())
	require.NoError(t, err)
	a.layout.Store(next)
	type fault interface {
		NotApplied() bool
		StaleLayout() uint64
		Outcome() string
	}
	for version, stale := range map[uint64]uint64{1: 2, 3: 0} {
		_, err := a.config.RPC.Serve(t.Context(), cluster[1].id, version, good)
		var f fault
		require.ErrorAs(t, err, &f, "version %d: %v", version, err)
		assert.True(t, f.NotApplied(), "version %d: %v", version, err)
		assert.Equal(t, stale, f.StaleLayout(), "version %d: %v", version, err)
		assert.Equal(t, "stale", f.Outcome(), "version %d: %v", version, err)
	}
	foreign := ring.ReplicaGroup{Partition: 64, N: 3}
	alone := ring.ReplicaGroup{Partition: 1, N: 1}
	nodes := func(g innerNode) []byte {
		return rpctest.Request(rpc.RepairNodes, &nodesRequest{[]innerNode{g}})
	}
	far := listItem{group: ring.ReplicaGroup{N: 3}, leaf: 4096}
	far.from, far.to = ring.LeafTokens(far.leaf)
	for name, b := range map[string][]byte{
		"empty":        {},
		"unknown kind": {99},
		"no partition": rpctest.Request(rpc.RepairRoots, &rootsRequest{groups: []groupRoot{{group: foreign}}}),
		"not shared":   rpctest.Request(rpc.RepairRoots, &rootsRequest{groups: []groupRoot{{group: alone}}}),
		"beyond":       rpctest.Request(rpc.RepairRoots, &rootsRequest{end: 65}),
		"no such level": nodes(innerNode{
			group: ring.ReplicaGroup{N: 3}, level: 2, children: make([]uint64, 64),
		}),
		"another fan": nodes(innerNode{
			group:    ring.ReplicaGroup{N: 3},
			children: make([]uint64, 8),
		}),
		"foreign leaf":   rpctest.Request(rpc.RepairLists, &listsRequest{items: []listItem{far}}),
		"unshared nodes": nodes(innerNode{group: alone}),
	} {
		if _, err := a.config.RPC.Serve(t.Context(), cluster[1].id, 2, b); !errors.Is(err, message.ErrMalformed) {
			t.Errorf("%s: got %v, want ErrMalformed", name, err)
		}
	}
	foreignKey, ownKey := 0, 0
	for a.Layout().Owns(a.id, a.Layout().Partition(testKey(foreignKey).Token), 1) {
		foreignKey++
	}
	for !a.Layout().Owns(a.id, a.Layout().Partition(testKey(ownKey).Token), 1) {
		ownKey++
	}
	object := a.write(ring.NewKey("x", "y"), "v")
	push := func(from ring.NodeID, m pushRequest) pushResponse {
		t.Helper()
		b, err := a.config.RPC.Serve(t.Context(), from, 2, rpctest.Request(rpc.RepairPush, &m))
		require.NoError(t, err)
		got, err := rpctest.Decode(b, newPushResponse(&m))
		require.NoError(t, err)
		return got
	}
	got := push(cluster[1].id, pushRequest{
		objects: []pushEntry{{n: 1, key: testKey(foreignKey), object: object}},
	})
	assert.Equal(t, pushFailed, got.objects[0], "an object of a replica group that this node does not own")
	assert.NotEmpty(t, got.firstError)

	// A non-member or non-owner may hand over its objects, and nothing else.
	own := ring.ReplicaGroup{Partition: a.Layout().Partition(testKey(ownKey).Token), N: 1}
	leaf := ring.Leaf(testKey(ownKey).Token)
	first, last := ring.LeafTokens(leaf)
	items := []listItem{{group: own, leaf: leaf, from: first, to: last}}
	for _, from := range []ring.NodeID{"stranger", cluster[1].id} {
		got := push(from, pushRequest{
			objects: []pushEntry{{n: 1, key: testKey(ownKey), object: object}},
			forget:  []pushEntry{{n: 1, key: testKey(ownKey), digest: ring.Digest(object)}},
		})
		assert.Equal(t, pushApplied, got.objects[0], "%s gives and has forgotten", from)
		assert.Equal(t, pushFailed, got.forget[0], "%s gives and has forgotten", from)
		for name, b := range map[string][]byte{
			"is given":   rpctest.Request(rpc.RepairLists, &listsRequest{budget: 1, items: items}),
			"timestamps": rpctest.Request(rpc.RepairTimestamps, &timestampsRequest{groups: []ring.ReplicaGroup{own}}),
			"foreign":    rpctest.Request(rpc.RepairRoots, &rootsRequest{groups: []groupRoot{{group: alone}}}),
		} {
			if _, err := a.config.RPC.Serve(t.Context(), from, 2, b); err == nil {
				t.Errorf("%s %s: answered", from, name)
			}
		}
		if from == "stranger" {
			_, err := a.config.RPC.Serve(t.Context(), from, 2, []byte{byte(rpc.GCClose)})
			assert.ErrorContains(t, err, "is not a member", "%s orders", from)
		}
		lacked := rpctest.Request(rpc.RepairLists, &listsRequest{items: items})
		_, err := a.config.RPC.Serve(t.Context(), from, 2, lacked)
		assert.NoError(t, err, "%s asks what is lacked", from)
	}
}

// timeToRepair writes to one of two nodes, and returns how long the other one lacks it.
func timeToRepair(a, b *testNode, key ring.Key) time.Duration {
	a.write(key, "changed")
	began := time.Now()
	for a.store.Dump()[key] != b.store.Dump()[key] {
		time.Sleep(time.Second)
	}
	return time.Since(began)
}

// One node is alive but does not respond, because its disk stalls. Exchanges between the others
// continue.
func TestStalledPeerDoesNotBlockOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 16, 5, nil)
		everywhere(t, nodes, 100)
		stuck := nodes[0].id
		nodes[0].network.fault = func(from, to ring.NodeID, _ []byte) (delay time.Duration, _ bool,
			_ error,
		) {
			if from == stuck || to == stuck {
				delay = time.Hour
			}
			return delay, false, nil
		}
		defer run(t, nodes...)()
		time.Sleep(time.Minute)
		l := nodes[0].Layout()
		for i := range 10 {
			owners := l.Owners(l.Partition(testKey(i).Token), 3)
			var well []*testNode
			for _, id := range owners {
				if id != stuck {
					well = append(well, nodes[0].network.nodes[id])
				}
			}
			d := timeToRepair(well[0], well[1], testKey(i))
			assert.LessOrEqual(t, d, 15*time.Second, "two healthy nodes stay different for %v", d)
		}
	})
}

// A node that has lost its disk fetches each object once. Exchanges between the other two continue.
func TestRecoveringNodeFetchesOnce(t *testing.T) {
	t.Parallel()
	effort.Require(t, effort.Full)
	synctest.Test(t, func(t *testing.T) {
		const keys = 2000
		nodes := newNodes(t, 16, 3, nil)
		value := strings.Repeat("x", 10_000)
		for i := range keys {
			require.NoError(t, nodes[1].store.Merge(testKey(i), nodes[0].write(testKey(i), value)))
		}
		for p := range 16 {
			nodes[2].store.Recovering[ring.ReplicaGroup{Partition: p, N: 3}] = true
		}
		nodes[0].network.fault = func(from, _ ring.NodeID, request []byte) (time.Duration, bool,
			error,
		) {
			took := time.Duration(len(request)) * time.Second / 1e5
			if rpc.IDOf(request) == rpc.RepairLists && from == nodes[2].id { // the answer has a megabyte
				took += 10 * time.Second
			}
			return took, false, nil
		}
		defer run(t, nodes...)()
		time.Sleep(time.Second)
		d := timeToRepair(nodes[0], nodes[1], ring.NewKey("b", "different"))
		assert.LessOrEqual(t, d, 15*time.Second, "the two healthy nodes stay different for %v", d)
		for len(nodes[2].store.Dump()) <= keys {
			time.Sleep(time.Second)
		}
		n := nodes[2].store.Merges.Load()
		assert.LessOrEqual(t, n, int64(keys*11/10), "%d objects were sent to a node that lacked %d", n, keys+1)
	})
}
