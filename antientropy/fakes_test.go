package antientropy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/test/fakestore"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// testNetwork is the network between the Repairers of a test.
type testNetwork struct {
	nodes map[ring.NodeID]*testNode

	mu       sync.Mutex
	messages int
	bytes    int
	kinds    map[rpc.ID]int
	// fault is called for each message before delivery. The sender receives its error. If twice is
	// true, the message is duplicated.
	fault func(from, to ring.NodeID, request []byte) (delay time.Duration, twice bool, err error)
}

// testNode is one node of a test.
type testNode struct {
	*Repairer
	id      ring.NodeID
	network *testNetwork
	store   *fakestore.Store
	layout  atomic.Pointer[ring.Layout]
	dead    atomic.Bool // seen as dead by the others, and unresponsive
	config  Config
}

func (s *testNode) Self() ring.NodeID    { return s.id }
func (s *testNode) Layout() *ring.Layout { return s.layout.Load() }
func (s *testNode) Alive(id ring.NodeID) bool {
	n := s.network.nodes[id]
	return n != nil && !n.dead.Load()
}
func (s *testNode) name(id ring.NodeID) string { return "n" + string(id[:1]) }

func (s *testNode) Call(ctx context.Context, to ring.NodeID, layout uint64, _ peer.Op, request []byte) ([]byte, error) {
	net, target := s.network, s.network.nodes[to]
	net.mu.Lock()
	net.messages++
	net.kinds[rpc.IDOf(request)]++
	net.bytes += len(request)
	fault := net.fault
	net.mu.Unlock()
	var delay time.Duration
	var twice bool
	if fault != nil {
		var err error
		delay, twice, err = fault(s.id, to, request)
		if err != nil {
			return nil, err
		}
	}
	if delay > 0 {
		if err := pacing.Sleep(ctx, delay); err != nil {
			return nil, err
		}
	}
	if target == nil || target.dead.Load() {
		return nil, errors.New("unreachable")
	}
	if twice {
		if _, err := target.config.RPC.Serve(ctx, s.id, layout, slices.Clone(request)); err != nil {
			return nil, err
		}
	}
	answer, err := target.config.RPC.Serve(ctx, s.id, layout, slices.Clone(request))
	if err != nil {
		return nil, err
	}
	net.mu.Lock()
	net.bytes += len(answer)
	net.mu.Unlock()
	return slices.Clone(answer), nil
}

// forgetTraffic resets the message counters.
func (n *testNetwork) forgetTraffic() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.messages, n.bytes, n.kinds = 0, 0, map[rpc.ID]int{}
}

// traffic returns the number of messages, in total and by kind, and the bytes in both directions.
func (n *testNetwork) traffic() (messages, bytes int, kinds map[rpc.ID]int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.messages, n.bytes, maps.Clone(n.kinds)
}

func nodeID(i int) ring.NodeID { return ring.NodeID(fmt.Sprintf("%x%031x", i+1, i+1)) }

// testLayout returns ring version 1 for the given number of nodes.
func testLayout(t testing.TB, partitions, nodes int) *ring.Layout {
	t.Helper()
	var members []ring.Member
	for i := range nodes {
		members = append(members, ring.Member{ID: nodeID(i), Name: fmt.Sprintf("n%x", i+1), Weight: 1})
	}
	l, err := ring.NewLayout("test", partitions, members)
	require.NoError(t, err)
	return l
}

// newNodes returns connected nodes, without starting them. With three nodes, each owns all keys.
func newNodes(t testing.TB, partitions, nodes int, adapt func(*Config)) []*testNode {
	t.Helper()
	net := &testNetwork{nodes: map[ring.NodeID]*testNode{}, kinds: map[rpc.ID]int{}}
	l := testLayout(t, partitions, nodes)
	var cluster []*testNode
	for i := range nodes {
		s := &testNode{
			id: nodeID(i), network: net, store: fakestore.New(partitions, vclock.Actor(i+1)),
		}
		s.layout.Store(l)
		s.config = Config{
			Store: s.store, Membership: s, NodeName: s.name,
			Rand:    rand.New(rand.NewPCG(uint64(i), 1)),
			NoHints: true, NoGC: true, NoScrub: true,
		}
		s.config.rest()
		if adapt != nil {
			adapt(&s.config)
		}
		s.reopen(t)
		net.nodes[s.id] = s
		cluster = append(cluster, s)
	}
	return cluster
}

// reopen creates a new Repairer, as a process restart does.
func (s *testNode) reopen(t testing.TB) {
	t.Helper()
	s.config.RPC = rpc.NewMux(s.id, s)
	s.Repairer = New(s.config)
}

// rest sets defaults for the fields that a test does not need.
func (c *Config) rest() {
	c.Buckets = fakeBuckets{used: []int{api.DefaultBucket.N}}
	c.AgreedReplicaCounts = func() []int { return nil }
	if c.NodeName == nil {
		c.NodeName = func(id ring.NodeID) string { return string(id) }
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Rand == nil {
		c.Rand = rand.New(rand.NewPCG(1, 1))
	}
	c.Logger, c.AllAcked = slog.New(slog.DiscardHandler), func(uint64) bool { return false }
	c.Throttle = pacing.Throttle{Pressure: func() float64 { return 1 }}
}

// run starts the Repairers, and returns a function that stops them.
func run(t testing.TB, nodes ...*testNode) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	for _, s := range nodes {
		wg.Go(func() { s.Run(ctx) })
	}
	return func() { cancel(); wg.Wait() }
}

// write writes one value on one node.
func (s *testNode) write(key ring.Key, value string) []byte {
	version := vclock.Sibling{ContentType: vclock.TypeText, Value: []byte(value)}
	return vclock.AppendObject(nil, s.store.WriteVersion(key, version))
}

// remove writes a tombstone.
func (s *testNode) remove(key ring.Key) []byte {
	return vclock.AppendObject(nil, s.store.WriteVersion(key, vclock.Sibling{Tombstone: true}))
}

func testKey(i int) ring.Key { return ring.NewKey("b", fmt.Sprintf("key-%d", i)) }

// everywhere writes the same version on all nodes.
func everywhere(t testing.TB, nodes []*testNode, keys int) {
	t.Helper()
	for i := range keys {
		o := nodes[0].write(testKey(i), fmt.Sprintf("value %d", i))
		for _, s := range nodes[1:] {
			require.NoError(t, s.store.Merge(testKey(i), o))
		}
	}
}

// exchanged is the result of an exchange, with the number of messages that it took.
type exchanged struct {
	exchangeResult
	Messages int
}

// mustExchange exchanges all shared groups, and fails the test on an error.
func mustExchange(t testing.TB, a, b *testNode) exchanged {
	t.Helper()
	before, _, _ := a.network.traffic()
	result, err := a.exchangeWithPeer(t.Context(), b.id, roleOwner, nil, nil)
	require.NoError(t, err)
	after, _, _ := a.network.traffic()
	return exchanged{result, after - before}
}

// unequal lists the groups that an exchange did not find or make equal.
func unequal(result exchanged) (out []groupResult) {
	for _, g := range result.Groups {
		if !g.Equal {
			out = append(out, g)
		}
	}
	return out
}

// sameEverywhere fails the test unless all nodes hold the same.
func sameEverywhere(t testing.TB, nodes ...*testNode) {
	t.Helper()
	want := nodes[0].store.Dump()
	for _, s := range nodes[1:] {
		got := s.store.Dump()
		for key := range want {
			if got[key] != want[key] {
				t.Fatalf("%q on %s: got %.100x (%d bytes), want %.100x (%d bytes) as on %s",
					key.Name, s.name(s.id), got[key], len(got[key]), want[key], len(want[key]), nodes[0].name(nodes[0].id))
			}
		}
		if len(got) != len(want) {
			t.Fatalf("%s holds %d objects, %s %d", s.name(s.id), len(got), nodes[0].name(nodes[0].id), len(want))
		}
	}
}

func decoded(t testing.TB, b []byte) vclock.Object {
	t.Helper()
	o, err := vclock.DecodeObject(b)
	require.NoError(t, err)
	return o
}

// fakeBuckets gives every bucket the default replica count.
type fakeBuckets struct {
	used []int // the replica counts with which keys may have been written
}

func (fakeBuckets) ReplicaCount(string) int { return api.DefaultReplicas }

func (b fakeBuckets) ReplicaCounts(*ring.Layout) (highest int, used []int) {
	return api.DefaultReplicas, b.used
}
