package handoff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

var key = ring.NewKey("b", "k")

// memStore is an in-memory Store.
type memStore struct {
	mu       sync.Mutex
	replicas int
	actor    vclock.Actor
	data     map[ring.Key][]byte
	// the durable state of the keys that changed since the last fsync
	durable  map[ring.Key][]byte
	hints    map[ring.NodeID]map[ring.Key]*storedHint
	versions uint64
	broken   map[ring.Key]error // Merge of these fails
}

type storedHint struct {
	object  []byte // nil = own
	version uint64
}

func newMemStore(actor vclock.Actor) *memStore {
	return &memStore{
		replicas: 3, actor: actor, data: make(map[ring.Key][]byte),
		durable: make(map[ring.Key][]byte),
		hints:   make(map[ring.NodeID]map[ring.Key]*storedHint), broken: make(map[ring.Key]error),
	}
}

// object decodes what is stored. The caller holds mu.
func (s *memStore) object(k ring.Key) (o vclock.Object) {
	if s.data[k] != nil {
		var err error
		o, err = vclock.DecodeObject(s.data[k])
		if err != nil {
			panic(err)
		}
	}
	return o
}

func (s *memStore) put(k ring.Key, o vclock.Object) {
	if _, dirty := s.durable[k]; !dirty {
		s.durable[k] = s.data[k]
	}
	s.data[k] = vclock.AppendObject(nil, o)
}

func (s *memStore) Merge(k ring.Key, b []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.broken[k]; err != nil {
		return err
	}
	in, err := vclock.DecodeObject(b)
	if err != nil {
		return err
	}
	s.put(k, vclock.MergeObjects(s.object(k), in))
	return nil
}

// write replaces what is stored, as a client's write does.
func (s *memStore) write(k ring.Key, value string) vclock.Object {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.object(k)
	o, _ = o.Put(s.actor, o.Clock, vclock.Sibling{
		Time: max(uint64(time.Now().UnixNano()), o.MaxTime()+1), Value: []byte(value), ContentType: vclock.TypeText,
	})
	s.put(k, o)
	return o
}

// sync puts everything on disk.
func (s *memStore) sync(context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.durable)
	return nil
}

// crash simulates a power loss, which discards everything that was not fsynced.
func (s *memStore) crash(actor vclock.Actor) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for k, b := range s.durable {
		s.data[k] = b
		if b == nil {
			delete(s.data, k)
		}
	}
	clear(s.durable)
	s.actor = actor
}

// hint stores a hint, as a write does. With an object, it is a fallback replica's hint.
func (s *memStore) hint(target ring.NodeID, k ring.Key, object []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hints[target] == nil {
		s.hints[target] = make(map[ring.Key]*storedHint)
	}
	s.versions++
	s.hints[target][k] = &storedHint{object: object, version: s.versions}
}

func byToken(a, b ring.Key) int {
	return cmp.Or(cmp.Compare(a.Token, b.Token), cmp.Compare(a.Bucket, b.Bucket), cmp.Compare(a.Name, b.Name))
}

func (s *memStore) ScanHints(target ring.NodeID, after *ring.Key, yield func(storage.Hint) bool) error {
	s.mu.Lock()
	keys := slices.SortedFunc(maps.Keys(s.hints[target]), byToken)
	s.mu.Unlock()
	for _, k := range keys {
		if after != nil && byToken(k, *after) <= 0 {
			continue
		}
		s.mu.Lock()
		h := s.hints[target][k]
		var out storage.Hint
		if h != nil {
			out = storage.Hint{
				Key:     k,
				Object:  slices.Clone(h.object),
				Own:     h.object == nil,
				Version: h.version,
			}
			if out.Own {
				out.Object = slices.Clone(s.data[k])
			}
		}
		s.mu.Unlock()
		if h != nil && !yield(out) {
			break
		}
		clear(out.Object) // it was valid until then
	}
	return nil
}

func (s *memStore) DropHint(target ring.NodeID, k ring.Key, version uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := s.hints[target][k]; h != nil && h.version == version {
		delete(s.hints[target], k)
	}
	return nil
}

func (s *memStore) HintStats() (out []storage.HintStat, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(s.hints)) {
		if n := len(s.hints[id]); n > 0 {
			out = append(out, storage.HintStat{Target: id, Count: int64(n)})
		}
	}
	return out, true
}

// values returns what a read from only this node would return, oldest first.
func (s *memStore) values(k ring.Key) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := []string{}
	for _, v := range s.object(k).Siblings {
		out = append(out, string(v.Value))
	}
	slices.Reverse(out)
	return out
}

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
	store *memStore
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
	layout, err := ring.NewLayout("party", 1<<10, members)
	require.NoError(t, err)
	p.layout = layout
	for _, id := range p.ids {
		g := &testNode{testCluster: p, id: id, store: newMemStore(p.actor())}
		config := Config{
			Store: g.store, RPC: rpc.NewMux(id, g), Membership: g, Sync: g.store.sync, OnAlreadyCollected: func() {},
			Replicas: func(string) int { return g.store.replicas },
			NodeName: func(id ring.NodeID) string { return "n" + string(id[31:]) },
			Load:     &pacing.Load{Pressure: func() float64 { return 1 }},
			Logger:   slog.New(slog.DiscardHandler),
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
	replicas := p.nodes[p.ids[0]].store.replicas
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
