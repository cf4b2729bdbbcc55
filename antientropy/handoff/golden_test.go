package handoff

import (
	"testing"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	golden.Check(t,
		golden.Wire("request", request{objects: []message.Object{{Key: ring.NewKey("bucket", "name"), Data: []byte("object")}}}),
		golden.WireInto("response", response{
			{status: statusStored},
			{status: statusCollected},
			{status: statusNotOwner, reason: "no"},
			{status: statusFailed, reason: "disk"},
		}, make(response, 4)),
	)
}
