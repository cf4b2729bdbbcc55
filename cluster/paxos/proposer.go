package paxos

import (
	"math"
	"slices"
)

// Proposer tries to get a value chosen in one instance. Call BeginRound to start a round, send
// Request to all voters until it changes, and pass each reply to HandleReply. If the round is
// Preempted by another proposer's higher ballot, call BeginRound again; that is safe at any time. A
// Proposer may be discarded at any time, but two Proposers must never share a ballot. It is not
// safe for concurrent use.
type Proposer struct {
	node         string // the proposer's id, part of its ballots
	voters       []string
	value        []byte  // the value to propose
	highestRound uint64  // of any ballot seen so far
	request      Request // of the current phase
	chosen       bool    // a majority has accepted request.Value

	// State of the current phase.
	granted     []bool // by voter
	grants      int    // number of true entries in granted
	preemptedBy Ballot // the highest ballot that an acceptor has promised instead

	// The highest accepted proposal that the promises of this round have reported.
	highestAccepted Ballot
	acceptedValue   []byte
}

// NewProposer returns a proposer that has not begun a round. voters are distinct and the same for
// every proposer of the instance; a majority of them chooses. The caller must not modify voters or
// value afterwards.
func NewProposer(node string, voters []string, value []byte) *Proposer {
	return &Proposer{node: node, voters: voters, value: value}
}

// BeginRound starts a round with a higher ballot than any seen so far. nonce must be a new random
// number for each call.
func (p *Proposer) BeginRound(nonce uint64) {
	if p.chosen {
		return
	}
	if p.highestRound < math.MaxUint64 { // otherwise the nonce alone makes the ballot unique
		p.highestRound++
	}
	p.highestAccepted = Ballot{}
	p.acceptedValue = nil
	p.startPhase(Request{Kind: Prepare, Ballot: Ballot{p.highestRound, p.node, nonce}})
}

func (p *Proposer) startPhase(r Request) {
	p.request = r
	p.granted = make([]bool, len(p.voters))
	p.grants = 0
	p.preemptedBy = Ballot{}
}

// Request returns the request to send to every voter now. It returns false before BeginRound and
// after a value has been chosen.
func (p *Proposer) Request() (Request, bool) { return p.request, p.request.Kind != 0 && !p.chosen }

// HandleReply processes a voter's reply. It ignores duplicates and replies to earlier requests.
func (p *Proposer) HandleReply(voter string, r Reply) {
	i := slices.Index(p.voters, voter)
	current := r.Kind == p.request.Kind && r.Ballot == p.request.Ballot
	if i < 0 || p.chosen || !current {
		return
	}
	if !r.Granted {
		p.highestRound = max(p.highestRound, r.Promised.Round)
		if r.Promised.Compare(p.preemptedBy) > 0 {
			p.preemptedBy = r.Promised
		}
		return
	}
	if p.granted[i] {
		return
	}

	p.granted[i] = true
	p.grants++
	if r.Kind == Prepare && r.Accepted.Compare(p.highestAccepted) > 0 {
		p.highestAccepted = r.Accepted
		p.acceptedValue = r.Value
	}
	if p.grants <= len(p.voters)/2 {
		return
	}

	// A majority has granted the request.
	switch {
	case r.Kind == Accept:
		p.chosen = true
	case p.highestAccepted.IsZero():
		// No value was or can be chosen with a lower ballot, so the proposer is free to use its own.
		p.startPhase(Request{Kind: Accept, Ballot: p.request.Ballot, Value: p.value})
	default:
		// This value may have been chosen, and no other can have been.
		p.startPhase(Request{Kind: Accept, Ballot: p.request.Ballot, Value: p.acceptedValue})
	}
}

// PreemptedBy returns the highest ballot that kept a voter from granting the current request, and
// false if there is none. The other voters may still form a majority.
func (p *Proposer) PreemptedBy() (Ballot, bool) { return p.preemptedBy, !p.preemptedBy.IsZero() }

// Chosen returns the chosen value, which may be another proposer's. It returns false if no value is
// known to be chosen.
func (p *Proposer) Chosen() ([]byte, bool) {
	if !p.chosen {
		return nil, false
	}
	return p.request.Value, true
}

// hasGranted reports whether the voter has granted the current request.
func (p *Proposer) hasGranted(voter string) bool {
	i := slices.Index(p.voters, voter)
	return i >= 0 && i < len(p.granted) && p.granted[i]
}
