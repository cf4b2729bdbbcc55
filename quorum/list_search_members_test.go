package quorum

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/storage/fields"
)

// withNumbers returns a value whose field t is an array of consecutive numbers.
func withNumbers(first, count int) string {
	var numbers []string
	for i := range count {
		numbers = append(numbers, fmt.Sprint(first+i))
	}
	return `{"t":[` + strings.Join(numbers, ",") + `]}`
}

// searchAllPages returns the keys of all pages of a search of the index t.
func searchAllPages(t *testing.T, c *cluster, options ListOptions) (keys []string) {
	t.Helper()
	options.By = "t"
	for {
		page, err := c.node(2).coordinator.List(t.Context(), "orders", options)
		require.NoError(t, err)
		keys = append(keys, page.Keys...)
		if page.Cursor == "" {
			return keys
		}
		options.Cursor = page.Cursor
	}
}

func TestSearchFindsOversizedKeysInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := orders(t, 3, indexed)
		defer c.close()
		putOrders(t, c, `{"t":1005}`, withNumbers(5, fields.MaxMembers+1), `{"t":[1,1005,3000]}`, withNumbers(1000, fields.MaxMembers+1))
		for _, test := range []struct {
			options ListOptions
			want    string
		}{
			{ListOptions{Is: []string{"1005"}}, "0000 0001 0002 0003"},
			{ListOptions{Is: []string{"1005"}, Prefix: "0001"}, "0001"},
			{ListOptions{Is: []string{"2000"}}, "0003"},
			{ListOptions{Is: []string{"2001"}}, ""},
			{ListOptions{}, "0002 0001 0003 0000"},
			{ListOptions{From: "990", To: "1010", Reverse: true}, "0003 0002 0001 0000"},
			{ListOptions{Sparse: true}, "0000"},
		} {
			for _, test.options.Limit = range []int{1, 100} {
				assert.Equal(t, test.want, strings.Join(searchAllPages(t, c, test.options), " "), "%+v", test.options)
			}
		}
	})
}

func TestSearchRefusesTooManyOversizedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := orders(t, 3, indexed)
		defer c.close()
		putOrders(t, c, slices.Repeat([]string{withNumbers(0, fields.MaxMembers+1)}, replica.MaxOversizedKeys+1)...)
		_, err := c.node(1).coordinator.List(t.Context(), "orders", ListOptions{By: "t", Is: []string{"5"}, Limit: 1})
		assert.ErrorContains(t, errorOf(t, err, api.CodeConflict), "more than 100 keys")
		assert.Empty(t, searchAllPages(t, c, ListOptions{Sparse: true, Limit: 1}), "a search as DynamoDB's API makes it")
	})
}

func TestSearchRefusesTooManyOversizedBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := orders(t, 3, indexed)
		defer c.close()
		small := withNumbers(0, fields.MaxMembers+1)
		putOrders(t, c, small+strings.Repeat(" ", replica.MaxOversizedBytes), small)
		_, err := c.node(1).coordinator.List(t.Context(), "orders", ListOptions{By: "t", Is: []string{"x"}, Limit: 1})
		errorOf(t, err, api.CodeConflict)
	})
}

func TestOversizedKeyTakesOneRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := orders(t, 3, indexed)
		defer c.close()
		putOrders(t, c, withNumbers(0, 5*fields.MaxMembers))
		before := c.sent("list")
		assert.Equal(t, []string{"0000"}, searchAllPages(t, c, ListOptions{Limit: 10}))
		assert.LessOrEqual(t, c.sent("list")-before, 2, "scan requests")
	})
}
