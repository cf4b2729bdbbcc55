package handoff

import (
	"bytes"
	"errors"
	"testing"

	"github.com/rondodb/rondo/internal/test/rpctest"
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

var (
	sampleRequest = request{
		[]message.Object{{Key: ring.NewKey("bucket", "name"), Data: []byte("object")}},
	}
	sampleResponse = response{{status: statusStored}, {status: statusCollected}, {statusNotOwner, "no"}, {statusFailed, "disk"}}
)

// Decoding arbitrary bytes never panics, allocates at most a small multiple of their size, and
// accepts only canonical encodings.
func FuzzWire(f *testing.F) {
	f.Add(true, wire.Marshal(nil, &sampleRequest))
	f.Add(false, wire.Marshal(nil, &sampleResponse))
	f.Fuzz(func(t *testing.T, asks bool, b []byte) {
		var again []byte
		var err error
		if asks {
			var m request
			m, err = rpctest.Decode(b, m)
			again = wire.Marshal(nil, &m)
		} else {
			m := make(response, len(sampleResponse))
			m, err = rpctest.Decode(b, m)
			again = wire.Marshal(nil, &m)
		}
		if err != nil && !errors.Is(err, message.ErrMalformed) {
			t.Fatalf("decoding %x: got %v, want nil or ErrMalformed", b, err)
		}
		if err == nil && !bytes.Equal(again, b) {
			t.Fatalf("%x is written as %x", b, again)
		}
	})
}
