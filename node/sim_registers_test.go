package node

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/internal/test/effort"
)

// TestRegistersAreCollected checks that deleted keys of a linearizable bucket are garbage collected
// once their idempotency keys can no longer be retried.
func TestRegistersAreCollected(t *testing.T) {
	effort.Require(t, effort.Full)
	r := runScript(t, 1, []string{
		"cluster 3", "load clients=6 pace=20ms keys=6 work=linearizable", "wait 10s", "finish",
		"wait 10m30s",
	})
	assert.Empty(t, r.failure())
	assert.NotZero(t, r.seen["objects collected"], "objects collected")
}
