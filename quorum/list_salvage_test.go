package quorum

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

func TestSalvageMergesAllLiveReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		deleted, _ := sample("a").Put(9, sample("a").Clock, vclock.Sibling{Time: 9, Tombstone: true})
		mustMerge(t, c.node(1), ring.NewKey("b", "deleted"), sample("a"))
		mustMerge(t, c.node(2), ring.NewKey("b", "deleted"), deleted)
		mustMerge(t, c.node(1), ring.NewKey("b", "on n1"), sample("a"))
		mustMerge(t, c.node(2), ring.NewKey("b", "on n2"), sample("a"))
		c.away(true, c.node(3))

		options := ListOptions{Salvage: true, Limit: 1}
		keys, _ := walkAll(t, func() *memNode { return c.node(1) }, "b", options, func() {})
		slices.Sort(keys)
		if want := []string{"on n1", "on n2"}; !slices.Equal(keys, want) {
			t.Errorf("got %q, want %q", keys, want)
		}

		// A live replica that does not respond must not be left out silently.
		c.setFates(func(_, _ ring.NodeID, _ string) fate { return fate{dropRequest: true} })
		_, err := c.node(1).coordinator.List(t.Context(), "b", options)
		assert.ErrorContains(t, errorOf(t, err, api.CodeQuorumUnavailable), "n2")
	})
}

// What a replica has left after a data loss is listed, but its partitions do not count as complete.
func TestSalvageFromARecoveringReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		mustMerge(t, c.node(1), ring.NewKey("b", "k"), sample("a"))
		c.hush(true, c.node(1))
		c.away(true, c.node(2), c.node(3))

		page, err := c.node(1).coordinator.List(t.Context(), "b", ListOptions{Salvage: true, Limit: 10})
		require.NoError(t, err)
		if want := []string{"k"}; !slices.Equal(page.Keys, want) {
			t.Errorf("got %q, want %q", page.Keys, want)
		}
		if got, want := len(page.MissingPartitions), c.newest().Partitions(); got != want {
			t.Errorf("got %d missing partitions, want %d", got, want)
		}
	})
}

// A fenced node may still consider the survivors of the failover alive, but they refuse its ring.
func TestSalvageOnAFencedNodeSkipsSurvivors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		mustMerge(t, c.node(1), ring.NewKey("b", "k"), sample("a"))
		c.adopt(c.turn(c.ids, c.ids[1:])[3], c.node(2), c.node(3))
		fenced := c.node(1).coordinator
		options := ListOptions{Salvage: true, Limit: 10}
		if _, err := fenced.List(t.Context(), "b", options); err == nil {
			t.Fatal("got no error on a node that is only outdated, want one")
		}

		fenced.config.OutOfService = func() bool { return true }
		page, err := fenced.List(t.Context(), "b", options)
		require.NoError(t, err)
		if want := []string{"k"}; !slices.Equal(page.Keys, want) {
			t.Errorf("got %q, want %q", page.Keys, want)
		}
	})
}
