package paxos

import (
	"cmp"
	"fmt"
)

// Kind is the phase that a request belongs to.
type Kind byte

// The two phases of a round.
const (
	// Prepare is phase 1. It asks the acceptor to promise to accept no lower ballot, and to report
	// the value that it has accepted.
	Prepare Kind = 1 + iota

	// Accept is phase 2. It asks the acceptor to accept a value.
	Accept
)

// Request is sent by a proposer to every acceptor.
type Request struct {
	Kind   Kind
	Ballot Ballot
	Value  []byte // only for Accept
}

// Reply is an acceptor's response to a Request. It repeats the request's kind and ballot, so replies
// may arrive late, twice or out of order.
type Reply struct {
	Kind    Kind   // of the request
	Ballot  Ballot // of the request
	Granted bool   // the acceptor has promised (Prepare) or accepted (Accept)

	// Promised is the highest ballot that the acceptor has promised. It is higher than Ballot if the
	// request was rejected.
	Promised Ballot

	// Accepted and Value are the acceptor's last accepted proposal. They are set only for a granted
	// Prepare, and are zero if it has accepted nothing.
	Accepted Ballot
	Value    []byte
}

// Acceptor is the state of one acceptor in one instance. The zero value has received nothing.
// Acceptor is immutable: Receive returns the next state.
type Acceptor struct {
	Promised Ballot // requests with a lower ballot are rejected
	Accepted Ballot // ballot of the last accepted proposal, at most Promised; zero if there is none
	Value    []byte // value of the last accepted proposal
}

// Receive returns the state after the request, and the reply. The caller must write the state to
// disk before it sends the reply. Requests may arrive in any order and any number of times. Answer
// does not copy the value.
func (a Acceptor) Receive(r Request) (Acceptor, Reply) {
	if r.Ballot.Compare(a.Promised) < 0 {
		return a, Reply{Kind: r.Kind, Ballot: r.Ballot, Promised: a.Promised}
	}
	a.Promised = r.Ballot
	reply := Reply{Kind: r.Kind, Ballot: r.Ballot, Granted: true, Promised: r.Ballot}
	if r.Kind == Accept {
		a.Accepted = r.Ballot
		a.Value = r.Value
	} else {
		reply.Accepted = a.Accepted
		reply.Value = a.Value
	}
	return a, reply
}

// equal reports whether two states of one acceptor and instance are equal. Comparing the ballots is
// enough, since a ballot has only one value.
func (a Acceptor) equal(other Acceptor) bool {
	return a.Promised == other.Promised && a.Accepted == other.Accepted
}

// Ballot identifies one attempt of a proposer to get a value accepted. Ballots are totally ordered,
// by round first. The random nonce makes each ballot unique even if a proposer restarts and forgets
// which rounds it has used: if two attempts shared a ballot, two majorities could accept different
// values. The zero value is not a ballot, and sorts below every ballot.
type Ballot struct {
	Round uint64 // from 1
	Node  string // the proposer's id, 1 to MaxName bytes
	Nonce uint64 // random, new for each attempt
}

// Compare returns a negative number if b is lower than o, 0 if they are equal, and a positive
// number if b is higher.
func (b Ballot) Compare(o Ballot) int {
	return cmp.Or(cmp.Compare(b.Round, o.Round), cmp.Compare(b.Node, o.Node), cmp.Compare(b.Nonce, o.Nonce))
}

// IsZero reports whether b is the zero value.
func (b Ballot) IsZero() bool { return b == Ballot{} }

// String formats the ballot for logs and errors.
func (b Ballot) String() string { return fmt.Sprintf("%d of %s", b.Round, b.Node) }
