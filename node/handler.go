package node

import (
	"context"
	"fmt"
	"time"

	"github.com/rondodb/rondo/httpapi/metrics"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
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
	if op != peer.OpControl { // which carries the comparison itself
		h.node.clock.Await(ctx)
	}
	appliesSettings := op == peer.OpCoordinate || op == peer.OpLock || op == peer.OpForwardedBatch
	if appliesSettings && !h.awaitFormed() {
		return nil, message.NewRefusal("this node is starting, and may not have the current bucket settings yet")
	}
	if appliesSettings && h.node.NeedsUpgrade() {
		return nil, errNeedsUpgrade
	}
	switch op {
	case peer.OpCoordinate, peer.OpLock, peer.OpFinishTxn:
		return h.node.coordinator.HandleForwardedWrite(ctx, from, layout, body)
	case peer.OpLease:
		return h.node.coordinator.Linearizable().HandleLeaseUpdate(ctx, from, layout, body)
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
	case peer.OpControl, peer.OpRepair:
		return h.node.rpc.Serve(ctx, from, layout, body)
	case peer.OpChanges:
		return h.node.changes.Handle(ctx, from, body)
	}
	return nil, fmt.Errorf("message type %d is unknown to this version", op)
}

// maxForwardHold is how long a forwarded write waits for a starting node, before another owner takes it.
const maxForwardHold = 100 * time.Millisecond

// awaitFormed waits briefly for instance.Formed.
func (h *peerHandler) awaitFormed() bool {
	select {
	case <-h.node.formed:
		return true // without the cost of a timer
	default:
	}
	select {
	case <-h.node.formed:
		return true
	case <-time.After(maxForwardHold):
		return false
	}
}

// fencingTransport keeps a fenced node from calling the survivors of the failover. They trust a peer to
// have authorized what it asks for, but a fenced node never learns that a user was removed.
type fencingTransport struct {
	next rpc.Transport
	node *instance
}

// Call implements rpc.Transport.
func (t fencingTransport) Call(ctx context.Context, to ring.NodeID, ringVersion uint64, op peer.Op, request []byte) ([]byte, error) {
	if rpc.IDOf(request) != rpc.SyncLayout && t.node.members.IsFencedFrom(to) {
		return nil, message.NewRefusal("a rebuild or a forced failover has excluded this node from that node's cluster")
	}
	return t.next.Call(ctx, to, ringVersion, op, request)
}

// watchPollMethod is the metric label of the long poll of watchers, which has no rpc.ID.
const watchPollMethod = "watch_poll"

// countingTransport sends the calls of package rpc and the long polls of watchers, and counts them by
// method. The coordinator counts its own calls.
type countingTransport struct {
	client  rpc.Transport
	metrics *metrics.Metrics
}

// Call implements rpc.Transport and watch.Peers.
func (t countingTransport) Call(ctx context.Context, to ring.NodeID, ringVersion uint64, op peer.Op, request []byte) ([]byte, error) {
	method := watchPollMethod
	if op != peer.OpChanges {
		method = rpc.IDOf(request).String()
	}
	t.metrics.RPCCall(method)
	return t.client.Call(ctx, to, ringVersion, op, request)
}
