package gossip

import (
	"encoding/json"
	"fmt"

	"github.com/rondodb/rondo/ring"
)

// formRequest is a request of the formation protocol, encoded as JSON.
type formRequest struct {
	Kind     string      `json:"kind"` // kindAccept or kindQuery
	Proposer ring.NodeID `json:"proposer"`
	Ballot   uint64      `json:"attempt"`
	Layout   []byte      `json:"layout,omitempty"` // only for kindAccept
}

// The kinds of formRequest.
const (
	kindAccept = "ask"   // from the proposer: accept this proposal
	kindQuery  = "query" // from another member: have you accepted it?
)

// formResponse is the response to a formRequest, encoded as JSON.
type formResponse struct {
	Reply  formReply `json:"reply"`
	Layout []byte    `json:"layout,omitempty"` // only for replyFormed
}

const (
	maxFormMessage       = 16 << 20 // bytes; enough for the largest layout in base64
	maxRejectedProposers = 10_000   // proposers with rejected ballots
)

// HandleFormation serves a request of the formation protocol from another node. By the time it returns,
// the acceptance or rejection is on disk.
func (m *Membership) HandleFormation(from ring.NodeID, payload []byte) ([]byte, error) {
	return m.layouts.serveFormation(from, payload)
}

func (lm *layoutManager) serveFormation(from ring.NodeID, payload []byte) ([]byte, error) {
	if len(payload) > maxFormMessage {
		return nil, fmt.Errorf("form: message of %d bytes", len(payload))
	}
	var request formRequest
	if err := json.Unmarshal(payload, &request); err != nil {
		return nil, fmt.Errorf("form: %w", err)
	}
	if !request.Proposer.Valid() || request.Ballot == 0 {
		return nil, fmt.Errorf("form: invalid proposer %q or ballot %d", request.Proposer, request.Ballot)
	}
	if err := lm.table.checkRunning(); err != nil {
		return nil, fmt.Errorf("form: %w", err)
	}

	lm.mu.Lock()
	defer lm.mu.Unlock()
	if l := lm.layout(); l != nil {
		return json.Marshal(formResponse{Reply: replyFormed, Layout: l.Encode()})
	}

	var state formState
	var reply formReply
	switch request.Kind {
	case kindAccept:
		p, err := lm.decodeProposal(from, &request)
		if err != nil {
			return nil, fmt.Errorf("form: %w", err)
		}
		state, reply = lm.form.state.handleAccept(p)
	case kindQuery:
		state, reply = lm.form.state.handleQuery(request.Proposer, request.Ballot)
	default:
		return nil, fmt.Errorf("form: kind %q is unknown to this version", request.Kind)
	}

	if len(state.Rejected) > maxRejectedProposers {
		return nil, fmt.Errorf("form: proposals of %d nodes have been rejected; cannot record another", maxRejectedProposers)
	}
	if err := lm.saveFormState(state); err != nil {
		return nil, err
	}
	return json.Marshal(formResponse{Reply: reply})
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
