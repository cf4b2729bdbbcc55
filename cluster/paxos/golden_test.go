package paxos

import (
	"testing"

	"github.com/rondodb/rondo/internal/test/golden"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	low := Ballot{Round: 1, Nonce: 2, Node: "a"}
	high := Ballot{Round: 3, Nonce: 4, Node: "b"}
	value := []byte("value")
	requestSample := func(name string, m message) golden.Sample { return golden.Exact(name, m, m.encode(), decodeMessage) }
	responseSample := func(name string, r response) golden.Sample { return golden.Exact(name, r, r.encode(), decodeResponse) }
	stored := record{abstainThrough: 1, instance: 2, Acceptor: Acceptor{Promised: high, Accepted: low, Value: value}}

	golden.Check(t,
		requestSample("prepare", message{register: "r", instance: 1, basis: []byte("basis"), Request: Request{Kind: Prepare, Ballot: low}}),
		requestSample("accept", message{register: "r", instance: 1, basis: []byte("basis"), Request: Request{Kind: Accept, Ballot: low, Value: value}}),
		responseSample("promised", response{reply: Reply{Kind: Prepare, Ballot: high, Granted: true, Promised: high, Accepted: low, Value: value}}),
		responseSample("accepted", response{reply: Reply{Kind: Accept, Ballot: low, Granted: true, Promised: low}}),
		responseSample("rejected", response{reply: Reply{Kind: Accept, Ballot: low, Promised: high}}),
		responseSample("chosen", response{chosen: value}),
		responseSample("refused", response{refused: "why"}),
		golden.Exact("stored acceptor", stored, stored.encode(), decodeRecord),
		golden.Constant("name of the record", (&register{name: "r"}).storeKey()),
	)
}
