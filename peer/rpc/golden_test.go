package rpc

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/peer"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	samples := []golden.Sample{
		golden.Bytes("binary request", echo(t, blob{data: []byte("body")})),
		golden.Bytes("JSON request", echo(t, []string{"body"})),
		golden.Bytes("raw request", echo(t, []byte("body"))),
	}
	for _, id := range slices.Sorted(maps.Keys(methods)) {
		samples = append(samples, golden.Constant("ID and op of "+id.String(), []any{id, methods[id].op}))
	}
	// Older nodes still give these IDs their former meanings.
	for i, retired := range []string{"pause_begin", "pause_renew", "pause_end"} {
		id := ID(44 + i)
		assert.NotContains(t, methods, id)
		samples = append(samples, golden.Constant("ID and op of "+retired, []any{id, peer.OpControl}))
	}
	golden.Check(t, samples...)
}
