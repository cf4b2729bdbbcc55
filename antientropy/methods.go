package antientropy

import (
	"context"
	"fmt"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// The calls of an exchange, in the order in which it uses them. Most are open to nodes outside the ring,
// because a removed node must be able to hand over its remaining data. The handlers restrict what it may do
// to each group; see peerAccess.
var (
	// rootsMethod compares the root hashes of groups.
	rootsMethod = rpc.RingMethod[rootsRequest, rootsResponse]{
		ID:              rpc.RepairRoots,
		Timeout:         messageTimeout,
		AllowNonMembers: true,
		NewResponse:     func(r *rootsRequest) rootsResponse { return newRootsResponse(len(r.groups)) },
	}

	// nodesMethod compares the child hashes of inner nodes.
	nodesMethod = rpc.RingMethod[nodesRequest, nodesResponse]{
		ID:              rpc.RepairNodes,
		Timeout:         messageTimeout,
		AllowNonMembers: true,
		NewResponse:     func(r *nodesRequest) nodesResponse { return newNodesResponse(r.nodes) },
	}

	// listsMethod compares the digests in leaves, and returns the objects that the initiator lacks.
	listsMethod = rpc.RingMethod[listsRequest, listsResponse]{
		ID:              rpc.RepairLists,
		Timeout:         messageTimeout,
		AllowNonMembers: true,
		NewResponse:     func(r *listsRequest) listsResponse { return listsResponse{requested: r.items} },
	}

	// pushMethod stores objects that the responder lacks, and removes garbage collected ones.
	pushMethod = rpc.RingMethod[pushRequest, pushResponse]{
		ID:              rpc.RepairPush,
		Timeout:         messageTimeout,
		AllowNonMembers: true,
		NewResponse:     newPushResponse,
	}

	// timestampsMethod returns garbage collection timestamps to a recovering initiator.
	timestampsMethod = rpc.RingMethod[timestampsRequest, timestampsResponse]{
		ID:          rpc.RepairTimestamps,
		Timeout:     messageTimeout,
		NewResponse: func(r *timestampsRequest) timestampsResponse { return newTimestampsResponse(len(r.groups)) },
	}

	// offerMethod replaces pushMethod for a removed node: it stores the objects that are safe to merge.
	offerMethod = rpc.RingMethod[offerRequest, offerResponse]{
		ID:              rpc.RepairOffer,
		Timeout:         message.Timeout,
		AllowNonMembers: true,
		NewResponse:     func(r *offerRequest) offerResponse { return make(offerResponse, len(r.objects)) },
	}
)

// registerHandlers serves the exchanges that other nodes initiate. The responder keeps no state between
// requests.
func (r *Repairer) registerHandlers(mux *rpc.Mux) {
	layout := r.config.Membership.Layout
	rootsMethod.Handle(mux, layout, withSlot(r.handlerSlots, r.handleRoots))
	nodesMethod.Handle(mux, layout, withSlot(r.handlerSlots, r.handleNodes))
	listsMethod.Handle(mux, layout, withSlot(r.handlerSlots, r.handleLists))
	pushMethod.Handle(mux, layout, withSlot(r.handlerSlots, r.handlePush))
	timestampsMethod.Handle(mux, layout, withSlot(r.handlerSlots, r.handleTimestamps))
	offerMethod.Handle(mux, layout, withSlot(r.handlerSlots, r.handleOffer))
}

// withSlot makes a handler hold a slot of a semaphore while it runs.
func withSlot[Request, Response any](slots chan struct{}, handler rpc.RingHandler[Request, Response]) rpc.RingHandler[Request, Response] {
	return func(ctx context.Context, from ring.NodeID, layout *ring.Layout, request Request) (Response, error) {
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			var none Response
			return none, fmt.Errorf("too many concurrent requests: %w", ctx.Err())
		}
		defer func() { <-slots }()
		return handler(ctx, from, layout, request)
	}
}
