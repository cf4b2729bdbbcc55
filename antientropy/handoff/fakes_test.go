package handoff

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/test/fakestore"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

var key = ring.NewKey("b", "k")

const testPartitions = 1 << 10

// testCluster is an in-memory cluster.
type testCluster struct {
	nodes  map[ring.NodeID]*testNode
	ids    []ring.NodeID
	actors vclock.Actor

	mu     sync.Mutex
	layout *ring.Layout
	meddle func(p envelope) fault // nil = every message arrives
	sent   int                    // messages
}

// envelope is a message in flight.
type envelope struct {
	to      ring.NodeID
	request []byte
}

// fault is a fault injected into one message.
type fault struct {
	lost, answerLost, twice bool
	takes                   time.Duration
}

// testNode is one node: it is its own transport and Membership.
type testNode struct {
	*testCluster
	*Delivery
	id    ring.NodeID
	store *fakestore.Store
	down  bool
}

func newTestCluster(t testing.TB, n int, change func(*Config)) *testCluster {
	p := &testCluster{nodes: make(map[ring.NodeID]*testNode)}
	var members []ring.Member
	for i := range n {
		id := ring.NodeID(fmt.Sprintf("%032x", i+1))
		p.ids = append(p.ids, id)
		members = append(members, ring.Member{ID: id, Name: fmt.Sprintf("n%d", i+1), Weight: 1})
	}
	layout, err := ring.NewLayout("party", testPartitions, members)
	require.NoError(t, err)
	p.layout = layout
	for _, id := range p.ids {
		g := &testNode{testCluster: p, id: id, store: fakestore.New(testPartitions, p.actor())}
		config := Config{
			Store: g.store, RPC: rpc.NewMux(id, g), Membership: g, Sync: g.syncStore, OnAlreadyCollected: func() {},
			Buckets:  replicaCountFunc(func(bucket string) int { return g.store.Replicas(bucket) }),
			NodeName: func(id ring.NodeID) string { return "n" + string(id[31:]) },
			Throttle: pacing.Throttle{Pressure: func() float64 { return 1 }},
			Logger:   slog.New(slog.DiscardHandler),
			Reserve:  func(context.Context, int) (func(), error) { return func() {}, nil },
		}
		if change != nil {
			change(&config)
		}
		g.Delivery = New(config)
		p.nodes[id] = g
	}
	return p
}

func (p *testCluster) actor() vclock.Actor {
	p.actors++
	return p.actors
}

func (g *testNode) syncStore(context.Context) (err error) {
	g.store.Sync(func(result error) { err = result })
	return err
}

func (g *testNode) Self() ring.NodeID { return g.id }

func (g *testNode) Layout() *ring.Layout {
	g.testCluster.mu.Lock()
	defer g.testCluster.mu.Unlock()
	return g.layout
}

func (g *testNode) Alive(id ring.NodeID) bool {
	g.testCluster.mu.Lock()
	defer g.testCluster.mu.Unlock()
	to := g.nodes[id]
	return to != nil && !to.down
}

func (p *testCluster) setDown(id ring.NodeID, down bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nodes[id].down = down
}

var errUnreachable = errors.New("connection refused")

func (g *testNode) Call(ctx context.Context, to ring.NodeID, layout uint64, _ peer.Op, request []byte) ([]byte, error) {
	g.testCluster.mu.Lock()
	g.sent++
	target, meddle := g.nodes[to], g.meddle
	g.testCluster.mu.Unlock()
	var m fault
	if meddle != nil {
		m = meddle(envelope{to, request})
	}
	if m.lost || !g.Alive(to) || !g.Alive(g.id) || ctx.Err() != nil {
		return nil, errUnreachable
	}
	handle := func() ([]byte, error) {
		return target.config.RPC.Serve(ctx, g.id, layout, slices.Clone(request))
	}
	if m.twice {
		_, _ = handle()
	}
	if err := pacing.Sleep(ctx, m.takes); err != nil {
		return nil, err
	}
	answer, err := handle()
	if m.answerLost {
		return nil, context.DeadlineExceeded
	}
	return answer, err
}

// owners of a key, in order.
func (p *testCluster) owners(k ring.Key) (out []*testNode) {
	replicas := p.nodes[p.ids[0]].store.Replicas(k.Bucket)
	for _, id := range p.layout.Owners(p.layout.Partition(k.Token), replicas) {
		out = append(out, p.nodes[id])
	}
	return out
}

// others are the members that do not own a key.
func (p *testCluster) others(k ring.Key) (out []*testNode) {
	owners := p.owners(k)
	for _, id := range p.ids {
		if !slices.Contains(owners, p.nodes[id]) {
			out = append(out, p.nodes[id])
		}
	}
	return out
}

// deliver runs the passes that are due, once.
func (g *testNode) deliver(ctx context.Context) {
	for _, start := range g.ClaimDuePasses() {
		start(ctx)
	}
}

func name(g *testNode) string { return "n" + string(g.id[31:]) }

// replicaCountFunc implements Buckets with a function that returns the replica count of a bucket.
type replicaCountFunc func(id string) int

func (f replicaCountFunc) ReplicaCount(id string) int { return f(id) }
