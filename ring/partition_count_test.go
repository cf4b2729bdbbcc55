package ring

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
)

// TestLargePartitionCounts computes how evenly each partition count spreads the data, and checks the
// advice in docs/operations/capacity.md#large-clusters.
func TestLargePartitionCounts(t *testing.T) {
	effort.Require(t, effort.Full)
	const n = 3
	for _, nodes := range []int{12, 60, 200, 500, 1000} {
		members := make([]Member, nodes)
		for i := range members {
			members[i] = Member{ID: NodeID(fmt.Sprintf("%032x", i+1)), Name: fmt.Sprint("n", i+1), Weight: 1}
		}

		for _, partitions := range []int{256, 1024, 4096} {
			layout, err := NewLayout("cluster", partitions, members)
			require.NoError(t, err)
			owned := map[NodeID]int{}
			pairs := map[[2]NodeID]bool{}
			fullest := 0
			for partition := range partitions {
				owners := layout.Owners(partition, n)
				for i, a := range owners {
					owned[a]++
					fullest = max(fullest, owned[a])
					for _, b := range owners[:i] {
						pairs[[2]NodeID{min(a, b), max(a, b)}] = true
					}
				}
			}

			imbalance := float64(fullest*nodes) / float64(n*partitions)
			sharing := 100 * float64(len(pairs)) / float64(nodes*(nodes-1)/2)
			t.Logf("%d nodes, %d partitions: the fullest node has %.2f times the average, and %.1f %% of all pairs share a partition", nodes, partitions, imbalance, sharing)
			if partitions >= 2*nodes && imbalance > 1.2 {
				t.Errorf("%d nodes, %d partitions: got an imbalance of %.3f, want at most 1.2",
					nodes, partitions, imbalance)
			}
		}
	}
}
