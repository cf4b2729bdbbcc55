package handoff

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
)

// In the joint phase, a joining node gets hints like any other owner.
func TestHintsForJoiningNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestCluster(t, 3, nil)
		all := p.layout.Members()
		before, err := ring.NewLayout("party", testPartitions, all[:2])
		require.NoError(t, err)
		transferring, err := before.BeginChange(all, nil)
		require.NoError(t, err)
		p.layout, err = transferring.AdvancePhase()
		require.NoError(t, err)
		owner, joining := p.nodes[all[0].ID], p.nodes[all[2].ID]
		owner.own(joining, []ring.Key{key})

		p.setDown(joining.id, true)
		if got := owner.BlockedReason(); got != "n3 is dead" {
			t.Errorf("Blocker() = %q, want the dead joining node", got)
		}

		p.setDown(joining.id, false)
		owner.deliver(t.Context())
		assert.Equal(t, []string{"v" + key.Name}, joining.store.Values(key))
		assert.Zero(t, owner.left())
	})
}
