package node

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// fill stores the keys k0, k1, ... of bucket b on all their owners, without any messages.
func (c *large) fill(keys int) {
	c.t.Helper()
	object, _ := vclock.Object{}.Put(9, vclock.Clock{}, vclock.Sibling{Time: 9, ContentType: vclock.TypeBytes})
	encoded := vclock.AppendObject(nil, object)
	stores := map[ring.NodeID]*replicaStore{}
	for _, h := range c.up() {
		stores[h.id] = newReplicaStore(h.running().store)
	}

	layout := c.newestRing()
	for k := range keys {
		key := ring.NewKey("b", fmt.Sprint("k", k))
		for _, id := range layout.Owners(layout.Partition(key.Token), 3) {
			_, err := stores[id].MergeWrite(key, encoded)
			require.NoError(c.t, err)
		}
	}
}

// TestLargeListingAsksFewNodes counts the calls for pages of 100 keys. With 256 partitions, the bucket
// has 100,000 keys.
func TestLargeListingAsksFewNodes(t *testing.T) {
	race.SkipSlow(t)
	inLarge(t, func(t *testing.T, c *large) {
		keys := 2000
		if c.partitions == 256 {
			keys = 100_000
		}
		c.fill(keys)

		const pages = 15
		cursor := ""
		before := c.calls(c.hosts[0])
		for range pages {
			status, answer := c.ask("GET", "/v1/kv/b?limit=100&cursor="+cursor, "")
			var page struct {
				Keys   []json.RawMessage
				Cursor string
			}
			err := json.Unmarshal([]byte(answer), &page)
			require.Equal(t, http.StatusOK, status, answer)
			require.NoError(t, err, answer)
			require.Len(t, page.Keys, 100)
			cursor = page.Cursor
		}

		calls := float64(c.calls(c.hosts[0])-before) / pages
		t.Logf("%d nodes: %.1f calls for a page of 100 keys among %d", c.nodes, calls, keys)
		if calls > 8 {
			t.Errorf("%.1f calls for a page, want at most 8", calls)
		}
	})
}
