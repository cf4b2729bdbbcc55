package quorum

import (
	"context"
	"errors"
	"slices"
	"strings"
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
				if r.N != 3 || r.Acked != 3 || r.Durable != 3 || r.Fallbacks != 2 ||
					len(r.Replicas) != 5 {
					t.Errorf("receipt %+v", r)
				}
				if got, want := roles(r.Replicas, "standin"), sorted(nodes[3].name(), nodes[4].name()); !slices.Equal(got, want) {
					t.Errorf("stood in: %v, want %v", got, want)
				}
				if got, want := roles(r.Replicas, "owner"),
					[]string{nodes[0].name()}; !slices.Equal(got, want) {
					t.Errorf("owners: %v, want %v", got, want)
				}
			}
			if got := nodes[0].store.hinted(c, key); dead && len(got) > 0 {
				t.Errorf("the coordinator keeps hints %v for owners that have fallback replicas", got)
			}
			if n := nodes[0].events.count("fallback_write"); n != 4 {
				t.Errorf("%d writes by fallback replicas, want 4", n)
			}
			for _, n := range nodes[3:5] {
				if got := n.store.hinted(c, key); len(got) == 0 || n.store.syncs.Load() == 0 ||
					!n.store.object(key).Empty() {
					t.Errorf("node %d keeps hints %v, %d syncs; as data it holds %v", n.number(), got, n.store.syncs.Load(), values(n.store.object(key)))
				}
			}
			for _, by := range nodes[:1] {
				got, err := by.coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes, R: request.All, FullReceipt: true})
				require.NoError(t, err)
				if v := values(got.Object); !slices.Equal(v, []string{"new"}) ||
					got.Receipt.Replied != 3 ||
					got.Receipt.Fallbacks != 2 || !got.Receipt.Agreed {
					t.Errorf("read %q, receipt %+v", v, got.Receipt)
				}
				_, err = by.coordinator.Get(t.Context(), key, ReadOptions{})
				errorOf(t, err, api.CodeQuorumUnavailable)
			}
			// The remaining owner dies too. Sloppy reads are served by fallback replicas alone,
			// whether one of them or another node coordinates.
			c.away(dead, nodes[0])
			for _, by := range nodes[3:] {
				got, err := by.coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes})
				require.NoError(t, err)
				if v := values(got.Object); !slices.Equal(v, []string{"new"}) ||
					got.Receipt.Fallbacks != 2 ||
					got.Receipt.Repaired != 0 {
					t.Errorf("read %q through node %d, receipt %+v", v, by.number(), got.Receipt)
				}
				if dead {
					_, err = by.coordinator.Put(t.Context(), key, text("nobody"), WriteOptions{Sloppy: Yes})
					e := errorOf(t, err, api.CodeQuorumUnavailable)
					assert.Equal(t, api.NotApplied, e.Outcome, "without any owner")
					assert.Contains(t, e.Detail, "must coordinate", "without any owner")
				}
			}
			c.back(nodes...)
			c.deliver()
			for _, n := range nodes[:3] {
				if v := values(n.store.object(key)); !slices.Equal(v, []string{"new"}) {
					t.Errorf("after the hints, owner %d holds %q", n.number(), v)
				}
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
				if got := nodes[0].events.count("hint"); got != len(want) {
					t.Errorf("%d hints counted", got)
				}
				if put.Receipt.Fallbacks != 0 || c.sent("standin") != 0 {
					t.Errorf("a strict write asked fallback replicas: %+v", put.Receipt)
				}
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
				state.EndRequest(now, now, "write", health.Timeout)
			}
			_, err := nodes[0].coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
			require.NoError(t, err)
			if got := nodes[0].store.hinted(c, key); !slices.Equal(got, []int{-nodes[2].number()}) ||
				c.sent("write "+string(nodes[2].id)) != 0 {
				t.Errorf("hints %v", got)
			}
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
		if failed, left := nodes[0].events.count("hint_failed"),
			nodes[0].events.count("hint"); failed != 3 || left != 0 {
			t.Errorf("%d hints failed, %d left", failed, left)
		}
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
		if _, err := owners[0].coordinator.Put(ctx, key, text("v"), WriteOptions{}); err != nil ||
			time.Since(began) > 1500*time.Millisecond {
			t.Errorf("%v after %v", err, time.Since(began))
		}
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
		if got := roles(put.Receipt.Replicas, "standin"); !slices.Equal(got, []string{nodes[5].name()}) {
			t.Errorf("stood in: %v", got)
		}
		nodes[5].store.set(func() { nodes[5].store.hintErr = errors.New("limit") })
		_, err = nodes[0].coordinator.Put(t.Context(), key, text("w"), WriteOptions{Sloppy: Yes, W: request.All})
		e := errorOf(t, err, api.CodeQuorumUnavailable)
		assert.Equal(t, api.Unknown, e.Outcome)
		assert.Equal(t, 2, e.Acked)
		require.Len(t, e.Replicas, 2)
		assert.Equal(t, "standin", e.Replicas[1].Role)
		assert.NotEmpty(t, e.Replicas[1].Error)
		time.Sleep(time.Second)
		if got := nodes[0].store.hinted(c, key); !slices.Equal(got, []int{-nodes[2].number()}) {
			t.Errorf("hints %v", got)
		}
		// A fallback replica that does not respond uses half of the time.
		c.set(func() {
			c.setFates(func(_, to ring.NodeID, class string) fate {
				return fate{dropRequest: class == "standin" && to == nodes[3].id}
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
		if e := errorOf(t, err, api.CodeQuorumTimeout); e.Outcome != api.Unknown {
			t.Errorf("got %+v", e)
		}
		if n := c.sent("standin"); n != 0 {
			t.Errorf("%d calls of fallback replicas", n)
		}
		_, err = nodes[0].coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes})
		errorOf(t, err, api.CodeQuorumTimeout)
		if n := c.sent("standin"); n != 0 {
			t.Errorf("%d calls of fallback replicas by a read", n)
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
		if e := errorOf(t, err, api.CodeQuorumUnavailable); e.Outcome != api.NotApplied {
			t.Errorf("got %+v", e)
		}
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
				if (put == nil) != ok || (get == nil) != ok {
					t.Errorf("sloppy=%v through node %d: put %v, get %v", choice, by.number(), put, get)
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
			if err == nil || !message.NotApplied(err) || message.OutcomeOf(err) != test.outcome ||
				!strings.Contains(err.Error(), test.text) {
				t.Errorf("%s: got %v, outcome %s, want %q, %s", test.name, err, message.OutcomeOf(err), test.text, test.outcome)
			}
			if got := test.at.store.hinted(c, key); len(got) > 0 {
				t.Errorf("%s: it keeps hints %v", test.name, got)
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
		require.Zero(t, c.sent("standin"))
		got, err = nodes[0].coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes, R: request.All})
		require.NoError(t, err)
		if r := got.Receipt; r.Fallbacks != 1 || r.Replied != 3 || r.Agreed || r.Repaired != 2 {
			t.Errorf("receipt %+v", r)
		}
		for _, n := range []*memNode{nodes[0], nodes[2]} {
			if digestOf(n.store.object(key)) != digestOf(sample("ab")) {
				t.Errorf("owner %d was not brought up to date", n.number())
			}
		}
		// A fallback replica with an older hint, or none, is not repaired and does not fail the
		// read.
		held(t, key, []*memNode{nodes[0], nodes[2]}, "abc", "abc")
		c.away(true, nodes[2])
		got, err = nodes[0].coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes, R: request.All})
		if r := got.Receipt; err != nil || r.Fallbacks != 2 || r.Agreed || r.Repaired != 0 ||
			digestOf(got.Object) != digestOf(sample("abc")) {
			t.Errorf("receipt %+v, %v", r, err)
		}
		if kept, digest, _ := nodes[3].store.MergedHintedObject(key); kept == nil ||
			digest != digestOf(sample("ab")) || !nodes[4].store.object(key).Empty() {
			t.Error("a fallback replica was written to")
		}
		if n := nodes[0].events.count("fallback_read"); n != 3 {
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
		if err != nil || !slices.Equal(values(got.Object), []string{"v"}) ||
			digestOf(nodes[1].store.object(key)) != digestOf(got.Object) {
			t.Errorf("read %q, %v; the owner that was read holds %q", values(got.Object), err, values(nodes[1].store.object(key)))
		}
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
			got, err := by.coordinator.Explain(t.Context(), key)
			require.NoError(t, err)
			if len(got.Replicas) != 6 {
				t.Fatalf("%d replicas: %+v", len(got.Replicas), got.Replicas)
			}
			for i, r := range got.Replicas {
				wantRole, wantHint, wantFound := "owner", false, i < 2
				if i >= 3 {
					wantRole, wantHint, wantFound = "standin", i == 5, i == 5
				}
				assert.True(t, r.OK, "replica %d", i)
				assert.Equal(t, wantRole, r.Role, "replica %d", i)
				assert.Equal(t, wantHint, r.Hint, "replica %d", i)
				assert.Equal(t, wantFound, r.Found, "replica %d", i)
			}
			if last := got.Replicas[5]; last.Node != nodes[6].name() ||
				last.Digest != got.Replicas[0].Digest {
				t.Errorf("fallback replica %+v", last)
			}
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
		if n := c.sent("standin"); n != 0 || len(node.store.hinted(c, key)) != 0 {
			t.Errorf("%d calls of fallback replicas, hints %v", n, node.store.hinted(c, key))
		}
	})
}
