package gc

import (
	"bytes"
	"encoding/hex"
	"errors"
	"testing"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/quorum/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

var (
	someGroups = []ring.ReplicaGroup{{Partition: 3, N: 3}, {Partition: 9, N: 1}}
	someOrders = map[byte]request{
		Ask:     {kind: Ask, groups: someGroups, collected: []uint64{1, 300}},
		Close:   {kind: Close, at: 9, session: 7, groups: someGroups},
		Commit:  {kind: Commit, at: 9, session: 7, groups: someGroups},
		Collect: {kind: Collect, at: 9, groups: someGroups},
	}
	someAssent = response{
		7, 8, []groupAnswer{
			{timestamps: storage.Timestamps{Closed: 300, Stable: 2, Collected: 1, Incomplete: true}}, {refusal: "no"},
		},
	}
)

// Nodes of several versions talk to each other, so these bytes stay.
func TestGoldenBytes(t *testing.T) {
	for kind, want := range map[byte]string{
		Ask:     "0b010000000000000000000000000000000002030206000201ac02",
		Close:   "0c01000000000000000900000000000000070203020600",
		Commit:  "0d01000000000000000900000000000000070203020600",
		Collect: "0e01000000000000000900000000000000000203020600",
	} {
		m := someOrders[kind]
		if got := hex.EncodeToString(message.Request(kind, &m)); got != want {
			t.Errorf("message %d: got %s, want %s", kind, got, want)
		}
	}
	const want = "0000000000000007000000000000000800ac02020101026e6f00000000"
	if got := hex.EncodeToString(wire.Marshal(nil, &someAssent)); got != want {
		t.Errorf("answer: got %s, want %s", got, want)
	}
}

// Whatever the bytes: no panic, no memory beyond a small multiple of them, and what is read is
// written as the same bytes. Kind 0 is an answer.
func FuzzWire(f *testing.F) {
	for kind, m := range someOrders {
		f.Add(kind, wire.Marshal(nil, &m))
	}
	f.Add(byte(0), wire.Marshal(nil, &someAssent))
	f.Fuzz(func(t *testing.T, kind byte, b []byte) {
		var again []byte
		var err error
		if kind != 0 {
			m := request{kind: kind}
			m, err = message.ParseAnswer(b, m)
			again = wire.Marshal(nil, &m)
		} else {
			m := newResponse(len(someGroups))
			m, err = message.ParseAnswer(b, m)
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
