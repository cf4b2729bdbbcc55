package antientropy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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

// modelStore is an in-memory store that enforces the rules of garbage collection.
type modelStore struct {
	metaStore

	mu         sync.Mutex
	partitions int
	replicas   int
	now        func() time.Time
	actor      vclock.Actor

	data map[ring.Key][]byte
	// the durable state of the keys that changed since the last fsync
	durable    map[ring.Key][]byte
	floor      uint64
	timestamps map[ring.ReplicaGroup]storage.Timestamps
	lost       map[ring.ReplicaGroup]bool
	copied     bool   // Restored
	forgot     uint64 // previously collected groups may have lost writes

	hints     map[ring.NodeID]map[ring.Key]*modelHint
	divergent map[ring.NodeID][]int
	counting  bool // HintStats and CountHintsInPartition are not known yet
	versions  uint64

	broken map[ring.Key]error // Merge of these fails
	steps  []string           // what was set, in order
}

type modelHint struct {
	object  []byte // nil = own
	version uint64
	at      int64
}

func newModelStore(actor vclock.Actor, now func() time.Time) *modelStore {
	return &modelStore{
		partitions: testPartitions, replicas: 3, now: now, actor: actor,
		data: make(map[ring.Key][]byte), durable: make(map[ring.Key][]byte),
		timestamps: make(map[ring.ReplicaGroup]storage.Timestamps),
		lost:       make(map[ring.ReplicaGroup]bool),
		hints:      make(map[ring.NodeID]map[ring.Key]*modelHint),
		divergent:  make(map[ring.NodeID][]int),
		broken:     make(map[ring.Key]error),
	}
}

const testPartitions = 1 << 10 // few leaves in each

func (s *modelStore) group(k ring.Key) ring.ReplicaGroup {
	return ring.ReplicaGroup{
		Partition: int(k.Token / (1 << 63 / uint64(s.partitions) * 2)), N: s.replicas,
	}
}

// object decodes what is stored. The caller holds mu.
func (s *modelStore) object(k ring.Key) vclock.Object {
	if s.data[k] == nil {
		return vclock.Object{}
	}
	o, err := vclock.DecodeObject(s.data[k])
	if err != nil {
		panic(err)
	}
	return o
}

func (s *modelStore) put(k ring.Key, b []byte) {
	if _, dirty := s.durable[k]; !dirty {
		s.durable[k] = s.data[k]
	}
	s.data[k] = b
	if b == nil {
		delete(s.data, k)
	}
}

func (s *modelStore) Get(k ring.Key) ([]byte, uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b := s.data[k]; b != nil {
		return b, ring.Digest(b), nil
	}
	return nil, 0, nil
}

func (s *modelStore) Merge(k ring.Key, b []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.broken[k]; err != nil {
		return err
	}
	in, err := vclock.DecodeObject(b)
	if err != nil {
		return err
	}
	old, stable := s.object(k), s.timestamps[s.group(k)].Stable
	kept := slices.DeleteFunc(slices.Clone(in.Siblings), func(v vclock.Sibling) bool {
		return v.Time <= stable && !old.Clock.Contains(v.Dot)
	})
	if len(kept) == 0 && len(in.Siblings) > 0 {
		return purgedError{}
	}
	in.Siblings = kept
	if out := vclock.AppendObject(nil, vclock.MergeObjects(old, in)); !slices.Equal(out, s.data[k]) {
		s.put(k, out)
	}
	return nil
}

// write creates a version as a coordinator would. It replaces the stored versions, unless it is
// blind.
func (s *modelStore) write(k ring.Key, value string, blind bool) vclock.Object {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.object(k)
	for n := range s.floor {
		// whatever the key: another node may have written it again since it was dropped here
		o.Clock = o.Clock.With(vclock.Dot{Actor: s.actor, Counter: n + 1})
	}
	m := s.timestamps[s.group(k)]
	v := vclock.Sibling{
		Time:      max(uint64(s.now().UnixNano()), m.Closed+1, m.Stable+1, o.MaxTime()+1),
		Tombstone: value == "",
	}
	if value != "" {
		v.Value, v.ContentType = []byte(value), vclock.TypeText
	}
	var replaced vclock.Clock
	if !blind {
		replaced = o.Clock
	}
	o, _ = o.Put(s.actor, replaced, v)
	s.put(k, vclock.AppendObject(nil, o))
	return o
}

func (s *modelStore) Sync(done func(error)) {
	s.mu.Lock()
	clear(s.durable)
	s.mu.Unlock()
	done(nil)
}

// crash simulates a power loss, which discards everything that was not fsynced.
func (s *modelStore) crash(actor vclock.Actor) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for k, b := range s.durable {
		s.data[k] = b
		if b == nil {
			delete(s.data, k)
		}
	}
	clear(s.durable)
	s.actor, s.floor = actor, 0
	s.forget()
}

// forget makes Timestamps report that versions may have been lost. The caller holds mu.
func (s *modelStore) forget() {
	for _, m := range s.timestamps {
		s.forgot = max(s.forgot, m.Collected)
	}
	s.forgot++
}

// restore rolls the store back, and revokes the votes of the groups that are known to be affected.
func (s *modelStore) restore(old map[ring.Key][]byte, timestamps map[ring.ReplicaGroup]storage.Timestamps, actor vclock.Actor, known []ring.ReplicaGroup) {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.durable)
	s.forget()
	s.data, s.actor, s.floor = maps.Clone(old), actor, 0
	s.timestamps = maps.Clone(timestamps)
	if known != nil {
		s.timestamps, s.copied = make(map[ring.ReplicaGroup]storage.Timestamps), true
		for _, g := range known {
			s.lost[g] = true
		}
	}
}

func (s *modelStore) snapshot() (map[ring.Key][]byte, map[ring.ReplicaGroup]storage.Timestamps) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.data), maps.Clone(s.timestamps)
}

func (s *modelStore) Groups() []ring.ReplicaGroup {
	s.mu.Lock()
	defer s.mu.Unlock()
	seen := make(map[ring.ReplicaGroup]bool)
	for k := range s.data {
		seen[s.group(k)] = true
	}
	return slices.SortedFunc(maps.Keys(seen), ring.ReplicaGroup.Compare)
}

func modelHash(token, digest uint64) uint64 {
	return ring.Digest(fmt.Appendf(nil, "%016x%016x", token, digest))
}

func (s *modelStore) Root(g ring.ReplicaGroup) (root uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for k, b := range s.data {
		if s.group(k) == g {
			root ^= modelHash(k.Token, ring.Digest(b))
		}
	}
	return root
}

func (s *modelStore) Leaves(dst []uint64, g ring.ReplicaGroup) []uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := ring.Leaves / s.partitions
	leaves := make([]uint64, n)
	for k, b := range s.data {
		if s.group(k) == g {
			leaves[ring.Leaf(k.Token)%n] ^= modelHash(k.Token, ring.Digest(b))
		}
	}
	return append(dst, leaves...)
}

func (s *modelStore) ReadLeaf(g ring.ReplicaGroup, leaf int, yield func(ring.Key, []byte, uint64) bool) (bool, error) {
	s.mu.Lock()
	var keys []ring.Key
	objects := make(map[ring.Key][]byte)
	for k, b := range s.data {
		if s.group(k) == g && ring.Leaf(k.Token) == leaf {
			keys, objects[k] = append(keys, k), b
		}
	}
	s.mu.Unlock()
	slices.SortFunc(keys, byToken)
	for _, k := range keys {
		if !yield(k, objects[k], ring.Digest(objects[k])) {
			break
		}
	}
	return true, nil
}

func byToken(a, b ring.Key) int {
	return cmp.Or(cmp.Compare(a.Token, b.Token), cmp.Compare(a.Bucket, b.Bucket), cmp.Compare(a.Name, b.Name))
}

func (s *modelStore) ReadLeaves(g ring.ReplicaGroup, leaves []int, yield func(int, ring.Key, []byte, uint64) bool) ([]bool, error) {
	return readLeaves(s.ReadLeaf, g, leaves, yield)
}

func (s *modelStore) Scrub(int, func(int) error) (storage.ScrubResult, error) {
	return storage.ScrubResult{}, nil
}

func (s *modelStore) RecoveringGroups() []ring.ReplicaGroup {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.lost) == 0 {
		return nil
	}
	return slices.SortedFunc(maps.Keys(s.lost), ring.ReplicaGroup.Compare)
}

func (s *modelStore) TreeReady(ring.ReplicaGroup) bool { return true }

func (s *modelStore) IsRestoredOrLossAccepted() bool { return s.copied }

func (s *modelStore) IsLossAccepted() bool { return false }

func (s *modelStore) SetState(groups []ring.ReplicaGroup, to storage.GroupState, _ string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range groups {
		s.lost[g] = true
		switch to {
		case storage.Serving:
			delete(s.lost, g)
		case storage.Recovering:
			delete(s.timestamps, g)
		default:
			s.timestamps[g] = storage.Timestamps{Closed: s.timestamps[g].Closed}
		}
	}
	return nil
}

func (s *modelStore) EvictGroup(g ring.ReplicaGroup, limit int) (dropped int, more bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.lost[g] {
		return 0, false, errors.New("the replica group has its vote")
	}
	for k := range s.data {
		if s.group(k) != g {
			continue
		}
		if dropped == limit {
			return dropped, true, nil
		}
		s.drop(k)
		dropped++
	}
	return dropped, false, nil
}

func (s *modelStore) Timestamps(g ring.ReplicaGroup) storage.Timestamps {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.timestamps[g]
	m.Incomplete = m.Collected < s.forgot
	return m
}

// set durably raises one timestamp, which also makes all earlier writes durable.
func (s *modelStore) set(what string, groups []ring.ReplicaGroup, at uint64, raise func(*storage.Timestamps)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.steps = append(s.steps, what)
	clear(s.durable)
	for _, g := range groups {
		m := s.timestamps[g]
		raise(&m)
		if m.Stable > m.Closed || m.Collected > m.Stable {
			return fmt.Errorf("timestamps out of order: %+v", m)
		}
		s.timestamps[g] = m
	}
	return nil
}

func (s *modelStore) SetClosed(groups []ring.ReplicaGroup, at uint64) error {
	return s.set("closed", groups, at, func(m *storage.Timestamps) { m.Closed = max(m.Stable, at) })
}

func (s *modelStore) SetStable(groups []ring.ReplicaGroup, at uint64) error {
	return s.set("stable", groups, at, func(m *storage.Timestamps) { m.Stable = max(m.Stable, at) })
}

func (s *modelStore) SetCollected(groups []ring.ReplicaGroup, at uint64) error {
	return s.set("collected", groups, at, func(m *storage.Timestamps) {
		m.Collected = max(m.Collected, at)
	})
}

// collectable returns the timestamp from which an object may be collected. ok is false if it never
// may.
func collectable(o vclock.Object) (at uint64, ok bool) {
	for _, v := range o.Siblings {
		switch {
		case v.Tombstone:
			at = max(at, v.Time)
		case v.Expiry != 0:
			at = max(at, v.Expiry)
		default:
			return 0, false
		}
	}
	return at, true
}

// drop removes an object, but keeps this store's dot counters. The caller holds mu.
func (s *modelStore) drop(k ring.Key) {
	s.object(k).Clock.Dots(func(d vclock.Dot, _ bool) bool {
		if d.Actor == s.actor {
			s.floor = max(s.floor, d.Counter)
		}
		return true
	})
	s.put(k, nil)
}

func (s *modelStore) Collect(g ring.ReplicaGroup, limit int) (dropped int, more bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for k := range s.data {
		if at, ok := collectable(s.object(k)); s.group(k) == g && ok &&
			at <= s.timestamps[g].Collected {
			if dropped == limit {
				return dropped, true, nil
			}
			s.drop(k)
			dropped++
		}
	}
	return dropped, false, nil
}

func (s *modelStore) RemoveIfUnchanged(k ring.Key, digest uint64) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b := s.data[k]; b != nil {
		if ring.Digest(b) != digest {
			return false, nil
		}
		s.drop(k)
	}
	return true, nil
}

func (s *modelStore) MergeIfSafe(key ring.Key, object []byte) error { return s.Merge(key, object) }

func (s *modelStore) TombstoneStats() []storage.TombstoneStat {
	s.mu.Lock()
	defer s.mu.Unlock()
	stats := make(map[ring.ReplicaGroup]storage.TombstoneStat)
	for k := range s.data {
		at, ok := collectable(s.object(k))
		if !ok || at > uint64(s.now().UnixNano()) {
			continue
		}
		g := s.group(k)
		t, known := stats[g]
		if !known || at < t.Oldest {
			t.Oldest = at
		}
		stats[g] = storage.TombstoneStat{ReplicaGroup: g, Count: t.Count + 1, Oldest: t.Oldest}
	}
	return slices.SortedFunc(maps.Values(stats), func(a, b storage.TombstoneStat) int {
		return a.ReplicaGroup.Compare(b.ReplicaGroup)
	})
}

// Hint stores a hint, as a write does. With an object, it is a fallback replica's hint.
func (s *modelStore) Hint(target ring.NodeID, k ring.Key, object []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	of := s.hints[target]
	if of == nil {
		of = make(map[ring.Key]*modelHint)
		s.hints[target] = of
	}
	if h := of[k]; h != nil && h.object != nil && object != nil {
		a, errA := vclock.DecodeObject(h.object)
		b, errB := vclock.DecodeObject(object)
		if errA != nil || errB != nil {
			panic(errors.Join(errA, errB))
		}
		object = vclock.AppendObject(nil, vclock.MergeObjects(a, b))
	}
	s.versions++
	of[k] = &modelHint{object: object, version: s.versions, at: s.now().UnixNano()}
}

func (s *modelStore) ScanHints(target ring.NodeID, after *ring.Key, yield func(storage.Hint) bool) error {
	s.mu.Lock()
	keys := slices.SortedFunc(maps.Keys(s.hints[target]), byToken)
	s.mu.Unlock()
	from := 0
	if after != nil {
		from, _ = slices.BinarySearchFunc(keys, *after, byToken)
		for from < len(keys) && byToken(keys[from], *after) <= 0 {
			from++
		}
	}
	for _, k := range keys[from:] {
		s.mu.Lock()
		h := s.hints[target][k]
		var out storage.Hint
		if h != nil {
			out = storage.Hint{
				Key: k, Object: slices.Clone(h.object), Own: h.object == nil, Version: h.version,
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

func (s *modelStore) DropHint(target ring.NodeID, k ring.Key, version uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := s.hints[target][k]; h != nil && h.version == version {
		delete(s.hints[target], k)
	}
	return nil
}

func (s *modelStore) HintStats() ([]storage.HintStat, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	targets := make(map[ring.NodeID]bool)
	for id, of := range s.hints {
		targets[id] = targets[id] || len(of) > 0
	}
	for id, of := range s.divergent {
		targets[id] = targets[id] || len(of) > 0
	}
	var out []storage.HintStat
	for _, id := range slices.Sorted(maps.Keys(targets)) {
		if targets[id] {
			out = append(out, storage.HintStat{
				Target: id, Count: int64(len(s.hints[id])),
				Divergent: slices.Clone(s.divergent[id]),
			})
		}
	}
	return out, !s.counting
}

func (s *modelStore) CountHintsInPartition(partition int) (int64, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := int64(0)
	for _, of := range s.hints {
		for k, h := range of {
			if h.object != nil && s.group(k).Partition == partition {
				n++
			}
		}
	}
	return n, !s.counting
}

func (s *modelStore) ClearDivergent(target ring.NodeID, partition int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.divergent[target] = slices.DeleteFunc(s.divergent[target], func(p int) bool {
		return p == partition
	})
	return nil
}

// values returns what a read from only this node would return, oldest first.
func (s *modelStore) values(k ring.Key) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := []string{}
	for _, v := range s.object(k).Siblings {
		if !v.Tombstone && (v.Expiry == 0 || v.Expiry > uint64(s.now().UnixNano())) {
			out = append(out, string(v.Value))
		}
	}
	slices.Reverse(out)
	return out
}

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
	store *modelStore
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
		g.store = newModelStore(p.actor(), g.now)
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
	config.Replicas = func(string) int { return g.store.replicas }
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
	n := p.nodes[p.ids[0]].store.replicas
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
	scratch := newModelStore(g.actor(), g.now)
	g.store.Hint(target.id, k, vclock.AppendObject(nil, scratch.write(k, value, false)))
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
