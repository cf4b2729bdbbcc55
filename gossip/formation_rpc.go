package gossip

import (
	"context"
	"fmt"

	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// formMethod is a call of the formation protocol.
type formMethod = rpc.Method[formRequest, formResponse]

var (
	// acceptMethod is the proposer's request to accept its proposal.
	acceptMethod = formMethod{ID: rpc.FormationAccept, Timeout: callTimeout, MaxRequestBytes: maxFormMessage}

	// queryMethod is another member's question whether a node has accepted the proposal.
	queryMethod = formMethod{ID: rpc.FormationQuery, Timeout: callTimeout, MaxRequestBytes: maxFormMessage}
)

// formRequest is a request of the formation protocol, encoded as JSON.
type formRequest struct {
	Proposer ring.NodeID `json:"proposer"`
	Ballot   uint64      `json:"attempt"`
	Layout   []byte      `json:"layout,omitempty"` // only for acceptMethod
}

// formResponse is the response to a formRequest, encoded as JSON.
type formResponse struct {
	Reply  formReply `json:"reply"`
	Layout []byte    `json:"layout,omitempty"` // only for replyFormed
}

const (
	maxFormMessage       = 16 << 20 // bytes; enough for the largest layout in base64
	maxRejectedProposers = 10_000   // proposers with rejected ballots
)

func (lm *layoutManager) registerHandlers(mux *rpc.Mux) {
	for _, method := range []formMethod{acceptMethod, queryMethod} {
		method.Handle(mux, func(_ context.Context, from ring.NodeID, request formRequest) (formResponse, error) {
			return lm.serveFormation(method, from, request)
		})
	}
	syncLayoutMethod.Handle(mux, func(_ context.Context, _ ring.NodeID, payload []byte) ([]byte, error) {
		return lm.serveLayout(payload)
	})
}

// serveFormation serves a request of the formation protocol from another node. By the time it returns,
// the acceptance or rejection is on disk.
func (lm *layoutManager) serveFormation(method formMethod, from ring.NodeID, request formRequest) (formResponse, error) {
	if !request.Proposer.Valid() || request.Ballot == 0 {
		return formResponse{}, fmt.Errorf("form: invalid proposer %q or ballot %d", request.Proposer, request.Ballot)
	}
	if err := lm.table.checkRunning(); err != nil {
		return formResponse{}, fmt.Errorf("form: %w", err)
	}

	lm.mu.Lock()
	defer lm.mu.Unlock()
	if l := lm.layout(); l != nil {
		return formResponse{Reply: replyFormed, Layout: l.Encode()}, nil
	}

	var state formState
	var reply formReply
	if method == acceptMethod {
		p, err := lm.decodeProposal(from, &request)
		if err != nil {
			return formResponse{}, fmt.Errorf("form: %w", err)
		}
		state, reply = lm.form.state.handleAccept(p)
	} else {
		state, reply = lm.form.state.handleQuery(request.Proposer, request.Ballot)
	}

	if len(state.Rejected) > maxRejectedProposers {
		return formResponse{}, fmt.Errorf("form: proposals of %d nodes have been rejected; cannot record another", maxRejectedProposers)
	}
	if err := lm.saveFormState(state); err != nil {
		return formResponse{}, err
	}
	return formResponse{Reply: reply}, nil
}

// decodeProposal validates an accept request, and returns its proposal.
func (lm *layoutManager) decodeProposal(from ring.NodeID, request *formRequest) (*proposal, error) {
	l, err := ring.Decode(request.Layout)
	if err != nil {
		return nil, err
	}
	switch {
	case from != request.Proposer:
		return nil, fmt.Errorf("%s sent a proposal of %s", from, request.Proposer)
	case l.Version() != 1 || !isMemberOrJoining(l, lm.config.Self) || !isMemberOrJoining(l, from):
		return nil, fmt.Errorf("layout %d, proposed by %s to this node, is not a first one with both as members", l.Version(), from)
	case l.Partitions() != lm.config.Partitions:
		return nil, fmt.Errorf("%d partitions were proposed, and this node was started with %d", l.Partitions(), lm.config.Partitions)
	}

	p := &proposal{Proposer: request.Proposer, Ballot: request.Ballot, Ring: l.ClusterID(), Layout: request.Layout}
	for _, member := range l.Members() {
		p.Members = append(p.Members, member.ID)
	}
	return p, nil
}
