package handoff

import (
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
)

// deliverMethod delivers hints. A removed node may call it to hand over those that it still has.
var deliverMethod = rpc.RingMethod[request, response]{
	ID:              rpc.DeliverHints,
	Timeout:         message.Timeout,
	AllowNonMembers: true,
	NewResponse:     func(req *request) response { return make(response, len(req.objects)) },
}

// request delivers hinted objects to an owner.
type request struct{ objects []message.Object }

// Wire encodes or decodes the request.
func (m *request) Wire(c *wire.Codec) {
	wire.List(c, &m.objects, 3, func(object *message.Object) { object.Wire(c) })
}

// response holds one result for each object of a request, in the same order.
type response []objectResult

// objectResult is the recipient's result for one object.
type objectResult struct {
	status objectStatus
	reason string // set if isFailure
}

// isFailure reports whether the sender must keep its hint.
func (r objectResult) isFailure() bool { return r.status >= statusNotOwner }

// objectStatus says what the recipient did with an object.
type objectStatus uint8

const (
	statusStored    objectStatus = iota // merged, and on disk
	statusCollected                     // discarded, because all its versions were already garbage collected
	statusNotOwner                      // rejected, because the recipient does not own the key
	statusFailed                        // possibly not stored; a retry may succeed
	numStatuses
)

// Wire encodes or decodes the response, which must already have the length of the request.
func (m *response) Wire(c *wire.Codec) {
	for i := range *m {
		result := &(*m)[i]
		wire.Int(c, &result.status, 0, numStatuses-1)
		if result.isFailure() {
			message.WireErrorText(c, &result.reason)
		}
	}
}
