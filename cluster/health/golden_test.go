package health

import (
	"testing"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/golden"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	golden.Check(t, golden.JSON("report", Report{
		Node: "n", ID: "a", UDPBlocked: []string{"b"},
		Impairments: []api.Impairment{{Node: "n", NodeID: "a", Cause: "cause", Affects: []string{"reads"}, Message: "message", Partitions: map[int][]int{3: {1}}}},
		Observed:    []api.Impairment{{NodeID: "b", SeenBy: []string{"n"}}},
		Warnings:    []api.Warning{{Code: "code", Nodes: []string{"n"}, Message: "message"}},
	}))
}
