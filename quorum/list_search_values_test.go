package quorum

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// putOrders writes JSON values under the keys 0000, 0001 and so on.
func putOrders(t *testing.T, c *cluster, values ...string) {
	t.Helper()
	for i, v := range values {
		_, err := c.node(1).coordinator.Put(t.Context(), ring.NewKey("orders", fmt.Sprintf("%04d", i)), request.Value{ContentType: vclock.TypeJSON, Bytes: []byte(v)},
			WriteOptions{W: request.All})
		require.NoError(t, err)
	}
}

// Index entries hold only a prefix of a long value. The query 5 matches both a number and a string,
// and both follow the long value, so they map to the same entries.
func TestSearchAfterLongValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := orders(t, 3, indexed)
		defer c.close()
		long := strings.Repeat("x", 3000)
		putOrders(t, c, fmt.Sprintf(`{"c":%q,"t":5}`, long), fmt.Sprintf(`{"c":%q,"t":"5"}`, long), fmt.Sprintf(`{"c":%q,"t":6}`, long))
		for _, reverse := range []bool{false, true} {
			want := []string{"0000", "0001"}
			if reverse {
				slices.Reverse(want)
			}
			page, err := c.node(2).coordinator.List(t.Context(), "orders", ListOptions{
				By: "c,t", Is: []string{long, "5"}, Limit: 10, Reverse: reverse,
			})
			require.NoError(t, err, "reverse=%v", reverse)
			assert.Equal(t, want, page.Keys, "reverse=%v", reverse)
		}
	})
}

// Nested fields are found in every bucket type, even if a page ends at an entry of the maximum
// length.
func TestSearchByNestedField(t *testing.T) {
	long := strings.Repeat("x", 3092)
	for name, settings := range map[string]request.Bucket{
		"siblings":     {N: 3, R: request.Quorum, W: request.Quorum, DW: request.Quorum, Index: "a.b"},
		"merge":        {N: 3, R: request.Quorum, W: request.Quorum, DW: request.Quorum, Index: "a.b", Merge: true},
		"linearizable": {N: 3, R: request.Quorum, W: request.Quorum, DW: request.Quorum, Index: "a.b", Linearizable: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := orders(t, 3, settings)
			defer c.close()
			for key, value := range map[string]string{
				"1":       `{"a":{"b":"` + long + `z"}}`,
				"2":       `{"a":{"b":"` + long + `y"}}`,
				"literal": `{"a.b":"x"}`,
			} {
				v := request.Value{ContentType: vclock.TypeJSON, Bytes: []byte(value)}
				_, err := c.node(1).coordinator.Put(t.Context(), ring.NewKey("orders", key), v, WriteOptions{})
				require.NoError(t, err, name)
			}
			var got []string
			options := ListOptions{By: "a.b", Limit: 1}
			for {
				page, err := c.node(2).coordinator.List(t.Context(), "orders", options)
				require.NoError(t, err, name)
				got = append(got, page.Keys...)
				if page.Cursor == "" {
					break
				}
				options.Cursor = page.Cursor
			}
			assert.Equal(t, []string{"2", "1"}, got, name)
		})
	}
}

// For any value size and limit, a page uses little more memory than it returns, and the next page
// continues correctly.
func TestSearchOfLargeValues(t *testing.T) {
	effort.Require(t, effort.Full)
	synctest.Test(t, func(t *testing.T) {
		c := orders(t, 3, indexed)
		defer c.close()
		var values, want []string
		for i := range 40 {
			values = append(values, fmt.Sprintf(`{"t":1,"x":%q}`, strings.Repeat("x", 1<<20)))
			want = append(want, fmt.Sprintf("%04d", i))
		}
		putOrders(t, c, values...)
		memory := budget.NewStage("test", 1<<30)
		o := ListOptions{By: "t", Is: []string{"1"}, Limit: 1000, Values: true}
		var got []string
		for range 40 {
			share := memory.NewGrant("")
			o.Memory = &share
			page, err := c.node(2).coordinator.List(t.Context(), "orders", o)
			require.NoError(t, err)
			assert.LessOrEqual(t, page.Size, maxListBytes+api.MaxBatchBytes)
			const uncounted = 1 << 30 / 4096 // the last step of a reservation may be this small
			assert.GreaterOrEqual(t, share.Held()+uncounted, int64(page.Size))
			share.Release()
			got = append(got, page.Keys...)
			o.Cursor = page.Cursor
			if o.Cursor == "" {
				break
			}
		}
		assert.Equal(t, want, got)
	})
}

// Entries of expired values do not cost one round each.
func TestSearchAfterExpiredValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		settings := indexed
		settings.TTL = time.Minute
		c := orders(t, 3, settings)
		defer c.close()
		putOrders(t, c, slices.Repeat([]string{`{"t":1}`}, 1000)...)
		time.Sleep(time.Minute)
		_, err := c.node(1).coordinator.Put(t.Context(), ring.NewKey("orders", "x"),
			request.Value{ContentType: vclock.TypeJSON, Bytes: []byte(`{"t":1}`)}, WriteOptions{W: request.All})
		require.NoError(t, err)
		before := c.sent("list") + c.sent("read_batch") + c.sent("read")
		page, err := c.node(2).coordinator.List(t.Context(), "orders", ListOptions{By: "t", Is: []string{"1"}, Limit: 1})
		require.NoError(t, err)
		assert.Equal(t, []string{"x"}, page.Keys)
		assert.LessOrEqual(t, c.sent("list")+c.sent("read_batch")+c.sent("read")-before, 100, "messages sent")
	})
}
