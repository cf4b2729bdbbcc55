package quorum

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// number returns a node's position in its cluster, starting at 1.
func (n *memNode) number() int { return slices.Index(n.cluster.ids, n.id) + 1 }

// away makes nodes unreachable. With dead, the failure detectors know it.
func (c *cluster) away(dead bool, nodes ...*memNode) {
	c.set(func() {
		for _, n := range nodes {
			c.down[n.id], c.dead[n.id] = true, dead
		}
	})
}

// back makes nodes reachable again, and waits for requests in flight and for the circuit breakers.
func (c *cluster) back(nodes ...*memNode) {
	c.set(func() {
		for _, n := range nodes {
			c.down[n.id], c.dead[n.id] = false, false
		}
	})
	c.gossip()
	time.Sleep(10 * time.Second)
}

// roles lists the names of the replicas that acknowledged, by role.
func roles(list []api.ReplicaReceipt, role string) (out []string) {
	for _, r := range list {
		if r.Role == role && r.OK {
			out = append(out, r.Node)
		}
	}
	slices.Sort(out)
	return out
}

// F18: two of three owners are down. A strict write fails and is stored nowhere. A sloppy write is
// acknowledged by fallback replicas, as its receipt shows, and sloppy reads find it. Strict reads
// fail until the owners are back, and find the write after hinted handoff.
func TestTwoOfThreeOwnersAreDown(t *testing.T) {
	for _, dead := range []bool{true, false} { // known to be dead, or found out by the calls
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 6)
			defer c.close()
			key := ring.NewKey("b", "k")
			nodes := c.owners(key)
			_, err := nodes[0].coordinator.Put(t.Context(), key, text("old"), WriteOptions{W: request.All})
			require.NoError(t, err)
			c.away(dead, nodes[1], nodes[2])
			if dead {
				_, err := nodes[0].coordinator.Put(t.Context(), key, text("strict"), WriteOptions{})
				e := errorOf(t, err, api.CodeQuorumUnavailable)
				assert.Equal(t, api.NotApplied, e.Outcome)
				assert.Len(t, e.Replicas, 2)
			}
			for _, by := range []*memNode{nodes[0], nodes[5]} {
				// the remaining owner, and a node that must forward to it
				put, err := by.coordinator.Put(t.Context(), key, text("new"),
					WriteOptions{Sloppy: Yes, W: request.All, DW: request.All, FullReceipt: true})
				require.NoError(t, err)
				r := put.Receipt
				assert.Equal(t, 3, r.N)
				assert.Equal(t, 3, r.Acked)
				assert.Equal(t, 3, r.Durable)
				assert.Equal(t, 2, r.Fallbacks)
				assert.Len(t, r.Replicas, 5)
				if got, want := roles(r.Replicas, "fallback"), sorted(nodes[3].name(), nodes[4].name()); !slices.Equal(got, want) {
					t.Errorf("stood in: %v, want %v", got, want)
				}
				if got, want := roles(r.Replicas, "owner"),
					[]string{nodes[0].name()}; !slices.Equal(got, want) {
					t.Errorf("owners: %v, want %v", got, want)
				}
			}
			if got := nodes[0].store.hinted(c, key); dead && len(got) > 0 {
				t.Errorf("coordinator's hints for owners with fallback replicas: got %v, want none", got)
			}
			if n := nodes[0].events.count(EventFallbackWrite); n != 4 {
				t.Errorf("%d writes by fallback replicas, want 4", n)
			}
			for _, n := range nodes[3:5] {
				require.NotEmpty(t, n.store.hinted(c, key), "node %d", n.number())
				assert.NotZero(t, n.store.syncs.Load(), "node %d", n.number())
				assert.Zero(t, n.store.object(key), "node %d", n.number())
			}
			for _, by := range nodes[:1] {
				got, err := by.coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes, R: request.All, FullReceipt: true})
				require.NoError(t, err)
				assert.Equal(t, []string{"new"}, values(got.Object))
				assert.Equal(t, 3, got.Receipt.Replied)
				assert.Equal(t, 2, got.Receipt.Fallbacks)
				assert.True(t, got.Receipt.Agreed, "the replicas must agree")
				_, err = by.coordinator.Get(t.Context(), key, ReadOptions{})
				errorOf(t, err, api.CodeQuorumUnavailable)
			}
			// The remaining owner dies too. Sloppy reads are served by fallback replicas alone,
			// whether one of them or another node coordinates.
			c.away(dead, nodes[0])
			for _, by := range nodes[3:] {
				got, err := by.coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes})
				require.NoError(t, err)
				assert.Equal(t, []string{"new"}, values(got.Object), "through node %d", by.number())
				assert.Equal(t, 2, got.Receipt.Fallbacks, "through node %d", by.number())
				assert.Zero(t, got.Receipt.Repaired, "through node %d", by.number())
			}
			want := "new"
			if dead {
				want = "without an owner"
				put, err := nodes[5].coordinator.Put(t.Context(), key, text(want), WriteOptions{Sloppy: Yes, W: request.All})
				require.NoError(t, err)
				assert.Equal(t, 3, put.Receipt.Fallbacks)
			}
			c.back(nodes...)
			c.deliver()
			for _, n := range nodes[:3] {
				assert.Equal(t, []string{want}, values(n.store.object(key)), "owner %d after hinted handoff", n.number())
			}
		})
	}
}

func (n *memNode) name() string { return "n" + string(rune('0'+n.number())) }

func sorted(s ...string) []string {
	slices.Sort(s)
	return s
}

// A strict write stores a hint for an owner that is down, however that is detected, and none for a
// slow owner.
func TestHintsOfStrictWrites(t *testing.T) {
	for _, test := range []struct {
		name   string
		ail    func(c *cluster, id ring.NodeID)
		hinted bool
	}{
		{"dead", func(c *cluster, id ring.NodeID) { c.dead[id] = true }, true},
		{"refuses connections", func(c *cluster, id ring.NodeID) { c.down[id] = true }, true},
		{"slow", func(c *cluster, id ring.NodeID) {
			c.setFates(func(_, to ring.NodeID, _ string) fate {
				return fate{delay: time.Duration(len(to)) * 50 * time.Millisecond}
			})
		}, false},
		{"silent", func(c *cluster, id ring.NodeID) {
			c.setFates(func(_, to ring.NodeID, _ string) fate {
				return fate{dropRequest: to == id}
			})
		}, false},
		{"overloaded", func(c *cluster, id ring.NodeID) {
			c.setFates(func(_, to ring.NodeID, _ string) (f fate) {
				if to == id {
					f.err = &netError{health.Overloaded, true}
				}
				return f
			})
		}, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 5)
				defer c.close()
				key := ring.NewKey("b", "k")
				nodes := c.owners(key)
				c.set(func() { test.ail(c, nodes[2].id) })
				put, err := nodes[0].coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
				require.NoError(t, err)
				var want []int
				if test.hinted {
					want = []int{-nodes[2].number()}
				}
				if got := nodes[0].store.hinted(c, key); !slices.Equal(got, want) {
					t.Errorf("hints %v, want %v", got, want)
				}
				assert.Equal(t, len(want), nodes[0].events.count(EventHint), "hints counted")
				assert.Zero(t, put.Receipt.Fallbacks, "a strict write must not use fallback replicas")
				assert.Zero(t, c.sent("fallback"), "a strict write must not use fallback replicas")
				time.Sleep(10 * time.Second)
			})
		})
	}
	t.Run("the breaker is open", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3)
			defer c.close()
			key := ring.NewKey("b", "k")
			nodes := c.owners(key)
			state := nodes[0].coordinator.health.Of(nodes[2].id)
			now := time.Now()
			for range silentAfter {
				require.NoError(t, state.BeginRequest(now), "silent")
				state.EndRequest(now, now, "write", health.Unreachable)
			}
			_, err := nodes[0].coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
			require.NoError(t, err)
			assert.Equal(t, []int{-nodes[2].number()}, nodes[0].store.hinted(c, key))
			assert.Zero(t, c.sent("write "+string(nodes[2].id)))
		})
	})
}

// A hint that cannot be stored is counted, and never fails a write.
func TestHintsThatCannotBeStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		nodes := c.owners(key)
		c.away(true, nodes[2])
		nodes[0].store.hintErr = errors.New("the limit is reached")
		for range 3 {
			_, err := nodes[0].coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
			require.NoError(t, err)
		}
		assert.Equal(t, 3, nodes[0].events.count(EventHintFailed))
		assert.Zero(t, nodes[0].events.count(EventHint))
	})
}

// The disk stalls while a write is being sent to the other owners, one of which is down. Storing
// the hint does not delay the write.
func TestHintWaitsForNoDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		owners := c.owners(key)
		c.set(func() { c.dead[owners[2].id] = true })
		c.setFates(func(ring.NodeID, ring.NodeID, string) fate {
			owners[0].store.set(func() { owners[0].store.stuck = time.Now().Add(time.Minute) })
			return fate{}
		})
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		began := time.Now()
		_, err := owners[0].coordinator.Put(ctx, key, text("v"), WriteOptions{})
		require.NoError(t, err)
		assert.LessOrEqual(t, time.Since(began), 1500*time.Millisecond)
	})
}

// A fallback replica that fails is replaced by the next one. If none is left, or the deadline
// passes, the coordinator stores a hint itself.
func TestFallbacksThatFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 6)
		defer c.close()
		key := ring.NewKey("b", "k")
		nodes := c.owners(key)
		c.away(true, nodes[2])
		c.away(false, nodes[3])
		nodes[4].store.fullErr = errors.New("no space")
		put, err := nodes[0].coordinator.Put(t.Context(), key, text("v"), WriteOptions{Sloppy: Yes, W: request.All, FullReceipt: true})
		require.NoError(t, err)
		assert.Equal(t, []string{nodes[5].name()}, roles(put.Receipt.Replicas, "fallback"), "fallback replicas")
		nodes[5].store.set(func() { nodes[5].store.hintErr = errors.New("limit") })
		_, err = nodes[0].coordinator.Put(t.Context(), key, text("w"), WriteOptions{Sloppy: Yes, W: request.All})
		e := errorOf(t, err, api.CodeQuorumUnavailable)
		assert.Equal(t, api.Unknown, e.Outcome)
		assert.Equal(t, 2, e.Acked)
		require.Len(t, e.Replicas, 2)
		assert.Equal(t, "fallback", e.Replicas[1].Role)
		assert.NotEmpty(t, e.Replicas[1].Error)
		time.Sleep(time.Second)
		assert.Equal(t, []int{-nodes[2].number()}, nodes[0].store.hinted(c, key))
		// A fallback replica that does not respond uses half of the time.
		c.set(func() {
			c.setFates(func(_, to ring.NodeID, class string) fate {
				return fate{dropRequest: class == "fallback" && to == nodes[3].id}
			})
		})
		nodes[5].store.set(func() { nodes[5].store.hintErr = nil })
		c.back(nodes[3])
		c.away(true, nodes[2])
		began := time.Now()
		put, err = nodes[0].coordinator.Put(t.Context(), key, text("x"), WriteOptions{Sloppy: Yes, W: request.All})
		took := time.Since(began)
		require.NoError(t, err)
		assert.Equal(t, 1, put.Receipt.Fallbacks)
		assert.GreaterOrEqual(t, took, 2*time.Second)
		assert.LessOrEqual(t, took, 3*time.Second)
	})
}

// A slow owner gets no fallback replica, because it may still apply what was sent to it.
func TestSlowOwnersHaveNoFallbacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		key := ring.NewKey("b", "k")
		nodes := c.owners(key)
		c.setFates(func(_, to ring.NodeID, _ string) fate {
			return fate{dropRequest: to == nodes[1].id || to == nodes[2].id}
		})
		_, err := nodes[0].coordinator.Put(t.Context(), key, text("v"), WriteOptions{Sloppy: Yes})
		assert.Equal(t, api.Unknown, errorOf(t, err, api.CodeQuorumTimeout).Outcome)
		if n := c.sent("fallback"); n != 0 {
			t.Errorf("fallback calls after a write: got %d, want 0", n)
		}
		_, err = nodes[0].coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes})
		errorOf(t, err, api.CodeQuorumTimeout)
		if n := c.sent("fallback"); n != 0 {
			t.Errorf("fallback calls after a read: got %d, want 0", n)
		}
	})
}

// If the ring has no nodes beyond the owners, a sloppy request behaves like a strict one. The
// bucket's setting applies unless the request overrides it.
func TestSloppySettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		nodes := c.owners(key)
		c.away(true, nodes[1], nodes[2])
		_, err := nodes[0].coordinator.Put(t.Context(), key, text("v"), WriteOptions{Sloppy: Yes})
		assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeQuorumUnavailable).Outcome)
		_, err = nodes[0].coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes})
		errorOf(t, err, api.CodeQuorumUnavailable)

		c = newCluster(t, 5)
		defer c.close()
		settings := request.DefaultBucket
		settings.Sloppy = true
		require.NoError(t, c.nodes[c.ids[0]].buckets.Set(t.Context(), "b", settings))
		nodes = c.owners(key)
		c.away(true, nodes[1], nodes[2])
		for choice, ok := range map[BoolOverride]bool{AsBucket: true, Yes: true, No: false} {
			for _, by := range []*memNode{nodes[0], nodes[3]} {
				_, put := by.coordinator.Put(t.Context(), key, text("v"), WriteOptions{Sloppy: choice})
				_, get := by.coordinator.Get(t.Context(), key, ReadOptions{Sloppy: choice})
				if ok {
					assert.NoError(t, put, "put with sloppy=%v through node %d", choice, by.number())
					assert.NoError(t, get, "get with sloppy=%v through node %d", choice, by.number())
				} else {
					assert.Error(t, put, "put with sloppy=%v through node %d", choice, by.number())
					assert.Error(t, get, "get with sloppy=%v through node %d", choice, by.number())
				}
			}
		}
	})
}

func TestFallbackRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		key := ring.NewKey("b", "k")
		nodes := c.owners(key)
		good := vclock.AppendObject(nil, sample("a"))
		late := sample("a")
		late.Siblings[0].Expiry = request.MaxTimestamp + 1
		full := func(n *memNode) { n.store.fullErr = errors.New("no space") }
		empty, tooLate := vclock.AppendObject(nil, vclock.Object{}), vclock.AppendObject(nil, late)
		other := message.Encode(&replica.FallbackRequest{Key: key}, 0)
		other[0] = 9
		keep := func(target ring.NodeID, object []byte) []byte {
			return message.Encode(&replica.FallbackRequest{Key: key, Owner: target, Sync: true, Object: object}, 0)
		}
		for _, test := range []struct {
			name    string
			at      *memNode
			layout  uint64
			payload []byte
			ail     func(*memNode)
			outcome string
			text    string
		}{
			{"an owner of the key", nodes[1], 1, keep(nodes[2].id, good), nil, health.Failed, "owns partition"},
			{"for one who does not own it", nodes[3], 1, keep(nodes[4].id, good), nil, health.Failed, "does not own"},
			{"for nobody", nodes[3], 1, keep("", good), nil, health.Failed, "malformed"},
			{"of another version", nodes[3], 1, other, nil, health.Failed, "version 9"},
			{"no object", nodes[3], 1, keep(nodes[2].id, []byte("x")), nil, health.Failed, "corrupt"},
			{"an empty object", nodes[3], 1, keep(nodes[2].id, empty), nil, health.Failed, "empty"},
			{"an expiry beyond time", nodes[3], 1, keep(nodes[2].id, tooLate), nil, health.Failed, "2250"},
			{"another ring", nodes[3], 0, keep(nodes[2].id, good), nil, health.Stale, "ring has changed"},
			{"a full disk", nodes[4], 1, keep(nodes[2].id, good), full, health.DiskFull, "no space"},
		} {
			if test.ail != nil {
				test.ail(test.at)
			}
			_, err := test.at.coordinator.HandleFallback(t.Context(), nodes[0].id, test.layout, test.payload)
			require.Error(t, err, test.name)
			assert.True(t, message.NotApplied(err), "%s: %v must be marked as not applied", test.name, err)
			assert.Equal(t, test.outcome, message.OutcomeOf(err), test.name)
			assert.ErrorContains(t, err, test.text, test.name)
			if got := test.at.store.hinted(c, key); len(got) > 0 {
				t.Errorf("%s: got hints %v, want none", test.name, got)
			}
		}
	})
}

// Before it responds, a sloppy read repairs the reachable owners with the hints of fallback
// replicas. It never writes to fallback replicas.
func TestSloppyReadRepairsOwners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 6)
		defer c.close()
		key := ring.NewKey("b", "k")
		nodes := c.owners(key)
		held(t, key, nodes[:3], "a", "a", "a")
		require.NoError(t, nodes[3].store.AddHint(nodes[1].id, key, vclock.AppendObject(nil, sample("ab"))))
		c.away(true, nodes[1])
		// Two owners are enough for r=2, so no fallback replica is asked.
		got, err := nodes[0].coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes})
		require.NoError(t, err)
		require.Zero(t, got.Receipt.Fallbacks)
		require.Zero(t, c.sent("fallback"))
		got, err = nodes[0].coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes, R: request.All})
		require.NoError(t, err)
		r := got.Receipt
		assert.Equal(t, 1, r.Fallbacks)
		assert.Equal(t, 3, r.Replied)
		assert.False(t, r.Agreed, "the replicas must disagree")
		assert.Equal(t, 2, r.Repaired)
		for _, n := range []*memNode{nodes[0], nodes[2]} {
			assert.Equal(t, digestOf(sample("ab")), digestOf(n.store.object(key)), "owner %d must be repaired", n.number())
		}
		// A fallback replica with an older hint, or none, is not repaired and does not fail the
		// read.
		held(t, key, []*memNode{nodes[0], nodes[2]}, "abc", "abc")
		c.away(true, nodes[2])
		got, err = nodes[0].coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes, R: request.All})
		r = got.Receipt
		require.NoError(t, err)
		assert.Equal(t, 2, r.Fallbacks)
		assert.False(t, r.Agreed, "the replicas must disagree")
		assert.Zero(t, r.Repaired)
		assert.Equal(t, digestOf(sample("abc")), digestOf(got.Object))
		kept, digest, _ := nodes[3].store.MergedHintedObject(key)
		require.NotNil(t, kept, "a read must not repair fallback replicas")
		assert.Equal(t, digestOf(sample("ab")), digest, "a read must not repair fallback replicas")
		assert.Zero(t, nodes[4].store.object(key), "a read must not repair fallback replicas")
		if n := nodes[0].events.count(EventFallbackRead); n != 3 {
			t.Errorf("%d answers of fallback replicas counted, want 3", n)
		}
	})
}

// A read with a session asks fallback replicas if the reachable owners are behind the session.
func TestSloppySession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 6)
		defer c.close()
		key := ring.NewKey("b", "k")
		nodes := c.owners(key)
		c.away(true, nodes[1], nodes[2])
		put, err := nodes[0].coordinator.Put(t.Context(), key, text("v"), WriteOptions{Sloppy: Yes})
		require.NoError(t, err)
		c.back(nodes[1])
		c.away(true, nodes[0])
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		_, err = nodes[5].coordinator.Get(ctx, key, ReadOptions{R: 1, Session: &put.Context})
		errorOf(t, err, api.CodeQuorumTimeout)
		got, err := nodes[5].coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes, R: 1, Session: &put.Context})
		require.NoError(t, err)
		assert.Equal(t, []string{"v"}, values(got.Object))
		assert.Equal(t, digestOf(got.Object), digestOf(nodes[1].store.object(key)))
	})
}

func TestExplainShowsHints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 7)
		defer c.close()
		key := ring.NewKey("b", "k")
		nodes := c.owners(key)
		c.away(true, nodes[2], nodes[3], nodes[4], nodes[5])
		_, err := nodes[0].coordinator.Put(t.Context(), key, text("v"), WriteOptions{Sloppy: Yes, W: request.All})
		require.NoError(t, err)
		c.set(func() { clear(c.down); clear(c.dead) })
		for _, by := range []*memNode{nodes[0], nodes[6]} {
			got, err := by.coordinator.Explain(t.Context(), key, nil)
			require.NoError(t, err)
			require.Len(t, got.Replicas, 6)
			for i, r := range got.Replicas {
				wantRole, wantHint, wantFound := "owner", false, i < 2
				if i >= 3 {
					wantRole, wantHint, wantFound = "fallback", i == 5, i == 5
				}
				assert.True(t, r.OK, "replica %d", i)
				assert.Equal(t, wantRole, r.Role, "replica %d", i)
				assert.Equal(t, wantHint, r.Hint, "replica %d", i)
				assert.Equal(t, wantFound, r.Found, "replica %d", i)
			}
			last := got.Replicas[5]
			assert.Equal(t, nodes[6].name(), last.Node)
			assert.Equal(t, got.Replicas[0].Digest, last.Digest)
		}
	})
}

// Fallback replicas with a newer ring refuse the request. The coordinator waits for that ring and
// retries.
func TestFallbacksUnderANewerLayout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 7)
		defer c.close()
		next := changed(t, c.layout, c.layout.Members()[:6]...)
		key := ring.NewKey("b", "k")
		for i := 0; !slices.Equal(c.layout.Owners(c.layout.Partition(key.Token), 3), next.Owners(next.Partition(key.Token), 3)); i++ {
			key = ring.NewKey("b", string(rune('a'+i)))
		}
		nodes := c.owners(key)
		c.away(true, nodes[1], nodes[2])
		learn := func() {
			for _, n := range nodes[3:] {
				n.membership.layout.Store(next)
			}
			nodes[0].membership.layout.Store(c.layout)
			go func() {
				time.Sleep(300 * time.Millisecond)
				nodes[0].membership.layout.Store(next)
			}()
		}
		learn()
		put, err := nodes[0].coordinator.Put(t.Context(), key, text("v"), WriteOptions{Sloppy: Yes})
		r := put.Receipt
		require.NoError(t, err, "put")
		assert.Equal(t, uint64(4), r.Ring, "put")
		assert.NotZero(t, r.Fallbacks, "put")
		learn()
		got, err := nodes[0].coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes})
		r = got.Receipt
		require.NoError(t, err, "get")
		assert.Equal(t, uint64(4), r.Ring, "get")
		assert.NotZero(t, r.Fallbacks, "get")
		assert.Equal(t, []string{"v"}, values(got.Object), "get")
		time.Sleep(time.Second)
	})
}

// While all owners are up, no fallback replica is asked and no hint is stored.
func TestNoFallbacksWithoutNeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		key := ring.NewKey("b", "k")
		node := c.owners(key)[0]
		for _, sloppy := range []BoolOverride{No, Yes} {
			for range 10 {
				_, err := node.coordinator.Put(t.Context(), key, text("v"), WriteOptions{W: request.All, Sloppy: sloppy})
				require.NoError(t, err)
				_, err = node.coordinator.Get(t.Context(), key, ReadOptions{Sloppy: sloppy})
				require.NoError(t, err)
			}
		}
		assert.Zero(t, c.sent("fallback"))
		assert.Empty(t, node.store.hinted(c, key))
	})
}
