package quorum

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// pageKinds has the options for each kind of page with values from the bucket "orders".
var pageKinds = map[string]ListOptions{
	"listing":     {Values: true},
	"index query": {Values: true, By: "t"},
}

// paddedOrder returns a version that the indexes of the bucket "orders" find, with padding in its value.
func paddedOrder(previous vclock.Object, padding string) vclock.Object {
	value := fmt.Appendf(nil, `{"t":1,"c":1,"padding":%q}`, padding)
	object, _ := previous.Put(1, previous.Clock, vclock.Sibling{Time: 1, ContentType: vclock.TypeJSON, Value: value})
	return object
}

// storeOrder puts an object of the bucket "orders" directly into the stores of some nodes.
func storeOrder(t *testing.T, name string, object vclock.Object, nodes ...*memNode) {
	for _, node := range nodes {
		mustMerge(t, node, ring.NewKey("orders", name), object)
	}
}

func TestPageRoundTripsDoNotDependOnKeys(t *testing.T) {
	const roundTrip = 10 * time.Millisecond
	const keys = 300
	old := paddedOrder(vclock.Object{}, "old")
	current := paddedOrder(old, "current")
	for _, test := range []struct {
		name           string
		held           [3]vclock.Object // by the nodes; the first coordinates
		refusesReads   bool             // the second node
		wantRoundTrips int
	}{
		{name: "all equal", held: [3]vclock.Object{current, current, current}, wantRoundTrips: 3},
		{name: "a replica fails", held: [3]vclock.Object{current, current, current}, refusesReads: true, wantRoundTrips: 5},
		{name: "this node has nothing", held: [3]vclock.Object{{}, current, current}, wantRoundTrips: 5},
		{name: "this node is behind", held: [3]vclock.Object{old, current, current}, wantRoundTrips: 5},
		{name: "the others are behind", held: [3]vclock.Object{current, old, old}, wantRoundTrips: 7},
	} {
		for kind, options := range pageKinds {
			t.Run(test.name+"/"+kind, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := orders(t, 3, indexed)
					defer c.close()
					for i := range keys {
						for n, object := range test.held {
							if !object.Empty() {
								storeOrder(t, fmt.Sprint(i), object, c.node(n+1))
							}
						}
					}
					c.setFates(func(_, to ring.NodeID, class string) fate {
						if test.refusesReads && to == c.ids[1] && class != "list" {
							return fate{delay: roundTrip, err: &wireError{text: "refused", outcome: "error"}}
						}
						return fate{delay: roundTrip}
					})

					options.Limit = keys
					start := time.Now()
					page, err := c.node(1).coordinator.List(t.Context(), "orders", options)
					require.NoError(t, err)
					assert.LessOrEqual(t, int(time.Since(start)/roundTrip), test.wantRoundTrips, "round trips")
					require.Len(t, page.Keys, keys)
					for i, name := range page.Keys {
						require.Equal(t, values(current), values(page.Objects[i]), "value of %s", name)
						require.GreaterOrEqual(t, c.countReplicasWith(ring.NewKey("orders", name), current), 2, "replicas with the value of %s", name)
					}
				})
			})
		}
	}
}

func (c *cluster) countReplicasWith(key ring.Key, object vclock.Object) (count int) {
	for _, owner := range c.owners(key) {
		if digestOf(owner.store.object(key)) == digestOf(object) {
			count++
		}
	}
	return count
}

// A later read could miss a value that only one replica has, so a batch must not return it either.
func TestBatchReturnsNothingThatItCannotRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		reads := make([]Read, 2*maxSingleReads)
		for i := range reads {
			reads[i].Key = ring.NewKey("b", fmt.Sprint(i))
			mustMerge(t, c.node(1), reads[i].Key, sample("a"))
		}
		c.setFates(func(_, _ ring.NodeID, class string) fate { return fate{dropRequest: class == "write"} })

		require.NoError(t, c.node(1).coordinator.Batch(t.Context(), reads, nil, nil))
		for _, read := range reads {
			assert.Error(t, read.Err, "read of %s", read.Key.Name)
		}
	})
}

// The first keys suggest that all values are small, but the others would fill the memory many times.
func TestPagesOfMixedSizesStayWithinTheirMemory(t *testing.T) {
	const smallKeys = 20
	const keys = 60
	const largeSize = 100 << 10
	small := paddedOrder(vclock.Object{}, "")
	large := paddedOrder(vclock.Object{}, strings.Repeat("x", largeSize))
	for name, limits := range map[string]struct{ page, memory int }{
		"small pages":   {page: 3 * largeSize, memory: 100 * largeSize},
		"little memory": {page: maxListBytes, memory: 3 * largeSize},
	} {
		for kind, options := range pageKinds {
			t.Run(name+"/"+kind, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := orders(t, 3, indexed)
					defer c.close()
					var want []string
					for i := range keys {
						want = append(want, fmt.Sprintf("%03d", i))
						object := large
						if i < smallKeys {
							object = small
						}
						storeOrder(t, want[i], object, c.node(1), c.node(2), c.node(3))
					}

					var listed []string
					options.Limit = keys
					options.MaxBytes = limits.page
					for more := true; more; more = options.Cursor != "" {
						memory := budget.NewStage("test", int64(limits.memory))
						other := memory.NewGrant("") // without it, a request may exceed the budget
						require.True(t, other.TryGrow(int64(limits.memory)/2+1))
						own := memory.NewGrant("")
						options.Memory = &own
						page, err := c.node(1).coordinator.List(t.Context(), "orders", options)
						require.NoError(t, err)
						require.Less(t, own.Held(), int64(6*largeSize), "bytes held by a page")
						listed = append(listed, page.Keys...)
						options.Cursor = page.Cursor
					}
					assert.ElementsMatch(t, want, listed)
				})
			})
		}
	}
}

// The first key needs a repair, so its result arrives when the others have used up the room.
func TestPageProgressesIfLaterKeysTakeTheRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := orders(t, 3, indexed)
		defer c.close()
		object := paddedOrder(vclock.Object{}, strings.Repeat("x", 200<<10))
		storeOrder(t, "a", object, c.node(2), c.node(3))
		for _, name := range []string{"b", "c", "d"} {
			storeOrder(t, name, object, c.node(1), c.node(2), c.node(3))
		}

		page, err := c.node(1).coordinator.List(t.Context(), "orders", ListOptions{By: "t", Values: true, Limit: 10, MaxBytes: 4 * assumedObjectSize})
		require.NoError(t, err)
		assert.Equal(t, []string{"a", "b", "c"}, page.Keys)
	})
}

// newClusterOfOrders returns three nodes that have the same small values.
func newClusterOfOrders(t *testing.T, keys int) *cluster {
	c := orders(t, 3, indexed)
	for i := range keys {
		storeOrder(t, fmt.Sprint(i), paddedOrder(vclock.Object{}, ""), c.node(1), c.node(2), c.node(3))
	}
	return c
}

func TestBatchesAvoidASlowReplica(t *testing.T) {
	const slowness = 200 * time.Millisecond // too little for a batch to give up
	synctest.Test(t, func(t *testing.T) {
		c := newClusterOfOrders(t, 100)
		defer c.close()
		c.setFates(func(_, to ring.NodeID, _ string) fate {
			if to == c.ids[1] {
				return fate{delay: slowness}
			}
			return fate{delay: time.Millisecond}
		})

		start := time.Now()
		for range 10 {
			_, err := c.node(1).coordinator.List(t.Context(), "orders", ListOptions{Values: true, Limit: 100})
			require.NoError(t, err)
		}
		assert.Less(t, time.Since(start), 3*slowness)
	})
}

// As on a thin link, every batch is overdue. Reading the keys singly would take even longer.
func TestPageWaitsForReplicasThatItCannotReplace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newClusterOfOrders(t, 100)
		defer c.close()
		c.setFates(func(_, _ ring.NodeID, _ string) fate { return fate{delay: 500 * time.Millisecond} })

		page, err := c.node(1).coordinator.List(t.Context(), "orders", ListOptions{Values: true, Limit: 100})
		require.NoError(t, err)
		assert.Len(t, page.Keys, 100)
		assert.Zero(t, c.sent("read"), "single reads")
	})
}

func TestBatchesShareTheLimitOnRepairs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		c.setFates(func(_, _ ring.NodeID, class string) fate {
			if class == "write" {
				return fate{delay: 50 * time.Millisecond}
			}
			return fate{}
		})
		var batches sync.WaitGroup
		for batch := range 3 {
			reads := make([]Read, maxBatchRepairs/2)
			for i := range reads {
				reads[i].Key = ring.NewKey("b", fmt.Sprint(batch, "-", i))
				mustMerge(t, c.node(1), reads[i].Key, sample("a"))
			}
			batches.Go(func() { assert.NoError(t, c.node(1).coordinator.Batch(t.Context(), reads, nil, nil)) })
		}
		synctest.Wait()
		assert.Equal(t, maxBatchRepairs, c.sent("write"), "repairs in flight")
		batches.Wait()
	})
}
