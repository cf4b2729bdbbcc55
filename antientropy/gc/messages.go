package gc

import (
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// Request kinds, one for each step of a round except the exchange. The kind is the first byte of a
// request.
const (
	KindAsk     = 11 // report your clock, and anything that blocks the round
	KindClose   = 12 // create no more versions at or below the cutoff
	KindCommit  = 13 // reject unknown versions at or below the cutoff
	KindCollect = 14 // all owners have committed, so remove garbage at or below the cutoff
)

// request is one step of a round for a batch of groups.
type request struct {
	kind    byte
	cutoff  uint64              // in Unix nanoseconds; 0 in ASK
	session uint64              // from the receiver's response to ASK; checked by CLOSE and COMMIT
	groups  []ring.ReplicaGroup // sorted

	// collected holds the coordinator's collected timestamp of each group, in ASK only. A receiver
	// with a lower stable timestamp was rolled back.
	collected []uint64
}

// Wire encodes or decodes the request. kind is not part of the encoding, and must already be set.
func (m *request) Wire(c *wire.Codec) {
	c.Fixed64(&m.cutoff)
	c.Fixed64(&m.session)
	var sorted message.GroupListCodec
	wire.List(c, &m.groups, 2, func(group *ring.ReplicaGroup) { sorted.WireNext(c, group) })
	if m.kind == KindAsk {
		wire.List(c, &m.collected, 1, c.Uvarint)
		c.Check(len(m.collected) == len(m.groups), "number of timestamps differs from number of replica groups")
	}
}

// response is a member's response to a request.
type response struct {
	session uint64          // ASK only: identifies this round in CLOSE and COMMIT
	now     uint64          // the member's clock, in Unix nanoseconds
	groups  []groupResponse // indexed like request.groups
}

// groupResponse is the result of a request for one group.
type groupResponse struct {
	rejection  string             // why the member rejected the step; "" if it was durably applied
	timestamps storage.Timestamps // after the request
}

func newResponse(groups int) response { return response{groups: make([]groupResponse, groups)} }

// Wire encodes or decodes the response. groups must already have the length of the request's.
func (m *response) Wire(c *wire.Codec) {
	c.Fixed64(&m.session)
	c.Fixed64(&m.now)
	for i := range m.groups {
		group := &m.groups[i]
		message.WireErrorText(c, &group.rejection)
		c.Uvarint(&group.timestamps.Closed)
		c.Uvarint(&group.timestamps.Stable)
		c.Uvarint(&group.timestamps.Collected)
		c.Bools(&group.timestamps.Incomplete)
	}
}
