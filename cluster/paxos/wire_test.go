package paxos

import (
	"bytes"
	"errors"
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	lowBallot  = Ballot{Round: 1, Node: "a", Nonce: math.MaxUint64}
	highBallot = Ballot{Round: math.MaxUint64, Node: strings.Repeat("n", MaxName), Nonce: 1}

	messages = []message{
		{register: "r", instance: 1, basis: []byte{}, Request: Request{Kind: Prepare, Ballot: lowBallot}},
		{register: strings.Repeat("r", MaxName), instance: math.MaxUint64, basis: []byte("about"), Request: Request{Kind: Accept, Ballot: highBallot, Value: []byte("value")}},
		{register: "r", instance: 2, basis: []byte{}, Request: Request{Kind: Accept, Ballot: lowBallot, Value: []byte{}}},
	}
	answers = []response{
		{chosen: []byte{}},
		{chosen: []byte("layout")},
		{refused: "why"},
		{reply: Reply{Kind: Prepare, Ballot: lowBallot, Granted: true, Promised: lowBallot}},
		{reply: Reply{Kind: Prepare, Ballot: highBallot, Granted: true, Promised: highBallot, Accepted: lowBallot, Value: []byte("value")}},
		{reply: Reply{Kind: Accept, Ballot: lowBallot, Promised: highBallot}},
		{reply: Reply{Kind: Accept, Ballot: lowBallot, Granted: true, Promised: lowBallot}},
	}
	records = []record{
		{},
		{abstainThrough: 7},
		{abstainThrough: 1, instance: 2, Acceptor: Acceptor{Promised: lowBallot}},
		{instance: 2, Acceptor: Acceptor{Promised: highBallot, Accepted: lowBallot, Value: []byte("value")}},
	}
)

func TestEncodings(t *testing.T) {
	for _, want := range messages {
		got, err := decodeMessage(want.encode())
		wantSame(t, got, want, err)
	}
	for _, want := range answers {
		got, err := decodeResponse(want.encode())
		wantSame(t, got, want, err)
	}
	for _, want := range records {
		got, err := decodeRecord(want.encode())
		wantSame(t, got, want, err)
	}
	long := response{refused: strings.Repeat("x", 2*maxReason)}
	got, err := decodeResponse(long.encode())
	require.NoError(t, err, "a long reason")
	assert.Len(t, got.refused, maxReason, "a long reason")
	largest := response{
		reply: Reply{
			Kind: Prepare, Ballot: highBallot, Granted: true, Promised: highBallot,
			Accepted: lowBallot,
			Value:    make([]byte, MaxValue),
		},
	}
	got, err = decodeResponse(largest.encode())
	wantSame(t, got, largest, err)
}

func wantSame(t *testing.T, got, want any, err error) {
	t.Helper()
	assert.NoError(t, err)
	assert.Equal(t, want, got)
}

// What is cut short, too long, of another format or contradicts itself is refused.
func TestBadEncodings(t *testing.T) {
	decoders := map[string]func([]byte) error{
		"message": func(b []byte) error { _, err := decodeMessage(b); return err },
		"answer":  func(b []byte) error { _, err := decodeResponse(b); return err },
		"record":  func(b []byte) error { _, err := decodeRecord(b); return err },
	}
	good := map[string][]byte{
		"message": messages[1].encode(), "answer": answers[4].encode(),
		"record": records[3].encode(),
	}
	for name, decode := range decoders {
		for n := range good[name] {
			if err := decode(good[name][:n]); !errors.Is(err, ErrEncoding) {
				t.Errorf("%s cut to %d bytes: got %v, want ErrEncoding", name, n, err)
			}
		}
		if err := decode(append(bytes.Clone(good[name]), 0)); !errors.Is(err, ErrEncoding) {
			t.Errorf("%s with a byte too many: got %v, want ErrEncoding", name, err)
		}
		other := bytes.Clone(good[name])
		other[0] = 2
		err := decode(other)
		assert.ErrorIs(t, err, ErrEncoding, "%s of another format", name)
		assert.ErrorContains(t, err, "version 2, this build reads 1", "%s of another format", name)
	}
	for n := range good["record"] {
		damaged := bytes.Clone(good["record"])
		damaged[n] ^= 0x10
		err := decoders["record"](damaged)
		assert.ErrorIs(t, err, ErrEncoding, "record damaged at byte %d", n)
	}
	ballot := func(b Ballot) Request { return Request{Kind: Prepare, Ballot: b} }
	for name, b := range map[string][]byte{
		"no register": message{instance: 1, Request: ballot(lowBallot)}.encode(),
		"no instance": message{register: "r", Request: ballot(lowBallot)}.encode(),
		"no ballot":   message{register: "r", instance: 1, Request: ballot(Ballot{})}.encode(),
		"no round": message{
			register: "r", instance: 1,
			Request: ballot(Ballot{Node: "a"}),
		}.encode(),
		"no node": message{
			register: "r", instance: 1,
			Request: ballot(Ballot{Round: 1}),
		}.encode(),
		"another kind": message{
			register: "r", instance: 1, Request: Request{Kind: 3, Ballot: lowBallot},
		}.encode(),
		"a value too large": message{
			register: "r", instance: 1, Request: Request{
				Kind: Accept, Ballot: lowBallot, Value: make([]byte, MaxValue+1),
			},
		}.encode(),
		"too much goes along": message{
			register: "r", instance: 1, basis: make([]byte, MaxValue+1), Request: ballot(lowBallot),
		}.encode(),
	} {
		err := decoders["message"](b)
		assert.ErrorIs(t, err, ErrEncoding, "message with %s", name)
	}
	for name, b := range map[string][]byte{
		"a reason that is empty": {format, tagRefused, 0, 0, 0, 0},
		"a tag that is none":     {format, 9},
		"no ballot":              response{reply: Reply{Kind: Prepare, Granted: true}}.encode(),
		"another promise": response{
			reply: Reply{Kind: Prepare, Ballot: lowBallot, Granted: true, Promised: highBallot},
		}.encode(),
		"a refusal for a lower one": response{
			reply: Reply{Kind: Prepare, Ballot: highBallot, Promised: lowBallot},
		}.encode(),
		"a value where there is none": response{
			reply: Reply{
				Kind: Accept, Ballot: lowBallot, Granted: true, Promised: lowBallot,
				Accepted: lowBallot,
			},
		}.encode(),
		"accepted against the promise": response{
			reply: Reply{
				Kind: Prepare, Ballot: lowBallot, Granted: true, Promised: lowBallot,
				Accepted: highBallot,
			},
		}.encode(),
	} {
		err := decoders["answer"](b)
		assert.ErrorIs(t, err, ErrEncoding, "answer with %s", name)
	}
	for name, c := range map[string]record{
		"a promise in no instance": {Acceptor: Acceptor{Promised: lowBallot}},
		"an instance, no promise":  {instance: 1},
		"a value against it":       {instance: 1, Acceptor: Acceptor{Promised: lowBallot, Accepted: highBallot}},
	} {
		err := decoders["record"](c.encode())
		assert.ErrorIs(t, err, ErrEncoding, "record with %s", name)
	}
}

// FuzzDecode: whatever is read has one encoding.
func FuzzDecode(f *testing.F) {
	for _, m := range messages {
		f.Add(m.encode())
	}
	for _, a := range answers {
		f.Add(a.encode())
	}
	for _, c := range records {
		f.Add(c.encode())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, err := decodeMessage(b); err == nil && !bytes.Equal(m.encode(), b) {
			t.Errorf("message %+v is %x, and was read from %x", m, m.encode(), b)
		} else if err != nil && !errors.Is(err, ErrEncoding) {
			t.Errorf("decodeMessage: got %v, want nil or ErrEncoding", err)
		}
		if a, err := decodeResponse(b); err == nil && !bytes.Equal(a.encode(), b) {
			t.Errorf("answer %+v is %x, and was read from %x", a, a.encode(), b)
		} else if err != nil && !errors.Is(err, ErrEncoding) {
			t.Errorf("decodeResponse: got %v, want nil or ErrEncoding", err)
		}
		if c, err := decodeRecord(b); err == nil && !bytes.Equal(c.encode(), b) {
			t.Errorf("record %+v is %x, and was read from %x", c, c.encode(), b)
		} else if err != nil && !errors.Is(err, ErrEncoding) {
			t.Errorf("decodeRecord: got %v, want nil or ErrEncoding", err)
		}
	})
}
