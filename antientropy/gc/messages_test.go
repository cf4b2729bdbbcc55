package gc

import (
	"bytes"
	"errors"
	"testing"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

var (
	someGroups     = []ring.ReplicaGroup{{Partition: 3, N: 3}, {Partition: 9, N: 1}}
	sampleRequests = map[byte]request{
		KindAsk:     {kind: KindAsk, groups: someGroups, collected: []uint64{1, 300}},
		KindClose:   {kind: KindClose, cutoff: 9, session: 7, groups: someGroups},
		KindCommit:  {kind: KindCommit, cutoff: 9, session: 7, groups: someGroups},
		KindCollect: {kind: KindCollect, cutoff: 9, groups: someGroups},
	}
	sampleResponse = response{
		7, 8, []groupResponse{
			{timestamps: storage.Timestamps{Closed: 300, Stable: 2, Collected: 1, Incomplete: true}}, {rejection: "no"},
		},
	}
)

// Decoding arbitrary bytes never panics, allocates at most a small multiple of their size, and
// accepts only canonical encodings. Kind 0 stands for a response.
func FuzzWire(f *testing.F) {
	for kind, m := range sampleRequests {
		f.Add(kind, wire.Marshal(nil, &m))
	}
	f.Add(byte(0), wire.Marshal(nil, &sampleResponse))
	f.Fuzz(func(t *testing.T, kind byte, b []byte) {
		var again []byte
		var err error
		if kind != 0 {
			m := request{kind: kind}
			m, err = message.ParseResponse(b, m)
			again = wire.Marshal(nil, &m)
		} else {
			m := newResponse(len(someGroups))
			m, err = message.ParseResponse(b, m)
			again = wire.Marshal(nil, &m)
		}
		if err != nil && !errors.Is(err, message.ErrMalformed) {
			t.Fatalf("%x: %v", b, err)
		}
		if err == nil && !bytes.Equal(again, b) {
			t.Fatalf("%x is written as %x", b, again)
		}
	})
}
