package gossip

import (
	"maps"
	"slices"

	"github.com/rondodb/rondo/ring"
)

// This file holds the rules by which a cluster gets its first ring, and shows why it gets only one.
// It does no I/O.
//
// The terms are those of Paxos (see package cluster/paxos), but Paxos itself does not apply: before the
// first ring there is no agreed set of voters of which to take a majority. So there is no prepare
// phase, and a proposal needs the acceptance of all its members. Like two-phase commit, the protocol
// can block.
//
// A founder, the proposer, makes a proposal, which consists of its own id, a ballot (a number that
// it has never used before), the set S of members, and the layout. It accepts the proposal itself,
// then asks every other member of S to accept it. A node holds at most one accepted proposal at a
// time. If it cannot accept a proposal, it rejects it permanently. Acceptances and rejections are
// written to disk before any other node learns of them. A proposal is chosen once every member of S
// has accepted it. Any node that learns this adopts the layout. The proposer learns it from the
// replies. If the proposer stops responding, any member that has accepted queries all others, and a
// member that has not accepted then rejects. The proposer itself need not respond, because it
// accepted before it asked anyone.
//
// Claim: no two proposals whose sets share a node are both chosen.
//
//  1. A member that rejected a proposal does not accept it later, because rejections are final.
//  2. An accepted proposal is released only if some member of S has rejected it, has formed another
//     ring, or has lost its disk and with it its acceptance. In the last case its successor is not in
//     S, which counts as a rejection.
//  3. If any member of S has rejected a proposal, it is never chosen. Consider the first member that
//     rejected it. It did not hold the proposal at that time. If it had accepted it earlier, it had
//     released it, so by 2 another member had rejected it before (or formed another ring, see 5). That
//     contradicts "first". So it never accepted the proposal, and by 1 it never will.
//  4. So if a proposal is chosen, its members never release it, except by adopting its layout. A node
//     in two sets would have to hold two proposals at once, or accept one after it formed a ring. It
//     does neither.
//  5. A node that holds a proposal adopts only that proposal's layout. So a node that formed another
//     ring did not hold this proposal, and never will. That is equivalent to a rejection.
//
// S is always the set of all named founders. Therefore there is only one ring, as long as one founder
// keeps its data directory. If all of them lose it and reach no other member, they cannot tell that
// from a first start, and form a second ring: see ring_conflict.go.
//
// The price is that a proposal cannot be aborted while one of its members is unreachable and has not
// rejected it, because that member may know that it was chosen. Ready reports which members are
// missing.

// proposal is a proposed first ring. Its JSON form is stored on disk.
type proposal struct {
	Proposer ring.NodeID   `json:"proposer"`
	Ballot   uint64        `json:"attempt"` // counts the proposer's proposals, from 1
	Ring     string        `json:"ring"`    // the ClusterID of the proposed ring
	Members  []ring.NodeID `json:"members"` // the acceptors: S above
	Layout   []byte        `json:"layout"`  // encoded
}

// matches reports whether p, which may be nil, is the proposal with this proposer and ballot.
func (p *proposal) matches(proposer ring.NodeID, ballot uint64) bool {
	return p != nil && p.Proposer == proposer && p.Ballot == ballot
}

// membersYetToAccept lists the members that are not yet known to have accepted. self and the
// proposer have.
func (p *proposal) membersYetToAccept(self ring.NodeID, acceptedBy map[ring.NodeID]bool) []ring.NodeID {
	var out []ring.NodeID
	for _, id := range p.Members {
		if id != self && id != p.Proposer && !acceptedBy[id] {
			out = append(out, id)
		}
	}
	return out
}

// formState is the durable proposer and acceptor state of a node without a ring. It is immutable:
// each step returns the next state.
type formState struct {
	LastBallot uint64                 `json:"attempt"`           // of this node's last own proposal
	Accepted   *proposal              `json:"lock,omitempty"`    // the proposal that this node holds, if any
	Rejected   map[ring.NodeID]uint64 `json:"refused,omitempty"` // by proposer: all ballots up to this one are rejected
}

// formReply is an acceptor's reply about a proposal. The values are part of the peer protocol.
type formReply uint8

const (
	replyAccepted formReply = iota + 1 // the node holds the proposal
	replyRejected                      // the node will never accept the proposal
	replyFormed                        // the node has a layout, which is part of the response
)

// propose makes and accepts this node's next proposal. The node must not hold another one.
func (s formState) propose(self ring.NodeID, clusterID string, members []ring.NodeID, layout []byte) formState {
	s.LastBallot++
	s.Accepted = &proposal{Proposer: self, Ballot: s.LastBallot, Ring: clusterID, Members: members, Layout: layout}
	return s
}

// handleAccept handles a proposer's accept request.
func (s formState) handleAccept(p *proposal) (formState, formReply) {
	switch {
	case s.Accepted.matches(p.Proposer, p.Ballot):
		return s, replyAccepted
	case s.Accepted == nil && s.Rejected[p.Proposer] < p.Ballot:
		s.Accepted = p
		return s, replyAccepted
	}
	return s.rejectBallotsUpTo(p.Proposer, p.Ballot), replyRejected
}

// handleQuery handles another member's query about a proposal. If this node has not accepted the
// proposal, it rejects it, so that the reply is final.
func (s formState) handleQuery(proposer ring.NodeID, ballot uint64) (formState, formReply) {
	if s.Accepted.matches(proposer, ballot) {
		return s, replyAccepted
	}
	return s.rejectBallotsUpTo(proposer, ballot), replyRejected
}

// abandonProposal drops and rejects the accepted proposal, because it can no longer be chosen.
func (s formState) abandonProposal() formState {
	proposer := s.Accepted.Proposer
	ballot := s.Accepted.Ballot
	s.Accepted = nil
	return s.rejectBallotsUpTo(proposer, ballot)
}

// rejectBallotsUpTo permanently rejects a proposer's ballots up to the given one.
func (s formState) rejectBallotsUpTo(proposer ring.NodeID, ballot uint64) formState {
	if s.Rejected[proposer] >= ballot {
		return s
	}
	rejected := maps.Clone(s.Rejected)
	if rejected == nil {
		rejected = map[ring.NodeID]uint64{}
	}
	rejected[proposer] = ballot
	s.Rejected = rejected
	return s
}

// equal reports whether both states are the same on disk.
func (s formState) equal(other formState) bool {
	return s.LastBallot == other.LastBallot && s.Accepted == other.Accepted && maps.Equal(s.Rejected, other.Rejected)
}

// proposalOutcome is what a node knows about the fate of the proposal that it holds.
type proposalOutcome uint8

const (
	outcomeUnknown proposalOutcome = iota // more replies are needed
	outcomeChosen                         // the proposal's layout is the cluster's first ring
	outcomeAborted                        // the proposal can never be chosen, and must be released
)

// evaluateReply returns what self, which holds p, concludes from a member's reply. formedRing is
// the ClusterID of the layout in a replyFormed. If the member has accepted too, it is added to
// acceptedBy.
func (p *proposal) evaluateReply(self, member ring.NodeID, reply formReply, formedRing string, acceptedBy map[ring.NodeID]bool) proposalOutcome {
	if !slices.Contains(p.Members, member) {
		return outcomeUnknown
	}
	switch reply {
	case replyFormed:
		if formedRing == p.Ring {
			return outcomeChosen
		}
		return outcomeAborted
	case replyRejected:
		return outcomeAborted
	case replyAccepted:
		acceptedBy[member] = true
	}
	if len(p.membersYetToAccept(self, acceptedBy)) == 0 {
		return outcomeChosen
	}
	return outcomeUnknown
}
