package node

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
)

// A recovering node reports which owner it is waiting for, and what the operator can do.
func TestReadinessNamesTheMissingOwner(t *testing.T) {
	effort.Require(t, effort.Full)
	simulated(t, func(t *testing.T, s *simulation) {
		for _, line := range []string{
			"cluster 3", "puts n1 k 20 v", "crash n3", "lose n2 for 1s", "wait 1m",
		} {
			_, err := s.run(line)
			require.NoError(t, err, line)
		}
		n2, err := s.host("n2")
		require.NoError(t, err)
		ok, why := n2.node.Ready()
		require.False(t, ok, "ready")
		assert.Contains(t, why, "n3 is dead: bring it back, or remove or replace it", "ready")
		assert.NotContains(t, why, "n1 is", "ready")
	})
}
