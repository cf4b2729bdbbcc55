package message

import (
	"testing"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/ring"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	key := ring.NewKey("bucket", "name")
	object := Object{Key: key, Data: []byte("object")}
	golden.Check(t,
		golden.Wire("object", object),
		golden.Wire("object with a moved key", Object{Key: key.InPartition(5, 256), Data: []byte("object")}),
		golden.Wire[Freshness]("caught up", CaughtUp),
		golden.Wire[Freshness]("disconnected", Disconnected),
		golden.Wire[Freshness]("restarted", Restarted),
		golden.Bytes("message to a replica", Encode(&object, 0)),
	)
}
