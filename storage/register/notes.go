package register

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/rondodb/rondo/storage/vclock"
)

// maxRequests is how many requests a register remembers.
const maxRequests = 64

// notes is what a register remembers of its changes, in vclock.Sibling.Notes.
//
//	origin(8) forgotten(8), then for each request: client(8) id(16) revision(8)
type notes struct {
	// the ballot under which the present revision was made, even if others wrote it again later
	origin Ballot
	// Requests that were named up to this time may be missing below. It is a time of the clients'
	// clocks: revisions may be far ahead, if the clock of a holder was wrong once.
	forgotten uint64
	requests  []answered // newest first, one for each client
}

// answered is a request that has changed the register, with the revision that it made.
type answered struct {
	ID
	revision uint64
}

const (
	notesLen   = 16
	requestLen = 8 + 16 + 8
)

var errNotes = errors.New("the notes of a register cannot be read")

func notesOf(s *vclock.Sibling) (n notes, err error) {
	b := s.Notes
	if len(b) < notesLen || (len(b)-notesLen)%requestLen != 0 {
		return n, errNotes
	}
	n.origin = Ballot(binary.BigEndian.Uint64(b))
	n.forgotten = binary.BigEndian.Uint64(b[8:])
	for b = b[notesLen:]; len(b) > 0; b = b[requestLen:] {
		r := answered{revision: binary.BigEndian.Uint64(b[24:])}
		r.client = binary.BigEndian.Uint64(b)
		copy(r.uuid[:], b[8:])
		n.requests = append(n.requests, r)
	}
	return n, nil
}

func (n *notes) encode() []byte {
	b := make([]byte, 0, notesLen+requestLen*len(n.requests))
	b = binary.BigEndian.AppendUint64(b, uint64(n.origin))
	b = binary.BigEndian.AppendUint64(b, n.forgotten)
	for _, r := range n.requests {
		b = binary.BigEndian.AppendUint64(b, r.client)
		b = append(b, r.uuid[:]...)
		b = binary.BigEndian.AppendUint64(b, r.revision)
	}
	return b
}

// find returns the revision that a request has made. known is false if the request may have changed
// the register, and was forgotten.
func (n *notes) find(id ID) (revision uint64, done, known bool) {
	for _, r := range n.requests {
		if r.client == id.client {
			return r.revision, r.uuid == id.uuid, r.uuid == id.uuid || id.after(r.ID)
		}
	}
	return 0, false, id.since() > n.forgotten
}

// remember adds a request. The client's one before, or the oldest one, goes.
func (n *notes) remember(id ID, revision uint64) {
	n.requests = slices.DeleteFunc(n.requests, func(r answered) bool {
		return r.client == id.client
	})
	n.requests = slices.Insert(n.requests, 0, answered{id, revision})
	for last := len(n.requests) - 1; last >= maxRequests; last-- {
		n.forgotten = max(n.forgotten, n.requests[last].since())
		n.requests = n.requests[:last]
	}
}
