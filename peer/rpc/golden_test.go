package rpc

import (
	"maps"
	"slices"
	"testing"

	"github.com/rondodb/rondo/internal/test/golden"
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
	golden.Check(t, samples...)
}
