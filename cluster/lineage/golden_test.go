package lineage

import (
	"testing"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/ring"
)

// Other releases read and write this encoding; see package golden.
func TestGoldenSamples(t *testing.T) {
	golden.Check(t, golden.JSON("state", state{
		Marks:       []api.LineageMark{{Process: "A", Number: 5}, {Process: "B", Number: 9}},
		Forgotten:   2,
		CopiedAfter: 5,
		Instances:   map[ring.NodeID]instance{"1": {Process: "A"}, "2": {CopyID: 1<<63 + 1, Process: "B"}},
	}))
}
