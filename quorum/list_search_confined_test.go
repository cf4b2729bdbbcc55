package quorum

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// storeOrders puts count keys with one value of t on all nodes.
func storeOrders(c *cluster, prefix string, count, t int) {
	sibling := vclock.Sibling{Time: 9, ContentType: vclock.TypeJSON, Value: order{t: t}.value().Bytes}
	object, _ := vclock.Object{}.Put(9, vclock.Clock{}, sibling)
	encoded := vclock.AppendObject(nil, object)
	for _, node := range c.nodes {
		for i := range count {
			node.store.objects[ring.NewKey("orders", fmt.Sprintf("%s%d-%d", prefix, t, i))] = encoded
		}
	}
}

// pagesOf returns all pages of a listing of orders.
func pagesOf(t *testing.T, c *cluster, options ListOptions) (pages []ListPage) {
	for {
		page, err := c.node(1).coordinator.List(t.Context(), "orders", options)
		require.NoError(t, err)
		pages = append(pages, page)
		if page.Cursor == "" {
			return pages
		}
		options.Cursor = page.Cursor
	}
}

func TestConfinedSearchIsTheSameWithoutOtherKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := orders(t, 1, indexed)
		defer c.close()
		storeOrders(c, "own/", 2, 1)
		storeOrders(c, "own/", 2, 3)
		search := func() (pages []ListPage) {
			for _, options := range []ListOptions{{Limit: 2, To: "3"}, {Limit: 3}, {Limit: 3, Reverse: true}} {
				options.By = "t"
				options.Prefix = "own/"
				options.Confined = true
				pages = append(pages, pagesOf(t, c, options)...)
			}
			return pages
		}
		alone := search()
		require.Equal(t, []string{"own/1-0", "own/1-1"}, alone[0].Keys)

		storeOrders(c, "other/", replica.MaxScanned+1, 2)
		assert.Equal(t, alone, search())
	})
}

func TestConfinedSearchNeverStopsAtAnotherKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := orders(t, 3, indexed)
		defer c.close()
		storeOrders(c, "own/", 1, 1)
		storeOrders(c, "other/", replica.MaxScanned+1, 2)
		// There is time for only one round.
		c.setFates(func(_, _ ring.NodeID, class string) fate {
			if class == "list" {
				return fate{delay: 400 * time.Millisecond}
			}
			return fate{}
		})
		options := ListOptions{By: "t", Prefix: "own/", Limit: 10, Confined: true}
		list := func() (ListPage, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return c.node(1).coordinator.List(ctx, "orders", options)
		}

		page, err := list()
		require.NoError(t, err)
		assert.Equal(t, []string{"own/1-0"}, page.Keys)
		position, _ := decodeCursor("orders", options.cursorScope(), page.Cursor, ring.MaxPartitions)
		assert.Contains(t, position.Name, "own/1-0")

		options.Cursor = page.Cursor
		_, err = list()
		errorOf(t, err, api.CodeQuorumTimeout)
	})
}
