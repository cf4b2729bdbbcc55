package antientropy

import (
	"context"
	"errors"
	"fmt"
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

const testPartitions = 1 << 10 // few leaves in each

// modelCluster is a few nodes that talk to each other in memory.
type modelCluster struct {
	t      testing.TB
	layout *ring.Layout
	nodes  map[ring.NodeID]*modelNode
	ids    []ring.NodeID
	actors vclock.Actor

	mu        sync.Mutex
	interfere func(m envelope) interference // nil = every message arrives
	asked     map[rpc.ID]int                // messages by kind
	held      []func()                      // delayed messages, until they are released
}

type envelope struct {
	from, to ring.NodeID
	kind     rpc.ID
	request  []byte
}

// interference is a fault injected into one message.
type interference struct {
	lost, answerLost, twice, held bool
	takes                         time.Duration
}

// modelNode is one node: it is its own transport and Membership.
type modelNode struct {
	*modelCluster
	id    ring.NodeID
	store *fakestore.Store
	*Repairer
	down bool
	skew time.Duration
}

var errUnreachable = errors.New("connection refused")

func newModelCluster(t testing.TB, n int, change func(*Config)) *modelCluster {
	p := &modelCluster{t: t, nodes: make(map[ring.NodeID]*modelNode), asked: make(map[rpc.ID]int)}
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
		g := &modelNode{modelCluster: p, id: id}
		g.store = fakestore.New(testPartitions, p.actor())
		g.store.Now = g.now
		p.nodes[id] = g
		g.start(change)
	}
	return p
}

func (p *modelCluster) actor() vclock.Actor {
	p.actors++
	return p.actors
}

func (g *modelNode) now() time.Time { return time.Now().Add(g.skew) }

// start creates a new Repairer, as a process start does.
func (g *modelNode) start(change func(*Config)) {
	config := Config{
		Store: g.store, RPC: rpc.NewMux(g.id, g), Membership: g, Now: g.now, NoExchange: true, NoScrub: true,
		NodeName: func(id ring.NodeID) string { return "n" + string(id[31:]) },
	}
	config.rest()
	config.Buckets = modelBuckets{Buckets: config.Buckets, node: g}
	if change != nil {
		change(&config)
	}
	r := New(config)
	g.modelCluster.mu.Lock()
	g.Repairer = r
	g.modelCluster.mu.Unlock()
}

func (g *modelNode) Self() ring.NodeID { return g.id }

func (g *modelNode) Layout() *ring.Layout {
	g.modelCluster.mu.Lock()
	defer g.modelCluster.mu.Unlock()
	return g.layout
}

func (g *modelNode) Alive(id ring.NodeID) bool {
	g.modelCluster.mu.Lock()
	defer g.modelCluster.mu.Unlock()
	to := g.nodes[id]
	return to != nil && !to.down
}

func (p *modelCluster) setDown(id ring.NodeID, down bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nodes[id].down = down
}

func (g *modelNode) Call(ctx context.Context, to ring.NodeID, layout uint64, _ peer.Op, request []byte) ([]byte, error) {
	g.modelCluster.mu.Lock()
	kind := rpc.IDOf(request)
	g.asked[kind]++
	target := g.nodes[to]
	var m interference
	if meddle := g.interfere; meddle != nil {
		g.modelCluster.mu.Unlock()
		m = meddle(envelope{g.id, to, kind, request})
		g.modelCluster.mu.Lock()
	}
	dead := target == nil || target.down || g.down
	g.modelCluster.mu.Unlock()
	if dead || ctx.Err() != nil {
		return nil, errUnreachable
	}
	handle := func(ctx context.Context) ([]byte, error) {
		g.modelCluster.mu.Lock()
		r := target.Repairer // it may have restarted in the meantime
		g.modelCluster.mu.Unlock()
		return r.config.RPC.Serve(ctx, g.id, layout, slices.Clone(request))
	}
	if m.held {
		g.modelCluster.mu.Lock()
		g.held = append(g.held, func() { _, _ = handle(context.Background()) })
		g.modelCluster.mu.Unlock()
		return nil, context.DeadlineExceeded
	}
	if m.lost {
		return nil, errUnreachable
	}
	if m.twice {
		_, _ = handle(ctx)
	}
	if err := pacing.Sleep(ctx, m.takes); err != nil {
		return nil, err
	}
	answer, err := handle(ctx)
	if m.answerLost {
		return nil, context.DeadlineExceeded
	}
	return answer, err
}

// deliverHeld delivers the messages that were held.
func (p *modelCluster) deliverHeld() {
	p.mu.Lock()
	held := p.held
	p.held = nil
	p.mu.Unlock()
	for _, f := range held {
		f()
	}
}

// owners returns the owners of a key, starting with the coordinator of its rounds.
func (p *modelCluster) owners(k ring.Key) []*modelNode {
	var out []*modelNode
	n := p.nodes[p.ids[0]].store.Replicas(k.Bucket)
	for _, id := range p.layout.Owners(p.layout.Partition(k.Token), n) {
		out = append(out, p.nodes[id])
	}
	return out
}

// others are the members that do not own a key.
func (p *modelCluster) others(k ring.Key) []*modelNode {
	var out []*modelNode
	owners := p.owners(k)
	for _, id := range p.ids {
		if !slices.Contains(owners, p.nodes[id]) {
			out = append(out, p.nodes[id])
		}
	}
	return out
}

// spread merges an object into the given nodes.
func spread(t testing.TB, k ring.Key, o vclock.Object, to ...*modelNode) {
	t.Helper()
	for _, g := range to {
		if err := g.store.Merge(k, vclock.AppendObject(nil, o)); err != nil {
			t.Fatalf("merge on %s: %v", g.id, err)
		}
	}
}

// keep stores an owner's latest write as a hint on a fallback replica.
func (g *modelNode) keep(target *modelNode, k ring.Key, value string) {
	scratch := fakestore.New(testPartitions, g.actor())
	scratch.Now = g.now
	g.store.Hint(target.id, k, vclock.AppendObject(nil, scratch.Write(k, value)))
}

// left returns the number of hints on a node.
func (g *modelNode) left() int64 {
	n := int64(0)
	stats, _ := g.store.HintStats()
	for _, s := range stats {
		n += s.Count
	}
	return n
}

// deliver runs the due hint delivery passes once.
func (g *modelNode) deliver(ctx context.Context) {
	for _, start := range g.hints.ClaimDuePasses() {
		start(ctx)
	}
}

// round runs a garbage collection round on all nodes, and removes what was collected.
func (g *modelNode) round(ctx context.Context) {
	g.gc.RunRounds(ctx)
	for _, id := range g.ids {
		if n := g.nodes[id]; !n.down {
			n.gc.DropCollected(ctx)
		}
	}
}

// modelBuckets gives every bucket the replica count of a node's store.
type modelBuckets struct {
	Buckets
	node *modelNode
}

func (b modelBuckets) ReplicaCount(id string) int { return b.node.store.Replicas(id) }
