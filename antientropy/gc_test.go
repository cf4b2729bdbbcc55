package antientropy

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/fakestore"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

var key = ring.NewKey("b", "k")

// deleted returns a cluster in which the owners of key hold a tombstone, and the value that it
// deleted.
func deleted(t testing.TB, n int) (p *modelCluster, owners []*modelNode, value vclock.Object) {
	p = newModelCluster(t, n, nil)
	owners = p.owners(key)
	value = owners[0].store.Write(key, "old")
	spread(t, key, value, owners[1:]...)
	tombstone := owners[0].store.Write(key, "")
	spread(t, key, tombstone, owners[1:]...)
	for _, g := range owners {
		g.store.Sync(func(error) {})
	}
	time.Sleep(5 * time.Second)
	return p, owners, value
}

func stored(nodes []*modelNode) int {
	n := 0
	for _, g := range nodes {
		n += len(g.store.Objects)
	}
	return n
}

func (g *modelNode) blocker() string { return g.gc.Status().BlockedBy }

func TestCollect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, owners, value := deleted(t, 4)
		s := owners[1].gc.Status()
		assert.Equal(t, int64(1), s.Waiting, "status before")
		require.Len(t, s.Partitions, 1, "status before")
		assert.Equal(t, int64(1), s.Partitions[0].Waiting, "status before")
		assert.NotZero(t, s.OldestS, "status before")
		owners[1].round(t.Context()) // not the collector
		require.Equal(t, 3, stored(owners))
		require.Empty(t, p.asked)
		owners[0].round(t.Context())
		require.Empty(t, owners[0].blocker())
		require.Zero(t, stored(owners))
		assert.Equal(t, 3, p.asked[rpc.GCAsk])
		assert.Equal(t, 2, p.asked[rpc.GCClose])
		assert.Equal(t, 2, p.asked[rpc.GCCommit])
		assert.Equal(t, 2, p.asked[rpc.GCCollect])
		assert.Equal(t, 3, p.asked[rpc.RepairRoots])
		for _, g := range owners {
			if want := []string{"closed", "stable", "collected"}; !slices.Equal(g.store.TimestampSteps, want) {
				t.Errorf("%s: steps %v, want %v", g.id, g.store.TimestampSteps, want)
			}
			s := g.gc.Status()
			assert.Zero(t, s.Waiting, g.id)
			assert.Equal(t, uint64(1), s.Collected, g.id)
		}
		if got := p.others(key)[0].store.TimestampSteps; len(got) > 0 {
			t.Errorf("timestamp steps on a non-owner: got %v, want none", got)
		}
		// A late write, and a late hint, of the value.
		err := owners[1].store.Merge(key, vclock.AppendObject(nil, value))
		if !message.IsCollected(err) {
			t.Errorf("a late write: %v, want purged", err)
		}
		clear(p.asked)
		owners[0].round(t.Context())
		if len(p.asked) != 0 {
			t.Errorf("messages with nothing to collect: got %v, want none", p.asked)
		}
	})
}

func TestCollectLateHint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, owners, value := deleted(t, 4)
		fallback := p.others(key)[0]
		fallback.store.Hint(owners[2].id, key, vclock.AppendObject(nil, value))
		owners[0].round(t.Context())
		require.Equal(t, 3, stored(owners), "collection must wait for the hint")
		require.Contains(t, owners[0].blocker(), fallback.config.NodeName(fallback.id)+" holds 1 hints")
		late := fallback.store.Hints[owners[2].id][key]
		fallback.deliver(t.Context())
		if stats, _ := fallback.store.HintStats(); len(stats) != 0 {
			t.Fatalf("hints left: got %+v, want none", stats)
		}
		owners[0].round(t.Context())
		if got := stored(owners); got != 0 {
			t.Fatalf("objects left: got %d, want 0; blocker %q", got, owners[0].blocker())
		}
		// The fallback replica's disk is rolled back to when it still had the hint.
		fallback.store.Hints[owners[2].id][key] = late
		fallback.deliver(t.Context())
		stats, _ := fallback.store.HintStats()
		assert.Empty(t, stats, "hints left")
		assert.Zero(t, stored(owners), "objects came back")
		if got := owners[2].Status().Tombstones.Refused; got != 1 {
			t.Errorf("%d refused, want 1", got)
		}
	})
}

func TestCollectWaitsForRequiredNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for who, reason := range map[string]string{
			"an owner":   " is dead and may still hold deleted values",
			"a fallback": " is dead and may hold sloppy writes as a fallback replica",
		} {
			p, owners, _ := deleted(t, 4)
			away := owners[2]
			if who == "a fallback" {
				away = p.others(key)[0]
			}
			p.setDown(away.id, true)
			for range 20 {
				time.Sleep(24 * time.Hour)
				owners[0].round(t.Context())
			}
			require.Equal(t, 3, stored(owners), "%s away", who)
			name := away.config.NodeName(away.id)
			for _, owner := range owners[:2] {
				got := owner.gc.Status()
				assert.Equal(t, name, got.BlockingMember)
				assert.Contains(t, got.BlockedBy, name+reason)
				assert.Contains(t, got.Partitions[0].BlockedBy, name+reason)
			}
			p.setDown(away.id, false)
			owners[0].round(t.Context())
			assert.Zero(t, stored(owners), "%s back", who)
			assert.Empty(t, owners[0].blocker(), "%s back", who)
		}
	})
}

// Gossip may not have noticed yet that it is cut off.
func TestCollectWaitsForAFallbackThatDoesNotRespond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, owners, _ := deleted(t, 4)
		fallback := p.others(key)[0]
		p.interfere = func(m envelope) interference { return interference{lost: m.to == fallback.id} }
		owners[0].round(t.Context())
		assert.Equal(t, 3, stored(owners))
		assert.Equal(t, fallback.config.NodeName(fallback.id), owners[0].gc.Status().BlockingMember)
	})
}

// A fallback replica may still create versions after the closed timestamp of its hints.
func TestCollectStopsAtTheClosedTimestampOfHints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, owners, _ := deleted(t, 4)
		fallback := p.others(key)[0]
		fallback.store.CloseHintsLag = 8 * time.Second
		owners[0].round(t.Context())
		require.Equal(t, 3, stored(owners), "the tombstone is only 5 s old")

		time.Sleep(5 * time.Second)
		closed := uint64(time.Now().Add(-8 * time.Second).UnixNano())
		owners[0].round(t.Context())
		assert.Zero(t, stored(owners))
		assert.Equal(t, closed, owners[0].store.Timestamps(owners[0].store.Group(key)).Collected)
	})
}

func TestCollectWaitsForAFallbackThatCannotCloseItsHints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, owners, _ := deleted(t, 4)
		fallback := p.others(key)[0]
		fallback.store.SyncErr = assert.AnError
		owners[0].round(t.Context())
		assert.Equal(t, 3, stored(owners))
		assert.Contains(t, owners[0].blocker(), "cannot store the timestamp")
		assert.Equal(t, fallback.config.NodeName(fallback.id), owners[0].gc.Status().BlockingMember)
	})
}

// An owner that was down has missed the delete, and still has the value.
func TestCollectOwnerComesBackWithTheValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for away := range 3 {
			p := newModelCluster(t, 4, nil)
			owners := p.owners(key)
			spread(t, key, owners[0].store.Write(key, "old"), owners[1:]...)
			p.setDown(owners[away].id, true)
			by := owners[(away+1)%3]
			spread(t, key, by.store.Write(key, ""), owners[(away+2)%3])
			time.Sleep(time.Hour)
			owners[0].round(t.Context())
			p.setDown(owners[away].id, false)
			require.Equal(t, 3, stored(owners), "objects left while an owner was away")
			if away == 0 { // the coordinator receives the tombstone in the round's exchange
				owners[0].syncGroupsForGC(t.Context(), by.id, []ring.ReplicaGroup{by.store.Group(key)})
			}
			owners[0].round(t.Context())
			if got := stored(owners); got != 0 {
				t.Errorf("objects left: got %d, want 0; blocker %q", got, owners[0].blocker())
			}
		}
	})
}

func TestCollectRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		loses := func(g *modelNode) { g.store.Recovering[g.store.Group(key)] = true }
		counts := func(g *modelNode) { g.store.CountingHints = true }
		othersCollected := func(g *modelNode) {
			for _, o := range g.owners(key) {
				if o != g {
					o.store.GroupTimestamps[g.store.Group(key)] = storage.Timestamps{
						Closed: 1, Stable: 1, Collected: 1,
					}
				}
			}
		}
		for _, test := range []struct {
			name, want string
			spoil      func(g *modelNode)
			who        int // 0 the collector, 1 and 2 owners, 3 neither
		}{
			{"unsynced owner", "has lost data", loses, 2},
			{"unsynced collector", "has lost data", loses, 0},
			{"hints unknown", "is still counting its hints", counts, 3},
			{"hints unknown on an owner", "is still counting its hints", counts, 1},
			{"clock behind", "are 2m0s apart: fix the incorrect clock", func(g *modelNode) {
				g.skew = -2 * time.Minute
			}, 3},
			{"rolled back", "was rolled back", othersCollected, 2},
			{"collector rolled back", "was rolled back", othersCollected, 0},
			{"does not answer", "failed: connection refused", func(g *modelNode) {
				g.interfere = func(m envelope) interference {
					return interference{lost: m.to == g.id}
				}
			}, 2},
			{"not equal", "exchange with n", func(g *modelNode) {
				g.store.MergeErrByKey[key] = fmt.Errorf("cannot read")
				o := g.owners(key)[0].store
				o.Put(key, vclock.AppendObject(nil, o.Object(key).KeepNewestSibling()))
				o.Write(key, "")
			}, 1},
		} {
			p, owners, _ := deleted(t, 4)
			g := append(owners, p.others(key)...)[test.who]
			test.spoil(g)
			time.Sleep(2 * time.Second)
			owners[0].round(t.Context())
			got := owners[0].gc.Status()
			assert.Equal(t, 3, stored(owners), test.name)
			assert.Contains(t, got.BlockedBy, test.want, test.name)
			assert.Contains(t, got.BlockedBy, g.config.NodeName(g.id), test.name)
		}
	})
}

// A version created after CLOSE is later than the stable timestamp, regardless of clock skew.
func TestCollectSlowClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, owners, _ := deleted(t, 4)
		slow := owners[1]
		slow.skew = -30 * time.Second
		owners[0].round(t.Context())
		assert.Equal(t, 3, stored(owners), "by the slow clock, it is too early to collect")
		assert.Empty(t, owners[0].blocker())
		time.Sleep(30 * time.Second)
		owners[0].round(t.Context())
		if got := stored(owners); got != 0 {
			t.Fatalf("objects left: got %d, want 0; blocker %q", got, owners[0].blocker())
		}
		value := slow.store.AddSibling(key, "new")
		spread(t, key, value, owners[0], owners[2])
		for _, g := range append(owners, p.others(key)...)[:3] {
			got := g.store.Values(key)
			assert.Equal(t, []string{"new"}, got, "%s has %v", g.id, got)
		}
	})
}

// A key is written again while an old tombstone for it is still in flight.
func TestCollectRecreated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, owners, _ := deleted(t, 4)
		tombstone, _, err := owners[1].store.Get(key)
		require.NoError(t, err)
		p.interfere = func(m envelope) interference {
			return interference{lost: m.kind == rpc.GCCollect && m.to == owners[1].id}
		}
		owners[0].round(t.Context())
		if got := stored(owners); got != 2 { // owners[2] was collected, the collector is last
			t.Fatalf("objects left: got %d, want 2", got)
		}
		p.interfere = nil
		value := owners[2].store.AddSibling(key, "new")
		spread(t, key, value, owners[0], owners[1])
		if err := owners[2].store.Merge(key, tombstone); !message.IsCollected(err) {
			t.Errorf("the old tombstone: %v, want purged", err)
		}
		for range 3 {
			time.Sleep(time.Minute)
			owners[0].round(t.Context())
		}
		for _, a := range owners {
			for _, b := range owners {
				if a != b {
					a.syncGroupsForGC(t.Context(), b.id, []ring.ReplicaGroup{a.store.Group(key)})
				}
			}
		}
		for _, g := range owners {
			assert.Equal(t, []string{"new"}, g.store.Values(key), g.id)
			assert.Len(t, g.store.Object(key).Siblings, 1, g.id)
		}
	})
}

// An owner's disk is rolled back to before the delete.
func TestCollectRestoredDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, known := range [][]ring.ReplicaGroup{nil, {fakestore.New(testPartitions, 1).Group(key)}} {
			p := newModelCluster(t, 3, nil)
			owners := p.owners(key)
			spread(t, key, owners[0].store.Write(key, "old"), owners[1:]...)
			old, timestamps := owners[2].store.Snapshot()
			spread(t, key, owners[0].store.Write(key, ""), owners[1:]...)
			time.Sleep(5 * time.Second)
			owners[0].round(t.Context())
			if got := stored(owners); got != 0 {
				t.Fatalf("objects left: got %d, want 0", got)
			}
			g := owners[0].store.Group(key)
			owners[2].store.Restore(old, timestamps, p.actor(), known)
			owners[2].start(nil)
			owners[0].syncGroupsForGC(t.Context(), owners[2].id, []ring.ReplicaGroup{g})
			for _, id := range []ring.NodeID{owners[0].id, owners[1].id} {
				if why := owners[2].syncGroupsForGC(t.Context(), id, []ring.ReplicaGroup{g}); len(why) > 0 {
					t.Errorf("exchange with %s: got %v, want no blockers", id, why)
				}
			}
			if got := stored(owners); got != 0 {
				t.Errorf("objects after the exchanges: got %d, want 0; values %v", got, owners[2].store.Values(key))
			}
			assert.False(t, owners[2].store.Recovering[g], "still recovering after it has synced")
			assert.GreaterOrEqual(t, owners[2].store.GroupTimestamps[g].Stable, owners[0].store.GroupTimestamps[g].Collected)
		}
	})
}

// The coordinator crashes after any message, or any request or response is lost, duplicated or long
// delayed. The value never reappears, and everything is eventually collected.
func TestCollectFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		whole := 0 // messages of an undisturbed round
		for what := range 6 {
			for at := 0; at <= whole; at++ {
				p, owners, value := deleted(t, 4)
				ctx, cancel := context.WithCancel(t.Context())
				n := 0
				p.interfere = func(m envelope) interference {
					p.mu.Lock()
					defer p.mu.Unlock()
					n++
					if n != at {
						return interference{}
					}
					switch what {
					case 0: // crash
						cancel()
						return interference{lost: true}
					case 1: // crash before the answer
						cancel()
						return interference{answerLost: true}
					case 2:
						return interference{lost: true}
					case 3:
						return interference{answerLost: true}
					case 4:
						return interference{twice: true}
					}
					return interference{held: true}
				}
				owners[0].round(ctx)
				cancel()
				whole = max(whole, n)
				p.interfere = nil
				if what < 2 {
					owners[0].store.Crash(p.actor())
					owners[0].start(nil)
				}
				check := func(when string) {
					for _, g := range owners {
						if got := g.store.Values(key); len(got) > 0 {
							t.Fatalf("fault %d at message %d, %s: got values %v on %s, want none",
								what, at, when, got, g.id)
						}
					}
				}
				check("after the round")
				for _, g := range owners {
					if err := g.store.Merge(key, vclock.AppendObject(nil, value)); err != nil &&
						!message.IsCollected(err) {
						t.Fatal(err)
					}
				}
				check("after late writes")
				p.deliverHeld()
				check("after late messages")
				for range 3 {
					time.Sleep(time.Minute)
					owners[0].round(t.Context())
				}
				if got := stored(owners); got != 0 {
					t.Fatalf("fault %d at message %d: got %d objects, want 0; blocker %q",
						what, at, got, owners[0].blocker())
				}
				check("in the end")
			}
		}
		assert.GreaterOrEqual(t, whole, 10, "a round has %d messages", whole)
	})
}

// An owner loses writes that were not yet on disk, between the exchange and COMMIT. It must not
// commit, because it would treat a value that only the others have as garbage collected.
func TestCollectOwnerRestartsBeforeCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, owners, _ := deleted(t, 4)
		other := key
		for i := 0; owners[0].store.Group(other) != owners[0].store.Group(key) ||
			other == key; i++ {
			other = ring.NewKey("b", fmt.Sprint(i))
		}
		value := owners[1].store.Write(other, "live")
		spread(t, other, value, owners[0])
		for _, g := range owners {
			g.store.Sync(func(error) {})
		}
		time.Sleep(5 * time.Second)
		p.interfere = func(m envelope) interference {
			switch {
			case m.to != owners[2].id:
			// after the closed timestamp, which syncs: a late write, so that the exchange finds
			// nothing to send
			case m.kind == rpc.RepairRoots:
				spread(t, other, value, owners[2])
			case m.kind == rpc.GCCommit:
				owners[2].store.Crash(p.actor())
				owners[2].start(nil)
			}
			return interference{}
		}
		owners[0].round(t.Context())
		require.Contains(t, owners[0].blocker(), "restarted during the round")
		require.Empty(t, owners[2].store.Values(other))
		p.interfere = nil
		time.Sleep(time.Minute)
		owners[0].round(t.Context())
		for _, g := range owners {
			assert.Equal(t, []string{"live"}, g.store.Values(other), g.id)
			assert.Len(t, g.store.Objects, 1, g.id)
		}
	})
}

func TestCollectAnotherLayout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, owners, _ := deleted(t, 4)
		next, err := p.layout.WithMembers(p.layout.Members())
		require.NoError(t, err)
		p.interfere = func(m envelope) interference {
			if m.kind == rpc.GCCommit {
				p.mu.Lock()
				p.layout = next
				p.mu.Unlock()
			}
			return interference{}
		}
		owners[0].round(t.Context())
		assert.Equal(t, 3, stored(owners))
		assert.Contains(t, owners[0].blocker(), "ring")
		p.owners(key)[0].round(t.Context())
		if got := stored(owners); got != 0 {
			t.Errorf("objects left under the new layout: got %d, want 0; blocker %q",
				got, p.owners(key)[0].blocker())
		}
	})
}

// Expired values are collected like tombstones.
func TestCollectExpired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newModelCluster(t, 3, nil)
		owners := p.owners(key)
		o := owners[0].store.Write(key, "soon gone")
		o.Siblings[0].Expiry = uint64(time.Now().Add(time.Minute).UnixNano())
		owners[0].store.Put(key, vclock.AppendObject(nil, o))
		spread(t, key, o, owners[1:]...)
		for range 2 { // until the write is stable
			owners[0].round(t.Context())
			time.Sleep(15 * time.Second)
		}
		closes := p.asked[rpc.GCClose]
		owners[0].round(t.Context())
		require.Equal(t, 3, stored(owners), "before the objects expire")
		require.Equal(t, closes, p.asked[rpc.GCClose], "an idle group needs no round before its objects expire")
		time.Sleep(time.Minute)
		owners[0].round(t.Context())
		if got := stored(owners); got != 0 {
			t.Errorf("objects left: got %d, want 0; blocker %q", got, owners[0].blocker())
		}
	})
}

// The background loops of all nodes collect garbage without intervention.
func TestCollectRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, owners, _ := deleted(t, 3)
		for i := range 300 {
			k := ring.NewKey("many", fmt.Sprint(i))
			o := p.owners(k)
			spread(t, k, o[0].store.Write(k, ""), o[1:]...)
		}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		for _, id := range p.ids {
			running.Go(func() { p.nodes[id].Run(ctx) })
		}
		time.Sleep(2 * time.Minute)
		cancel()
		running.Wait()
		if got := stored(owners); got != 0 {
			t.Errorf("objects left: got %d, want 0; blocker %q", got, owners[0].blocker())
		}
	})
}

// While this node's round waits for a long exchange, it still removes what other rounds have
// collected.
func TestDropContinuesWhileRoundWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newModelCluster(t, 3, nil)
		a := p.nodes[p.ids[0]]
		mine, theirs := key, key
		for i := 0; p.owners(mine)[0] != a || p.owners(theirs)[0] == a; i++ {
			k := ring.NewKey("many", fmt.Sprint(i))
			if p.owners(k)[0] == a {
				mine = k
			} else {
				theirs = k
			}
		}
		remove := func(k ring.Key) {
			o := p.owners(k)
			spread(t, k, o[0].store.Write(k, ""), o[1:]...)
		}
		remove(mine)
		end, err := a.schedule.lockPeer(t.Context(), peerRole{p.owners(mine)[1].id, roleOwner})
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		for _, id := range p.ids {
			running.Go(func() { p.nodes[id].Run(ctx) })
		}
		time.Sleep(time.Minute)
		remove(theirs)
		time.Sleep(2 * time.Minute)
		if held, _, _ := a.store.Get(theirs); held != nil {
			t.Errorf("collected object: got %x, want nil", held)
		}
		end()
		time.Sleep(time.Minute)
		cancel()
		running.Wait()
		if n := stored(p.owners(mine)); n != 0 {
			t.Errorf("objects left: got %d, want 0; blocker %q", n, a.blocker())
		}
	})
}

// A version that only one owner has at the start of a round reaches all owners before any of them
// commits the stable timestamp, below which it would be rejected.
func TestCollectSpreadsFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for by := range 3 {
			p, owners, _ := deleted(t, 4)
			other := key
			for i := 0; owners[0].store.Group(other) != owners[0].store.Group(key) ||
				other == key; i++ {
				other = ring.NewKey("b", fmt.Sprint(i))
			}
			owners[by].store.Write(other, "live")
			time.Sleep(5 * time.Second)
			p.interfere = func(m envelope) interference {
				if m.kind == rpc.GCCommit {
					for i, g := range owners {
						got := g.store.Values(other)
						assert.Equal(t, []string{"live"}, got, "only owner %d held it: owner %d holds %v when the owners commit", by, i, got)
					}
				}
				return interference{}
			}
			owners[0].round(t.Context())
			if stored(owners) != 3 {
				t.Errorf("%d objects left, want the value on each: %q", stored(owners), owners[0].blocker())
			}
		}
	})
}

// The status reports current blockers, or the time at which a blocker was found. The log warns
// about problems that need an operator, but not about a ring change.
func TestCollectReportsBlockers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, owners, _ := deleted(t, 4)
		var logged strings.Builder
		c := owners[0]
		c.start(func(config *Config) { config.Logger = slog.New(slog.NewTextHandler(&logged, nil)) })
		stable := p.layout
		p.layout = step(t, func() (*ring.Layout, error) {
			return stable.BeginChange(stable.Members()[:3], nil)
		})
		c.round(t.Context())
		got := c.blocker()
		assert.Contains(t, got, "a ring change", "while the ring changes")
		assert.Empty(t, logged.String(), "while the ring changes")
		p.layout = step(t, p.layout.CancelChange)
		status := c.gc.Status()
		assert.Empty(t, status.BlockedBy, "after the change")
		assert.Empty(t, status.Partitions[0].BlockedBy, "after the change")
		p.setDown(owners[2].id, true)
		c.round(t.Context())
		got = c.blocker()
		assert.Contains(t, got, " is dead and may still hold deleted values", "a member is dead")
		assert.Equal(t, 1, strings.Count(logged.String(), "level=WARN"), "a member is dead")
		p.setDown(owners[2].id, false)
		status = c.gc.Status()
		assert.Empty(t, status.BlockedBy, "after the node is back")
		assert.Empty(t, status.Partitions[0].BlockedBy, "after the node is back")
		owners[1].store.CountingHints = true
		found := time.Now()
		c.round(t.Context())
		time.Sleep(12 * time.Second)
		want := fmt.Sprintf("is still counting its hints, as of %s (12s ago)", found.UTC().Format("15:04:05"))
		status = c.gc.Status()
		assert.Regexp(t, regexp.QuoteMeta(want)+"$", status.BlockedBy)
		assert.Regexp(t, regexp.QuoteMeta(want)+"$", status.Partitions[0].BlockedBy)
		owners[1].store.CountingHints = false
		c.round(t.Context())
		assert.Zero(t, stored(owners))
		assert.Contains(t, logged.String(), "has resumed")
	})
}

// Nothing is collected during a ring change, and the status says why.
func TestCollectWaitsForTheRing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, owners, _ := deleted(t, 4)
		stable := p.layout
		filling, err := stable.BeginChange(stable.Members()[:3], nil)
		require.NoError(t, err)
		for _, l := range []func() (*ring.Layout, error){
			func() (*ring.Layout, error) { return filling, nil }, filling.AdvancePhase,
		} {
			p.layout, err = l()
			require.NoError(t, err)
			owners[0].round(t.Context())
			assert.Equal(t, 3, stored(owners), p.layout.Phase())
			assert.Equal(t, "a ring change is in progress", owners[0].blocker(), p.layout.Phase())
			assert.Empty(t, p.asked, p.layout.Phase())
			if got := owners[1].store.GroupTimestamps[owners[0].store.Group(key)]; got != (storage.Timestamps{}) {
				t.Errorf("%v: got timestamps %+v, want all zero", p.layout.Phase(), got)
			}
		}
		p.layout, err = p.layout.CancelChange()
		require.NoError(t, err)
		owners[0].round(t.Context())
		assert.Zero(t, stored(owners), "after the change is cancelled")
		assert.Empty(t, owners[0].blocker(), "after the change is cancelled")
	})
}

// An owner's clock is a year ahead. It advances no timestamp and expires no value. A closed
// timestamp from such a clock is lowered, unless a stable timestamp depends on it.
func TestCollectWrongClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const year = 365 * 24 * time.Hour
		for fast := range 3 {
			_, owners, _ := deleted(t, 3) // a non-owner would limit the cutoff too
			group := owners[0].store.Group(key)
			soon := key
			for i := 0; owners[0].store.Group(soon) != group || soon == key; i++ {
				soon = ring.NewKey("b", fmt.Sprint(i))
			}
			o := owners[0].store.Write(soon, "soon gone")
			o.Siblings[0].Expiry = uint64(time.Now().Add(time.Minute).UnixNano())
			for _, g := range owners {
				g.store.Put(soon, vclock.AppendObject(nil, o))
			}
			owners[fast].skew = year
			closed := uint64(time.Now().Add(year).UnixNano())
			owners[1].store.GroupTimestamps[group] = storage.Timestamps{Closed: closed}
			time.Sleep(5 * time.Second)
			owners[0].round(t.Context())
			for _, g := range owners {
				got := g.store.GroupTimestamps[group].Closed
				assert.NotZero(t, got, "clock %d is wrong", fast)
				assert.LessOrEqual(t, got, uint64(time.Now().UnixNano()), "clock %d is wrong", fast)
				assert.Len(t, g.store.Objects, 1, "clock %d is wrong", fast)
			}
			owners[fast].skew = 0
			time.Sleep(time.Minute)
			owners[1].store.GroupTimestamps[group] = storage.Timestamps{Closed: closed, Stable: closed}
			owners[0].round(t.Context())
			assert.Equal(t, closed, owners[1].store.GroupTimestamps[group].Closed, "a stable timestamp depends on the closed timestamp")
			assert.Equal(t, 3, stored(owners))
			owners[1].store.GroupTimestamps[group] = owners[0].store.GroupTimestamps[group]
			owners[0].round(t.Context())
			assert.Zero(t, stored(owners), "blocked by %q", owners[0].blocker())
		}
	})
}
