package handoff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/fakestore"
	"github.com/rondodb/rondo/internal/test/rpctest"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
	quorumrequest "github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// ownedBy returns keys that a node owns, together with a second node if one is given.
func (p *testCluster) ownedBy(n int, owners ...*testNode) []ring.Key {
	var out []ring.Key
	for i := 0; len(out) < n; i++ {
		k := ring.NewKey("hints", fmt.Sprint(i))
		if !slices.ContainsFunc(owners, func(g *testNode) bool { return !slices.Contains(p.owners(k), g) }) {
			out = append(out, k)
		}
	}
	return out
}

// own writes keys on a node, and stores a hint for the target for each of them.
func (g *testNode) own(target *testNode, keys []ring.Key) {
	for _, k := range keys {
		g.store.Write(k, "v"+k.Name)
		g.store.Hint(target.id, k, nil)
	}
}

// keep stores an owner's latest write as a hint on a fallback replica.
func (g *testNode) keep(target *testNode, k ring.Key, value string) {
	scratch := fakestore.New(testPartitions, g.actor())
	g.store.Hint(target.id, k, vclock.AppendObject(nil, scratch.Write(k, value)))
}

func (g *testNode) left() int64 {
	n := int64(0)
	stats, _ := g.store.HintStats()
	for _, s := range stats {
		n += s.Count
	}
	return n
}

func (g *testNode) has(t *testing.T, keys []ring.Key) {
	t.Helper()
	missing := 0
	for _, k := range keys {
		if got := g.store.Values(k); !slices.Equal(got, []string{"v" + k.Name}) {
			missing++
		}
	}
	if missing > 0 {
		t.Errorf("n%s lacks %d of %d", g.id[31:], missing, len(keys))
	}
}

// running starts a node's delivery loop, and waits for it at the end of the test.
func (g *testNode) running(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		g.Run(ctx)
	}()
	t.Cleanup(func() {
		cancel()
		<-done
	})
}

// hints returns the objects in a delivery request.
func (p envelope) hints(t *testing.T) []message.Object {
	t.Helper()
	got, err := rpctest.Decode(p.request[1:], request{})
	assert.NoError(t, err)
	return got.objects
}

func TestHintsDelivered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 3, nil)
		a, b := p.nodes[p.ids[0]], p.nodes[p.ids[1]]
		p.setDown(b.id, true)
		keys := p.ownedBy(10_000, a, b)
		a.own(b, keys)
		largest, inFlight := 0, 0
		p.meddle = func(m envelope) fault {
			items := m.hints(t)
			largest = max(largest, len(items))
			inFlight++
			assert.LessOrEqual(t, inFlight, 1, "two messages to one target at the same time")
			time.Sleep(time.Millisecond)
			inFlight--
			return fault{}
		}
		a.running(t)
		time.Sleep(time.Minute)
		require.Equal(t, int64(10_000), a.left(), "while the target is down")
		require.Zero(t, p.sent, "while the target is down")
		s := a.Status()
		assert.True(t, s.Known, "s.Known")
		require.Len(t, s.Targets, 1)
		assert.Equal(t, 10_000, s.Targets[0].Count)
		assert.Contains(t, s.Targets[0].Error, "is dead")
		p.setDown(b.id, false)
		began := time.Now()
		a.NodeConnected()
		for a.left() > 0 && time.Since(began) < time.Minute {
			time.Sleep(5 * time.Millisecond)
		}
		b.has(t, keys)
		assert.LessOrEqual(t, time.Since(began), time.Second)
		assert.Equal(t, maxBatchSize, largest)
		assert.LessOrEqual(t, p.sent, 100)
		time.Sleep(2 * time.Second)
		targets := a.Status().Targets
		require.Len(t, targets, 1)
		assert.Equal(t, uint64(10_000), targets[0].Delivered)
		assert.Zero(t, targets[0].Count)
		assert.Empty(t, targets[0].Error)
		assert.NotZero(t, targets[0].Rate)
	})
}

// The target crashes during delivery, responses are lost, and requests are duplicated. No hint is
// deleted before its object has arrived.
func TestHintsWaitForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		room := make(chan struct{})
		held := 0
		p := newTestCluster(t, 3, func(c *Config) {
			c.Reserve = func(_ context.Context, bytes int) (func(), error) {
				<-room
				held += bytes
				return func() { held -= bytes }, nil
			}
		})
		a, b := p.nodes[p.ids[0]], p.nodes[p.ids[1]]
		a.own(b, p.ownedBy(10, a, b))
		p.meddle = func(envelope) fault {
			assert.Positive(t, held, "while a batch is sent")
			return fault{}
		}
		a.running(t)
		time.Sleep(time.Minute)
		assert.EqualValues(t, 10, a.left(), "without memory")

		close(room)
		time.Sleep(time.Minute)
		synctest.Wait()
		assert.Zero(t, a.left())
		assert.Zero(t, held)
	})
}

func TestHintsTargetDies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 3, nil)
		a, b := p.nodes[p.ids[0]], p.nodes[p.ids[1]]
		keys := p.ownedBy(1000, a, b)
		a.own(b, keys)
		n := 0
		p.meddle = func(envelope) fault {
			n++
			if n == 5 {
				go p.setDown(b.id, true)
				return fault{takes: time.Millisecond, lost: true}
			}
			return fault{answerLost: n%7 == 0, twice: n%3 == 0}
		}
		a.running(t)
		time.Sleep(10 * time.Second)
		arrived := 0
		for _, k := range keys {
			if len(b.store.Values(k)) > 0 {
				arrived++
			}
		}
		require.NotZero(t, a.left())
		require.GreaterOrEqual(t, int(a.left()), 1000-arrived, "hints that did not arrive must be kept")
		b.store.Crash(p.actor())
		p.setDown(b.id, false)
		a.NodeConnected()
		time.Sleep(time.Minute)
		if got := a.left(); got != 0 {
			t.Errorf("hints left: got %d, want 0", got)
		}
		b.has(t, keys)
	})
}

// A busy target always responds slowly. That does not shrink the batches, or it would never catch up.
func TestHintsSlowTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 3, nil)
		a, b := p.nodes[p.ids[0]], p.nodes[p.ids[1]]
		keys := p.ownedBy(5000, a, b)
		a.own(b, keys)
		var sizes []int
		p.meddle = func(m envelope) fault {
			sizes = append(sizes, len(m.hints(t)))
			return fault{takes: time.Duration(len(sizes)) * 20 * time.Millisecond}
		}
		a.deliver(t.Context())
		b.has(t, keys)
		assert.Zero(t, a.left())
		assert.Equal(t, maxBatchSize, slices.Max(sizes), "sizes %v", sizes)
	})
}

// slowStore takes 100 microseconds to read a hint, and as long to merge an object.
type slowStore struct{ Store }

func (s slowStore) ScanHints(target ring.NodeID, after *ring.Key, yield func(storage.Hint) bool) error {
	count := 0
	err := s.Store.ScanHints(target, after, func(hint storage.Hint) bool {
		count++
		return yield(hint)
	})
	time.Sleep(time.Duration(count) * 100 * time.Microsecond)
	return err
}

func (s slowStore) Merge(key ring.Key, object []byte) error {
	time.Sleep(100 * time.Microsecond)
	return s.Store.Merge(key, object)
}

// However slow client requests are on both nodes, delivery keeps two thirds of its speed.
func TestHintsYieldToClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		timeAt := func(pressure float64) time.Duration {
			p := newTestCluster(t, 3, func(c *Config) {
				c.Store = slowStore{c.Store}
				c.Throttle.Pressure = func() float64 { return pressure }
			})
			a, b := p.nodes[p.ids[0]], p.nodes[p.ids[1]]
			a.own(b, p.ownedBy(2000, a, b))
			began := time.Now()
			a.deliver(t.Context())
			assert.Zero(t, a.left(), "hints left")
			return time.Since(began)
		}
		assert.InDelta(t, 1.5, float64(timeAt(100))/float64(timeAt(1)), 0.1, "slowdown")
	})
}

// A node that returns is not flooded, however many nodes have hints for it.
func TestFewBatchesAreMergedAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 3, func(c *Config) { c.Store = slowStore{c.Store} })
		target := p.nodes[p.ids[1]]
		key := p.ownedBy(1, p.nodes[p.ids[0]], target)[0]
		target.store.Write(key, "value")
		object, _, err := target.store.Get(key)
		require.NoError(t, err)

		began := time.Now()
		var senders sync.WaitGroup
		for range 10 * maxConcurrentMerges {
			senders.Go(func() {
				_, err := target.storeReceivedObjects(t.Context(), target.Layout(), []message.Object{{Key: key, Data: object}})
				assert.NoError(t, err)
			})
		}
		senders.Wait()
		assert.Equal(t, 10*100*time.Microsecond, time.Since(began))
	})
}

// An object that is rejected, unreadable or gone does not block the hints after it.
func TestHintsBadObjects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 3, nil)
		a, b := p.nodes[p.ids[0]], p.nodes[p.ids[1]]
		keys := p.ownedBy(100, a, b)
		a.own(b, keys)
		slices.SortFunc(keys, fakestore.CompareKeys)
		refused, malformed, gone, large := keys[10], keys[20], keys[30], keys[40]
		b.store.MergeErrByKey[refused] = errors.New("the disk says no")
		a.store.Hint(b.id, malformed, []byte("no object"))
		a.store.Put(gone, nil)
		a.store.Write(large, strings.Repeat("x", 2*maxBatchBytes))
		biggest := 0
		p.meddle = func(m envelope) fault {
			if len(m.request) > maxBatchBytes+1024 {
				items := m.hints(t)
				assert.Len(t, items, 1, "a large object travels with %d others", len(items)-1)
			}
			biggest = max(biggest, len(m.request))
			return fault{}
		}
		a.deliver(t.Context())
		assert.Equal(t, int64(2), a.left(), "the hints of the two bad objects must remain")
		assert.GreaterOrEqual(t, biggest, 2*maxBatchBytes)
		b.has(t, slices.DeleteFunc(slices.Clone(keys), func(k ring.Key) bool {
			return k == refused || k == malformed || k == gone || k == large
		}))
		s := a.Status().Targets
		require.Len(t, s, 1)
		assert.NotEmpty(t, s[0].Error)
		assert.Equal(t, uint64(97), s[0].Delivered)
		delete(b.store.MergeErrByKey, refused)
		time.Sleep(maxRetryDelay)
		a.deliver(t.Context())
		assert.Equal(t, int64(1), a.left(), "hints left after the second pass")
	})
}

// An object that makes the whole request fail is isolated and skipped.
func TestHintsPoison(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 3, nil)
		a, b := p.nodes[p.ids[0]], p.nodes[p.ids[1]]
		keys := p.ownedBy(200, a, b)
		a.own(b, keys)
		poison := keys[100]
		p.meddle = func(m envelope) fault {
			items := m.hints(t)
			poisoned := func(it message.Object) bool { return it.Key == poison }
			return fault{lost: slices.ContainsFunc(items, poisoned)}
		}
		a.running(t)
		time.Sleep(time.Minute)
		if a.left() != 1 {
			t.Errorf("%d hints left, want 1", a.left())
		}
	})
}

// A new layout has taken ownership away from the target, which may or may not still be a member.
func TestHintsFormerOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, gone := range []string{"still alive", "dead", "not a member"} {
			p := newTestCluster(t, 5, nil)
			fallback := p.others(key)[0]
			target := p.owners(key)[2]
			fallback.keep(target, key, "last copy")
			own := p.ownedBy(1, fallback, target)[0]
			fallback.own(target, []ring.Key{own})
			var members []ring.Member
			for _, m := range p.layout.Members() {
				switch {
				case m.ID != target.id:
					members = append(members, m)
				case gone != "not a member":
					m.Weight = 1
					members = append(members, m)
				}
			}
			if gone != "not a member" { // a heavily weighted node takes over almost all partitions
				for i := range members {
					if members[i].ID != target.id {
						members[i].Weight = 100
					}
				}
			}
			next, err := p.layout.WithMembers(members)
			require.NoError(t, err)
			partition := next.Partition(key.Token)
			if next.Owns(target.id, partition, 3) {
				t.Fatal("the layout moved other partitions")
			}
			p.layout = next
			p.setDown(target.id, gone == "dead")
			owners := p.owners(key)
			reached := slices.DeleteFunc(slices.Clone(owners), func(g *testNode) bool { return g == fallback })
			p.setDown(reached[0].id, true)
			fallback.deliver(t.Context())
			if fallback.store.Hints[target.id][key] == nil {
				t.Errorf("%s: the hint is forgotten while an owner lacks it", gone)
			}
			targets := fallback.Status().Targets
			namesDeadOwner := len(targets) > 0 && strings.Contains(targets[0].Error, "now owns the key, but is dead")
			if gone == "still alive" && !namesDeadOwner {
				t.Errorf("%s: status %+v", gone, targets)
			}
			p.setDown(reached[0].id, false)
			fallback.NodeConnected()
			fallback.deliver(t.Context())
			for _, s := range fallback.Status().Targets {
				if s.Delivered > 0 && gone == "not a member" {
					t.Errorf("status with a removed target: got %+v, want 0 delivered", s)
				}
			}
			for _, g := range owners {
				got := g.store.Values(key)
				assert.Equal(t, []string{"last copy"}, got, "%s: owner n%s has %v", gone, g.id[31:], got)
			}
			require.LessOrEqual(t, len(target.store.Objects), 1, gone)
			assert.Nil(t, fallback.store.Hints[target.id][key], gone)
			if stays := p.layout.Owns(target.id, p.layout.Partition(own.Token), 3) &&
				gone == "dead"; !stays && fallback.store.Hints[target.id][own] != nil {
				t.Errorf("%s: own hint: got %v, want nil", gone, fallback.store.Hints[target.id][own])
			}
		}
	})
}

// Both sides may disagree for a while about how many owners a bucket has: the hint waits.
func TestHintsTargetSaysItIsNoOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 5, nil)
		target, fallback := p.owners(key)[2], p.others(key)[0]
		fallback.keep(target, key, "v")
		for _, n := range []int{2, 3} {
			target.store.SetReplicas(n)
			fallback.deliver(t.Context())
			got := len(target.store.Values(key))
			assert.Equal(t, n-2, got, "n=%d", n)
			assert.Equal(t, 3-n, int(fallback.left()), "n=%d", n)
			time.Sleep(maxRetryDelay)
		}
	})
}

// If an owner comes back during a pass that has already skipped it, the next pass starts without a
// long delay.
func TestHintsOwnerReturnsDuringPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 5, nil)
		fallback, former := p.others(key)[0], p.others(key)[1]
		fallback.keep(former, key, "last copy") // so it goes to all owners
		first := slices.MinFunc(p.owners(key), func(a, b *testNode) int { return cmp.Compare(a.id, b.id) })
		p.setDown(first.id, true)
		p.meddle = func(m envelope) fault {
			if m.to != first.id {
				p.setDown(first.id, false)
				fallback.NodeConnected()
			}
			return fault{}
		}
		fallback.running(t)
		time.Sleep(10 * time.Second)
		assert.NotEmpty(t, first.store.Values(key))
		assert.Zero(t, fallback.left())
	})
}

// A target that dies just before a request is not recorded as having responded quickly.
func TestHintsDeadTargetIsNotFast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 3, nil)
		a, b := p.nodes[p.ids[0]], p.nodes[p.ids[1]]
		a.own(b, p.ownedBy(100, a, b))
		a.config.Buckets = replicaCountFunc(func(string) int {
			p.setDown(b.id, true)
			return 3
		})
		a.deliver(t.Context())
		assert.Less(t, a.targets[b.id].sizer.size, initialBatchSize)
		assert.Zero(t, p.sent)
	})
}

func TestHintsChangedMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 3, nil)
		a, b := p.nodes[p.ids[0]], p.nodes[p.ids[1]]
		k := p.ownedBy(1, a, b)[0]
		a.own(b, []ring.Key{k})
		p.meddle = func(envelope) fault {
			if len(b.store.Objects) == 0 { // the first message is under way
				a.store.Write(k, "newer")
				a.store.Hint(b.id, k, nil)
			}
			return fault{}
		}
		a.deliver(t.Context())
		if a.left() != 1 {
			t.Fatalf("%d hints left, want the newer one", a.left())
		}
		a.deliver(t.Context())
		assert.Zero(t, a.left())
		assert.Equal(t, []string{"newer"}, b.store.Values(k))
	})
}

func TestHintsPaused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 3, nil)
		a, b := p.nodes[p.ids[0]], p.nodes[p.ids[1]]
		keys := p.ownedBy(5000, a, b)
		a.own(b, keys)
		p.meddle = func(envelope) fault { return fault{takes: 50 * time.Millisecond} }
		a.running(t)
		time.Sleep(500 * time.Millisecond)
		a.SetPaused(true)
		time.Sleep(100 * time.Millisecond)
		left := a.left()
		time.Sleep(time.Minute)
		assert.Equal(t, left, a.left(), "hints were delivered while paused")
		assert.NotZero(t, left, "delivery ended before the pause")
		assert.NotEqual(t, int64(5000), left, "delivery did not start before the pause")
		s := a.Status().Targets
		assert.Contains(t, s[0].Error, "paused")
		assert.True(t, a.Status().Paused, "a.Status().Paused")
		a.SetPaused(false)
		time.Sleep(time.Minute)
		if got := a.left(); got != 0 {
			t.Errorf("hints left: got %d, want 0", got)
		}
		b.has(t, keys)
	})
}

// Of ten targets, some never respond. The others still receive their hints.
func TestHintsManyTargets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 11, nil)
		for _, g := range p.nodes {
			g.store.SetReplicas(11)
		}
		a := p.nodes[p.ids[0]]
		keys := p.ownedBy(500, a)
		for _, id := range p.ids[1:] {
			a.own(p.nodes[id], keys)
		}
		p.meddle = func(m envelope) fault {
			takes := 10 * time.Millisecond
			if m.to <= p.ids[5] {
				takes = time.Hour // longer than any timeout
				time.Sleep(message.Timeout)
			} else {
				time.Sleep(takes)
			}
			return fault{lost: takes > time.Second}
		}
		a.running(t)
		time.Sleep(3 * time.Minute)
		for i, id := range p.ids[1:] {
			stats, _ := a.store.HintStats()
			at := slices.IndexFunc(stats, func(s storage.HintStat) bool { return s.Target == id })
			if got := at + 1; (got == 0) != (i >= 5) {
				t.Errorf("target %d has hints left: got %v, want %v; stats %+v", i, got != 0, i < 5, stats)
			}
		}
	})
}

func TestHintsReceiverChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 4, nil)
		owner, other := p.owners(key)[0], p.others(key)[0]
		o := fakestore.New(testPartitions, 99).Write(key, "v")
		late := o
		late.Siblings = slices.Clone(o.Siblings)
		late.Siblings[0].Time = quorumrequest.MaxTimestamp + 1
		for _, test := range []struct {
			name   string
			g      *testNode
			object []byte
			want   objectStatus
		}{
			{"not an owner", other, vclock.AppendObject(nil, o), statusNotOwner},
			{"malformed", owner, []byte{1, 2, 3}, statusFailed},
			{"empty", owner, vclock.AppendObject(nil, vclock.Object{}), statusFailed},
			{"from the far future", owner, vclock.AppendObject(nil, late), statusFailed},
			{"good", owner, vclock.AppendObject(nil, o), statusStored},
		} {
			m := rpctest.Request(rpc.DeliverHints, &request{[]message.Object{{Key: key, Data: test.object}}})
			b, err := test.g.config.RPC.Serve(t.Context(), p.ids[0], p.layout.Version(), m)
			require.NoError(t, err)
			got, err := rpctest.Decode(b, make(response, 1))
			require.NoError(t, err, test.name)
			assert.Equal(t, test.want, got[0].status, test.name)
			if test.want >= statusNotOwner {
				assert.NotEmpty(t, got[0].reason, test.name)
			}
		}
		assert.Empty(t, owner.store.Unsynced, "answered before it is on disk")
	})
}

// staleRingPeers is a transport whose nodes all have a stale ring while on is set.
type staleRingPeers struct {
	rpc.Transport
	on *atomic.Bool
}

func (b staleRingPeers) Call(ctx context.Context, to ring.NodeID, layout uint64, op peer.Op, request []byte) ([]byte, error) {
	if b.on.Load() {
		return nil, message.StaleRingError("the message is of another ring")
	}
	return b.Transport.Call(ctx, to, layout, op, request)
}

// A target that does not have the newest ring yet is not reported as a problem. It receives the
// hint shortly afterwards.
func TestHintsTargetWithStaleRing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var late atomic.Bool
		p := newTestCluster(t, 5, func(c *Config) {
			node := c.Membership.(*testNode)
			c.RPC = rpc.NewMux(node.id, staleRingPeers{node, &late})
		})
		fallback, target := p.others(key)[0], p.owners(key)[2]
		fallback.keep(target, key, "v")
		late.Store(true)
		fallback.deliver(t.Context())
		assert.Empty(t, fallback.BlockedReason())
		assert.Equal(t, int64(1), fallback.left())
		late.Store(false)
		time.Sleep(initialRetryDelay)
		fallback.deliver(t.Context())
		assert.Zero(t, fallback.left(), "the hint was not delivered")
	})
}

// During a ring change, a key's recipients are its current and pending owners, except lost members.
// A hint for one of them goes to that node. A hint for any other node goes to all of them.
func TestHintsWhileTheRingChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 5, nil)
		fallback, lost := p.others(key)[0], p.owners(key)[2]
		var members []ring.Member
		for _, m := range p.layout.Members() {
			if m.ID != lost.id {
				members = append(members, m)
			}
		}
		next, err := p.layout.BeginChange(members, []ring.NodeID{lost.id})
		require.NoError(t, err)
		partition := next.Partition(key.Token)
		gains := next.NewOwners(partition, 3)
		require.Len(t, gains, 1)
		gainer := p.nodes[gains[0]]
		p.setDown(lost.id, true)
		p.layout = next
		keeper := p.others(key)[1]
		if fallback == gainer {
			fallback, keeper = keeper, fallback
		}
		if keeper != gainer {
			t.Fatalf("new owner: got %s, want %s or %s", name(gainer), name(fallback), name(keeper))
		}
		fallback.keep(lost, key, "last copy")
		p.setDown(gainer.id, true)
		fallback.deliver(t.Context())
		assert.Equal(t, int64(1), fallback.left(), "a hint is forgotten while one of those that hold the key lacks it")
		p.setDown(gainer.id, false)
		fallback.NodeConnected()
		fallback.deliver(t.Context())
		for _, g := range []*testNode{p.owners(key)[0], p.owners(key)[1], gainer} {
			if got := g.store.Values(key); !slices.Equal(got, []string{"last copy"}) {
				t.Errorf("values on %s: got %q, want only %q", name(g), got, "last copy")
			}
		}
		assert.Zero(t, fallback.left(), "the hint for the lost one is still there")
		if got := lost.receiveObject(next, message.Object{Key: key}); got.status != statusNotOwner {
			t.Errorf("response of the lost node: got %v, want status %v (not owner)", got, statusNotOwner)
		}

		owner := p.owners(key)[0]
		owner.own(gainer, []ring.Key{key})
		owner.deliver(t.Context())
		got := gainer.store.Object(key)
		require.Len(t, got.Siblings, 1)
		assert.Equal(t, "v"+key.Name, string(got.Siblings[0].Value))
		p.layout, err = next.CancelChange()
		require.NoError(t, err)
		owner.own(gainer, []ring.Key{key}) // no longer an owner: anti-entropy does the rest
		owner.NodeConnected()
		owner.deliver(t.Context())
		assert.Zero(t, owner.left(), "the hint for who gains nothing any more is still there")
	})
}

func TestLongestStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 3, nil)
		sender := p.nodes[p.ids[0]]
		target := p.nodes[p.ids[1]]
		p.setDown(target.id, true)
		sender.own(target, p.ownedBy(2000, sender, target))
		linkWorksAt := time.Now().Add(12 * time.Minute)
		p.meddle = func(envelope) fault { return fault{lost: time.Now().Before(linkWorksAt), takes: 3 * time.Second} }
		sender.running(t)
		time.Sleep(10 * time.Minute)
		assert.Zero(t, sender.LongestStall(), "the target is dead")

		p.setDown(target.id, false)
		time.Sleep(2 * time.Minute)
		assert.InDelta(t, 120, sender.LongestStall().Seconds(), 2, "the outage does not count")

		time.Sleep(20 * time.Second)
		require.Positive(t, sender.left())
		assert.Less(t, sender.LongestStall(), 5*time.Second, "delivery is slow, but makes progress")
	})
}
