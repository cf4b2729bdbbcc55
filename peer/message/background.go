package message

import (
	"context"
	"fmt"
	"time"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/ring"
)

// backgroundVersion is the format version of background requests.
const backgroundVersion = 1

// EncodeRequest encodes a background request: its kind, the format version, and m. Kinds 1 to 9 are
// for anti-entropy, 10 for handoff, 11 to 14 for garbage collection, and 15 for replication lag.
func EncodeRequest(kind byte, m wire.Message) []byte {
	return wire.Marshal([]byte{kind, backgroundVersion}, m)
}

// NewRequestReader checks the format version of a background request, and returns a reader for its
// body. payload is the request without its first byte, the kind.
func NewRequestReader(payload []byte) wire.Reader {
	r := wire.NewReader(payload, ErrMalformed)
	r.ExpectVersion(backgroundVersion)
	return r
}

// ParseRequest decodes a background request, without its kind, into m. m may hold fields that
// decoding depends on.
func ParseRequest[T any, M wire.Pointer[T]](payload []byte, m T) (T, error) {
	err := wire.Unmarshal(NewRequestReader(payload), M(&m))
	return m, err
}

// ParseResponse decodes the response to a background request into m. Responses do not repeat how many
// items were requested, so the slices in m must already have the expected lengths.
func ParseResponse[T any, M wire.Pointer[T]](b []byte, m T) (T, error) {
	err := wire.Unmarshal(wire.NewReader(b, ErrMalformed), M(&m))
	return m, err
}

// Peers sends background requests to other nodes.
type Peers interface {
	// Exchange sends one request and waits for the response. The other node refuses the request
	// unless it has the same ring version.
	Exchange(ctx context.Context, to ring.NodeID, ringVersion uint64, request []byte) ([]byte, error)
}

// Membership is this node's view of the ring and of which nodes are alive. Its methods never block.
type Membership interface {
	Self() ring.NodeID
	Layout() *ring.Layout // nil until a ring is known
	Alive(id ring.NodeID) bool
}

// WaitForSync calls a store's asynchronous sync function, and waits until the data is on disk or
// ctx ends.
func WaitForSync(ctx context.Context, sync func(done func(error))) error {
	done := make(chan error, 1)
	sync(func(err error) { done <- err })
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("sync store: %w", err)
	}
	return nil
}

// Timeout limits one background request, including its response.
const Timeout = 10 * time.Second

// CallPeer sends a background request, and decodes the response into m as ParseResponse does. It
// fails after Timeout at the latest.
func CallPeer[T any, M wire.Pointer[T]](ctx context.Context, peers Peers, to ring.NodeID, ringVersion uint64, kind byte, request wire.Message, m T) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	b, err := peers.Exchange(ctx, to, ringVersion, EncodeRequest(kind, request))
	if err != nil {
		return m, err
	}
	return ParseResponse[T, M](b, m)
}
