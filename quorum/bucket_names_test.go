package quorum

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
)

func TestBucketNamesNeedCurrentSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		stale := c.node(1)
		old := c.newest()
		require.NoError(t, c.node(2).buckets.Set(t.Context(), "b", fiveReplicas))
		c.adopt(old, stale)

		_, err := stale.coordinator.BucketNames(t.Context())
		require.ErrorContains(t, err, "outdated bucket settings")

		time.AfterFunc(time.Second, c.gossip)
		_, err = stale.coordinator.BucketNames(t.Context())
		require.NoError(t, err)
		assert.Contains(t, stale.buckets.All(), "b")
	})
}

func TestBucketNamesDoNotCountFormerOwners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 6)
		defer c.close()
		layouts := c.turn(c.ids[:3], c.ids[3:])
		stale := c.node(1)
		c.adopt(layouts[3], c.node(2), c.node(3), c.node(4), c.node(5), c.node(6))
		_, err := c.node(4).coordinator.Put(t.Context(), ring.NewKey("b", "k"), text("x"), WriteOptions{})
		require.NoError(t, err)

		_, err = stale.coordinator.BucketNames(t.Context())
		require.Error(t, err)

		c.adopt(layouts[3], stale)
		names, err := stale.coordinator.BucketNames(t.Context())
		require.NoError(t, err)
		assert.Equal(t, []string{"b"}, names)
	})
}
