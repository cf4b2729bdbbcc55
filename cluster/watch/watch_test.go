package watch

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// The nodes of the tests. The hub is on a.
var (
	a = ring.NodeID(strings.Repeat("a", 32))
	b = ring.NodeID(strings.Repeat("b", 32))
	c = ring.NodeID(strings.Repeat("c", 32))
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// nodes is a cluster without stores, in which a test injects changes.
type nodes struct {
	t      *testing.T
	layout atomic.Pointer[ring.Layout]
	fenced atomic.Bool
	polls  atomic.Int64 // that the hub has sent

	mu      sync.Mutex // guards what follows
	sources map[ring.NodeID]*Source
	down    map[ring.NodeID]bool
}

// set partitions nodes from the hub, or reconnects them. With fresh, they also lose their change
// logs.
func (n *nodes) set(down, fresh bool, ids ...ring.NodeID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, id := range ids {
		n.down[id] = down
		if fresh {
			n.sources[id] = NewSource()
		}
	}
}

func newNodes(t *testing.T) *nodes {
	t.Helper()
	var members []ring.Member
	for _, id := range []ring.NodeID{a, b, c} {
		members = append(members, ring.Member{ID: id, Name: string(id[:1]), Weight: 1})
	}
	return newNodesOf(t, members)
}

func newNodesOf(t *testing.T, members []ring.Member) *nodes {
	t.Helper()
	n := &nodes{t: t, sources: map[ring.NodeID]*Source{}, down: map[ring.NodeID]bool{}}
	for _, m := range members {
		n.sources[m.ID] = NewSource()
	}
	layout, err := ring.NewLayout("test", 16, members)
	require.NoError(t, err)
	n.layout.Store(layout)
	return n
}

func (n *nodes) Self() ring.NodeID    { return a }
func (n *nodes) Layout() *ring.Layout { return n.layout.Load() }
func (n *nodes) OutOfService() bool   { return n.fenced.Load() }

func (n *nodes) Call(ctx context.Context, to ring.NodeID, _ uint64, op peer.Op, request []byte) ([]byte, error) {
	if op != peer.OpChanges {
		n.t.Errorf("got a message %q, want only changes", op)
	}
	n.polls.Add(1)
	n.mu.Lock()
	source, down := n.sources[to], n.down[to]
	n.mu.Unlock()
	if down {
		<-ctx.Done()
		return nil, ctx.Err()
	}

	response, err := source.Handle(ctx, a, request)
	n.mu.Lock()
	isLost := n.down[to] || n.sources[to] != source
	n.mu.Unlock()
	if isLost || ctx.Err() != nil {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return response, err
}

func (n *nodes) hub() *Hub {
	return New(Config{
		Source: n.sources[a], Peers: n, Membership: n,
		Buckets: defaultBuckets{},
		Region:  func() string { return n.Layout().RegionOf(a) },
	})
}

// change changes a key on some nodes.
func (n *nodes) change(name string, on ...ring.NodeID) {
	for _, id := range on {
		n.sources[id].RecordChange("flags", name)
	}
}

// expectChanges waits until all changes have arrived, and checks what a watcher reports.
func expectChanges(t *testing.T, what string, w *Watcher, reset bool, keys ...string) (token string) {
	t.Helper()
	time.Sleep(3 * time.Second)
	news := w.TakeChanges()
	slices.Sort(news.Keys)
	assert.Equal(t, reset, news.Reset, "%s: reset", what)
	assert.True(t, slices.Equal(keys, news.Keys), "%s: got the keys %q, want %q", what, news.Keys, keys)
	return news.ResumeToken
}

func mustWatch(t *testing.T, w *Watcher, err error) *Watcher {
	t.Helper()
	require.NoError(t, err)
	return w
}

func watchPrefix(t *testing.T, h *Hub, prefix, token string) *Watcher {
	t.Helper()
	w, err := h.WatchPrefix(t.Context(), "flags", prefix, token, AllPrimaries)
	return mustWatch(t, w, err)
}

func TestWatchersReceiveTheirKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNodes(t)
		h := n.hub()
		defer h.Close()
		n.change("before", a, b, c)
		all, rooms := watchPrefix(t, h, "", ""), watchPrefix(t, h, "room", "")
		one, err := h.WatchKey(t.Context(), "flags", "room1", AllPrimaries)
		mustWatch(t, one, err)
		expectChanges(t, "the beginning", all, true)
		expectChanges(t, "the beginning of a prefix", rooms, true)
		one.TakeChanges()

		n.change("x", a, b, c)
		n.change("room1", c) // one owner is enough
		n.change("room10", b)
		n.sources[b].RecordChange("others", "room1")
		expectChanges(t, "the key", one, false, "room1")
		token := expectChanges(t, "the prefix", rooms, false, "room1", "room10")
		expectChanges(t, "the bucket", all, false, "room1", "room10", "x")
		rooms.Close()

		n.change("room2", a, c)
		n.change("y", a, c)
		time.Sleep(time.Second)
		expectChanges(t, "a token", watchPrefix(t, h, "room", token), false, "room2")
		for _, bad := range []string{"x", "x-", "-", "1-1", token + "zz"} {
			expectChanges(t, "the token "+bad, watchPrefix(t, h, "room", bad), true)
		}

		for i := range maxPendingKeys + 1 {
			n.change(fmt.Sprint("many", i), a)
		}
		expectChanges(t, "too much for a slow watcher", all, true)
		expectChanges(t, "nothing", one, false)
	})
}

// A restarted node has lost its change log. That causes a reset only if the other owners may have
// missed the same changes.
func TestRestartedNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNodes(t)
		h := n.hub()
		defer h.Close()
		w := watchPrefix(t, h, "", "")
		expectChanges(t, "the beginning", w, true)
		restart := func(ids ...ring.NodeID) {
			n.set(true, false, ids...)
			time.Sleep(time.Minute)
			n.set(false, true, ids...)
		}
		restart(b)
		expectChanges(t, "a restart", w, false)
		restart(c)
		token := expectChanges(t, "a restart after another one", w, false)
		n.change("x", b)
		expectChanges(t, "a change there", w, false, "x")
		restart(b, c)
		expectChanges(t, "two restarts at once", w, true)
		expectChanges(t, "a token from before", watchPrefix(t, h, "", token), true)

		n.set(true, false, c)
		n.change("y", a)
		n.change("y", c) // it is only cut off
		expectChanges(t, "a change beside a cut", w, false, "y")
		n.set(false, false, c)
		expectChanges(t, "the end of the cut", w, false, "y")
	})
}

func TestIsolatedHub(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNodes(t)
		h := n.hub()
		defer h.Close()
		n.set(true, false, b, c)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, err := h.WatchPrefix(ctx, "flags", "", "", AllPrimaries); !errors.Is(err, ErrIsolated) {
			t.Errorf("got %v, want %v", err, ErrIsolated)
		}
		n.set(false, false, b)
		watchPrefix(t, h, "", "").Close()
		got := h.Stats()
		assert.Zero(t, got.Watchers)
		assert.Equal(t, 1, got.Buckets)
	})
}

// Without watchers, no state is kept.
func TestNoStateWithoutWatchers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNodes(t)
		h := n.hub()
		defer h.Close()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		expired := 0
		go n.sources[b].Run(ctx, nil, func(since uint64, yield func(bucket, name string)) (
			uint64, error,
		) {
			expired++
			if since == 5 {
				yield("flags", "old")
			}
			return since + 1, nil
		})
		time.Sleep(time.Hour)
		if expired > 0 {
			t.Errorf("expiry scans without watchers: got %d, want 0", expired)
		}
		w := watchPrefix(t, h, "", "")
		w.TakeChanges()
		time.Sleep(10 * time.Second)
		expectChanges(t, "a value that expires", w, false, "old")
		w.Close()
		time.Sleep(3 * retention)
		if got := n.sources[b].WatchedBucketCount(); got != 0 {
			t.Errorf("%d buckets are watched, want none", got)
		}
		if got := h.Stats(); got.Buckets != 0 {
			t.Errorf("got %+v, want nothing", got)
		}
	})
}

// Under a steady load, the logs stop growing long before they reach their size limit.
func TestOldChangesExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNodes(t)
		h := n.hub()
		defer h.Close()
		go n.sources[b].Run(t.Context(), nil, func(since uint64, _ func(bucket, name string)) (uint64, error) {
			return since, nil
		})
		w := watchPrefix(t, h, "", "")
		beforeOld := expectChanges(t, "the beginning", w, true)
		n.change("old", b)
		afterOld := expectChanges(t, "the first change", w, false, "old")

		time.Sleep(retention - 10*time.Second)
		expectChanges(t, "a token within the retention", watchPrefix(t, h, "", beforeOld), false, "old")
		n.change("new", b)
		time.Sleep(2 * checkpointInterval)
		expectChanges(t, "a token before an expired change", watchPrefix(t, h, "", beforeOld), true)
		expectChanges(t, "an old token that has missed no expired change", watchPrefix(t, h, "", afterOld), false, "new")
		expectChanges(t, "a watcher that stayed", w, false, "new")

		log := n.sources[b].currentLogs()["flags"]
		if _, _, complete := log.read(log.id, 0, maxLogBytes); complete {
			t.Error("the source still has the expired change")
		}
		if keys, _, _ := log.read(log.id, 1, maxLogBytes); !slices.Equal(keys, []string{"new"}) {
			t.Errorf("the source has %q, want the recent change", keys)
		}
		assert.Equal(t, entrySize("new"), n.sources[b].LogBytes(), "bytes in the source")
		assert.Equal(t, entrySize("new"), h.LogBytes(), "bytes in the hub")
	})
}

func TestChangeLogDropsOldest(t *testing.T) {
	r, room := newChangeLog(), 10*entrySize("k00")
	for i := range 25 {
		r.add(fmt.Sprintf("k%02d", i), room)
	}
	assert.LessOrEqual(t, r.size, room)
	assert.Equal(t, len(r.keys)*entrySize("k00"), r.size)
	if _, _, known := r.read(r.id, r.first-1, room); known {
		t.Error("what is forgotten is known")
	}
	names, next, known := r.read(r.id, 20, 2*entrySize("k00"))
	require.True(t, known, "known")
	assert.Equal(t, uint64(22), next)
	assert.Equal(t, []string{"k20", "k21"}, names)
	names, next, known = r.read(r.id, 25, room)
	require.True(t, known, "at the end")
	assert.Equal(t, uint64(25), next, "at the end")
	assert.Empty(t, names, "at the end")
	_, _, known = r.read(r.id+1, 20, room)
	if known {
		t.Error("the numbers of others are known")
	}
}

// Measures the overhead of a write while nothing is watched.
func BenchmarkChangedForNobody(b *testing.B) {
	s := NewSource()
	for b.Loop() {
		s.RecordChange("flags", "dark-mode")
	}
}

// Buckets without watchers are evicted for new ones, in the hub and in all sources.
func TestIdleBucketsMakeRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNodes(t)
		h := n.hub()
		defer h.Close()
		w := watchPrefix(t, h, "", "")
		w.TakeChanges()
		expired, cancel := context.WithCancel(t.Context())
		cancel()
		for round := range 4 {
			for i := range MaxBuckets {
				idle, err := h.WatchKey(expired, fmt.Sprint(round, "-", i), "k", AllPrimaries)
				if errors.Is(err, ErrTooManyBuckets) {
					t.Fatalf("round %d, bucket %d: got %v, want anything but ErrTooManyBuckets", round, i, err)
				}
				if err == nil {
					idle.Close()
				}
			}
			time.Sleep(silenceTimeout)
		}
		got := n.sources[b].WatchedBucketCount()
		assert.LessOrEqual(t, got, 3*MaxBuckets, "a source keeps %d buckets", got)
		n.change("k", a, b)
		time.Sleep(time.Second)
		expectChanges(t, "the bucket that was watched all along", w, false, "k")
	})
}

// defaultBuckets gives every bucket three replicas.
type defaultBuckets struct{}

func (defaultBuckets) Resolve(name string) (string, request.Bucket) {
	return name, request.Bucket{N: 3}
}

// membersNamed returns one member for each letter.
func membersNamed(letters string) (members []ring.Member) {
	for _, name := range strings.Split(letters, "") {
		members = append(members, ring.Member{ID: ring.NodeID(strings.Repeat(name, 32)), Name: name, Weight: 1})
	}
	return members
}

// The members b, c and d are replaced while the hub cannot reach b and c, which alone have logged a write.
// The new owners get that write by transfer, which no store reports.
func TestOwnersChangeWithUnreadLogs(t *testing.T) {
	for name, test := range map[string]struct {
		newMembers  string
		reconnected []ring.NodeID // at the end of the change
		restarted   []ring.NodeID // some seconds later
		wantReset   bool
		wantKeys    []string
	}{
		"both leave and respond":           {newMembers: "aef", reconnected: []ring.NodeID{b, c}, wantKeys: []string{"x"}},
		"both leave, and one responds":     {newMembers: "aef", reconnected: []ring.NodeID{c}, wantKeys: []string{"x"}},
		"both leave, and none responds":    {newMembers: "aef", wantReset: true},
		"one leaves, and one is restarted": {newMembers: "ace", restarted: []ring.NodeID{c}, wantReset: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNodesOf(t, membersNamed("abcdef"))
				before, err := ring.NewLayout("test", 16, membersNamed("bcd"))
				require.NoError(t, err)
				changing, err := before.BeginChange(membersNamed(test.newMembers), nil)
				require.NoError(t, err)
				n.layout.Store(changing)
				h := n.hub()
				defer h.Close()
				w := watchPrefix(t, h, "", "")
				expectChanges(t, "the beginning", w, true)

				n.set(true, false, b, c)
				n.change("x", b, c)
				time.Sleep(100 * time.Millisecond)
				n.layout.Store(changing.TargetLayout())
				n.set(false, false, test.reconnected...)
				time.Sleep(5 * time.Second)
				n.set(false, true, test.restarted...)
				expectChanges(t, "after the change", w, test.wantReset, test.wantKeys...)

				h.mu.Lock()
				defer h.mu.Unlock()
				assert.Len(t, h.pollers, len(test.newMembers), "pollers")
			})
		})
	}
}

// A watch that begins after members have left does not depend on their logs.
func TestNewWatchIgnoresFormerMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		members := membersNamed("abcde")
		n := newNodesOf(t, members)
		changing, err := n.Layout().BeginChange(members[:3], nil)
		require.NoError(t, err)
		n.layout.Store(changing)
		h := n.hub()
		defer h.Close()
		_, err = h.WatchPrefix(t.Context(), "other", "", "", AllPrimaries) // starts the pollers
		require.NoError(t, err)
		time.Sleep(3 * time.Second)

		n.layout.Store(changing.TargetLayout())
		n.set(true, false, members[3].ID, members[4].ID)
		w := watchPrefix(t, h, "", "")
		w.TakeChanges() // the reset with which every watch begins
		expectChanges(t, "after the last polls have failed", w, false)
	})
}

// The soak test subtracts the reported size from the live heap, so an error would look like a leak.
func TestLogSizeMatchesItsMemory(t *testing.T) {
	liveHeap := func() float64 {
		runtime.GC()
		runtime.GC() // the first one does not free the contents of pools
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc)
	}

	before := liveHeap()
	log := newChangeLog()
	for i := range 200_000 {
		log.add(strings.Repeat("k", 16+i%16), maxLogBytes)
	}
	allocated := liveHeap() - before
	assert.InEpsilon(t, allocated, log.byteSize(), 0.1, "%.0f bytes are allocated, and %d reported", allocated, log.byteSize())
}

func TestStalledWatchersShareTheirBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNodes(t)
		h := n.hub()
		defer h.Close()
		pendingKeys := func() int {
			h.mu.Lock()
			defer h.mu.Unlock()
			return h.pendingKeys
		}
		stalled := make([]*Watcher, 500)
		for i := range stalled {
			stalled[i] = watchPrefix(t, h, "room", "")
			stalled[i].TakeChanges()
		}

		var want []string
		for i := range 1000 {
			want = append(want, fmt.Sprintf("room%04d", i))
			n.change(want[i], a)
			n.change(fmt.Sprint("other", i), a)
		}
		time.Sleep(time.Second)
		assert.InDelta(t, maxKeysOfHub, pendingKeys(), float64(len(stalled)))
		expectChanges(t, "the backlog", stalled[0], false, want...)
		n.change("room", a)
		expectChanges(t, "the next change", stalled[0], false, "room")

		for _, watcher := range stalled {
			watcher.Close()
		}
		assert.Zero(t, pendingKeys())
	})
}
