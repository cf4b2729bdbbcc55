package topology

import (
	"context"
	"errors"
	"fmt"

	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// The calls between managers.
var (
	progressMethod      = rpc.Method[progressRequest, progressReport]{ID: rpc.RingProgress, Timeout: progressTimeout}
	revisionsMethod     = rpc.Method[struct{}, knownRevisions]{ID: rpc.RingRevisions, Timeout: revisionsTimeout}
	chosenHashMethod    = rpc.Method[revisionID, chosenHash]{ID: rpc.RingChosenHash, Timeout: progressTimeout}
	stopRisksMethod     = rpc.Method[stopRisksRequest, stopRisksResponse]{ID: rpc.StopRisks, Timeout: progressTimeout + impairmentsTimeout}
	removalNoticeMethod = rpc.Method[removalNotice, struct{}]{ID: rpc.RemovalNotice, Timeout: progressTimeout}
	everStoredMethod    = rpc.Method[bucketKeysRequest, bool]{ID: rpc.BucketEverStored, Timeout: progressTimeout}
	bucketSizesMethod   = rpc.Method[struct{}, map[string]LocalBucketSize]{ID: rpc.BucketSizes, Timeout: progressTimeout}

	// Package paxos encodes its own messages, and sets their deadline.
	paxosMethod = rpc.Method[[]byte, []byte]{ID: rpc.RingPaxos}

	// These responses are large lists that can only be decoded with the caller's layout: see readSizes and
	// readRecovering. The callers set the deadline.
	groupSizesMethod = rpc.Method[struct{}, []byte]{ID: rpc.GroupSizes}
	recoveringMethod = rpc.Method[struct{}, []byte]{ID: rpc.RecoveringGroups}
)

func (m *Manager) registerHandlers(mux *rpc.Mux) {
	progressMethod.Handle(mux, m.handleProgress)
	everStoredMethod.Handle(mux, m.handleEverStored)
	groupSizesMethod.Handle(mux, m.handleGroupSizes)
	recoveringMethod.Handle(mux, m.handleRecovering)
	paxosMethod.Handle(mux, func(ctx context.Context, from ring.NodeID, request []byte) ([]byte, error) {
		return m.paxosAgent.Handle(ctx, string(from), request)
	})
	revisionsMethod.Handle(mux, func(context.Context, ring.NodeID, struct{}) (knownRevisions, error) {
		return m.votes.knownRevisions(), nil
	})
	chosenHashMethod.Handle(mux, func(_ context.Context, _ ring.NodeID, id revisionID) (chosenHash, error) {
		return m.history.lookUp(id), nil
	})
	stopRisksMethod.Handle(mux, func(ctx context.Context, _ ring.NodeID, request stopRisksRequest) (stopRisksResponse, error) {
		impairments := m.config.Impairments(ctx)
		return stopRisksResponse{Risks: m.config.Data.StopRisks(request.Node), Impairments: impairments}, nil
	})
	removalNoticeMethod.Handle(mux, func(_ context.Context, _ ring.NodeID, notice removalNotice) (struct{}, error) {
		m.remover.recordRemovalNotice(notice)
		return struct{}{}, nil
	})
	bucketSizesMethod.Handle(mux, func(context.Context, ring.NodeID, struct{}) (map[string]LocalBucketSize, error) {
		return m.config.Data.BucketSizes()
	})
}

func (m *Manager) handleProgress(_ context.Context, _ ring.NodeID, request progressRequest) (progressReport, error) {
	if request.Epoch == m.epoch() {
		m.allAcked.Store(max(m.allAcked.Load(), request.AllAcked))
	}
	return m.ownReport(), nil
}

func (m *Manager) handleGroupSizes(ctx context.Context, _ ring.NodeID, _ struct{}) ([]byte, error) {
	sizes, err := m.config.Data.EstimateGroupSizes(ctx)
	if err != nil {
		return nil, fmt.Errorf("estimate the sizes of replica groups: %w", err)
	}
	return appendSizes(nil, sizes), nil
}

func (m *Manager) handleRecovering(context.Context, ring.NodeID, struct{}) ([]byte, error) {
	l := m.config.Membership.Layout()
	if l == nil { // then this node does not know what it should hold
		return nil, errors.New("this node has no ring yet")
	}
	groups := newRecoveringGroups(m.config.Data.RecoveringGroups(), l.Partitions())
	return appendRecovering(nil, l.Version(), groups), nil
}

// paxosPeers sends the messages of the Paxos agent.
type paxosPeers struct{ mux *rpc.Mux }

func (p paxosPeers) Call(ctx context.Context, to string, payload []byte) ([]byte, error) {
	return paxosMethod.Call(ctx, p.mux, ring.NodeID(to), payload)
}
