package quorum

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// withFallbacks runs a test with a key's three owners, followed by three fallback replicas. It does so twice,
// with both values for the argument of cluster.away.
func withFallbacks(t *testing.T, test func(t *testing.T, c *cluster, key ring.Key, nodes []*memNode, dead bool)) {
	for _, dead := range []bool{true, false} {
		t.Run(fmt.Sprintf("dead=%v", dead), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 6)
				defer c.close()
				key := ring.NewKey("b", "k")
				test(t, c, key, c.owners(key), dead)
			})
		})
	}
}

// respondLast delays the requests to a node.
func (c *cluster) respondLast(n *memNode) {
	c.setFates(func(_, to ring.NodeID, _ string) (f fate) {
		if to == n.id {
			f.delay = 200 * time.Millisecond
		}
		return f
	})
}

func TestAbsenceNeedsAnOwner(t *testing.T) {
	withFallbacks(t, func(t *testing.T, c *cluster, key ring.Key, nodes []*memNode, dead bool) {
		c.away(dead, nodes[:3]...)
		for _, level := range []request.Level{1, request.Quorum, request.All} {
			options := ReadOptions{R: level, Sloppy: Yes}
			_, err := nodes[3].coordinator.Get(t.Context(), key, options)
			assert.Contains(t, errorOf(t, err, api.CodeQuorumUnavailable).Detail, "only an owner can tell")

			reads := []Read{{Key: key, Options: options}, {Key: ring.NewKey("b", "other"), Options: options}}
			require.NoError(t, nodes[3].coordinator.Batch(t.Context(), reads, nil, nil))
			errorOf(t, reads[0].Err, api.CodeQuorumUnavailable)
		}
	})
}

func TestAbsenceWaitsForASlowOwner(t *testing.T) {
	for slow := range 3 { // the position decides whether it is asked for the object or the digest
		withFallbacks(t, func(t *testing.T, c *cluster, key ring.Key, nodes []*memNode, dead bool) {
			held(t, key, nodes[:3], "a", "a", "a")
			c.away(dead, nodes[(slow+1)%3], nodes[(slow+2)%3])
			c.respondLast(nodes[slow])
			got, err := nodes[3].coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes})
			require.NoError(t, err)
			assert.Equal(t, values(sample("a")), values(got.Object))
		})
	}
}

func TestAbsenceIsConfirmedByOneOwner(t *testing.T) {
	withFallbacks(t, func(t *testing.T, c *cluster, key ring.Key, nodes []*memNode, dead bool) {
		c.away(dead, nodes[:2]...)
		c.respondLast(nodes[2])
		got, err := nodes[3].coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes})
		require.NoError(t, err)
		assert.Zero(t, got.Object)
		assert.Greater(t, got.Receipt.Replied, got.Receipt.Fallbacks)
	})
}

func TestAbsenceWaitsForASlowHint(t *testing.T) {
	withFallbacks(t, func(t *testing.T, c *cluster, key ring.Key, nodes []*memNode, dead bool) {
		require.NoError(t, nodes[5].store.AddHint(nodes[0].id, key, vclock.AppendObject(nil, sample("a"))))
		c.away(dead, nodes[:3]...)
		c.respondLast(nodes[5])
		got, err := nodes[3].coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes})
		require.NoError(t, err)
		assert.Equal(t, values(sample("a")), values(got.Object))
	})
}

// A recovering owner reads before a blind write, and cannot serve that read itself.
func TestAbsenceDoesNotFailAWrite(t *testing.T) {
	withFallbacks(t, func(t *testing.T, c *cluster, key ring.Key, nodes []*memNode, dead bool) {
		group := ring.ReplicaGroup{Partition: c.layout.Partition(key.Token), N: 3}
		nodes[0].store.set(func() { nodes[0].store.silent = map[ring.ReplicaGroup]bool{group: true} })
		c.away(dead, nodes[1:3]...)
		_, err := nodes[0].coordinator.Get(t.Context(), key, ReadOptions{Sloppy: Yes})
		errorOf(t, err, api.CodeQuorumUnavailable)
		_, err = nodes[0].coordinator.Put(t.Context(), key, text("v"), WriteOptions{Sloppy: Yes})
		assert.NoError(t, err)
	})
}
