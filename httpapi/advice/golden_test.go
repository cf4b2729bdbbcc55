package advice

import (
	"testing"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/quorum/staleness"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	stats := &staleness.Stats{Requests: 1}
	stats.Reads[staleness.ReadOne] = staleness.ReadStats{Reads: 2, Stale: 3, SquaredWeights: 4, Saving: staleness.Histogram{5}, Age: staleness.Histogram{6}}
	stats.WriteSavings[staleness.WriteLocal] = staleness.Histogram{7}
	stats.WriteSavings[staleness.WriteUnsynced] = staleness.Histogram{8}
	golden.Check(t,
		golden.JSON("query", samplesRequest{Buckets: []string{"b"}}),
		golden.JSON("response", nodeResponse{Activity: map[string]uint64{"b": 1}, Stats: map[string]*staleness.Stats{"b": stats}, Full: true}),
	)
}
