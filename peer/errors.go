package peer

import (
	"errors"
	"slices"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/nodename"
	"github.com/rondodb/rondo/ring"
)

// Outcomes of a failed call, as returned by Error.Outcome.
const (
	OutcomeError       = "error"       // the other node failed, or the connection broke with the request in flight
	OutcomeTimeout     = "timeout"     // no response within the deadline
	OutcomeUnreachable = "unreachable" // no connection
	OutcomeOverloaded  = "overloaded"  // a limit of this node or of the other one was reached
	OutcomeStale       = "stale"       // the two nodes use different ring versions
	OutcomeFull        = "full"        // the disk of the other node is full
	OutcomeIncomplete  = "incomplete"  // the other node could not assemble a Multipart: send the whole payload
)

// Error is the error type of all calls of Client.
type Error struct {
	Op Op

	peer       callee
	outcome    string // see Outcome
	notApplied bool   // see NotApplied
	newerRing  uint64 // see StaleLayout
	text       string
	cause      error // see Unwrap
}

// callee is the node that was called. Its name is looked up only if the error is shown.
type callee struct {
	id    ring.NodeID
	names *nodename.Directory
}

func (c *Client) callee(id ring.NodeID) callee { return callee{id: id, names: c.config.Names} }

func (l *link) callee() callee { return l.client.callee(l.id) }

// Error names the peer, the op and the reason.
func (e *Error) Error() string {
	return e.Op.String() + " on peer " + e.peer.names.UniqueName(e.peer.id) + ": " + e.Reason()
}

// Reason says why the call failed, for messages that name the peer themselves.
func (e *Error) Reason() string { return e.peer.names.ReplaceIDs(e.reasonWithIDs()) }

func (e *Error) reasonWithIDs() string {
	switch {
	case e.cause == nil:
		return e.text
	case e.text == "":
		return e.cause.Error()
	}
	return e.text + ": " + e.cause.Error()
}

// Unwrap returns the local cause, or nil for an error that the other node has returned.
func (e *Error) Unwrap() error { return e.cause }

// NotApplied reports whether the request certainly never reached the other node's store.
func (e *Error) NotApplied() bool { return e.notApplied }

// StaleLayout returns the other node's ring version if it refused because this node's is older,
// otherwise 0.
func (e *Error) StaleLayout() uint64 { return e.newerRing }

// Outcome returns one of the Outcome constants.
func (e *Error) Outcome() string { return e.outcome }

var (
	errClosed         = errors.New("closed")
	errPingTimeout    = errors.New("no response to a ping")
	errReplaced       = errors.New("the connection was secured with an earlier cluster secret")
	errAddressChanged = errors.New("the peer's address has changed")
	errNoAddress      = errors.New("no address is known for this node")
)

// toWireError converts a handler's error to its wire form. An unknown outcome becomes codeError.
func toWireError(err error) wireError {
	return wireError{
		text:       err.Error(),
		notApplied: message.NotApplied(err),
		newerRing:  message.NewerRingVersion(err),
		outcome:    byte(max(codeError, slices.Index(outcomes[:], message.OutcomeOf(err)))),
	}
}

// The codes of outcomes on the wire: indexes into outcomes.
const (
	codeError = iota
	codeTimeout
	codeUnreachable
	codeOverloaded
	_ // stale
	_ // full
	codeIncomplete
)

// newRejectionError returns the error for a request that the server rejects before the handler has
// seen it.
func newRejectionError(outcome byte, text string) wireError {
	return wireError{outcome: outcome, notApplied: true, text: text}
}
