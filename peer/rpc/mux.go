package rpc

import (
	"context"
	"fmt"
	"time"

	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

// Transport delivers an encoded request to [Mux.Serve] on another node. Call blocks until it has a
// response or ctx ends. *peer.Client implements it.
type Transport interface {
	Call(ctx context.Context, to ring.NodeID, ringVersion uint64, op peer.Op, request []byte) ([]byte, error)
}

// Mux sends the calls of one node, and dispatches those of other nodes to their handlers. It is safe
// for concurrent use, but a handler must be registered before its method is called or served.
type Mux struct {
	self      ring.NodeID
	transport Transport
	routes    [256]route // by ID
}

// route holds the handler of one method.
type route struct {
	// serve takes the body of a request, and returns the encoded response.
	serve func(ctx context.Context, from ring.NodeID, ringVersion uint64, body []byte) ([]byte, error)

	// local is the Handler of a Method, for calls from this node to itself.
	local any
}

// NewMux returns a Mux without handlers for the node self.
func NewMux(self ring.NodeID, transport Transport) *Mux {
	return &Mux{self: self, transport: transport}
}

// Serve passes an encoded request to the handler of its method, and returns the encoded response. The
// handler may keep parts of request.
func (x *Mux) Serve(ctx context.Context, from ring.NodeID, ringVersion uint64, request []byte) ([]byte, error) {
	id := IDOf(request)
	serve := x.routes[id].serve
	if serve == nil {
		return nil, fmt.Errorf("%w: %s is unknown to this version", message.ErrMalformed, id)
	}
	return serve(ctx, from, ringVersion, request[1:])
}

func (x *Mux) register(id ID, r route) {
	if _, known := methods[id]; !known {
		panic(fmt.Sprintf("rpc: %s is not in the table of methods", id))
	}
	if x.routes[id].serve != nil {
		panic(fmt.Sprintf("rpc: %s is registered twice", id))
	}
	x.routes[id] = r
}

// outgoingCall describes a call to another node.
type outgoingCall struct {
	id          ID
	to          ring.NodeID
	ringVersion uint64        // 0 unless the method is a RingMethod
	timeout     time.Duration // 0 adds no deadline
}

// roundTrip sends *request, and decodes the response into *response. It returns the bytes of both, even
// if it fails.
func (x *Mux) roundTrip(ctx context.Context, call outgoingCall, request, response any) (int, error) {
	sent, err := appendBody([]byte{byte(call.id)}, request)
	if err != nil {
		return 0, fmt.Errorf("encode %s request: %w", call.id, err)
	}
	if call.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, call.timeout)
		defer cancel()
	}

	received, err := x.transport.Call(ctx, call.to, call.ringVersion, methods[call.id].op, sent)
	size := len(sent) + len(received)
	if err != nil {
		return size, err
	}
	if err := decodeBody(received, response); err != nil {
		return size, fmt.Errorf("decode %s response: %w", call.id, err)
	}
	return size, nil
}
