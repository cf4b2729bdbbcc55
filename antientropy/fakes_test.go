package antientropy

import (
	"cmp"
	"context"
	"encoding/binary"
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
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// errDamaged is the store's error for an unreadable object.
var errDamaged = errors.New("checksum is wrong")

// purgedError is the store's error for a garbage collected object.
type purgedError struct{}

func (purgedError) Error() string    { return "all of it was collected" }
func (purgedError) Collected() bool  { return true }
func (purgedError) NotApplied() bool { return true }

// treeStore is an in-memory Store with real Merkle trees. The fault injection fields are guarded by
// mu.
type treeStore struct {
	metaStore

	partitions int
	replicas   func(bucket string) int

	mu         sync.Mutex
	objects    map[ring.Key][]byte
	leaf       map[int]map[ring.Key]bool
	trees      map[ring.ReplicaGroup][]uint64
	timestamps map[ring.ReplicaGroup]storage.Timestamps
	unsynced   map[ring.ReplicaGroup]bool
	restored   bool
	synced     []ring.ReplicaGroup // ever marked, in order
	why        []string            // reasons for losing votes
	gained     []string            // reasons for gaining groups

	// faults
	damaged    map[ring.Key]bool // cannot be read
	unsound    map[int]bool      // leaves whose hash does not match their objects
	recomputed bool              // trees are being rebuilt
	mergeErr   error
	syncErr    error
	syncDelay  time.Duration
	onMerge    func(ring.Key)
	verify     func(partition int, pace func(int) error) (storage.ScrubResult, error)

	merges, reads, syncs, leafReads atomic.Int64
	// set by tests: something was merged since the last sync
	unsaved atomic.Bool
}

func newTreeStore(partitions int) *treeStore {
	return &treeStore{
		partitions: partitions, replicas: func(string) int { return 3 },
		objects: map[ring.Key][]byte{},
		leaf:    map[int]map[ring.Key]bool{}, trees: map[ring.ReplicaGroup][]uint64{},
		timestamps: map[ring.ReplicaGroup]storage.Timestamps{},
		unsynced:   map[ring.ReplicaGroup]bool{},
		damaged:    map[ring.Key]bool{},
		unsound:    map[int]bool{},
	}
}

func (s *treeStore) group(key ring.Key) ring.ReplicaGroup {
	leaf := ring.Leaf(key.Token)
	return ring.ReplicaGroup{
		Partition: leaf / (ring.Leaves / s.partitions),
		N:         s.replicas(key.Bucket),
	}
}

func leafHash(token, digest uint64) uint64 {
	var b [16]byte
	binary.BigEndian.PutUint64(b[:], token)
	binary.BigEndian.PutUint64(b[8:], digest)
	return ring.Digest(b[:])
}

// put stores an encoded object, or deletes it if nil, and updates the tree. The caller holds mu.
func (s *treeStore) put(key ring.Key, object []byte) {
	g := s.group(key)
	if s.trees[g] == nil {
		s.trees[g] = make([]uint64, ring.Leaves/s.partitions)
	}
	leaf := ring.Leaf(key.Token)
	at := &s.trees[g][leaf-g.Partition*(ring.Leaves/s.partitions)]
	if old := s.objects[key]; old != nil {
		*at ^= leafHash(key.Token, ring.Digest(old))
	}
	if object == nil {
		delete(s.objects, key)
		delete(s.leaf[leaf], key)
		return
	}
	*at ^= leafHash(key.Token, ring.Digest(object))
	s.objects[key] = object
	if s.leaf[leaf] == nil {
		s.leaf[leaf] = map[ring.Key]bool{}
	}
	s.leaf[leaf][key] = true
}

// TreeReady returns false while the trees are being rebuilt.
func (s *treeStore) TreeReady(ring.ReplicaGroup) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.recomputed
}

// loseObject removes an object without updating the tree.
func (s *treeStore) loseObject(key ring.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.objects, key)
	delete(s.leaf[ring.Leaf(key.Token)], key)
	s.unsound[ring.Leaf(key.Token)] = true
}

func (s *treeStore) Groups() []ring.ReplicaGroup {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []ring.ReplicaGroup
	for g, leaves := range s.trees {
		if slices.ContainsFunc(leaves, func(h uint64) bool { return h != 0 }) {
			out = append(out, g)
		}
	}
	slices.SortFunc(out, ring.ReplicaGroup.Compare)
	return out
}

func (s *treeStore) Leaves(dst []uint64, g ring.ReplicaGroup) []uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if leaves := s.trees[g]; leaves != nil {
		return append(dst, leaves...)
	}
	return append(dst, make([]uint64, ring.Leaves/s.partitions)...)
}

func (s *treeStore) Root(g ring.ReplicaGroup) (root uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, leaf := range s.trees[g] {
		root ^= leaf
	}
	return root
}

func (s *treeStore) ReadLeaf(g ring.ReplicaGroup, leaf int, yield func(ring.Key, []byte, uint64) bool) (bool, error) {
	s.leafReads.Add(1)
	s.mu.Lock()
	var keys []ring.Key
	for key := range s.leaf[leaf] {
		if s.group(key) == g {
			keys = append(keys, key)
		}
	}
	slices.SortFunc(keys, func(a, b ring.Key) int {
		return cmp.Or(cmp.Compare(a.Token, b.Token), cmp.Compare(a.Bucket, b.Bucket), cmp.Compare(a.Name, b.Name))
	})
	objects := make([][]byte, len(keys))
	var err error
	for i, key := range keys {
		if s.damaged[key] {
			err = fmt.Errorf("%q: %w", key.Name, errDamaged)
			continue
		}
		objects[i] = s.objects[key]
	}
	sound := !s.unsound[leaf] && !s.recomputed
	s.mu.Unlock()
	for i, key := range keys {
		if objects[i] == nil {
			continue
		}
		s.reads.Add(1)
		if !yield(key, objects[i], ring.Digest(objects[i])) {
			break
		}
	}
	return sound, err
}

func (s *treeStore) ReadLeaves(g ring.ReplicaGroup, leaves []int, yield func(int, ring.Key, []byte, uint64) bool) ([]bool, error) {
	return readLeaves(s.ReadLeaf, g, leaves, yield)
}

func (s *treeStore) Scrub(partition int, pace func(int) error) (storage.ScrubResult, error) {
	if s.verify != nil {
		return s.verify(partition, pace)
	}
	return storage.ScrubResult{}, nil
}

func (s *treeStore) Get(key ring.Key) ([]byte, uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.damaged[key] {
		return nil, 0, errDamaged
	}
	if o := s.objects[key]; o != nil {
		return o, ring.Digest(o), nil
	}
	return nil, 0, nil
}

// Merge follows the real store's garbage collection rule: an unknown version at or below the stable
// timestamp counts as superseded, if the leaf proves that the key is absent.
func (s *treeStore) Merge(key ring.Key, object []byte) error {
	s.merges.Add(1)
	if s.onMerge != nil {
		s.onMerge(key)
	}
	incoming, err := vclock.DecodeObject(slices.Clone(object))
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mergeErr != nil {
		return s.mergeErr
	}
	if s.damaged[key] {
		return errDamaged
	}
	var old vclock.Object
	if have := s.objects[key]; have != nil {
		old, err = vclock.DecodeObject(have)
		if err != nil {
			return err
		}
	}
	if at := s.timestamps[s.group(key)].Stable; at > 0 {
		clock := old.Clock
		late := false
		for _, sib := range incoming.Siblings {
			if sib.Time <= at && !old.Clock.Contains(sib.Dot) {
				clock, late = clock.With(sib.Dot), true
			}
		}
		if late {
			if s.unsound[ring.Leaf(key.Token)] {
				return errors.New("the leaf is not sound")
			}
			covered := vclock.Object{Clock: clock, Siblings: old.Siblings}
			if old.Empty() {
				left := slices.DeleteFunc(slices.Clone(incoming.Siblings),
					func(sib vclock.Sibling) bool {
						return clock.Contains(sib.Dot)
					})
				if len(left) == 0 {
					return purgedError{}
				}
			}
			old = covered
		}
	}
	s.put(key, vclock.AppendObject(nil, vclock.MergeObjects(old, incoming)))
	return nil
}

func (s *treeStore) Sync(done func(error)) {
	s.mu.Lock()
	err, delay := s.syncErr, s.syncDelay
	s.mu.Unlock()
	s.syncs.Add(1)
	s.unsaved.Store(false)
	if delay == 0 {
		done(err)
		return
	}
	time.AfterFunc(delay, func() { done(err) })
}

func (s *treeStore) RecoveringGroups() []ring.ReplicaGroup {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Keys(s.unsynced), ring.ReplicaGroup.Compare)
}

func (s *treeStore) IsRestoredOrLossAccepted() bool { return s.restored }

func (s *treeStore) IsLossAccepted() bool { return false }

func (s *treeStore) SetState(groups []ring.ReplicaGroup, to storage.GroupState, why string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range groups {
		s.unsynced[g] = true
		switch to {
		case storage.Serving:
			delete(s.unsynced, g)
		case storage.Recovering:
			delete(s.timestamps, g)
		default:
			s.timestamps[g] = storage.Timestamps{Closed: s.timestamps[g].Closed}
		}
	}
	switch to {
	case storage.Serving:
		s.synced = append(s.synced, groups...)
	case storage.Recovering:
		s.why = append(s.why, why)
	default:
		s.gained = append(s.gained, why)
	}
	return nil
}

func (s *treeStore) EvictGroup(g ring.ReplicaGroup, limit int) (dropped int, more bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.unsynced[g] {
		return 0, false, errors.New("the replica group has its vote")
	}
	for key := range s.objects {
		if s.group(key) != g {
			continue
		}
		if dropped == limit {
			return dropped, true, nil
		}
		s.put(key, nil)
		dropped++
	}
	return dropped, false, nil
}

func (s *treeStore) Timestamps(g ring.ReplicaGroup) storage.Timestamps {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.timestamps[g]
}

func (s *treeStore) mark(groups []ring.ReplicaGroup, set func(*storage.Timestamps)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range groups {
		m := s.timestamps[g]
		set(&m)
		s.timestamps[g] = m
	}
	return nil
}

func (s *treeStore) SetClosed(groups []ring.ReplicaGroup, at uint64) error {
	return s.mark(groups, func(m *storage.Timestamps) { m.Closed = max(m.Stable, at) })
}

func (s *treeStore) SetStable(groups []ring.ReplicaGroup, at uint64) error {
	return s.mark(groups, func(m *storage.Timestamps) { m.Stable = max(m.Stable, at) })
}

func (s *treeStore) SetCollected(groups []ring.ReplicaGroup, at uint64) error {
	return s.mark(groups, func(m *storage.Timestamps) { m.Collected = max(m.Collected, at) })
}

func (s *treeStore) Collect(ring.ReplicaGroup, int) (int, bool, error) { return 0, false, nil }

func (s *treeStore) RemoveIfUnchanged(key ring.Key, digest uint64) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if o := s.objects[key]; o != nil {
		if ring.Digest(o) != digest {
			return false, nil
		}
		s.put(key, nil)
	}
	return true, nil
}

func (s *treeStore) MergeIfSafe(key ring.Key, object []byte) error { return s.Merge(key, object) }

func (s *treeStore) TombstoneStats() []storage.TombstoneStat { return nil }

func (s *treeStore) ScanHints(ring.NodeID, *ring.Key, func(storage.Hint) bool) error { return nil }
func (s *treeStore) DropHint(ring.NodeID, ring.Key, uint64) error                    { return nil }
func (s *treeStore) HintStats() ([]storage.HintStat, bool) {
	return nil, true
}
func (s *treeStore) CountHintsInPartition(int) (int64, bool) { return 0, true }
func (s *treeStore) ClearDivergent(ring.NodeID, int) error   { return nil }

// write applies a client write to one replica, replacing its versions, and returns the object.
func (s *treeStore) write(actor vclock.Actor, key ring.Key, sib vclock.Sibling) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	var old vclock.Object
	if have := s.objects[key]; have != nil {
		old, _ = vclock.DecodeObject(have)
	}
	sib.Time = max(sib.Time, old.MaxTime()+1)
	next, _ := old.Put(actor, old.Clock, sib)
	b := vclock.AppendObject(nil, next)
	s.put(key, b)
	return b
}

func (s *treeStore) dump() map[ring.Key]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make(map[ring.Key]string, len(s.objects))
	for key, o := range s.objects {
		out[key] = string(o)
	}
	return out
}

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
	store   *treeStore
	layout  atomic.Pointer[ring.Layout]
	dead    atomic.Bool // seen as dead by the others, and unresponsive
	config  Config
	actor   vclock.Actor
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
			id: nodeID(i), network: net, store: newTreeStore(partitions),
			actor: vclock.Actor(i + 1),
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
	c.Replicas = func(string) int { return api.DefaultBucket.N }
	c.KnownReplicaCounts = func() []int { return []int{api.DefaultBucket.N} }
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
	c.Load = pacing.Load{
		Pressure: func() float64 { return 1 }, Served: func() (uint64, uint64) { return 0, 0 },
		Flushing: func() bool { return false },
	}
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
	return s.store.write(s.actor, key, vclock.Sibling{
		Time: uint64(time.Now().UnixNano()), ContentType: vclock.TypeText, Value: []byte(value),
	})
}

// remove writes a tombstone.
func (s *testNode) remove(key ring.Key) []byte {
	return s.store.write(s.actor, key, vclock.Sibling{
		Time: uint64(time.Now().UnixNano()), Tombstone: true,
	})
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
	want := nodes[0].store.dump()
	for _, s := range nodes[1:] {
		got := s.store.dump()
		for key := range want {
			if got[key] != want[key] {
				t.Fatalf("%s and %s differ in %q", s.name(s.id), nodes[0].name(nodes[0].id), key.Name)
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

// readLeaves implements ReadLeaves with ReadLeaf.
func readLeaves(
	read func(ring.ReplicaGroup, int, func(ring.Key, []byte, uint64) bool) (bool,
		error), g ring.ReplicaGroup, leaves []int, yield func(int, ring.Key, []byte, uint64) bool,
) ([]bool, error) {
	sound := make([]bool, len(leaves))
	var failed error
	for at, leaf := range leaves {
		stopped := false
		ok, err := read(g, leaf, func(key ring.Key, object []byte, digest uint64) bool {
			stopped = !yield(at, key, object, digest)
			return !stopped
		})
		if stopped {
			break
		}
		sound[at], failed = ok && err == nil, errors.Join(failed, err)
	}
	return sound, failed
}

// metaStore implements Store.GetMeta and Store.PutMeta in memory.
type metaStore struct{ metadata sync.Map }

func (s *metaStore) GetMeta(name string) ([]byte, error) {
	value, found := s.metadata.Load(name)
	if !found {
		return nil, nil
	}
	return value.([]byte), nil
}

func (s *metaStore) PutMeta(name string, value []byte) error {
	s.metadata.Store(name, value)
	return nil
}
