package cli

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

func TestCappedTombstoneCountsSayAtLeast(t *testing.T) {
	summary := api.TombstonesSummary{Waiting: 64, AtLeast: true, BlockedBy: "n2 is dead"}
	tombstones := &api.Tombstones{TombstonesSummary: summary, Partitions: []api.TombstonesPartition{{TombstonesSummary: summary}}}
	byNode, byPartition := tombstoneTables([]shell.NodeResponse[*api.Tombstones]{{Response: tombstones}})
	assert.Contains(t, byNode, "at least 64")
	assert.Contains(t, byPartition, "at least 64")

	status := repairStatusText([]shell.NodeResponse[*api.Node]{{Response: &api.Node{Tombstones: summary}}})
	assert.Contains(t, status, "\tat least 64", "the table")
	assert.Contains(t, status, "cannot collect at least 64 tombstones")
}
