package quorum

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/fields"
	"github.com/rondodb/rondo/storage/vclock"
)

func filterOf(t *testing.T, text string) *fields.Filter {
	filter, err := fields.ParseFilter([]byte(text))
	require.NoError(t, err)
	return filter
}

func TestFilteredPagesHaveEachMatchOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := orders(t, 3, indexed)
		defer c.close()
		storeOrders(c, "", 40, 1)
		storeOrders(c, "", 10, 2)
		storeOrders(c, "", 40, 3)
		want := pagesOf(t, c, ListOptions{Prefix: "2-", Limit: 100})[0].Keys
		require.Len(t, want, 10)

		for _, options := range []ListOptions{{}, {Values: true}, {By: "t"}, {By: "t", Reverse: true}, {Salvage: true}} {
			options.Limit = 3
			options.Where = filterOf(t, `{"t":2}`)
			var keys []string
			examined := 0
			for _, page := range pagesOf(t, c, options) {
				assert.LessOrEqual(t, len(page.Keys), options.Limit)
				keys = append(keys, page.Keys...)
				examined += page.Examined
			}
			assert.ElementsMatch(t, want, keys, "%+v", options)
			assert.Equal(t, 90, examined, "%+v", options)
		}
	})
}

// replaceOrder stores a newer version of an order on some nodes.
func replaceOrder(t *testing.T, name string, to order, nodes ...*memNode) {
	key := ring.NewKey("orders", name)
	for _, node := range nodes {
		old, err := vclock.DecodeObject(node.store.objects[key])
		require.NoError(t, err)
		object, _ := old.Put(9, old.Clock, vclock.Sibling{Time: 10, ContentType: vclock.TypeJSON, Value: to.value().Bytes})
		node.store.objects[key] = vclock.AppendObject(nil, object)
	}
}

func TestStaleReplicaNeitherHidesNorAddsAMatch(t *testing.T) {
	const keys = 20
	for stale := 1; stale <= 3; stale++ {
		for _, cold := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				c := orders(t, 3, request.DefaultBucket)
				defer c.close()
				storeOrders(c, "", keys, 1)
				storeOrders(c, "", keys, 2)
				current := []*memNode{c.node(stale%3 + 1), c.node((stale+1)%3 + 1)}
				var want []string
				for i := range keys {
					replaceOrder(t, fmt.Sprint("1-", i), order{t: 2}, current...)
					replaceOrder(t, fmt.Sprint("2-", i), order{t: 1}, current...)
					want = append(want, fmt.Sprint("1-", i))
				}
				for _, node := range current {
					node.store.set(func() { node.store.cold = cold })
				}

				page, err := c.node(stale).coordinator.List(t.Context(), "orders", ListOptions{Limit: 100, Where: filterOf(t, `{"t":2}`)})
				require.NoError(t, err)
				assert.ElementsMatch(t, want, page.Keys, "node %d is stale, cold: %v", stale, cold)
				assert.Equal(t, 2*keys, page.Examined)
			})
		}
	}
}

func TestReplicasRuleOutKeysOnceAllMembersCan(t *testing.T) {
	for _, nodes := range []int{3, 7} {
		synctest.Test(t, func(t *testing.T) {
			c := orders(t, nodes, request.DefaultBucket)
			defer c.close()
			storeOrders(c, "", 50, 1)
			options := ListOptions{Limit: 100, Values: true, Where: filterOf(t, `{"t":2}`)}

			assert.Equal(t, []ListPage{{Examined: 50}}, pagesOf(t, c, options))
			assert.Zero(t, c.sent(peer.OpReadBatch.String()))

			c.node(1).coordinator.config.CheckProtocol = func(int) error { return errors.New("a member is too old") }
			assert.Equal(t, []ListPage{{Examined: 50}}, pagesOf(t, c, options))
			assert.NotZero(t, c.sent(peer.OpReadBatch.String()))
		})
	}
}

// endingContext ends after a number of calls of Err, because computing takes no virtual time.
type endingContext struct {
	context.Context
	callsLeft *atomic.Int64
}

func (c endingContext) Err() error {
	if c.callsLeft.Add(-1) < 0 {
		return context.DeadlineExceeded
	}
	return nil
}

func TestFilteredPageEndsBeforeTheKeyAtWhichTimeRunsOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := orders(t, 1, indexed)
		defer c.close()
		storeOrders(c, "", 20, 1)
		options := ListOptions{Limit: 100, Where: filterOf(t, `{"t":1}`)}
		want := pagesOf(t, c, options)[0].Keys
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		shortPages := 0
		for calls := range int64(100) {
			ending := endingContext{ctx, new(atomic.Int64)}
			ending.callsLeft.Store(calls)
			pager := filteredPager{c: c.node(1).coordinator, bucket: "orders", options: options}
			page, e := pager.run(ending)
			if e != nil || page.Cursor == "" {
				continue
			}
			shortPages++
			rest := options
			rest.Cursor = page.Cursor
			next, err := c.node(1).coordinator.List(t.Context(), "orders", rest)
			require.NoError(t, err)
			assert.Equal(t, want, append(page.Keys, next.Keys...))
		}
		assert.GreaterOrEqual(t, shortPages, len(want)-1)
	})
}

func TestFilteredPageDoesBoundedWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := orders(t, 1, indexed)
		defer c.close()
		storeOrders(c, "", maxExaminedKeys+5, 1)
		memory := budget.NewStage("test", 64<<20).NewGrant("")
		options := ListOptions{Limit: 100, Values: true, Where: filterOf(t, `{"t":2}`), Memory: &memory}

		pages := pagesOf(t, c, options)
		require.Len(t, pages, 2)
		assert.Equal(t, maxExaminedKeys, pages[0].Examined)
		assert.Equal(t, 5, pages[1].Examined)
		assert.Zero(t, memory.Held(), "values that do not match are released")

		options.MaxBytes = 1000
		page, err := c.node(1).coordinator.List(t.Context(), "orders", options)
		require.NoError(t, err)
		assert.Less(t, page.Examined, 100)
		assert.NotEmpty(t, page.Cursor)
	})
}
