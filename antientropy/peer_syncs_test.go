package antientropy

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
)

// The dropped-hints flag is cleared once an exchange has found all groups of the partition equal.
func TestHintsDivergent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newModelCluster(t, 4, nil)
		a := p.owners(key)[0]
		b, fallback := p.owners(key)[1], p.others(key)[0]
		a.store.Write(key, "v")
		g := a.store.Group(key)
		a.store.Divergent[b.id] = []int{g.Partition}
		a.syncGroupsForGC(t.Context(), p.owners(key)[2].id, []ring.ReplicaGroup{g})
		a.syncGroupsForGC(t.Context(), b.id, []ring.ReplicaGroup{{Partition: g.Partition, N: 4}})
		assert.Len(t, a.store.Divergent[b.id], 1, "the mark went before the replica group was equal")
		a.syncGroupsForGC(t.Context(), b.id, []ring.ReplicaGroup{g})
		assert.Empty(t, a.store.Divergent[b.id], "after an exchange")
		assert.Len(t, b.store.Objects, 1, "after an exchange")
		// A node that shares nothing with the target cannot exchange with it.
		fallback.store.Divergent[b.id] = []int{g.Partition}
		_, err := fallback.exchangeWithPeer(t.Context(), a.id, roleOwner, nil, nil)
		require.NoError(t, err)
		assert.Empty(t, fallback.store.Divergent[b.id], "the mark of a partition that is not shared stays for ever")
	})
}
