package antientropy

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// hintLimitStore is a Store that has reached the hint limit for one target.
type hintLimitStore struct {
	Store
	target ring.NodeID
}

func (s hintLimitStore) HintStats() ([]storage.HintStat, bool) {
	return []storage.HintStat{{Target: s.target, Divergent: []int{0}}}, true
}

// The exchange that repairs dropped hints cannot take place while their target is dead, so waiting
// for it would keep the node from stopping.
func TestDroppedHintsOfADeadMemberAreNoStopRisk(t *testing.T) {
	nodes, _ := newCluster(t, 16, 3, 3, nil)
	stopping := nodes[0]
	target := nodes[1]
	stopping.Repairer.config.Store = hintLimitStore{stopping.Repairer.config.Store, target.id}

	risks := stopping.StopRisks(stopping.id)
	require.Len(t, risks, 1, "with a live target")
	assert.Contains(t, risks[0], "reached its hint limit", "with a live target")
	target.dead.Store(true)
	if risks := stopping.StopRisks(stopping.id); len(risks) > 0 {
		t.Errorf("stop risks with a dead target: got %q, want none", risks)
	}
}
