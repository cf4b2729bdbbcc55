package register

import (
	"errors"
	"slices"
	"time"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/storage/vclock"
)

// How much a register remembers of requests with an ID. Every version carries all of it, so these
// limits also bound what a write to a busy key costs.
const (
	// A request is remembered for at least retention, unless there are more than maxRequests or its
	// client makes another. The newest minRequests are remembered until the key is deleted and collected.
	retention   = uint64(time.Minute)
	minRequests = 64
	maxRequests = 1024

	// The value that a request has produced is kept for retention, within these sizes in bytes.
	maxKeptValue  = 1 << 10
	maxKeptValues = 64 << 10

	// aheadAfter is how far an ID must be in the future to count as made by a fast clock.
	aheadAfter = uint64(10 * time.Millisecond)
)

// maxMarks is for how many ballots a register remembers the last change.
const maxMarks = 3

// notes is what a register remembers of its changes, in vclock.Sibling.Notes.
type notes struct {
	marks []Mark // the last change under each of the latest ballots, newest first
	// evicted is the time of the newest ID that was dropped from requests, or that a restored value
	// may include. It is compared only with the times in other IDs, so no clock can make a request
	// count twice.
	evicted uint64
	// created is the time up to which an earlier, collected life of the key may have had requests.
	created  uint64
	requests []request // one for each client, the newest ID first
}

// request is a request that has changed the register, and its result.
type request struct {
	ID
	revision uint64
	expiry   uint64
	value    []byte // JSON; empty = not kept
}

var errNotes = errors.New("the notes of a register cannot be read")

func (n *notes) Wire(c *wire.Codec) {
	wire.Each(c, &n.marks, 16, func(m *Mark) {
		c.Fixed((*uint64)(&m.ballot))
		c.Fixed(&m.revision)
	})
	c.Number(&n.evicted)
	c.Number(&n.created)
	wire.Each(c, &n.requests, IDLen+10, func(r *request) {
		c.Fixed(&r.client)
		c.Fixed(&r.uuid[0])
		c.Fixed(&r.uuid[1])
		c.Fixed(&r.revision)
		c.Number(&r.expiry)
		c.Bytes(&r.value)
	})
}

// notesOf decodes the notes of a version. The result aliases them.
func notesOf(s *vclock.Sibling) (n notes, err error) {
	err = wire.Unmarshal(wire.NewReader(s.Notes, errNotes), &n)
	return n, err
}

func (n *notes) encode() []byte {
	return wire.Marshal(make([]byte, 0, 64+48*len(n.requests)), n)
}

// mark records a change.
func (n *notes) mark(m Mark) {
	if len(n.marks) > 0 && n.marks[0].ballot == m.ballot {
		n.marks[0] = m
		return
	}
	n.marks = slices.Insert(n.marks[:min(len(n.marks), maxMarks-1)], 0, m)
}

// find returns the earlier request with an ID, or nil if there certainly was none and a new one can
// be remembered. Its errors are ErrForgotten and ErrAhead.
func (n *notes) find(id ID, wall uint64) (*request, error) {
	for i := range n.requests {
		r := &n.requests[i]
		switch {
		case r.client != id.client:
			continue
		case r.ID == id:
			return r, nil
		case id.compare(r.ID) < 0: // the client has gone on to a later request
			return nil, ErrForgotten
		case !r.ahead(wall) && n.crowdsOutOthers(id, wall):
			return nil, ErrAhead
		}
		return nil, nil
	}
	// created comes from the stable timestamp, which stays in the future if all clocks once were.
	created := min(n.created, earlier(wall, vclock.MinRegisterTombstoneAge))
	if id.since() <= max(n.evicted, created) {
		return nil, ErrForgotten
	}
	if n.crowdsOutOthers(id, wall) {
		return nil, ErrAhead
	}
	return nil, nil
}

// crowdsOutOthers reports whether an ID comes from a fast clock, and such IDs already take half of
// the room. If one of them were evicted, all clients with correct clocks would be refused.
func (n *notes) crowdsOutOthers(id ID, wall uint64) bool {
	const room = maxRequests / 2
	if id.since() > wall+uint64(MaxAhead) {
		return false // the node that took the request has accepted it, so this clock is the wrong one
	}
	return id.ahead(wall) && len(n.requests) >= room && n.requests[room-1].ahead(wall)
}

func (id ID) ahead(wall uint64) bool {
	return id.since() > wall+aheadAfter
}

// remember adds a request, in place of the previous one of its client.
func (n *notes) remember(r request) {
	n.requests = slices.DeleteFunc(n.requests, func(old request) bool { return old.client == r.client })
	i, _ := slices.BinarySearchFunc(n.requests, r, func(a, b request) int { return b.compare(a.ID) })
	n.requests = slices.Insert(n.requests, i, r)
}

// trim drops what need not be remembered any longer. The oldest IDs go first, so that requests on
// their way are not taken for forgotten ones. A deleted key keeps none of its values.
func (n *notes) trim(wall uint64, deleted bool) {
	old := earlier(wall, retention)
	for len(n.requests) > minRequests {
		last := n.requests[len(n.requests)-1]
		if len(n.requests) <= maxRequests && last.revision >= old {
			break
		}
		n.evicted = max(n.evicted, last.since())
		n.requests = n.requests[:len(n.requests)-1]
	}
	size := 0
	for i := range n.requests {
		r := &n.requests[i]
		size += len(r.value)
		if deleted || r.revision < old || size > maxKeptValues {
			r.value = nil
		}
	}
}

// earlier returns at − d, or 0.
func earlier(at, d uint64) uint64 {
	return at - min(at, d)
}
