package antientropy

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// changeRing takes the nodes through all phases of a ring change to the given members.
func changeRing(t *testing.T, nodes []*testNode, acked *atomic.Uint64, to ...*testNode) error {
	t.Helper()
	tend := func(l *ring.Layout, done func(*testNode) bool) error {
		for range 5 {
			for _, s := range nodes {
				s.advanceAll(t.Context())
			}
			if !slices.ContainsFunc(nodes, func(s *testNode) bool { return !done(s) }) {
				return nil
			}
		}
		return fmt.Errorf("ring %d (%v) does not come to its end: %+v", l.Version(), l.Phase(), nodes[len(nodes)-1].TransferStatus())
	}
	l := start(t, nodes[0].Layout(), nil, to...)
	for {
		adopt(t, l, nodes...)
		acked.Store(l.Version())
		if l.Phase() == ring.Stable {
			return tend(l, func(s *testNode) bool { return s.Retired() == l.Version() })
		}
		if err := tend(l, func(s *testNode) bool { return s.Synced() == l.Version() }); err != nil {
			return err
		}
		l = step(t, l.AdvancePhase)
	}
}

// gainWithStaleReplica makes a node gain groups of which it still has a stale replica, with the
// serving state and timestamps of that time. It uses real stores.
func gainWithStaleReplica(t *testing.T) error {
	nodes, acked := newCluster(t, 16, 4, 3, nil)
	onDisk(t, nodes)
	d := nodes[3]
	var groups []ring.ReplicaGroup
	value := vclock.Sibling{ContentType: vclock.TypeText, Value: []byte("v")}
	for i := range 100 {
		o := nodes[0].put(t, testKey(i), value)
		for j, s := range nodes[1:] {
			if s == d && i%2 == 0 || j == i%2 && s != d { // one owner lacks it
				continue
			}
			require.NoError(t, s.config.Store.Merge(testKey(i), o))
		}
	}
	groups = d.config.Store.Groups()
	at := uint64(time.Now().UnixNano())
	require.NoError(t, errors.Join(d.config.Store.SetClosed(groups, at), d.config.Store.SetStable(groups, at)))
	if err := changeRing(t, nodes, acked, nodes...); err != nil {
		return err
	}
	for i := range 100 {
		l := d.Layout()
		if owned := l.Owns(d.id, l.Partition(testKey(i).Token), 3); owned &&
			d.stored(t, testKey(i)) == "" {
			return fmt.Errorf("key %d is not with a new owner that says it has everything", i)
		}
	}
	return nil
}

func TestGainWithStaleReplica(t *testing.T) {
	assert.NoError(t, gainWithStaleReplica(t))
}

// gainAfterDrop makes a node lose groups that have a stable timestamp, evict them, and gain them
// again. It uses real stores.
func gainAfterDrop(t *testing.T) error {
	nodes, acked := newCluster(t, 16, 4, 4, nil)
	onDisk(t, nodes)
	d, l := nodes[3], nodes[0].Layout()
	value := vclock.Sibling{ContentType: vclock.TypeText, Value: []byte("v")}
	const keys = 120 // every third one is deleted, and collected
	for i := range keys {
		p := l.Partition(testKey(i).Token)
		first := nodes[0].network.nodes[l.Owners(p, 3)[0]]
		o := first.put(t, testKey(i), value)
		if i%3 == 0 {
			o = first.put(t, testKey(i), vclock.Sibling{Tombstone: true})
		}
		for _, id := range l.Owners(p, 3)[1:] {
			require.NoError(t, nodes[0].network.nodes[id].config.Store.Merge(testKey(i), o))
		}
	}
	at := uint64(time.Now().UnixNano())
	gone := 0
	for _, s := range nodes {
		store := s.config.Store
		groups := store.Groups()
		require.NoError(t, errors.Join(store.SetClosed(groups, at), store.SetStable(groups, at), store.SetCollected(groups, at)))
		for _, g := range groups {
			n, _, err := store.Collect(g, keys)
			require.NoError(t, err)
			gone += n
		}
	}
	require.Equal(t, keys, gone, "collected")
	if err := changeRing(t, nodes, acked, nodes[:3]...); err != nil {
		return err
	}
	if held := d.config.Store.Groups(); len(held) > 0 {
		return fmt.Errorf("what is left: %v", held)
	}
	if err := changeRing(t, nodes, acked, nodes...); err != nil {
		return err
	}
	l = nodes[0].Layout()
	for i := range keys {
		for _, id := range l.Owners(l.Partition(testKey(i).Token), 3) {
			s := nodes[0].network.nodes[id]
			if got := s.stored(t, testKey(i)) != ""; got != (i%3 > 0) {
				return fmt.Errorf("%s holds key %d: %v", s.name(id), i, got)
			}
		}
	}
	return nil
}

func TestGainAfterDrop(t *testing.T) {
	assert.NoError(t, gainAfterDrop(t))
}

// Owners receive what they lack of a leftover, garbage collected objects are removed, and nothing
// is sent back. The leftover is then evicted, but not while an owner is dead.
func TestLeftoversGoToTheirOwners(t *testing.T) {
	for _, member := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			members := 3
			if member {
				members = 4
			}
			nodes, _ := newCluster(t, 16, 4, members, nil)
			d := nodes[3]
			l := d.Layout()
			var keys []ring.Key // that d does not own
			for i := 0; len(keys) < 200; i++ {
				if p := l.Partition(testKey(i).Token); !l.Owns(d.id, p, 3) {
					keys = append(keys, testKey(i))
				}
			}
			gone := keys[7]
			group := d.store.Group(gone)
			old := d.write(gone, "deleted long ago")
			at := decoded(t, old).MaxTime()
			time.Sleep(time.Second)
			for i, key := range keys {
				switch {
				case i%3 > 0 && key != gone:
					writeTo(t, nodes, key, "v", all)
				case key != gone:
					d.write(key, "only here")
				}
			}
			for _, id := range l.Owners(group.Partition, 3) {
				nodes[0].network.nodes[id].store.GroupTimestamps[group] = storage.Timestamps{
					Closed: at, Stable: at, Collected: at,
				}
			}
			dead := nodes[0].network.nodes[l.Owners(group.Partition, 3)[1]]
			dead.dead.Store(true)
			d.store.GroupTimestamps[group] = storage.Timestamps{Closed: 7, Stable: 7, Collected: 7}
			stop := run(t, d)
			defer stop()
			time.Sleep(time.Minute)
			got := d.TransferStatus()
			assert.Zero(t, d.Retired())
			assert.NotZero(t, got.Leftovers)
			assert.Contains(t, got.Error, " owns some of the data, but is dead")
			dead.dead.Store(false)
			d.NodeConnected(dead.id)
			retired(t, 20, d)
			if got := len(d.store.Dump()); got != 0 {
				t.Errorf("objects left: got %d, want 0", got)
			}
			for i, key := range keys {
				for _, id := range l.Owners(l.Partition(key.Token), 3) {
					if o := nodes[0].network.nodes[id].store.Dump()[key]; (o == "") != (key == gone) {
						t.Errorf("key %d stored on %s: got %v, want %v", i, nodes[0].name(id), o != "", key != gone)
					} else if o == string(old) {
						t.Errorf("key %d on %s: got the collected object %x, want it to stay collected",
							i, nodes[0].name(id), o)
					}
				}
			}
			got = d.TransferStatus()
			assert.Zero(t, got.Leftovers)
			assert.Empty(t, got.Error)
			assert.Zero(t, got.Bytes)
			if got := d.store.RecoveringGroups(); len(got) != 0 {
				t.Errorf("recovering groups: got %v, want none", got)
			}
			timestamps := d.store.Timestamps(group)
			assert.Zero(t, timestamps.Stable)
			assert.Zero(t, timestamps.Collected)
		})
	}
}

// Leftovers are not evicted during a ring change.
func TestLeftoversStayWhileTheRingChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, _ := newCluster(t, 16, 5, 4, nil)
		for i := range 300 {
			for _, s := range nodes[:4] { // everybody holds everything, owner or not
				s.write(testKey(i), "v")
			}
		}
		before := len(nodes[0].store.Dump())
		l := start(t, nodes[0].Layout(), nil, nodes...)
		adopt(t, l, nodes...)
		stop := run(t, nodes...)
		defer stop()
		time.Sleep(30 * time.Second)
		l = step(t, l.AdvancePhase)
		adopt(t, l, nodes...)
		time.Sleep(30 * time.Second)
		got := len(nodes[0].store.Dump())
		assert.Equal(t, before, got)
		l = step(t, l.CancelChange)
		adopt(t, l, nodes...)
		retired(t, 60, nodes...)
		checkOnlyOwnedKeys(t, l, nodes)
	})
}

// checkOnlyOwnedKeys checks that no node has a key that it does not own.
func checkOnlyOwnedKeys(t *testing.T, l *ring.Layout, nodes []*testNode) {
	t.Helper()
	for _, s := range nodes {
		for key := range s.store.Dump() {
			if !l.Owns(s.id, l.Partition(key.Token), 3) {
				t.Fatalf("%s holds %q", s.name(s.id), key.Name)
			}
		}
	}
}

// A node is down during two ring changes, and returns with its old data, as a member or not. It
// ends up with exactly what it owns, and the other nodes lose nothing.
func TestNodeThatWasAwayThroughChanges(t *testing.T) {
	for _, comesBack := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			nodes, acked := newCluster(t, 16, 5, 4, nil)
			away := nodes[1]
			others := []*testNode{nodes[0], nodes[2], nodes[3], nodes[4]}
			const keys = 300
			for i := range keys {
				writeTo(t, nodes, testKey(i), "old", all)
			}
			away.dead.Store(true)
			stop := run(t, others...)
			defer stop()
			l := start(t, nodes[0].Layout(), []ring.NodeID{away.id}, others...)
			for l.Phase() != ring.Stable {
				adopt(t, l, others...)
				acked.Store(l.Version())
				synced(t, 60, others...)
				l = step(t, l.AdvancePhase)
			}
			adopt(t, l, others...)
			for i := range keys {
				writeTo(t, others, testKey(i), "new", all)
			}
			retired(t, 60, others...)
			away.dead.Store(false)
			back := run(t, away)
			defer back()
			if comesBack {
				l = start(t, l, nil, nodes...)
				adopt(t, l, append(others, away)...)
				if got, want := len(away.store.RecoveringGroups()), len(away.incomingMoves(l)); got != want {
					t.Errorf("%d not serving, %d gained", got, want)
				}
				for l.Phase() != ring.Stable {
					synced(t, 60, nodes...)
					l = step(t, l.AdvancePhase)
					adopt(t, l, nodes...)
					acked.Store(l.Version())
				}
			} else {
				adopt(t, l, away)
			}
			retired(t, 60, nodes...)
			for i := range keys {
				p := l.Partition(testKey(i).Token)
				for _, s := range nodes {
					o := s.store.Dump()[testKey(i)]
					if owned := l.Owns(s.id, p, 3); owned != (o != "") {
						t.Fatalf("%s holds key %d: %v, owns it: %v", s.name(s.id), i, o != "", owned)
					}
					if o != "" && string(decoded(t, []byte(o)).Siblings[0].Value) != "new" {
						t.Fatalf("key %d on %s: got %q, want %q",
							i, s.name(s.id), decoded(t, []byte(o)).Siblings[0].Value, "new")
					}
				}
			}
		})
	}
}

// With random replicas on random nodes and failing messages, every owner eventually has all
// versions, and no other node has any.
func TestLeftoversModel(t *testing.T) {
	race.SkipSlow(t)
	t.Parallel()
	for seed := range effort.Pick[uint64](2, 20) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 9))
			nodes := 3 + rng.IntN(3)
			cluster, _ := newCluster(t, 8, nodes, 2+rng.IntN(nodes-1), nil)
			l := cluster[0].Layout()
			want := map[ring.Key]vclock.Object{}
			for i := range 150 {
				for range 1 + rng.IntN(3) {
					s := cluster[rng.IntN(nodes)]
					o := decoded(t, s.write(testKey(i), fmt.Sprint(rng.Uint64())))
					want[testKey(i)] = vclock.MergeObjects(want[testKey(i)], o)
				}
			}
			cluster[0].network.fault = func(ring.NodeID, ring.NodeID, []byte) (time.Duration, bool,
				error,
			) {
				cluster[0].network.mu.Lock()
				defer cluster[0].network.mu.Unlock()
				switch rng.IntN(10) {
				case 0:
					return 0, false, errors.New("lost")
				case 1:
					return 0, true, nil
				}
				return time.Duration(rng.IntN(10)) * time.Millisecond, false, nil
			}
			stop := run(t, cluster...)
			defer stop()
			retired(t, 300, cluster...)
			time.Sleep(time.Minute) // the owners become equal
			for i := range 150 {
				for _, s := range cluster {
					o := s.store.Dump()[testKey(i)]
					owned := l.Owns(s.id, l.Partition(testKey(i).Token), 3)
					if !owned {
						require.Empty(t, o, "seed %d: %s, key %d", seed, s.name(s.id), i)
						continue
					}
					require.NotEmpty(t, o, "seed %d: %s, key %d", seed, s.name(s.id), i)
					got, written := decoded(t, []byte(o)).Clock, want[testKey(i)].Clock
					require.True(t, got.Covers(written), "seed %d: %s, key %d: the clock %v must cover %v", seed, s.name(s.id), i, got, written)
				}
			}
		})
	}
}

// A leaving node delivers its hinted objects before it reports itself as synced: to the target or,
// if that is dead, to the other owners.
func TestLeavingNodeDeliversHints(t *testing.T) {
	for _, target := range []string{"alive", "dead", "all dead"} {
		synctest.Test(t, func(t *testing.T) {
			p := newModelCluster(t, 5, nil)
			leaver, to := p.others(key)[0], p.owners(key)[2]
			leaver.keep(to, key, "last copy")
			l := p.layout
			var members []ring.Member
			for _, m := range l.Members() {
				if m.ID != leaver.id {
					members = append(members, m)
				}
			}
			next, err := l.BeginChange(members, nil)
			require.NoError(t, err)
			for _, g := range p.nodes {
				require.NoError(t, g.PrepareLayout(l, next))
			}
			p.layout = next
			dead := map[string][]*modelNode{"dead": {to}, "all dead": p.owners(key)}[target]
			for _, g := range dead {
				p.setDown(g.id, true)
			}
			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan struct{})
			go func() {
				defer close(done)
				leaver.Run(ctx)
			}()
			defer func() { cancel(); <-done }()
			time.Sleep(time.Minute)
			if got, want := leaver.Synced() == next.Version(), target != "all dead"; got != want {
				t.Errorf("%s: synced: got %v, want %v; status %+v", target, got, want, leaver.TransferStatus())
			}
			if target == "all dead" {
				got := leaver.TransferStatus()
				assert.Equal(t, int64(1), got.Kept)
				assert.Contains(t, got.Error, "holds 1 hinted object for other nodes: ")
				risks := leaver.StopRisks(leaver.id)
				require.Len(t, risks, 1)
				assert.Contains(t, risks[0], "holds 1 hinted object")
				p.setDown(p.owners(key)[0].id, false)
				leaver.NodeConnected(p.owners(key)[0].id)
				time.Sleep(10 * time.Second)
			}
			assert.Equal(t, next.Version(), leaver.Synced(), target)
			assert.Zero(t, leaver.left(), target)
			assert.Empty(t, leaver.StopRisks(leaver.id), target)
			for i, g := range p.owners(key) {
				if got, want := len(g.store.Values(key)) == 1, target == "alive" && g == to ||
					target != "alive" && !g.down; got != want {
					t.Errorf("%s: owner %d has the value: got %v, want %v", target, i, got, want)
				}
			}
		})
	}
}

// The hinted objects of a removed node are accepted, although it is no longer a member.
func TestRemovedNodeDeliversHints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newModelCluster(t, 5, nil)
		gone, to := p.others(key)[0], p.owners(key)[2]
		gone.keep(to, key, "last copy")
		var members []ring.Member
		for _, m := range p.layout.Members() {
			if m.ID != gone.id {
				members = append(members, m)
			}
		}
		next, err := p.layout.WithMembers(members)
		require.NoError(t, err)
		p.layout = next
		gone.PauseHints(true)
		gone.advanceAll(t.Context())
		got := gone.TransferStatus()
		assert.Zero(t, gone.Retired(), "retired with what may be a last copy")
		assert.Equal(t, int64(1), got.Kept)
		assert.Equal(t, "delivery is paused", got.Error)
		gone.PauseHints(false)
		gone.deliver(t.Context())
		gone.advanceAll(t.Context())
		assert.Equal(t, next.Version(), gone.Retired(), "%+v", gone.TransferStatus())
		assert.Zero(t, gone.left(), "hints left")
		assert.Len(t, to.store.Values(key), 1)
	})
}
