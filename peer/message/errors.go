package message

import (
	"context"
	"errors"
	"fmt"

	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/ring"
)

// Refusal is the error of a node that did not perform a request. The peer protocol sends all of its
// fields to the caller.
type Refusal struct {
	Text string

	// Kind is the outcome of the call, one of the constants of package health.
	Kind string

	// NewerRing is the ring version of the refusing node if the request had an older one, else 0.
	NewerRing uint64

	// MayBeApplied is set if the node's store may have been changed despite the error.
	MayBeApplied bool
}

// NewRefusal returns a refusal of the kind health.Failed.
func NewRefusal(format string, args ...any) *Refusal {
	return &Refusal{Text: fmt.Sprintf(format, args...), Kind: health.Failed}
}

func (r *Refusal) Error() string { return r.Text }

// NotApplied reports whether the node's store is certainly unchanged.
func (r *Refusal) NotApplied() bool { return !r.MayBeApplied }

// StaleLayout returns NewerRing.
func (r *Refusal) StaleLayout() uint64 { return r.NewerRing }

// Outcome returns Kind.
func (r *Refusal) Outcome() string { return r.Kind }

// The store lies below this package and cannot return a Refusal, so errors are classified by their
// methods. Use the functions below rather than asserting these interfaces elsewhere.
type (
	outcomeError    interface{ Outcome() string }
	notAppliedError interface{ NotApplied() bool }
	staleRingError  interface{ StaleLayout() uint64 }
	preemptedError  interface{ Preempted() bool }
	collectedError  interface{ Collected() bool }
)

// OutcomeOf classifies the error of a call as one of the outcomes of package health.
func OutcomeOf(err error) string {
	if err == nil {
		return health.OK
	}
	var classified outcomeError
	if errors.As(err, &classified) {
		return classified.Outcome()
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return health.Timeout
	}
	return health.Failed
}

// NotApplied reports whether a failed call certainly never reached the replica's store.
func NotApplied(err error) bool {
	var classified notAppliedError
	if errors.As(err, &classified) && classified.NotApplied() {
		return true
	}
	return errors.Is(err, health.ErrCircuitOpen) || errors.Is(err, health.ErrTooManyInFlight)
}

// NewerRingVersion returns the ring version of a node that refused a request for having an older
// one. It returns 0 for all other errors.
func NewerRingVersion(err error) uint64 {
	var stale staleRingError
	if errors.As(err, &stale) {
		return stale.StaleLayout()
	}
	return 0
}

// IsPreempted reports whether the local store refused a version of a register because it has
// promised a higher ballot.
func IsPreempted(err error) bool {
	var preempted preemptedError
	return errors.As(err, &preempted) && preempted.Preempted()
}

// ErrMalformed means that a message cannot be decoded.
var ErrMalformed = errors.New("malformed message")

// StaleRingError returns the error with which a node refuses a request for another ring version
// than its own.
func StaleRingError(reason string) error { return &Refusal{Text: reason, Kind: health.Stale} }

// CheckRingVersion returns an error unless a request's ring version is that of this node's layout,
// which may be nil. Nodes with different versions must not repair each other, because they may
// disagree about the owners.
func CheckRingVersion(own *ring.Layout, ringVersion uint64) error {
	switch {
	case own == nil:
		return StaleRingError("repair: this node knows no ring yet")
	case own.Version() > ringVersion:
		text := fmt.Sprintf("repair: the request is for ring %d, this node has ring %d", ringVersion, own.Version())
		return &Refusal{Text: text, Kind: health.Stale, NewerRing: own.Version()}
	case own.Version() < ringVersion:
		return StaleRingError(fmt.Sprintf("repair: the request is for ring %d, this node still has ring %d", ringVersion, own.Version()))
	}
	return nil
}

// IsRingMismatch reports whether err means that two nodes have different ring versions.
func IsRingMismatch(err error) bool {
	return OutcomeOf(err) == health.Stale
}

// IsCollected reports whether a store refused an object because it has garbage collected all its
// versions.
func IsCollected(err error) bool {
	var collected collectedError
	return errors.As(err, &collected) && collected.Collected()
}
