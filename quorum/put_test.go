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
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

func TestPutAndGet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, nodes := range []int{1, 2, 3, 5, 7} {
			c := newCluster(t, nodes)
			key := ring.NewKey("carts", "alice")
			for i, id := range c.ids { // owners and others, each replaces what the one before wrote
				node := c.nodes[id]
				put, err := node.coordinator.Put(t.Context(), key, text(string(id)), WriteOptions{ReturnValue: true, FullReceipt: true})
				require.NoError(t, err, "%d nodes, put through node %d", nodes, i)
				n := min(nodes, 3)
				r := put.Receipt
				assert.Equal(t, n, r.N, "%d nodes", nodes)
				assert.Equal(t, n/2+1, r.Required, "%d nodes", nodes)
				assert.GreaterOrEqual(t, r.Acked, r.Required, "%d nodes", nodes)
				assert.GreaterOrEqual(t, r.Durable, r.Required, "%d nodes", nodes)
				assert.Equal(t, uint64(1), r.Ring, "%d nodes", nodes)
				assert.Len(t, r.Replicas, n, "%d nodes", nodes)
				assert.Equal(t, []string{string(id)}, values(put.Object))
				for _, reader := range c.nodes {
					got, err := reader.coordinator.Get(t.Context(), key, ReadOptions{FullReceipt: true})
					require.NoError(t, err)
					if v := values(got.Object); !slices.Equal(v, []string{string(id)}) {
						t.Errorf("read %q, want %q", v, id)
					}
					if !got.Object.Clock.Covers(put.Context.Clock) {
						t.Error("the read does not cover the write before it")
					}
					r := got.Receipt
					assert.Equal(t, n, r.N)
					assert.Equal(t, n/2+1, r.Required)
					assert.GreaterOrEqual(t, r.Replied, r.Required)
				}
			}
			c.close()
		}
	})
}

// A write does not begin after its deadline, whichever node coordinates it, and however late.
func TestPutDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		key := ring.NewKey("b", "k")
		over, cancel := context.WithTimeout(t.Context(), 0)
		defer cancel()
		for _, node := range c.nodes { // owners and others
			_, err := node.coordinator.Put(over, key, text("late"), WriteOptions{})
			if e := errorOf(t, err, api.CodeQuorumTimeout); !strings.HasPrefix(e.Detail, "deadline exceeded before the write started") {
				t.Errorf("error detail: got %q, want the prefix %q",
					e.Detail, "deadline exceeded before the write started")
			}
		}
		for _, node := range c.nodes {
			_, err := node.coordinator.Put(t.Context(), key, text("late"), WriteOptions{StartBy: time.Now().Add(-time.Millisecond)})
			assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeDeadlinePassed).Outcome)
			got, err := node.coordinator.Get(t.Context(), key, ReadOptions{R: request.All})
			require.NoError(t, err)
			assert.Zero(t, got.Object)
		}
		for _, node := range c.nodes {
			_, err := node.coordinator.Put(t.Context(), key, text("early"), WriteOptions{StartBy: time.Now().Add(time.Minute)})
			assert.NoError(t, err)
		}
	})
}

func TestPutContexts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		a, b := c.nodes[c.ids[0]].coordinator, c.nodes[c.ids[1]].coordinator
		key := ring.NewKey("b", "k")
		put := func(by *Coordinator, v request.Value, o WriteOptions) WriteResult {
			t.Helper()
			o.W = request.All
			r, err := by.Put(t.Context(), key, v, o)
			require.NoError(t, err)
			return r
		}
		read := func() ReadResult {
			t.Helper()
			r, err := a.Get(t.Context(), key, ReadOptions{})
			require.NoError(t, err)
			return r
		}
		one := put(a, text("one"), WriteOptions{EmptyContext: true})
		two := put(b, text("two"), WriteOptions{EmptyContext: true})
		require.Equal(t, []string{"one", "two"}, values(read().Object), "two fresh writes")
		// The context that a write returns never covers a sibling that its writer has not seen.
		assert.False(t, two.Context.Clock.Contains(one.Dot), "context %+v must not cover the sibling %v", two.Context, one.Dot)
		assert.True(t, two.Context.Clock.Contains(two.Dot), "context %+v must cover its own write %v", two.Context, two.Dot)
		put(a, text("three"), WriteOptions{Context: &one.Context})
		assert.Equal(t, []string{"three", "two"}, values(read().Object), "a write with the first one's context")
		// A blind write replaces what the coordinator holds, and the returned context covers that.
		four := put(b, text("four"), WriteOptions{})
		assert.True(t, four.Context.Clock.Contains(one.Dot), "context %+v must cover the replaced %v", four.Context, one.Dot)
		assert.True(t, four.Context.Clock.Contains(two.Dot), "context %+v must cover the replaced %v", four.Context, two.Dot)
		assert.Equal(t, []string{"four"}, values(read().Object), "a blind write")
		gone := put(a, request.Value{Delete: true}, WriteOptions{Context: &four.Context})
		r := read()
		assert.Equal(t, vclock.Deleted, r.Object.State())
		assert.True(t, r.Object.Clock.Contains(gone.Dot), "clock %+v must cover the delete %v", r.Object.Clock, gone.Dot)
		if _, err := a.Put(t.Context(), key, text("x"), WriteOptions{EmptyContext: true, Context: &four.Context}); err == nil {
			t.Error("a fresh write with a context must be refused")
		}
	})
}

func TestLevels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		node := c.nodes[c.ids[0]].coordinator
		key := ring.NewKey("b", "k")
		for _, test := range []struct {
			o    WriteOptions
			want string
		}{
			{WriteOptions{W: 4}, "w=4 cannot be met: the key has n=3 replicas"},
			{WriteOptions{W: 1, DW: 2}, "dw=2 is more than w=1"},
			{WriteOptions{W: request.None}, "w must be at least 1"},
			{WriteOptions{DW: 5}, "dw=5 cannot be met"},
		} {
			_, err := node.Put(t.Context(), key, text("x"), test.o)
			e := errorOf(t, err, api.CodeInvalidArgument)
			assert.Equal(t, api.NotApplied, e.Outcome, "%+v", test.o)
			assert.Contains(t, e.Detail, test.want, "%+v", test.o)
		}
		_, err := node.Get(t.Context(), key, ReadOptions{R: 7})
		errorOf(t, err, api.CodeInvalidArgument)
		for _, o := range []WriteOptions{
			{W: 1}, {W: request.All, DW: request.None}, {W: request.All, DW: request.All}, {W: 1, DW: request.None}, {W: 2, DW: 1},
		} {
			put, err := node.Put(t.Context(), key, text("x"), o)
			require.NoError(t, err, "%+v", o)
			assert.Equal(t, o.W.RequiredReplicas(3), put.Receipt.Required, "%+v", o)
			if o.DW == request.None && put.Receipt.Durable != 0 {
				t.Errorf("%+v: got receipt %+v, want 0 durable", o, put.Receipt)
			}
		}
		// In a ring with fewer than n members, named levels scale down, but numeric ones do not.
		small := newCluster(t, 1)
		defer small.close()
		one := small.nodes[small.ids[0]]
		put, err := one.coordinator.Put(t.Context(), key, text("x"), WriteOptions{})
		require.NoError(t, err, "one node")
		assert.Equal(t, 1, put.Receipt.N, "one node")
		_, err = one.coordinator.Put(t.Context(), key, text("x"), WriteOptions{W: 2})
		assert.Contains(t, errorOf(t, err, api.CodeInvalidArgument).Detail, "the ring has 1 members")
	})
}

// With dw=0 no disk is waited for; with dw>0 the local sync overlaps with the replicas.
func TestPutSyncs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		owner := c.owners(key)[0]
		_, err := owner.coordinator.Put(t.Context(), key, text("x"), WriteOptions{W: request.All, DW: request.None})
		require.NoError(t, err)
		for _, n := range c.nodes {
			if got := n.store.syncs.Load(); got != 0 {
				t.Errorf("syncs with dw=0: got %d, want 0", got)
			}
		}
		_, err = owner.coordinator.Put(t.Context(), key, text("x"), WriteOptions{W: request.All, DW: 1})
		require.NoError(t, err)
		for _, n := range c.nodes {
			if got := n.store.syncs.Load(); got != 1 {
				t.Errorf("dw=1 synced %d times, want 1", got)
			}
		}
	})
}

func TestLocalSyncOverlapsWithReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		owners := c.owners(key)
		owners[0].store.set(func() { owners[0].store.syncDelay = 40 * time.Millisecond })
		c.setFates(func(_, to ring.NodeID, _ string) fate {
			return fate{delay: 20 * time.Millisecond, back: 20 * time.Millisecond}
		})
		began := time.Now()
		put, err := owners[0].coordinator.Put(t.Context(), key, text("x"), WriteOptions{DW: request.All, W: request.All})
		require.NoError(t, err)
		require.Equal(t, 3, put.Receipt.Durable)
		if took := time.Since(began); took != 40*time.Millisecond {
			t.Errorf("took %v, want 40ms: sync and replicas at the same time", took)
		}
	})
}

func TestPutFailures(t *testing.T) {
	key := ring.NewKey("b", "k")
	boom := errors.New("disk on fire")
	tests := []struct {
		name    string
		break_  func(c *cluster, owners []*memNode)
		through int // of owners; 3 is a node that owns nothing
		options WriteOptions
		code    api.Code // "" = works
		outcome api.Outcome
		stored  int // replicas that hold it afterwards
	}{
		{
			name: "two owners dead: nothing is sent", code: api.CodeQuorumUnavailable, outcome: api.NotApplied,
			break_: func(c *cluster, o []*memNode) {
				c.dead[o[1].id], c.dead[o[2].id] = true, true
			},
		},
		{
			name: "two owners unreachable: the local store has it", code: api.CodeQuorumUnavailable,
			outcome: api.Unknown,
			stored:  1, break_: func(c *cluster, o []*memNode) {
				c.down[o[1].id], c.down[o[2].id] = true, true
			},
		},
		{name: "one owner unreachable", stored: 2, break_: func(c *cluster, o []*memNode) { c.down[o[1].id] = true }},
		{
			name: "two owners unreachable, w=1", options: WriteOptions{W: 1}, stored: 1,
			break_: func(c *cluster, o []*memNode) {
				c.down[o[1].id], c.down[o[2].id] = true, true
			},
		},
		{
			name: "one owner dead, w=all", options: WriteOptions{W: request.All}, code: api.CodeQuorumUnavailable,
			outcome: api.NotApplied, break_: func(c *cluster, o []*memNode) {
				c.dead[o[2].id] = true
			},
		},
		{name: "local store cannot be read: another owner does it", stored: 3, break_: func(c *cluster, o []*memNode) { o[0].store.getErr = boom }},
		{
			name: "local store fails while writing: nobody knows", code: api.CodeInternal,
			outcome: api.Unknown,
			break_: func(c *cluster, o []*memNode) {
				o[0].store.updateErr = boom
			},
		},
		{
			name: "replicas cannot merge", code: api.CodeQuorumUnavailable, outcome: api.Unknown, stored: 1,
			break_: func(c *cluster, o []*memNode) {
				o[1].store.mergeErr, o[2].store.mergeErr = boom, boom
			},
		},
		{name: "local sync fails, others make it up", stored: 3, break_: func(c *cluster, o []*memNode) { o[0].store.syncErr = boom }},
		{
			name: "all syncs fail", code: api.CodeQuorumUnavailable, outcome: api.Unknown, stored: 3,
			break_: func(c *cluster, o []*memNode) {
				for _, n := range o {
					n.store.syncErr = boom
				}
			},
		},
		{name: "no owner, first one unreachable", through: 3, stored: 2, break_: func(c *cluster, o []*memNode) { c.down[o[0].id] = true }},
		{
			name: "no owner, all unreachable", through: 3, code: api.CodeQuorumUnavailable,
			outcome: api.NotApplied,
			break_: func(c *cluster, o []*memNode) {
				c.down[o[0].id], c.down[o[1].id], c.down[o[2].id] = true, true, true
			},
		},
		{name: "no owner, one cannot read its store", through: 3, stored: 3, break_: func(c *cluster, o []*memNode) { o[0].store.getErr = boom }},
		{
			name: "no owner, the answer is lost", through: 3, code: api.CodeQuorumTimeout, outcome: api.Unknown,
			stored: 3,
			break_: func(c *cluster, o []*memNode) {
				c.setFates(func(_, _ ring.NodeID, class string) fate {
					return fate{dropReply: class == "coordinate" || class == "forwarded_batch"}
				})
			},
		},
		{
			name: "all replies lost", code: api.CodeQuorumTimeout, outcome: api.Unknown, stored: 3,
			break_: func(c *cluster, o []*memNode) {
				c.setFates(func(_, _ ring.NodeID, class string) fate {
					return fate{dropReply: true}
				})
			},
		},
		{name: "every message twice", stored: 3, break_: func(c *cluster, o []*memNode) {
			c.setFates(func(_, _ ring.NodeID,
				class string,
			) fate {
				return fate{twice: true, delay: 1}
			})
		}},
	}
	for i := range 2 * len(tests) {
		test := tests[i/2]
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 4)
				owners := c.owners(key)
				test.break_(c, owners[:3])
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				defer cancel()
				put := owners[test.through].coordinator.Put
				if i%2 == 1 { // the same promises
					put = owners[test.through].coordinator.putInBatch
				}
				_, err := put(ctx, key, text("x"), test.options)
				if test.code == "" && err != nil {
					t.Fatal(err)
				}
				if test.code != "" {
					if e := errorOf(t, err, test.code); e.Outcome != test.outcome {
						t.Errorf("outcome: got %s, want %s (%v)", e.Outcome, test.outcome, err)
					}
				}
				c.close()
				stored := 0
				for _, n := range c.nodes {
					if !n.store.object(key).Empty() {
						stored++
					}
				}
				if stored != test.stored {
					t.Errorf("%d replicas hold the write, want %d", stored, test.stored)
				}
			})
		})
	}
}

func TestSiblingLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		node := c.nodes[c.ids[0]]
		key := ring.NewKey("b", "k")
		for i := range request.MaxSiblings {
			if _, err := node.coordinator.Put(t.Context(), key, text("x"), WriteOptions{EmptyContext: true}); err != nil {
				t.Fatalf("sibling %d: %v", i+1, err)
			}
		}
		if node.events.count(EventSiblingsWarning) == 0 {
			t.Error("no warning event")
		}
		_, err := node.coordinator.Put(t.Context(), key, text("x"), WriteOptions{EmptyContext: true})
		e := errorOf(t, err, api.CodeTooManySiblings)
		require.Equal(t, api.NotApplied, e.Outcome)
		require.NotNil(t, e.Context)
		assert.Len(t, node.store.object(key).Siblings, request.MaxSiblings)
		_, err = node.coordinator.Put(t.Context(), key, text("merged"), WriteOptions{Context: e.Context})
		require.NoError(t, err)
		assert.Equal(t, []string{"merged"}, values(node.store.object(key)), "after the merge")
		big := text(strings.Repeat("x", version.MaxObjectSize/2))
		_, err = node.coordinator.Put(t.Context(), key, big, WriteOptions{})
		require.NoError(t, err)
		_, err = node.coordinator.Put(t.Context(), key, big, WriteOptions{EmptyContext: true})
		assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeTooLarge).Outcome)
	})
}

// Tombstones and expired versions never count towards the sibling limit.
func TestInvisibleVersionsDoNotCountAsSiblings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		n := c.nodes[c.ids[0]]
		sessions, carts := ring.NewKey("b", "sessions"), ring.NewKey("b", "carts")
		for i := range 2 * request.MaxSiblings {
			value := text("v")
			value.TTL = time.Second
			_, err := n.coordinator.Put(t.Context(), sessions, value, WriteOptions{EmptyContext: true})
			require.NoError(t, err, "write %d of values that expire", i)
			time.Sleep(2 * time.Second)
			put, err := n.coordinator.Put(t.Context(), carts, text("v"), WriteOptions{EmptyContext: true})
			require.NoError(t, err, "put %d", i)
			_, err = n.coordinator.Put(t.Context(), carts, request.Value{Delete: true}, WriteOptions{Context: &put.Context})
			require.NoError(t, err, "delete %d", i)
		}
		for _, key := range []ring.Key{sessions, carts} {
			if got := len(n.store.object(key).Siblings); got >= version.SiblingsWarning {
				t.Errorf("%s: %d versions are stored, want fewer than %d", key.Name, got, version.SiblingsWarning)
			}
		}
	})
}

// A node whose clock is beyond request.MaxTimestamp forwards its writes to other owners.
func TestClockBeyondTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		for i, n := range c.owners(key) {
			n.coordinator.config.Now = func() time.Time { return time.Unix(0, int64(request.MaxTimestamp)+1) }
			_, err := n.coordinator.Put(t.Context(), key, text("x"), WriteOptions{})
			if i < 2 && err != nil {
				t.Errorf("write with %d wrong clocks: got %v, want no error", i+1, err)
			} else if i == 2 {
				errorOf(t, err, api.CodeQuorumUnavailable)
			}
		}
	})
}

func TestContextAtTheEndOfTimeIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		node := c.nodes[c.ids[0]].coordinator
		_, err := node.Put(t.Context(), ring.NewKey("b", "k"), text("x"), WriteOptions{Context: &vclock.Context{Time: request.MaxTimestamp}})
		e := errorOf(t, err, api.CodeQuorumUnavailable)
		assert.Equal(t, api.NotApplied, e.Outcome)
		assert.Contains(t, e.Detail, "after the year 2250")
	})
}

func TestOneUserCannotTakeAllListings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		coordinator := c.nodes[c.ids[0]].coordinator
		c.setFates(func(_, _ ring.NodeID, _ string) fate { return fate{delay: 100 * time.Millisecond} })
		list := func(user string) error {
			_, err := coordinator.List(request.WithUser(t.Context(), user), "b", ListOptions{Limit: 1})
			return err
		}

		limit := coordinator.listings.limit.Size()
		done := make(chan error, limit)
		for range limit {
			go func() { done <- list("greedy") }()
		}
		synctest.Wait()
		assert.NoError(t, list("other"))

		for range limit {
			<-done
		}
		assert.NoError(t, list("greedy"), "afterwards")
	})
}

func TestOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		key := ring.NewKey("b", "k")
		node := c.owners(key)[0]
		node.coordinator.writes.limit = budget.NewLimit("writes", 2)
		node.coordinator.reads.limit = budget.NewLimit("reads", 2)
		c.setFates(func(_, _ ring.NodeID,
			_ string,
		) fate {
			return fate{delay: 100 * time.Millisecond}
		})
		for _, class := range []string{"read", "write"} {
			call := func() error {
				if class == "read" {
					_, err := node.coordinator.Get(t.Context(), key, ReadOptions{})
					return err
				}
				_, err := node.coordinator.Put(t.Context(), key, text("x"), WriteOptions{})
				return err
			}
			done := make(chan error, 2)
			for range 2 {
				go func() { done <- call() }()
			}
			synctest.Wait()
			assert.Positive(t, errorOf(t, call(), api.CodeOverloaded).RetryAfter, "%s", class)
			for range 2 {
				assert.NoError(t, <-done, class)
			}
			assert.NoError(t, call(), "%s afterwards", class)
		}
		c.close()
		errorOf(t, func() error {
			_, err := node.coordinator.Put(t.Context(), key, text("x"), WriteOptions{})
			return err
		}(), api.CodeNotReady)
	})
}

// A stage counts the bytes that a request needs on this node, including siblings. A write that does
// not get them writes nothing, and a read that does not get them retains nothing.
func TestNoMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		node := c.owners(key)[0]
		memory := budget.NewStage("test", 1<<20)
		node.start(Config{Memory: budget.Stages{Coordinator: memory}})
		put := func(v string) error {
			_, err := node.coordinator.Put(t.Context(), key, text(v), WriteOptions{EmptyContext: true})
			return err
		}
		get := func() error {
			share := memory.NewGrant("")
			defer share.Release()
			_, err := node.coordinator.Get(t.Context(), key, ReadOptions{Memory: &share})
			return err
		}
		require.NoError(t, put(strings.Repeat("x", 200_000)))
		others := occupy(memory, 600_000)
		e := errorOf(t, put("tiny"), api.CodeOverloaded)
		assert.Equal(t, api.NotApplied, e.Outcome)
		assert.Greater(t, e.RetryAfter, time.Duration(0))
		for _, owner := range c.owners(key) {
			if n := len(owner.store.object(key).Siblings); n != 1 {
				t.Errorf("%d versions are stored, want the first one alone", n)
			}
		}
		assert.NoError(t, get(), "a read that fits")
		others.TryGrow(1_000_000)
		errorOf(t, get(), api.CodeOverloaded)
		others.Release()
		assert.NoError(t, errors.Join(put("tiny"), get()), "with room again")
		if n := memory.Used(); n != 0 {
			t.Errorf("memory in use: got %d bytes, want 0", n)
		}
	})
}

func TestNoRing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		node := c.nodes[c.ids[0]]
		node.membership.layout.Store(nil)
		key := ring.NewKey("b", "k")
		_, err := node.coordinator.Put(t.Context(), key, text("x"), WriteOptions{})
		e := errorOf(t, err, api.CodeNotReady)
		assert.Equal(t, api.NotApplied, e.Outcome)
		assert.Equal(t, "waiting for 3 fresh nodes", e.Detail)
		_, err = node.coordinator.Get(t.Context(), key, ReadOptions{})
		errorOf(t, err, api.CodeNotReady)
		_, err = node.coordinator.List(t.Context(), "b", ListOptions{Limit: 1})
		errorOf(t, err, api.CodeNotReady)
		_, err = node.coordinator.Explain(t.Context(), key, nil)
		errorOf(t, err, api.CodeNotReady)
		errorOf(t, node.buckets.Set(t.Context(), "b", request.DefaultBucket), api.CodeNotReady)
	})
}

// A replica write may outlive its request, and Close waits for it.
func TestCloseJoinsLateWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		key := ring.NewKey("b", "k")
		owners := c.owners(key)
		c.setFates(func(_, to ring.NodeID, _ string) fate {
			if to == owners[2].id {
				return fate{delay: 3 * time.Second}
			}
			return fate{}
		})
		began := time.Now()
		_, err := owners[0].coordinator.Put(t.Context(), key, text("x"), WriteOptions{})
		require.NoError(t, err)
		if took := time.Since(began); took != 0 {
			t.Errorf("wait for the slowest replica: got %v, want 0s", took)
		}
		owners[0].coordinator.Close()
		if took := time.Since(began); took != 3*time.Second {
			t.Errorf("closed after %v, want 3s", took)
		}
		if owners[2].store.object(key).Empty() {
			t.Error("the late replica does not hold the write")
		}
		c.close()
	})
}

// An owner that reaches too few replicas reports that it did nothing, and the write goes to the
// next owner. When a node connects, its circuit breaker closes at once.
func TestForwardedWriteFindsAnOwnerWithAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		key := ring.NewKey("b", "k")
		owners := c.owners(key)
		first, outside := owners[0].coordinator, owners[3].coordinator
		lonely := func(node *Coordinator, others []*memNode) {
			for _, n := range others { // they will not be tried again for an hour
				now, of := time.Now(), node.health.Of(n.id)
				for range silentAfter {
					require.NoError(t, of.BeginRequest(now))
					of.EndRequest(now.Add(time.Hour), now, "write", health.Timeout)
				}
			}
		}
		lonely(first, owners[1:3])
		_, err := first.Put(t.Context(), key, text("x"), WriteOptions{})
		require.Equal(t, api.NotApplied, errorOf(t, err, api.CodeQuorumUnavailable).Outcome, "the owner alone")
		got, err := outside.Put(t.Context(), key, text("forwarded"), WriteOptions{})
		require.NoError(t, err)
		require.GreaterOrEqual(t, got.Receipt.Acked, 2)
		first.NodeConnected(owners[1].id)
		_, err = first.Put(t.Context(), key, text("y"), WriteOptions{})
		assert.NoError(t, err, "after one of them has connected")
	})
}

// Three nodes with different clocks write one key in a last-write-wins bucket. The second write
// replaces the first, whose timestamp is later than the third's. So the second wins over the third,
// in whatever order replicas receive them.
func TestLastWriterWinsOverWhatItReplaced(t *testing.T) {
	write := func(
		actor vclock.Actor, ahead time.Duration, value string, old vclock.Object, o WriteOptions,
	) vclock.Object {
		now := func() time.Time { return time.Unix(1e9, 0).Add(ahead) }
		m := &version.Write{Actor: actor, Now: now, Value: text(value), Context: o.Context, EmptyContext: o.EmptyContext, Type: request.LastWriteWins, DiscardsSiblings: true}
		out, err := m.Apply(old, 0)
		require.NoError(t, err)
		return out
	}
	join := func(a, b vclock.Object) vclock.Object { return vclock.MergeObjects(a, b).KeepNewestSibling() }
	first := write(1, 30*time.Second, "first", vclock.Object{}, WriteOptions{})
	seen := first.Context()
	second := write(2, 0, "second", first, WriteOptions{Context: &seen})
	third := write(3, 10*time.Second, "third", vclock.Object{}, WriteOptions{EmptyContext: true})
	for _, got := range []vclock.Object{
		join(second, third), join(join(first, third), second),
		join(join(first, third), join(second, third)),
	} {
		if !slices.Equal(values(got), []string{"second"}) {
			t.Errorf("the last writer is %q, want %q", values(got), "second")
		}
	}
}
