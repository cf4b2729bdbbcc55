package gc

import (
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// steps lists the methods of a round, one for each step except the exchange.
var steps = []rpc.ID{
	rpc.GCAsk,     // report your clock, and anything that blocks the round
	rpc.GCClose,   // create no more versions at or below the cutoff
	rpc.GCCommit,  // reject unknown versions at or below the cutoff
	rpc.GCCollect, // all owners have committed, so remove garbage at or below the cutoff
}

// stepMethod returns the method of a step.
func stepMethod(step rpc.ID) rpc.RingMethod[request, response] {
	return rpc.RingMethod[request, response]{
		ID:          step,
		Timeout:     message.Timeout,
		NewResponse: func(req *request) response { return newResponse(len(req.groups)) },
	}
}

// request is one step of a round for a batch of groups.
type request struct {
	kind    rpc.ID              // one of steps; not encoded, because it is the method
	cutoff  uint64              // in Unix nanoseconds; in ASK, the coordinator's clock
	session uint64              // from the receiver's response to ASK; checked by CLOSE and COMMIT
	groups  []ring.ReplicaGroup // sorted

	// collected holds the coordinator's collected timestamp of each group, in ASK only. A receiver
	// with a lower stable timestamp was rolled back.
	collected []uint64
}

// Wire encodes or decodes the request.
func (m *request) Wire(c *wire.Codec) {
	c.Fixed64(&m.cutoff)
	c.Fixed64(&m.session)
	var sorted message.GroupListCodec
	wire.List(c, &m.groups, 2, func(group *ring.ReplicaGroup) { sorted.WireNext(c, group) })
	wire.List(c, &m.collected, 1, c.Uvarint)
}

// response is a member's response to a request.
type response struct {
	session uint64          // ASK only: identifies this round in CLOSE and COMMIT
	now     uint64          // the member's clock, in Unix nanoseconds
	groups  []groupResponse // indexed like request.groups

	// hintsClosed limits the cutoff. It is set in ASK, unless the member owns or rejects all groups.
	hintsClosed uint64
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
	c.Uvarint(&m.hintsClosed)
	for i := range m.groups {
		group := &m.groups[i]
		message.WireErrorText(c, &group.rejection)
		c.Uvarint(&group.timestamps.Closed)
		c.Uvarint(&group.timestamps.Stable)
		c.Uvarint(&group.timestamps.Collected)
	}
}
