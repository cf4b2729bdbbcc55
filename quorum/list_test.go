package quorum

import (
	"context"
	"fmt"
	"math/rand/v2"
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
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// walkAll lists a whole bucket page by page; between is called after each page.
func walkAll(t *testing.T, node func() *memNode, bucket string, o ListOptions, between func()) (keys []string, objects []vclock.Object) {
	t.Helper()
	for range 10_000 {
		page, err := node().coordinator.List(t.Context(), bucket, o)
		require.NoError(t, err)
		if len(page.Keys) > o.Limit {
			t.Fatalf("%d keys, limit %d", len(page.Keys), o.Limit)
		}
		keys, objects = append(keys, page.Keys...), append(objects, page.Objects...)
		o.Cursor = page.Cursor
		if o.Cursor == "" {
			return keys, objects
		}
		between()
	}
	t.Fatal("the walk does not end")
	return nil, nil
}

func TestListEveryKeyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, seed := range []uint64{1, 2, 3, 4, 5} {
			r := rand.New(rand.NewPCG(seed, 0))
			c := newCluster(t, 3+int(seed)%3)
			var want []string
			for i := range 300 {
				name := fmt.Sprintf("%c/%d\x00\xff", 'a'+rune(i%3), i)
				key := ring.NewKey("b", name)
				owners := c.owners(key)[:3]
				switch i % 5 {
				case 0: // deleted
					o, _ := sample("a").Put(9, sample("a").Clock, vclock.Sibling{Time: 9, Tombstone: true})
					for _, n := range owners[:1+r.IntN(3)] {
						mustMerge(t, n, key, o)
					}
					for _, n := range owners[2:] {
						if n.store.object(key).Empty() && r.IntN(2) == 0 {
							continue
						}
					}
				case 1: // deleted on a quorum, but live on the replica that missed the delete
					o, _ := sample("a").Put(9, sample("a").Clock, vclock.Sibling{Time: 9, Tombstone: true})
					r.Shuffle(3, func(i, j int) { owners[i], owners[j] = owners[j], owners[i] })
					mustMerge(t, owners[0], key, o)
					mustMerge(t, owners[1], key, o)
					mustMerge(t, owners[2], key, sample("a"))
				case 2: // on a quorum only
					r.Shuffle(3, func(i, j int) { owners[i], owners[j] = owners[j], owners[i] })
					mustMerge(t, owners[0], key, sample("a"))
					mustMerge(t, owners[1], key, sample("a"))
					want = append(want, name)
				case 3: // a value beside a tombstone
					o, _ := sample("a").Put(9, vclock.Clock{}, vclock.Sibling{Time: 9, Tombstone: true})
					for _, n := range owners {
						mustMerge(t, n, key, o)
					}
					want = append(want, name)
				default:
					for i, n := range owners {
						mustMerge(t, n, key, sample([]string{"a", "b", "ab"}[i]))
					}
					want = append(want, name)
				}
			}
			mustMerge(t, c.nodes[c.ids[0]], ring.NewKey("other", "x"), sample("a"))
			slices.Sort(want)
			down := -1
			node := func() *memNode {
				for {
					if i := r.IntN(len(c.ids)); i != down {
						return c.nodes[c.ids[i]]
					}
				}
			}
			between := func() { // a different node is down for each page
				c.set(func() {
					if down >= 0 {
						c.down[c.ids[down]], c.dead[c.ids[down]] = false, false
					}
					down = r.IntN(len(c.ids))
					c.down[c.ids[down]], c.dead[c.ids[down]] = true, r.IntN(2) == 0
				})
				for _, n := range c.nodes { // the circuit breaker is not under test
					for _, id := range c.ids {
						n.coordinator.NodeConnected(id)
					}
				}
			}
			for _, limit := range []int{1, 7, 100, 1000} {
				got, _ := walkAll(t, node, "b", ListOptions{Limit: limit}, between)
				slices.Sort(got)
				if !slices.Equal(got, want) {
					t.Errorf("seed %d, limit %d: %d keys, want %d", seed, limit, len(got), len(want))
				}
				between()
			}
			got, objects := walkAll(t, node, "b", ListOptions{Limit: 50, Prefix: "b/", Values: true}, between)
			wantB := slices.DeleteFunc(slices.Clone(want), func(s string) bool { return s[0] != 'b' })
			for i, o := range objects {
				if o.CountValues() == 0 {
					t.Errorf("%q without a value", got[i])
				}
			}
			slices.Sort(got)
			assert.Equal(t, wantB, got, "seed %d, with a prefix", seed)
			assert.Len(t, objects, len(got), "seed %d, with a prefix", seed)
			c.close()
		}
	})
}

func mustMerge(t *testing.T, n *memNode, key ring.Key, o vclock.Object) {
	t.Helper()
	require.NoError(t, n.store.Merge(key, vclock.AppendObject(nil, o)))
}

func TestListErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		node := c.nodes[c.ids[0]].coordinator
		for i := range 20 {
			_, err := node.Put(t.Context(), ring.NewKey("b", fmt.Sprint(i)), text("x"), WriteOptions{})
			require.NoError(t, err)
		}
		page, err := node.List(t.Context(), "b", ListOptions{Limit: 5})
		require.NoError(t, err)
		require.Len(t, page.Keys, 5)
		require.NotEmpty(t, page.Cursor)
		for _, test := range []struct {
			bucket string
			o      ListOptions
		}{
			{"other", ListOptions{Limit: 5, Cursor: page.Cursor}},
			{"b", ListOptions{Limit: 5, Cursor: page.Cursor, Prefix: "1"}},
			{"b", ListOptions{Limit: 5, Cursor: page.Cursor[:len(page.Cursor)-2]}},
			{"b", ListOptions{Limit: 5, Cursor: "never a cursor"}},
			{"b", ListOptions{Limit: 0}},
			{"b", ListOptions{Limit: 1001}},
			{"b", ListOptions{Limit: 5, R: 4}},
			{"b", ListOptions{Limit: 5, R: request.None}},
		} {
			_, err := node.List(t.Context(), test.bucket, test.o)
			errorOf(t, err, api.CodeInvalidArgument)
		}
		// The last page has no cursor, so no empty page follows.
		page, err = node.List(t.Context(), "b", ListOptions{Limit: 20})
		require.NoError(t, err)
		require.Len(t, page.Keys, 20)
		assert.Empty(t, page.Cursor)
		// One node that fails during a page is replaced. Two are too many.
		c.set(func() { c.down[c.ids[1]] = true })
		page, err = node.List(t.Context(), "b", ListOptions{Limit: 20})
		require.NoError(t, err)
		assert.Len(t, page.Keys, 20)
		c.set(func() { c.down[c.ids[2]] = true })
		_, err = node.List(t.Context(), "b", ListOptions{Limit: 20})
		errorOf(t, err, api.CodeQuorumUnavailable)
	})
}

// A bucket full of tombstones: bounded work per round, and a short page rather than a timeout.
func TestListManyTombstones(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		defer c.close()
		node := c.nodes[c.ids[0]]
		gone, _ := vclock.Object{}.Put(9, vclock.Clock{}, vclock.Sibling{Time: 9, Tombstone: true})
		b := vclock.AppendObject(nil, gone)
		for i := range 2*replica.MaxScanned + 10 {
			node.store.objects[ring.NewKey("b", fmt.Sprint(i))] = b
		}
		mustMerge(t, node, ring.NewKey("b", "last"), sample("a"))
		got,
			_ := walkAll(t, func() *memNode { return node }, "b", ListOptions{Limit: 10}, func() {})
		assert.Equal(t, []string{"last"}, got)
	})
}

// A stalled node costs a listing only half of its timeout.
func TestListWithStalledNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		node := c.nodes[c.ids[0]]
		for i := range 20 {
			key := ring.NewKey("b", fmt.Sprint(i))
			held(t, key, c.owners(key), "a", "a", "a")
		}
		c.setFates(func(_, to ring.NodeID, class string) fate {
			return fate{dropRequest: class == "list" && to == c.ids[1]}
		})
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
		defer cancel()
		page, err := node.coordinator.List(ctx, "b", ListOptions{Limit: 100})
		require.NoError(t, err)
		require.Len(t, page.Keys, 20)
		assert.Empty(t, page.Cursor)
	})
}

// A page with values ends before it exceeds its stage.
func TestListWithLittleMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		const size = 512 << 10
		large := request.Value{ContentType: vclock.TypeBytes, Bytes: make([]byte, size)}
		for i := range maxSingleReads {
			_, err := c.node(1).coordinator.Put(t.Context(), ring.NewKey("b", fmt.Sprint(i)), large, WriteOptions{})
			require.NoError(t, err)
		}
		memory := budget.NewStage("test", 8*size)
		others, own := memory.NewGrant(""), memory.NewGrant("")
		if !others.TryGrow(5 * size) {
			t.Fatal("no memory")
		}
		page, err := c.node(1).coordinator.List(t.Context(), "b", ListOptions{
			Limit: maxSingleReads, Values: true, Memory: &own,
		})
		if err != nil {
			errorOf(t, err, api.CodeOverloaded)
		}
		assert.LessOrEqual(t, page.Size, 3*size)
		assert.LessOrEqual(t, memory.Used(), int64(8*size))
	})
}

func TestPageReadsOnlyTheValuesThatFit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		const size = 10_000
		for i := range 10 * maxSingleReads {
			mustWrite(t, c.node(1), ring.NewKey("b", fmt.Sprint(i)), text(strings.Repeat("x", size)), WriteOptions{W: request.All})
		}
		store := c.node(1).store
		store.set(func() { store.cold = true })
		for _, fitting := range []int{1, 6} {
			store.gets.Store(0)
			memory := budget.NewStage("test", 100*size).NewGrant("")
			page, err := c.node(1).coordinator.List(t.Context(), "b", ListOptions{Limit: 100, Values: true, MaxBytes: fitting * size, Memory: &memory})
			require.NoError(t, err)
			assert.Len(t, page.Keys, fitting)
			assert.Less(t, memory.Held(), int64(2*fitting*size))
			assert.LessOrEqual(t, store.gets.Load(), int64(2*fitting), "objects read from disk")
		}
	})
}

// A key that takes most of its stage can be read, so it must also be possible to back it up.
func TestLargeKeyIsListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		mustWrite(t, c.node(1), ring.NewKey("b", "k"), text(strings.Repeat("x", 60_000)), WriteOptions{W: request.All})
		memory := budget.NewStage("test", 100_000).NewGrant("")
		page, err := c.node(1).coordinator.List(t.Context(), "b", ListOptions{Limit: 10, Values: true, Memory: &memory})
		require.NoError(t, err)
		assert.Len(t, page.Keys, 1)
	})
}

// The cost of a page must follow the number of its keys, not the number of nodes. A sparse bucket
// needs many partitions, and must not take a round for each of them.
func TestListScansWindowsOfPartitions(t *testing.T) {
	const latency = 10 * time.Millisecond
	for _, test := range []struct {
		name                      string
		nodes, keys               int
		wantMaxCalls, wantMaxWait int // for each page; the wait is in rounds
	}{
		{name: "dense", nodes: 24, keys: 1000, wantMaxCalls: maxExtendedScanNodes, wantMaxWait: 1},
		{name: "sparse", nodes: 24, keys: 40, wantMaxCalls: 32, wantMaxWait: 3},
		{name: "empty", nodes: 24, keys: 0, wantMaxCalls: 32, wantMaxWait: 2},
		{name: "small cluster", nodes: 5, keys: 40, wantMaxCalls: 4, wantMaxWait: 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, test.nodes)
				defer c.close()
				for i := range test.keys {
					key := ring.NewKey("b", fmt.Sprint(i))
					held(t, key, c.owners(key)[:3], "a", "a", "a")
				}
				c.setFates(func(_, _ ring.NodeID, _ string) fate { return fate{delay: latency} })

				listed := map[string]bool{}
				options := ListOptions{Limit: 20}
				for more := true; more; more = options.Cursor != "" {
					before := c.sent("list")
					start := time.Now()
					page, err := c.node(1).coordinator.List(t.Context(), "b", options)
					require.NoError(t, err)
					calls := c.sent("list") - before
					rounds := int(time.Since(start) / latency)
					assert.LessOrEqual(t, calls, test.wantMaxCalls)
					assert.LessOrEqual(t, rounds, test.wantMaxWait)
					if page.Cursor != "" && len(page.Keys) != options.Limit {
						t.Errorf("keys on a page with a cursor: got %d, want %d", len(page.Keys), options.Limit)
					}
					for _, key := range page.Keys {
						if listed[key] {
							t.Errorf("%s is listed twice", key)
						}
						listed[key] = true
					}
					options.Cursor = page.Cursor
				}
				if len(listed) != test.keys {
					t.Errorf("listed %d of %d keys", len(listed), test.keys)
				}
			})
		})
	}
}

// A partition without a quorum fails only the page that begins with it, and is never skipped.
func TestListReachesAnUnavailablePartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 12)
		defer c.close()
		lost := c.layout.Owners(c.layout.Partitions()-1, 3)[:2]
		unavailable := 0
		for !c.layout.Owns(lost[0], unavailable, 3) || !c.layout.Owns(lost[1], unavailable, 3) {
			unavailable++
		}
		want := 0
		for i := range 200 {
			key := ring.NewKey("b", fmt.Sprint(i))
			held(t, key, c.owners(key)[:3], "a", "a", "a")
			if c.layout.Partition(key.Token) < unavailable {
				want++
			}
		}
		if want == 0 {
			t.Fatal("the lost nodes must not share the first partition")
		}
		c.set(func() {
			for _, id := range lost {
				c.down[id] = true
				c.dead[id] = true
			}
		})

		node := c.nodes[c.layout.Owners(unavailable, 3)[2]].coordinator
		page, err := node.List(t.Context(), "b", ListOptions{Limit: 1000})
		require.NoError(t, err)
		require.Len(t, page.Keys, want)
		require.NotEmpty(t, page.Cursor)
		_, err = node.List(t.Context(), "b", ListOptions{Limit: 1000, Cursor: page.Cursor})
		errorOf(t, err, api.CodeQuorumUnavailable)
	})
}

// Fallback replicas do not have the key. If they counted, a backup would take it for deleted.
func TestListNeverReadsFromFallbackReplicas(t *testing.T) {
	for name, options := range map[string]ListOptions{
		"bucket": {Limit: 10, Values: true},
		"search": {Limit: 10, By: "t"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				settings := indexed
				settings.Sloppy = true
				c := orders(t, 6, settings)
				defer c.close()
				key := ring.NewKey("orders", "k")
				nodes := c.owners(key)
				_, err := nodes[0].coordinator.Put(t.Context(), key, order{}.value(), WriteOptions{W: request.All})
				require.NoError(t, err)

				// The owners become unreachable after the scan.
				c.setFates(func(_, to ring.NodeID, class string) fate {
					if class == "read" && slices.Contains(nodes[:3], c.nodes[to]) {
						return fate{err: &netError{health.Unreachable, true}}
					}
					return fate{}
				})
				_, err = nodes[5].coordinator.List(t.Context(), "orders", options)
				errorOf(t, err, api.CodeQuorumUnavailable)
			})
		})
	}
}
