package rpc

import (
	"context"
	"fmt"
	"time"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

// Method is a call that a node serves regardless of its ring version. Request and Response must not be
// pointer types.
type Method[Request, Response any] struct {
	ID ID

	// Timeout limits a call to another node. If it is 0, the caller sets the deadline.
	Timeout time.Duration

	// MaxRequestBytes limits the encoded request. If it is 0, only peer.MaxFrame does.
	MaxRequestBytes int
}

// Handler serves a Method. It is called concurrently, and must not modify the request.
type Handler[Request, Response any] func(ctx context.Context, from ring.NodeID, request Request) (Response, error)

// Handle registers the handler of the method. It panics if there already is one.
func (m Method[Request, Response]) Handle(mux *Mux, handler Handler[Request, Response]) {
	serve := func(ctx context.Context, from ring.NodeID, _ uint64, body []byte) ([]byte, error) {
		if m.MaxRequestBytes > 0 && len(body) > m.MaxRequestBytes {
			return nil, fmt.Errorf("%s request of %d bytes exceeds the limit of %d", m.ID, len(body), m.MaxRequestBytes)
		}
		return serveBody(m.ID, body, func(request Request) (Response, error) {
			return handler(ctx, from, request)
		})
	}
	mux.register(m.ID, route{serve: serve, local: handler})
}

// Call calls the method on a node. If that is this node, it runs the handler directly, without encoding
// and without Timeout. After an error, the response must not be used.
func (m Method[Request, Response]) Call(ctx context.Context, mux *Mux, to ring.NodeID, request Request) (Response, error) {
	var response Response
	if to != mux.self {
		_, err := mux.roundTrip(ctx, outgoingCall{id: m.ID, to: to, timeout: m.Timeout}, &request, &response)
		return response, err
	}
	handler, registered := mux.routes[m.ID].local.(Handler[Request, Response])
	if !registered {
		return response, fmt.Errorf("this node has no handler for %s", m.ID)
	}
	return handler(ctx, mux.self, request)
}

// RingMethod is a call between two nodes that must agree on who owns what. The receiver refuses it
// unless it has the caller's ring version; see message.CheckRingVersion. Request and Response must not be
// pointer types.
type RingMethod[Request, Response any] struct {
	ID ID

	// Timeout limits a call. If it is 0, the caller sets the deadline.
	Timeout time.Duration

	// AllowNonMembers admits callers that are not in the ring, such as a removed node that hands over
	// its data.
	AllowNonMembers bool

	// NewResponse returns the value to decode a response into, for encodings that omit what the caller
	// knows from its request, such as the number of items. If it is nil, the zero value is used.
	NewResponse func(*Request) Response
}

// RingHandler serves a RingMethod. layout is this node's, and has the caller's ring version. It is called
// concurrently.
type RingHandler[Request, Response any] func(ctx context.Context, from ring.NodeID, layout *ring.Layout, request Request) (Response, error)

// Handle registers the handler of the method. It panics if there already is one. currentLayout returns
// this node's layout, or nil if it has none yet.
func (m RingMethod[Request, Response]) Handle(mux *Mux, currentLayout func() *ring.Layout, handler RingHandler[Request, Response]) {
	serve := func(ctx context.Context, from ring.NodeID, ringVersion uint64, body []byte) ([]byte, error) {
		layout := currentLayout()
		if err := message.CheckRingVersion(layout, ringVersion); err != nil {
			return nil, err
		}
		if _, isMember := layout.Member(from); !isMember && !m.AllowNonMembers {
			return nil, fmt.Errorf("%s: the caller is not a member of ring %d", m.ID, ringVersion)
		}
		return serveBody(m.ID, body, func(request Request) (Response, error) {
			return handler(ctx, from, layout, request)
		})
	}
	mux.register(m.ID, route{serve: serve})
}

// Call calls the method on another node. layout is the one on which the request is based. After an
// error, the response must not be used.
func (m RingMethod[Request, Response]) Call(ctx context.Context, mux *Mux, to ring.NodeID, layout *ring.Layout, request Request) (Response, error) {
	response, _, err := m.CallWithSize(ctx, mux, to, layout, request)
	return response, err
}

// CallWithSize is like Call, and also returns the bytes sent and received, even if the call fails.
func (m RingMethod[Request, Response]) CallWithSize(ctx context.Context, mux *Mux, to ring.NodeID, layout *ring.Layout, request Request) (Response, int, error) {
	var response Response
	if m.NewResponse != nil {
		response = m.NewResponse(&request)
	}
	call := outgoingCall{id: m.ID, to: to, ringVersion: layout.Version(), timeout: m.Timeout}
	size, err := mux.roundTrip(ctx, call, &request, &response)
	return response, size, err
}
