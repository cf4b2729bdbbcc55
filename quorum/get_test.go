package quorum

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// plant puts objects directly into the stores of owners.
func held(t *testing.T, key ring.Key, owners []*memNode, names ...string) {
	t.Helper()
	for i, name := range names {
		if o := sample(name); !o.Empty() {
			require.NoError(t, owners[i].store.Merge(key, vclock.AppendObject(nil, o)))
		}
	}
}

func TestReadRepairsBeforeItResponds(t *testing.T) {
	key := ring.NewKey("b", "k")
	tests := []struct {
		name    string
		held    []string // by the owners, in order
		through int
		r       request.Level
		want    []string
		agreed  bool
		after   []string // what the owners hold once everything has settled
	}{
		{name: "all equal", held: []string{"a", "a", "a"}, r: request.Quorum, want: []string{"a"}, agreed: true, after: []string{"a", "a", "a"}},
		{name: "never written", held: []string{"-", "-", "-"}, r: request.Quorum, agreed: true, after: []string{"-", "-", "-"}},
		{name: "this node is behind", held: []string{"a", "ab", "ab"}, r: request.Quorum, want: []string{"ab"}, after: []string{"ab", "ab", "ab"}},
		{name: "this node has nothing", held: []string{"-", "ab", "ab"}, r: request.Quorum, want: []string{"ab"}, after: []string{"ab", "ab", "ab"}},
		{name: "only this node has it", held: []string{"a", "-", "-"}, r: request.Quorum, want: []string{"a"}, after: []string{"a", "a", "-"}},
		{name: "concurrent everywhere", held: []string{"a", "b", "c"}, r: request.All, want: []string{"a", "b", "c"}, after: []string{"*", "*", "*"}},
		{name: "one is enough", held: []string{"a", "ab", "ab"}, r: 1, want: []string{"a"}, agreed: true, after: []string{"a", "ab", "ab"}},
		{name: "read through a node that owns nothing", held: []string{"a", "b", "b"}, r: request.All, through: 3, want: []string{"a", "b"}, after: []string{"*", "*", "*"}},
	}
	for i := range 2 * len(tests) {
		test := tests[i/2]
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 4)
				owners := c.owners(key)
				held(t, key, owners, test.held...)
				get := owners[test.through].coordinator.Get
				if i%2 == 1 { // the same promises
					get = owners[test.through].coordinator.getInBatch
				}
				got, err := get(t.Context(), key, ReadOptions{R: test.r})
				require.NoError(t, err)
				if v := values(got.Object); !slices.Equal(v, test.want) {
					t.Errorf("got %q, want %q", v, test.want)
				}
				assert.Equal(t, test.agreed, got.Receipt.Agreed)
				c.close()
				for i, want := range test.after {
					o := owners[i].store.object(key)
					if want == "*" {
						assert.Equal(t, test.want, values(o), "owner %d", i)
					} else if digestOf(o) != digestOf(sample(want)) {
						t.Errorf("owner %d holds %q, want %q", i, values(o), want)
					}
				}
			})
		})
	}
}

// V1 and V2 of the register histories: once a read has returned a write that reached only one
// replica, all later reads return it too.
func TestQuorumReadsAreMonotonic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key := ring.NewKey("b", "k")
		c := newCluster(t, 3)
		owners := c.owners(key)
		held(t, key, owners, "ab", "a", "a")
		c.setFates(func(_, _ ring.NodeID, class string) fate {
			return fate{err: map[string]error{"write": &netError{health.Unreachable, true}}[class]}
		})
		// No replica accepts the repair, so the newer version must not be returned.
		_, err := owners[0].coordinator.Get(t.Context(), key, ReadOptions{})
		e := errorOf(t, err, api.CodeQuorumTimeout)
		assert.Equal(t, 2, e.Required)
		// The first repair target fails, and the third owner replaces it.
		var failed ring.NodeID
		c.setFates(func(_, to ring.NodeID, class string) fate {
			if class == "write" && (failed == "" || failed == to) {
				failed = to
				return fate{err: &netError{health.Unreachable, true}}
			}
			return fate{}
		})
		got, err := owners[0].coordinator.Get(t.Context(), key, ReadOptions{})
		require.NoError(t, err)
		require.Equal(t, []string{"ab"}, values(got.Object))
		require.Equal(t, 1, got.Receipt.Repaired)
		c.setFates(func(_, to ring.NodeID, class string) fate { return fate{} })
		for _, reader := range owners[1:] {
			got, err := reader.coordinator.Get(t.Context(), key, ReadOptions{})
			require.NoError(t, err, "a later read")
			assert.Equal(t, []string{"ab"}, values(got.Object), "a later read")
		}
		c.close()
	})
}

func TestReadFailures(t *testing.T) {
	key := ring.NewKey("b", "k")
	boom := errors.New("bad block")
	tests := []struct {
		name    string
		break_  func(c *cluster, o []*memNode)
		r       request.Level
		code    api.Code
		replied int
	}{
		{name: "local read error is not not-found", break_: func(c *cluster, o []*memNode) { o[0].store.getErr = boom }, replied: 2},
		{name: "all read errors", code: api.CodeQuorumUnavailable, break_: func(c *cluster, o []*memNode) {
			for _, n := range o {
				n.store.getErr = boom
			}
		}},
		{name: "two read errors", code: api.CodeQuorumUnavailable, break_: func(c *cluster, o []*memNode) { o[0].store.getErr, o[1].store.getErr = boom, boom }},
		{name: "local object is corrupt", replied: 2, break_: func(c *cluster, o []*memNode) { o[0].store.objects[key] = []byte{1, 2, 3} }},
		{name: "remote object is corrupt", replied: 2, break_: func(c *cluster, o []*memNode) { o[1].store.objects[key] = []byte{1, 2, 3} }},
		{name: "one unreachable", replied: 2, break_: func(c *cluster, o []*memNode) { c.down[o[1].id] = true }},
		{name: "two unreachable", code: api.CodeQuorumUnavailable, break_: func(c *cluster, o []*memNode) { c.down[o[1].id], c.down[o[2].id] = true, true }},
		{name: "two dead, told at once", code: api.CodeQuorumUnavailable, break_: func(c *cluster, o []*memNode) { c.dead[o[1].id], c.dead[o[2].id] = true, true }},
		{name: "two silent", code: api.CodeQuorumTimeout, break_: func(c *cluster, o []*memNode) {
			c.setFates(func(_, to ring.NodeID, _ string) fate {
				return fate{dropRequest: to == o[1].id || to == o[2].id}
			})
		}},
		{name: "one silent", replied: 2, break_: func(c *cluster, o []*memNode) {
			c.setFates(func(_, to ring.NodeID,
				_ string,
			) fate {
				return fate{dropRequest: to == o[1].id}
			})
		}},
		{
			name: "one silent, r=all", r: request.All, code: api.CodeQuorumTimeout,
			break_: func(c *cluster, o []*memNode) {
				c.setFates(func(_, to ring.NodeID,
					_ string,
				) fate {
					return fate{dropRequest: to == o[1].id}
				})
			},
		},
		{name: "cold caches", replied: 2, break_: func(c *cluster, o []*memNode) { o[0].store.cold, o[1].store.cold = true, true }},
	}
	for i := range 2 * len(tests) {
		test := tests[i/2]
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3)
				owners := c.owners(key)
				held(t, key, owners, "a", "a", "a")
				test.break_(c, owners)
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				defer cancel()
				get := owners[0].coordinator.Get
				if i%2 == 1 {
					get = owners[0].coordinator.getInBatch
				}
				got, err := get(ctx, key, ReadOptions{R: test.r, FullReceipt: true})
				if test.code != "" {
					errorOf(t, err, test.code)
				} else {
					require.NoError(t, err)
					assert.Equal(t, []string{"a"}, values(got.Object))
					assert.Equal(t, test.replied, got.Receipt.Replied)
				}
				c.close()
			})
		})
	}
}

func TestSessions(t *testing.T) {
	key := ring.NewKey("b", "k")
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		owners := c.owners(key)
		held(t, key, owners, "a", "a", "ab")
		session := sample("ab").Context()
		got,
			err := owners[0].coordinator.Get(t.Context(), key, ReadOptions{R: 1, Session: &session})
		require.NoError(t, err, "r=1 with a session")
		require.Equal(t, []string{"ab"}, values(got.Object), "r=1 with a session")
		// No owner has the version yet. The read waits for it until its deadline.
		session = sample("abc").Context()
		keep := func(values string) {
			assert.NoError(t, owners[3].store.AddHint(owners[2].id, key, vclock.AppendObject(nil, sample(values))))
		}
		keep("abc")
		began := time.Now()
		go func() {
			time.Sleep(500 * time.Millisecond)
			held(t, key, owners[2:3], "abc")
		}()
		got, err = owners[0].coordinator.Get(t.Context(), key, ReadOptions{R: 1, Session: &session})
		require.NoError(t, err, "session ahead of all replicas")
		require.Equal(t, []string{"abc"}, values(got.Object), "session ahead of all replicas")
		took := time.Since(began)
		assert.GreaterOrEqual(t, took, 500*time.Millisecond)
		assert.LessOrEqual(t, took, time.Second)
		session = sample("abcd").Context()
		keep("abcd")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = owners[0].coordinator.Get(ctx, key, ReadOptions{Session: &session})
		errorOf(t, err, api.CodeQuorumTimeout)
		// Only an unreachable owner has it. The read must not return anything older.
		c.dead[owners[2].id] = true
		held(t, key, owners[2:3], "abcd")
		ctx2, cancel2 := context.WithTimeout(t.Context(), time.Second)
		defer cancel2()
		_, err = owners[0].coordinator.Get(ctx2, key, ReadOptions{R: 1, Session: &session})
		errorOf(t, err, api.CodeQuorumTimeout)
		// All nodes are reachable and none has it, because its disk was lost. The read does not
		// wait.
		delete(c.dead, owners[2].id)
		held(t, key, owners[:3], "abc", "abc", "abc")
		owners[3].store.set(func() { clear(owners[3].store.hints) })
		session = sample("abcde").Context()
		got, err = owners[0].coordinator.Get(t.Context(), key, ReadOptions{Session: &session})
		require.NoError(t, err, "a version that is lost")
		assert.True(t, got.Receipt.Lost, "a version that is lost")
		assert.Equal(t, []string{"abcd"}, values(got.Object), "a version that is lost")
	})
}

// Hedging limits the delay from a slow replica to the 95th percentile, as long as the budget lasts.
func TestHedges(t *testing.T) {
	key := ring.NewKey("b", "k")
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		owners := c.owners(key)
		held(t, key, owners, "a", "a", "a")
		node := owners[0]
		const usual = 2 * time.Millisecond
		slow := ring.NodeID("")
		c.setFates(func(_, to ring.NodeID, _ string) fate {
			if to == slow {
				return fate{delay: 500 * time.Millisecond}
			}
			return fate{delay: usual}
		})
		read := func() time.Duration {
			t.Helper()
			began := time.Now()
			_, err := node.coordinator.Get(t.Context(), key, ReadOptions{})
			require.NoError(t, err)
			return time.Since(began)
		}
		for range 200 {
			if took := read(); took != usual {
				t.Fatalf("an undisturbed read took %v, want %v", took, usual)
			}
		}
		if got := node.events.count(EventHedge); got != 0 {
			t.Fatalf("hedges of undisturbed reads: got %d, want 0", got)
		}
		first := owners[node.coordinator.rankReplicas(mustTarget(t, node, key), time.Now(), "read").order[1]]
		slow = first.id
		worst := time.Duration(0)
		for range 200 {
			worst = max(worst, read())
		}
		if worst > 3*usual {
			t.Errorf("with one slow replica the worst read took %v, want at most %v", worst, 3*usual)
		}
		got := node.events.count(EventHedge)
		assert.NotZero(t, got, "hedges in 400 reads")
		assert.LessOrEqual(t, got, 20, "hedges in 400 reads")
		time.Sleep(time.Second)
	})
}

// Without a hedging budget, a replica that does not respond eventually counts as failed, so no read
// waits until its deadline.
func TestSilenceIsFailure(t *testing.T) {
	key := ring.NewKey("b", "k")
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		owners := c.owners(key)
		held(t, key, owners, "a", "a", "a")
		silent := c.owners(key)[owners[0].coordinator.rankReplicas(mustTarget(t, owners[0], key), time.Now(), "read").order[1]].id
		c.setFates(func(_, to ring.NodeID, _ string) fate {
			return fate{dropRequest: to == silent}
		})
		began := time.Now()
		_, err := owners[0].coordinator.Get(t.Context(), key, ReadOptions{})
		require.NoError(t, err)
		assert.LessOrEqual(t, time.Since(began), 400*time.Millisecond)
		if got := owners[0].events.count(EventHedge); got != 0 {
			t.Errorf("hedges without a budget: got %d, want 0", got)
		}
	})
}

func mustTarget(t *testing.T, n *memNode, key ring.Key) *target {
	t.Helper()
	target, e := n.coordinator.locateReplicas(key)
	if e != nil {
		t.Fatal(e)
	}
	return &target
}

// A dead peer adds no latency: its circuit breaker opens, and lets only single probes through.
func TestBreakerSparesADeadPeer(t *testing.T) {
	key := ring.NewKey("b", "k")
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		owners := c.owners(key)
		node := owners[0]
		c.down[owners[1].id] = true
		for range 100 {
			_, err := node.coordinator.Put(t.Context(), key, text("x"), WriteOptions{})
			require.NoError(t, err)
		}
		if got := c.sent("write " + string(owners[1].id)); got != silentAfter {
			t.Errorf("%d writes went to a dead peer, want %d", got, silentAfter)
		}
		assert.Equal(t, 1, node.events.count(EventBreakerOpen), "times that the breaker opened")
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			for range 10 {
				_, err := node.coordinator.Put(t.Context(), key, text("x"), WriteOptions{})
				require.NoError(t, err)
			}
		}
		assert.LessOrEqual(t, c.sent("write "+string(owners[1].id)), silentAfter+20, "writes sent to a dead peer within 10 s")
		c.set(func() { c.down[owners[1].id] = false })
		time.Sleep(lastRetry)
		for range 3 {
			if _, err := node.coordinator.Put(t.Context(), key, text("x"), WriteOptions{W: request.All}); err != nil {
				time.Sleep(time.Second)
			}
		}
		_, err := node.coordinator.Put(t.Context(), key, text("x"), WriteOptions{W: request.All})
		assert.NoError(t, err, "the peer is back, but")
	})
}

func TestReplicaChoice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 6, "a", "b", "c")
		defer c.close()
		for i := range 50 {
			key := ring.NewKey("b", string(rune('a'+i)))
			for _, node := range c.nodes {
				tg := mustTarget(t, node, key)
				order := node.coordinator.rankReplicas(tg, time.Now(), "read")
				first := tg.replicas[order.order[0]]
				me, _ := c.layout.Member(node.id)
				for _, id := range tg.replicas {
					if m, _ := c.layout.Member(id); id == node.id && first != id ||
						tg.self < 0 && m.Zone == me.Zone {
						if f, _ := c.layout.Member(first); f.Zone != me.Zone {
							t.Fatalf("zone asked first: got %s, want the node's own zone %s", f.Zone, me.Zone)
						}
					}
				}
			}
		}
	})
}

func TestLastWriterWins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("lww", "k")
		settings := request.DefaultBucket
		settings.LWW = true
		owners := c.owners(key)
		held(t, key, owners, "a", "b", "c") // from before the bucket was one
		require.NoError(t, owners[0].buckets.Set(t.Context(), "lww", settings))
		for _, n := range owners {
			got, err := n.coordinator.Get(t.Context(), key, ReadOptions{R: request.All})
			require.NoError(t, err)
			require.Len(t, got.Object.Siblings, 1)
		}
		_, err := owners[0].coordinator.Put(t.Context(), key, text("x"), WriteOptions{EmptyContext: true})
		require.NoError(t, err)
		got, err := owners[1].coordinator.Get(t.Context(), key, ReadOptions{})
		require.NoError(t, err)
		assert.Equal(t, []string{"x"}, values(got.Object))
	})
}

// A coordinator that has missed the end of last-write-wins must not make the replicas discard siblings.
func TestReadRepairLeavesLastWriteWinsToTheReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		key := ring.NewKey("b", "k")
		owners := c.owners(key)
		outdated := owners[3]
		lww := request.DefaultBucket
		lww.LWW = true
		require.NoError(t, outdated.buckets.Set(t.Context(), "b", lww))
		held(t, key, owners, "a", "b", "a") // the stores of this cluster keep all siblings

		got, err := outdated.coordinator.Get(t.Context(), key, ReadOptions{R: request.All})
		require.NoError(t, err)
		assert.Len(t, got.Object.Siblings, 1)
		for _, n := range owners[:3] {
			assert.ElementsMatch(t, []string{"a", "b"}, values(n.store.object(key)), "node %s", n.id)
		}
	})
}

// A write can wait for the disk during both steps of the change.
func TestWritePlannedUnderLastWriteWinsKeepsLaterSiblings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		owner := c.owners(key)[0]
		lww := request.DefaultBucket
		lww.LWW = true
		require.NoError(t, owner.buckets.Set(t.Context(), "b", lww))
		held(t, key, []*memNode{owner}, "a")
		owner.store.set(func() { owner.store.stuck = time.Now().Add(100 * time.Millisecond) })
		var put sync.WaitGroup
		put.Go(func() {
			if _, err := owner.coordinator.Put(t.Context(), key, text("late"), WriteOptions{EmptyContext: true}); err != nil {
				assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeQuorumUnavailable).Outcome)
			}
		})
		synctest.Wait()

		require.NoError(t, owner.buckets.Set(t.Context(), "b", request.DefaultBucket))
		put.Wait()
		assert.Contains(t, values(owner.store.object(key)), "a")
	})
}

func TestExplain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		key := ring.NewKey("b", "k")
		owners := c.owners(key)
		held(t, key, owners, "a", "ab", "-", "a")
		c.down[owners[1].id] = true
		got, err := owners[4].coordinator.Explain(t.Context(), key, nil)
		require.NoError(t, err)
		require.Len(t, got.Replicas, 5)
		require.Len(t, got.Preference, 5)
		require.Equal(t, uint64(1), got.Ring)
		require.Equal(t, key.Token, got.Token)
		for i, want := range []struct {
			found, ok bool
			role      string
		}{
			{true, true, "owner"}, {false, false, "owner"}, {false, true, "owner"}, {true, true, "fallback"}, {false, true, "fallback"},
		} {
			r := got.Replicas[i]
			assert.Equal(t, want.found, r.Found, "replica %d", i)
			assert.Equal(t, want.ok, r.OK, "replica %d", i)
			assert.Equal(t, want.role, r.Role, "replica %d", i)
			assert.Equal(t, r.OK, r.Error == "", "replica %d has error %q", i, r.Error)
		}
		assert.Equal(t, got.Replicas[3].Digest, got.Replicas[0].Digest, "equal objects must have equal digests")
		assert.Zero(t, got.Replicas[2].Digest)
		if n := c.sent("write"); n != 0 {
			t.Errorf("writes sent: got %d, want 0", n)
		}
	})
}

// A read does not wait for a slow repair if another owner can hold the object instead.
func TestSlowRepairIsNotWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key := ring.NewKey("b", "k")
		c := newCluster(t, 3)
		defer c.close()
		owners := c.owners(key)
		held(t, key, owners, "ab", "a", "a")
		var slow ring.NodeID
		c.setFates(func(_, to ring.NodeID, class string) fate {
			if class == "write" && (slow == "" || slow == to) {
				slow = to
				return fate{delay: time.Minute}
			}
			return fate{}
		})
		began := time.Now()
		got, err := owners[0].coordinator.Get(t.Context(), key, ReadOptions{})
		require.NoError(t, err)
		assert.Equal(t, []string{"ab"}, values(got.Object))
		assert.Equal(t, 1, got.Receipt.Repaired)
		took := time.Since(began)
		assert.NotEmpty(t, slow, "no replica was slowed down")
		assert.LessOrEqual(t, took, time.Second)
	})
}

func TestReadOfSilentReplicasEndsWithItsContext(t *testing.T) {
	key := ring.NewKey("b", "k")
	for _, after := range []time.Duration{time.Microsecond, 100 * time.Millisecond} { // before and after the hedge
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3)
			defer c.close()
			c.setFates(func(_, _ ring.NodeID, _ string) fate { return fate{dropRequest: true} })
			timeRead := func(ctx context.Context, node *memNode) time.Duration {
				began := time.Now()
				_, err := node.coordinator.Get(ctx, key, ReadOptions{})
				require.Error(t, err)
				return time.Since(began)
			}
			owners := c.owners(key)

			canceled, cancel := context.WithCancel(t.Context())
			time.AfterFunc(after, cancel)
			assert.LessOrEqual(t, timeRead(canceled, owners[0]), max(after, maxCancelDelay))

			limited, cancel := context.WithTimeout(t.Context(), after)
			defer cancel()
			assert.LessOrEqual(t, timeRead(limited, owners[1]), after)
		})
	}
}
