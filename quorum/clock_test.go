package quorum

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// uncomparedClocks is a node whose peers serve keys, but do not report their clocks in time.
type uncomparedClocks struct{ exactClocks }

func (uncomparedClocks) Await(context.Context) bool { return false }
func (uncomparedClocks) IsCompared() bool           { return false }

func TestOneClockDecidesOnlyForOneReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		node := c.owners(key)[0].coordinator
		node.config.Clocks = uncomparedClocks{}
		expiring := text("v")
		expiring.TTL = time.Hour

		_, err := node.Put(t.Context(), key, text("v"), WriteOptions{})
		require.NoError(t, err)
		_, err = node.Get(t.Context(), key, ReadOptions{})
		require.NoError(t, err, "a key without a TTL needs no clock")

		_, err = node.Put(t.Context(), key, expiring, WriteOptions{W: 1})
		require.NoError(t, err)
		_, err = node.Get(t.Context(), key, ReadOptions{R: 1})
		require.NoError(t, err)
		_, err = node.Get(t.Context(), key, ReadOptions{})
		assert.Contains(t, errorOf(t, err, api.CodeQuorumUnavailable).Detail, "has not compared its clock")
		time.Sleep(time.Minute) // until all replicas agree, so that a scan alone could decide
		_, err = node.List(t.Context(), "b", ListOptions{Limit: 10})
		assert.Contains(t, errorOf(t, err, api.CodeQuorumUnavailable).Detail, "has not compared its clock")

		for _, owner := range c.owners(key) {
			owner.coordinator.config.Clocks = uncomparedClocks{}
		}
		_, err = node.Put(t.Context(), key, expiring, WriteOptions{})
		assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeQuorumUnavailable).Outcome)
	})
}
