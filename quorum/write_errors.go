package quorum

import (
	"errors"
	"syscall"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage"
)

// newError returns an error with the quorum counts of the write.
func (w *write) newError(code api.Code, outcome api.Outcome, detail string) *request.Error {
	return &request.Error{
		Code:     code,
		Outcome:  outcome,
		Detail:   detail,
		N:        w.target.countedOwners().Count(),
		Required: w.target.need.Owners.Need,
	}
}

func (w *write) timeoutError(outcome api.Outcome, cause error, detail string) *request.Error {
	e := w.newError(api.CodeQuorumTimeout, outcome, detail)
	e.Err = cause
	return e
}

// translateLocalError translates an error of the local update.
func (w *write) translateLocalError(err error) *request.Error {
	var rejection *request.Error
	if errors.As(err, &rejection) {
		return rejection
	}

	if errors.Is(err, errRingChanged) {
		e := w.newError(api.CodeQuorumUnavailable, api.NotApplied, "the ring has changed: nothing was written, try again")
		e.Retry = request.RetryWithNewRing
		used := w.target.layout.Version()
		// If the ring is still the same, it is the bucket's settings that are changing.
		if layout := w.c.config.Membership.Layout(); layout == nil || layout.Version() != used {
			e.NewerRing = used + 1
		}
		return e
	}

	e := w.newError(api.CodeInternal, api.Unknown, "the local store failed")
	e.Err = err
	switch {
	case message.IsPreempted(err):
		e.Code = api.CodeQuorumUnavailable
		e.Detail = "another owner is changing this key"
		e.Outcome = api.NotApplied
		e.Retry = request.RetryWithNewBallot
	case errors.Is(err, storage.ErrHintLimit):
		e.Code = api.CodeInsufficientStorage
		e.Detail = "no owner of the key can be reached, and " + w.c.nodeName(w.target.layout) + " has reached its limit for hints: nothing was written; bring an owner back, or raise --hint-limit (RONDO_HINT_LIMIT)"
		e.Outcome = api.NotApplied // the next fallback replica is about as full, and would leave the outcome unknown
	case !w.started || message.NotApplied(err):
		e.Outcome = api.NotApplied
		e.Retry = request.RetryOnOtherOwner
		if message.OutcomeOf(w.c.store.ExplainFailure(err)) == health.DiskFull {
			e.Code = api.CodeInsufficientStorage
			e.Detail = "the disk of " + w.c.nodeName(w.target.layout) + " is full"
		}
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		// The outcome stays unknown, because the write may have reached the journal.
		e.Code = api.CodeInsufficientStorage
		e.Detail = "the disk of " + w.c.nodeName(w.target.layout) + " ran out of space during the write"
	}
	return e
}

// diskStalledError returns the error of a write whose local update did not finish in time. It names
// this node, because the client may have sent the write to another one.
func (w *write) diskStalledError(outcome api.Outcome, cause error, consequence string) *request.Error {
	reason := errDiskStalled
	if w.c.config.Backlog() >= admission.Paced && w.c.store.Healthy() == nil {
		reason = admission.ErrBehind // a large value may have to wait for a flush
	}
	failed := []api.ReplicaReceipt{w.target.failureReceipt(w.c.self, reason)}
	e := w.timeoutError(outcome, cause, describeFailures(failed)+": "+consequence)
	e.Replicas = failed
	return e
}

// diskQueueFullError returns the error of a write whose local update could not be queued.
func diskQueueFullError(refusal error) *request.Error {
	e := request.LimitError(refusal)
	e.Retry = request.RetryOnOtherOwner
	return e
}
