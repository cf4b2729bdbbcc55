package gc

import (
	"bytes"
	"errors"
	"testing"

	"github.com/rondodb/rondo/internal/test/rpctest"
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

var (
	someGroups     = []ring.ReplicaGroup{{Partition: 3, N: 3}, {Partition: 9, N: 1}}
	sampleRequests = map[rpc.ID]request{
		rpc.GCAsk:     {kind: rpc.GCAsk, groups: someGroups, collected: []uint64{1, 300}},
		rpc.GCClose:   {kind: rpc.GCClose, cutoff: 9, session: 7, groups: someGroups},
		rpc.GCCommit:  {kind: rpc.GCCommit, cutoff: 9, session: 7, groups: someGroups},
		rpc.GCCollect: {kind: rpc.GCCollect, cutoff: 9, groups: someGroups},
	}
	sampleResponse = response{
		session: 7, now: 8, hintsClosed: 6, groups: []groupResponse{
			{timestamps: storage.Timestamps{Closed: 300, Stable: 2, Collected: 1}}, {rejection: "no"},
		},
	}
)

// Decoding arbitrary bytes never panics, allocates at most a small multiple of their size, and
// accepts only canonical encodings. Kind 0 stands for a response.
func FuzzWire(f *testing.F) {
	for kind, m := range sampleRequests {
		f.Add(byte(kind), wire.Marshal(nil, &m))
	}
	f.Add(byte(0), wire.Marshal(nil, &sampleResponse))
	f.Fuzz(func(t *testing.T, kind byte, b []byte) {
		var again []byte
		var err error
		if kind != 0 {
			var m request
			m, err = rpctest.Decode(b, m)
			again = wire.Marshal(nil, &m)
		} else {
			m := newResponse(len(someGroups))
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
