package paxos

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// mess is a group of acceptors and proposers whose messages arrive in any order, more than once, or
// never. All that goes between them, and what the acceptors have on disk, is encoded.
type mess struct {
	voters        []string
	disks         [][]byte // what each acceptor starts with after a crash
	acceptors     []record
	proposers     []*Proposer
	lives         []uint64 // how often each proposer has begun
	wanted        map[string]bool
	requests      []addressed
	replies       []addressed
	votes         map[Ballot]map[string]bool // the acceptors that have accepted it
	values        map[Ballot]string
	acceptedValue *string
}

// addressed is a message, from or to a proposer.
type addressed struct {
	voter    string
	proposer int
	payload  []byte
}

func newMess(acceptors, proposers int) *mess {
	m := &mess{
		wanted: map[string]bool{}, votes: map[Ballot]map[string]bool{}, values: map[Ballot]string{},
		lives: make([]uint64, proposers),
	}
	for a := range acceptors {
		m.voters = append(m.voters, fmt.Sprintf("n%d", a))
	}
	m.disks, m.acceptors = make([][]byte, acceptors), make([]record, acceptors)
	m.proposers = make([]*Proposer, proposers)
	for p := range proposers {
		m.restart(p)
	}
	return m
}

// restart replaces a proposer with one that has no state.
func (m *mess) restart(p int) {
	value := fmt.Sprintf("%d.%d", p, m.lives[p])
	m.wanted[value] = true
	m.proposers[p] = NewProposer(fmt.Sprintf("n%d", p), m.voters, []byte(value))
}

func (m *mess) begin(p int) {
	m.lives[p]++
	m.proposers[p].BeginRound(m.lives[p] * 0x9e3779b97f4a7c15) // distinct, and in no order
	m.send(p)
}

// send sends what the proposer asks now to all voters.
func (m *mess) send(p int) {
	if r, ok := m.proposers[p].Request(); ok {
		payload := message{register: "r", instance: 1, basis: []byte("it"), Request: r}.encode()
		for _, v := range m.voters {
			m.requests = append(m.requests, addressed{v, p, payload})
		}
	}
}

// request has a message arrive. Lost: the acceptor crashes when its state is on disk, before it
// answers.
func (m *mess) request(t *rapid.T, at addressed, lost bool) {
	msg, err := decodeMessage(at.payload)
	require.NoError(t, err)
	var a int
	fmt.Sscanf(at.voter, "n%d", &a)
	rec := m.acceptors[a]
	rec.instance = msg.instance
	var reply Reply
	rec.Acceptor, reply = rec.Acceptor.Receive(msg.Request)
	m.acceptors[a], m.disks[a] = rec, rec.encode()
	if reply.Granted && reply.Kind == Accept {
		m.vote(t, at.voter, msg.Request)
	}
	if lost {
		m.crash(t, a)
		return
	}
	m.replies = append(m.replies, addressed{at.voter, at.proposer, response{reply: reply}.encode()})
}

func (m *mess) vote(t *rapid.T, voter string, r Request) {
	if m.votes[r.Ballot] == nil {
		m.votes[r.Ballot] = map[string]bool{}
		m.values[r.Ballot] = string(r.Value)
	}
	m.votes[r.Ballot][voter] = true
	switch value := string(r.Value); {
	case value != m.values[r.Ballot]:
		t.Fatalf("ballot %v has two values: %q and %q", r.Ballot, m.values[r.Ballot], value)
	case !m.wanted[value]:
		t.Fatalf("nobody wants %q", value)
	case 2*len(m.votes[r.Ballot]) <= len(m.voters):
	case m.acceptedValue == nil:
		m.acceptedValue = &value
	case *m.acceptedValue != value:
		t.Fatalf("two values are chosen: %q and %q", *m.acceptedValue, value)
	}
}

// crash has the acceptor come back with what it has on disk.
func (m *mess) crash(t *rapid.T, a int) {
	m.acceptors[a] = record{}
	if m.disks[a] == nil {
		return
	}
	rec, err := decodeRecord(bytes.Clone(m.disks[a]))
	require.NoError(t, err)
	m.acceptors[a] = rec
}

// reply has an answer arrive.
func (m *mess) reply(t *rapid.T, at addressed) {
	ans, err := decodeResponse(at.payload)
	require.NoError(t, err)
	p := m.proposers[at.proposer]
	before, _ := p.Request()
	p.HandleReply(at.voter, ans.reply)
	m.look(t, at.proposer)
	if now, ok := p.Request(); ok && now.Kind != before.Kind {
		m.send(at.proposer)
	}
}

func (m *mess) look(t *rapid.T, p int) {
	if got, ok := m.proposers[p].Chosen(); ok {
		require.NotNil(t, m.acceptedValue, "n%d reports %q as chosen", p, got)
		require.Equal(t, *m.acceptedValue, string(got), "n%d reports %q as chosen", p, got)
	}
}

// Up to seven acceptors and four proposers in long random runs; in the end one proposer has its
// way, with any majority.
func TestRandomRunsAgree(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := newMess(rapid.IntRange(3, 7).Draw(t, "acceptors"), rapid.IntRange(1, 4).Draw(t, "proposers"))
		proposer, acceptor := rapid.IntRange(0, len(m.proposers)-1),
			rapid.IntRange(0, len(m.voters)-1)
		// take draws a message, and removes it unless it shall arrive again.
		take := func(t *rapid.T, from *[]addressed) addressed {
			if len(*from) == 0 {
				t.Skip("nothing is under way")
			}
			// late ones first: others have mostly been overtaken
			i := len(*from) - 1 - rapid.IntRange(0, len(*from)-1).Draw(t, "message")
			at := (*from)[i]
			if rapid.IntRange(0, 4).Draw(t, "again") > 0 {
				*from = append((*from)[:i:i], (*from)[i+1:]...)
			}
			return at
		}
		request := func(t *rapid.T) {
			m.request(t, take(t, &m.requests), rapid.IntRange(0, 9).Draw(t, "lost") == 0)
		}
		reply := func(t *rapid.T) { m.reply(t, take(t, &m.replies)) }
		t.Repeat(map[string]func(*rapid.T){
			"request": request, "request too": request, "request three": request,
			"request four": request,
			"reply":        reply, "reply too": reply, "reply three": reply, "reply four": reply,
			"other": func(t *rapid.T) {
				p := proposer.Draw(t, "proposer")
				switch rapid.SampledFrom([]string{"begin", "restart", "crash"}).Draw(t, "what") {
				case "restart":
					m.restart(p)
					fallthrough
				case "begin":
					m.begin(p)
				case "crash":
					m.crash(t, acceptor.Draw(t, "acceptor"))
				}
			},
		})
		p := proposer.Draw(t, "the last proposer")
		first := acceptor.Draw(t, "the first of its majority")
		for range 2 {
			m.begin(p)
			for range 2 {
				m.requests, m.replies = nil, nil
				m.send(p)
				for _, at := range m.requests {
					var a int
					fmt.Sscanf(at.voter, "n%d", &a)
					if (a-first+len(m.voters))%len(m.voters) <= len(m.voters)/2 {
						m.request(t, at, false)
					}
				}
				for _, at := range m.replies {
					m.reply(t, at)
				}
			}
		}
		if got, ok := m.proposers[p].Chosen(); !ok {
			t.Fatalf("n%d alone does not decide", p)
		} else if string(got) != *m.acceptedValue {
			t.Fatalf("%q is decided, %q was chosen", got, *m.acceptedValue)
		}
	})
}
