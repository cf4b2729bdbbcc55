package provision

import (
	"testing"

	"github.com/rondodb/rondo/internal/test/golden"
)

// Other releases read and write this encoding; see package golden.
func TestGoldenSamples(t *testing.T) {
	golden.Check(t, golden.JSON("ledger", ledger{
		Buckets: map[string]bucketRecord{"b": {Generation: 1, Done: true}},
		Users:   map[string][]string{"alice": {"read b"}},
	}))
}
