package node

import (
	"context"
	"fmt"

	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/ring"
)

// peerHandler dispatches requests from other nodes to the responsible component.
type peerHandler struct {
	*replica.Replica // set before the peer server opens
	node             *instance
}

// Call handles every request other than a replica read or write.
func (h *peerHandler) Call(ctx context.Context, from ring.NodeID, layout uint64, op peer.Op, body []byte) ([]byte, error) {
	switch op {
	case peer.OpCoordinate:
		return h.node.coordinator.HandleForwardedWrite(ctx, from, layout, body)
	case peer.OpForwardedBatch:
		return h.node.coordinator.HandleForwardedBatch(ctx, from, layout, body)
	case peer.OpList:
		return h.node.coordinator.HandleList(ctx, from, layout, body)
	case peer.OpFallback:
		return h.node.coordinator.HandleFallback(ctx, from, layout, body)
	case peer.OpWriteBatch:
		return h.HandleWriteBatch(ctx, from, layout, body)
	case peer.OpReadBatch:
		return h.HandleReadBatch(ctx, from, layout, body)
	case peer.OpPrepare:
		return h.HandlePrepare(ctx, from, layout, body)
	case peer.OpLayout:
		return h.node.members.HandleLayout(body)
	case peer.OpForm:
		return h.node.members.HandleFormation(from, body)
	case peer.OpRing:
		return h.node.topology.Handle(ctx, from, body)
	case peer.OpExchange:
		return h.node.repairer.Handle(ctx, from, layout, body)
	case peer.OpHistory:
		return h.node.history.HandleQuery(body)
	case peer.OpChanges:
		return h.node.changes.Handle(ctx, from, body)
	}
	return nil, fmt.Errorf("message type %d is unknown to this version", op)
}

// callPeer sends a request with this node's current ring version.
func (in *instance) callPeer(ctx context.Context, to ring.NodeID, op peer.Op, body []byte) ([]byte, error) {
	version := uint64(0)
	if layout := in.members.Membership.Layout(); layout != nil {
		version = layout.Version()
	}
	return in.client.Call(ctx, to, version, op, body)
}

// peerClientAdapter adapts the peer client to packages gossip and antientropy.
type peerClientAdapter struct{ *instance }

// Call sends a message of the gossip package: kind is "form" or "layout".
func (c peerClientAdapter) Call(ctx context.Context, to ring.NodeID, kind string, body []byte) ([]byte, error) {
	op := peer.OpLayout
	if kind == "form" {
		op = peer.OpForm
	}
	return c.callPeer(ctx, to, op, body)
}

// Exchange sends a message of anti-entropy.
func (c peerClientAdapter) Exchange(ctx context.Context, to ring.NodeID, layout uint64, request []byte) ([]byte, error) {
	return c.client.Call(ctx, to, layout, peer.OpExchange, request)
}

// topologyTransport adapts the peer client to package topology.
type topologyTransport struct{ *instance }

// Call sends a message and waits for the answer.
func (c topologyTransport) Call(ctx context.Context, to ring.NodeID, body []byte) ([]byte, error) {
	return c.callPeer(ctx, to, peer.OpRing, body)
}
