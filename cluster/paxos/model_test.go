package paxos

import (
	"fmt"
	"slices"
	"strings"
)

// The model covers every run of three acceptors and some proposers with a bounded number of
// attempts, up to symmetry between acceptors. The network is the set of all messages that were
// sent, each of which may be delivered at any time, any number of times, or never, which covers
// loss, duplication and reordering. At any time an acceptor may crash and restart with what it last
// wrote to disk, and a proposer may begin a new round, or crash and restart with another value and
// no state. The steps of acceptors and proposers run the real code. Because that is pure, each step
// is computed once and cached by number.
type model struct {
	bug      bug
	attempts []int // of each proposer

	acceptors table[hostKey, host]
	proposers table[seatKey, seat]
	messages  table[envelopeKey, envelope]
	votes     table[vote, vote]
	delivered map[[2]uint16][2]uint16                   // request and acceptor: acceptor, reply
	listened  map[[2]uint16]uint16                      // reply and proposer: proposer
	permuted  [6]struct{ proposers, messages []uint16 } // 0 = not known yet

	index         map[state]int32
	states        []state
	from          []int32 // the state before
	acceptedValue int     // states in which a value is chosen
}

const acceptors = 3

var (
	modelVoters  = []string{"a", "b", "c"}
	permutations = [6][acceptors]int{
		{0, 1, 2},
		{0, 2, 1},
		{1, 0, 2},
		{1, 2, 0},
		{2, 0, 1},
		{2, 1, 0},
	}
)

// bug is a mistake that the model makes on purpose, so that the check is one that can fail.
type bug int

const (
	noBug           bug = iota
	acceptUnchecked     // an acceptor accepts whatever it has promised
	ignoreAccepted      // a proposer takes its own value whatever was accepted
	firstAccepted       // a proposer takes any value that was accepted, not the newest
	reuseBallots        // a proposer that was restarted names its ballots as before
	answerUnsynced      // an acceptor answers before its state is on disk
	countAll            // a proposer counts refusals as well
)

// host is an acceptor: as it is, and as it would be after a crash.
type host struct{ now, disk Acceptor }

// seat is a proposer and how often it has begun.
type seat struct {
	id, begun int
	*Proposer
}

// envelope is a message: to all acceptors, or from one of them.
type envelope struct {
	proposer, acceptor int
	reply              bool
	Request
	Reply
}

// vote is that an acceptor has accepted a value; it is never taken back.
type vote struct {
	ballot Ballot
	value  string
}

// state is comparable, so that it can be looked up. Acceptors, proposers and messages are numbers
// in the tables.
type state struct {
	acceptors [acceptors]uint16
	proposers [3]uint16
	votes     [acceptors]uint64 // a bit for each of the table's
	net       [24]uint16        // messages in order, from the right; 0 = none
}

func newModel(b bug, attempts ...int) *model {
	m := &model{
		bug: b, attempts: attempts, delivered: map[[2]uint16][2]uint16{},
		listened: map[[2]uint16]uint16{}, index: map[state]int32{},
	}
	var s state
	for a := range acceptors {
		s.acceptors[a] = m.acceptor(host{})
	}
	for p := range attempts {
		s.proposers[p] = m.proposer(seat{id: p, Proposer: m.fresh(p, 0)})
	}
	m.states, m.from, m.index[s] = []state{s}, []int32{-1}, 0
	return m
}

// fresh is a restarted proposer, with a new value.
func (m *model) fresh(p, life int) *Proposer {
	return NewProposer(fmt.Sprintf("p%d", p), modelVoters, []byte(fmt.Sprintf("v%d.%d", p, life)))
}

// run visits all states, and returns what is wrong with the first that has a fault.
func (m *model) run() error {
	for i := 0; i < len(m.states); i++ {
		if err := m.check(m.states[i]); err != nil {
			return fmt.Errorf("%w\n%s", err, m.trace(int32(i)))
		}
		m.expand(int32(i))
	}
	return nil
}

func (m *model) expand(from int32) {
	s := m.states[from]
	for p, n := range s.proposers[:len(m.attempts)] {
		if seat := m.proposers.list[n]; seat.begun < m.attempts[p] && !seat.chosen {
			m.begin(from, s, seat, seat.clone())
			if seat.begun > 0 {
				m.begin(from, s, seat, m.fresh(p, seat.begun))
			}
		}
	}
	for a, n := range s.acceptors {
		if h := m.acceptors.list[n]; !h.now.equal(h.disk) {
			next := s
			next.acceptors[a] = m.acceptor(host{now: h.disk, disk: h.disk})
			m.visit(from, next)
		}
	}
	for _, n := range s.net {
		if n == 0 {
			continue
		}
		if m.messages.list[n].reply {
			m.visit(from, m.hear(s, n))
			continue
		}
		for a := range acceptors {
			m.visit(from, m.deliver(s, n, a))
		}
	}
}

// begin has the proposer p, which is that of the seat as it is or after a restart, begin a round.
func (m *model) begin(from int32, s state, seat seat, p *Proposer) {
	number := uint64(100 - seat.begun) // lower each time: an order of its own
	if m.bug == reuseBallots {
		number = 1
	}
	seat.begun++
	p.BeginRound(number)
	seat.Proposer = p
	s.proposers[seat.id] = m.proposer(seat)
	request, _ := p.Request()
	m.visit(from, m.send(s, m.message(envelope{proposer: seat.id, Request: request})))
}

// deliver takes the request to the acceptor.
func (m *model) deliver(s state, n uint16, a int) state {
	e := m.messages.list[n]
	key := [2]uint16{n, s.acceptors[a]}
	out, known := m.delivered[key]
	if !known {
		h := m.acceptors.list[s.acceptors[a]]
		before := h.now
		if m.bug == acceptUnchecked && e.Request.Kind == Accept {
			before.Promised = Ballot{}
		}
		next, reply := before.Receive(e.Request)
		if reply.Granted || m.bug != acceptUnchecked {
			h.now = next
		}
		if m.bug != answerUnsynced || e.Request.Kind == Accept {
			h.disk = h.now
		}
		out[0] = m.acceptor(h)
		// acceptor 0; renamed below
		out[1] = m.message(envelope{proposer: e.proposer, reply: true, Reply: reply})
		m.delivered[key] = out
	}
	reply := m.messages.list[out[1]]
	if reply.Granted && e.Request.Kind == Accept {
		v := vote{ballot: e.Request.Ballot, value: string(e.Request.Value)}
		n := m.votes.add(v, v)
		if n > 63 {
			panic("too many votes for a word")
		}
		s.votes[a] |= 1 << n
	}
	s.acceptors[a] = out[0]
	if a != 0 {
		out[1] = m.rename(a, out[1])
	}
	return m.send(s, out[1])
}

// hear delivers the reply to its proposer.
func (m *model) hear(s state, n uint16) state {
	e := m.messages.list[n]
	before := s.proposers[e.proposer]
	key := [2]uint16{n, before}
	after, known := m.listened[key]
	if !known {
		seat := m.proposers.list[before]
		p := seat.clone()
		r := e.Reply
		switch {
		case m.bug == ignoreAccepted:
			r.Accepted, r.Value = Ballot{}, nil
		case m.bug == firstAccepted && !r.Accepted.IsZero():
			r.Accepted = Ballot{Round: 1, Node: "x"}
		case m.bug == countAll:
			r.Granted = true
		}
		p.HandleReply(modelVoters[e.acceptor], r)
		seat.Proposer = p
		after = m.proposer(seat)
		m.listened[key] = after
	}
	s.proposers[e.proposer] = after
	was, _ := m.proposers.list[before].Request()
	if now, ok := m.proposers.list[after].Request(); ok && now.Kind != was.Kind {
		s = m.send(s, m.message(envelope{proposer: e.proposer, Request: now}))
	}
	return s
}

// send adds the message to the network.
func (m *model) send(s state, n uint16) state {
	if slices.Contains(s.net[:], n) {
		return s
	}
	if s.net[0] != 0 {
		panic("the network is too small")
	}
	s.net[0] = n
	slices.Sort(s.net[:])
	return s
}

// prune forgets messages that make no difference any more, wherever and whenever they arrive.
func (m *model) prune(s state) state {
	for i, n := range s.net {
		if n == 0 {
			continue
		}
		e := m.messages.list[n]
		p := m.proposers.list[s.proposers[e.proposer]]
		if e.reply {
			// A reply that a proposer ignores now is ignored permanently: it is for an earlier request,
			// or a duplicate.
			if m.hear(s, n).proposers == s.proposers {
				s.net[i] = 0
			}
			continue
		}
		if p.request.Ballot == e.Request.Ballot && p.request.Kind == e.Request.Kind && !p.chosen {
			continue
		}
		// No proposer waits for the replies, and no acceptor changes: a promise only grows.
		idle := true
		for a := range acceptors {
			idle = idle && m.deliver(s, n, a).acceptors == s.acceptors
		}
		if idle {
			s.net[i] = 0
		}
	}
	slices.Sort(s.net[:])
	return s
}

func (m *model) visit(from int32, s state) {
	s = m.canonical(m.settle(m.prune(s)))
	if _, known := m.index[s]; known {
		return
	}
	m.index[s] = int32(len(m.states))
	m.states, m.from = append(m.states, s), append(m.from, from)
}

// trace is how a state came to be. Acceptors may change their names from line to line.
func (m *model) trace(i int32) string {
	var lines []string
	for ; i >= 0; i = m.from[i] {
		s := m.states[i]
		var b strings.Builder
		for _, n := range s.acceptors {
			h := m.acceptors.list[n]
			fmt.Fprintf(&b, "[promised %v, accepted %v %q] ", h.now.Promised, h.now.Accepted, h.now.Value)
		}
		for p := range m.attempts {
			seat := m.proposers.list[s.proposers[p]]
			fmt.Fprintf(&b, "p%d: kind %d ballot %v value %q decided %v; ", p, seat.request.Kind,
				seat.request.Ballot, seat.request.Value, seat.chosen)
		}
		lines = append(lines, b.String())
	}
	slices.Reverse(lines)
	return strings.Join(lines, "\n")
}

// choice is the value that is chosen in a state, with its lowest ballot; an error where there are
// two.
func (m *model) choice(s state) (chosen vote, err error) {
	for n := 1; n < len(m.votes.list); n++ {
		count := 0
		for _, votes := range s.votes {
			count += int(votes >> n & 1)
		}
		if v := m.votes.list[n]; 2*count > acceptors {
			if !chosen.ballot.IsZero() && chosen.value != v.value {
				return chosen,
					fmt.Errorf("two values are chosen: %q under %v and %q under %v", chosen.value, chosen.ballot, v.value, v.ballot)
			}
			if chosen.ballot.IsZero() || v.ballot.Compare(chosen.ballot) < 0 {
				chosen = v
			}
		}
	}
	return chosen, nil
}

// settle forgets which acceptors have accepted the chosen value, and under which ballots other than
// the lowest: from here on, only votes for other values matter.
func (m *model) settle(s state) state {
	chosen, err := m.choice(s)
	if err != nil || chosen.ballot.IsZero() {
		return s
	}
	for n, v := range m.votes.list {
		for a := range s.votes {
			if v == chosen {
				s.votes[a] |= 1 << n
			} else if v.value == chosen.value {
				s.votes[a] &^= 1 << n
			}
		}
	}
	return s
}

// check returns what is wrong with a state.
func (m *model) check(s state) error {
	vote, err := m.choice(s)
	if err != nil {
		return err
	}
	chosen, value := vote.ballot, vote.value
	if !chosen.IsZero() {
		m.acceptedValue++
	}
	for p := range m.attempts {
		seat := m.proposers.list[s.proposers[p]]
		got, ok := seat.Chosen()
		if ok && (chosen.IsZero() || string(got) != value) {
			return fmt.Errorf("p%d calls %q decided; %q is chosen", p, got, value)
		}
		if seat.request.Kind == Accept {
			var author, life int
			if n, err := fmt.Sscanf(string(seat.request.Value), "v%d.%d", &author, &life); n != 2 ||
				err != nil || author >= len(m.attempts) || life >= m.attempts[author] {
				return fmt.Errorf("p%d proposes %q, which nobody wanted", p, seat.request.Value)
			}
		}
		// Once a value is chosen, no proposer sends another one under a higher ballot, so it stays the
		// only one.
		if seat.request.Kind == Accept && !chosen.IsZero() &&
			seat.request.Ballot.Compare(chosen) > 0 &&
			string(seat.request.Value) != value {
			return fmt.Errorf("p%d proposes %q under %v when %q is chosen under %v", p, seat.request.Value, seat.request.Ballot, value, chosen)
		}
	}
	return nil
}
