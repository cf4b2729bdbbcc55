package paxos

import (
	"math"
	"slices"
)

// table numbers things from 1. Things with equal keys are equal.
type table[K comparable, T any] struct {
	list   []T
	number map[K]uint16
}

func (t *table[K, T]) add(key K, v T) uint16 {
	if n, ok := t.number[key]; ok {
		return n
	}
	if t.number == nil {
		t.number, t.list = map[K]uint16{}, make([]T, 1)
	}
	if len(t.list) > math.MaxUint16 {
		panic("too many for a table")
	}
	n := uint16(len(t.list))
	t.list, t.number[key] = append(t.list, v), n
	return n
}

type (
	hostKey struct{ now, disk acceptorKey }

	acceptorKey struct {
		promised, accepted Ballot
		value              string
	}

	seatKey struct {
		id, begun                  int
		value, asks, acceptedValue string
		highestRound               uint64
		kind                       Kind
		ballot, highestAccepted    Ballot
		decided                    bool
		granted                    [acceptors]bool
	}

	envelopeKey struct {
		proposer, acceptor         int
		reply, granted             bool
		kind                       Kind
		ballot, promised, accepted Ballot
		value                      string
	}
)

func (a Acceptor) key() acceptorKey { return acceptorKey{a.Promised, a.Accepted, string(a.Value)} }

func (m *model) acceptor(h host) uint16 {
	return m.acceptors.add(hostKey{h.now.key(), h.disk.key()}, h)
}

func (m *model) proposer(s seat) uint16 {
	// What makes no difference any more is left out, so that there are fewer states.
	p := s.clone()
	s.Proposer, p.preemptedBy = p, Ballot{}
	last := p.chosen || s.begun == m.attempts[s.id] // it will not begin again
	if last {
		p.highestRound = 0
	}
	if p.chosen {
		p.granted = make([]bool, acceptors)
	}
	if p.request.Kind == Accept {
		p.highestAccepted, p.acceptedValue = Ballot{}, nil
		if last {
			p.value = nil
		}
	}
	key := seatKey{
		id: s.id, begun: s.begun, value: string(p.value), asks: string(p.request.Value),
		acceptedValue: string(p.acceptedValue), highestRound: p.highestRound, kind: p.request.Kind,
		ballot:          p.request.Ballot,
		highestAccepted: p.highestAccepted, decided: p.chosen,
	}
	copy(key.granted[:], p.granted)
	return m.proposers.add(key, s)
}

func (m *model) message(e envelope) uint16 {
	key := envelopeKey{
		proposer: e.proposer, reply: e.reply, kind: e.Request.Kind, ballot: e.Request.Ballot,
		value: string(e.Request.Value),
	}
	if r := e.Reply; e.reply {
		key = envelopeKey{
			e.proposer, e.acceptor, true, r.Granted, r.Kind, r.Ballot, r.Promised, r.Accepted,
			string(r.Value),
		}
	}
	return m.messages.add(key, e)
}

// clone is a copy that HandleReply and Begin may change.
func (p *Proposer) clone() *Proposer {
	c := *p
	c.granted = slices.Clone(p.granted)
	return &c
}

// canonical is the least of the states that differ in the acceptors' names alone.
func (m *model) canonical(s state) state {
	best := s
	for i, to := range permutations[1:] {
		var n state
		for a := range acceptors {
			n.acceptors[to[a]], n.votes[to[a]] = s.acceptors[a], s.votes[a]
		}
		c := slices.Compare(n.acceptors[:], best.acceptors[:])
		if c == 0 {
			c = slices.Compare(n.votes[:], best.votes[:])
		}
		if c > 0 {
			continue
		}
		for p, number := range s.proposers {
			n.proposers[p] = m.permuteProposer(i+1, number)
		}
		for j, number := range s.net {
			n.net[j] = m.permuteMessage(i+1, number)
		}
		slices.Sort(n.net[:])
		if c == 0 {
			c = slices.Compare(n.proposers[:], best.proposers[:])
		}
		if c == 0 {
			c = slices.Compare(n.net[:], best.net[:])
		}
		if c < 0 {
			best = n
		}
	}
	return best
}

func (m *model) permuteProposer(i int, n uint16) uint16 {
	if n == 0 {
		return 0
	}
	known := &m.permuted[i].proposers
	for len(*known) <= int(n) {
		*known = append(*known, 0)
	}
	if (*known)[n] == 0 {
		seat := m.proposers.list[n]
		p := seat.clone()
		for a, granted := range seat.granted {
			p.granted[permutations[i][a]] = granted
		}
		seat.Proposer = p
		(*known)[n] = m.proposer(seat)
	}
	return (*known)[n]
}

func (m *model) permuteMessage(i int, n uint16) uint16 {
	if n == 0 || !m.messages.list[n].reply {
		return n
	}
	known := &m.permuted[i].messages
	for len(*known) <= int(n) {
		*known = append(*known, 0)
	}
	if (*known)[n] == 0 {
		e := m.messages.list[n]
		e.acceptor = permutations[i][e.acceptor]
		(*known)[n] = m.message(e)
	}
	return (*known)[n]
}

// rename is the reply of acceptor 0 as one of acceptor a.
func (m *model) rename(a int, n uint16) uint16 {
	for i, to := range permutations {
		if to[0] == a {
			return m.permuteMessage(i, n)
		}
	}
	panic("unreachable")
}
