// Package rpctest encodes and decodes the binary messages of package rpc, for tests that forge or
// inspect them.
package rpctest

import (
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
)

// Request encodes a request for rpc.Mux.Serve.
func Request(id rpc.ID, body wire.Message) []byte {
	return wire.Marshal([]byte{byte(id)}, body)
}

// Decode decodes a response, or a request without its first byte, into m. m may hold fields that decoding
// depends on.
func Decode[T any, M wire.Pointer[T]](body []byte, m T) (T, error) {
	err := wire.Unmarshal(wire.NewReader(body, message.ErrMalformed), M(&m))
	return m, err
}
