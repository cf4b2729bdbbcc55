package bulk

import (
	"errors"
	"net/http"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// ErrInterrupted means that the context of an operation has ended.
var ErrInterrupted = errors.New("interrupted")

// Kind classifies an Error.
type Kind int

// The kinds of errors.
const (
	Failed   Kind = iota // any other failure; it may wrap a *client.Error
	Invalid              // the options or the input are not valid
	NotFound             // the backup or the bucket does not exist
)

// Error is a failure with a classification or with advice. Operations return other errors too.
type Error struct {
	Kind   Kind
	Err    error
	Advice string // what the user can do, in Engine.Terms; may be empty
}

// Error returns the message without the advice.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// AdviceOf returns what the user can do about an error, or "".
func AdviceOf(err error) string {
	if failure, ok := errors.AsType[*Error](err); ok {
		return failure.Advice
	}
	return ""
}

func withAdvice(err error, advice string) error { return &Error{Err: err, Advice: advice} }

func notFound(err error, advice string) error {
	return &Error{Kind: NotFound, Err: err, Advice: advice}
}

func invalid(err error) error { return &Error{Kind: Invalid, Err: err} }

// fatalError marks an error that every further key would also get, so that the operation must stop.
type fatalError struct{ error }

func (e fatalError) Unwrap() error { return e.error }

// isFatal reports whether no write can succeed until an operator intervenes.
func isFatal(err error) bool {
	return errors.As(err, new(fatalError)) || hasStatus(err, http.StatusUnauthorized) || hasCode(err, api.CodeReadOnly)
}

// isBackpressure reports whether a working cluster asks a writer to wait.
func isBackpressure(err error) bool {
	return hasCode(err, api.CodeOverloaded) || hasCode(err, api.CodeWritesPaused)
}

// isKeyError reports whether err is a node's rejection that may be specific to one key.
func isKeyError(err error) bool {
	return errors.As(err, new(*client.Error)) && !isNoResponse(err) && !isFatal(err)
}

// isNoResponse reports whether a request failed without an HTTP response.
func isNoResponse(err error) bool { return hasStatus(err, 0) }

// isForbidden reports whether the user lacks the permission for a request.
func isForbidden(err error) bool { return hasStatus(err, http.StatusForbidden) }

// isQuorumLost reports whether too few replicas were available for a request.
func isQuorumLost(err error) bool { return hasCode(err, api.CodeQuorumUnavailable) }

// isBucketUsed reports whether a bucket's settings were refused because it has held a key.
func isBucketUsed(err error) bool {
	problem, ok := errors.AsType[*client.Error](err)
	return ok && problem.Reason == api.ReasonBucketUsed
}

func hasStatus(err error, status int) bool {
	var problem *client.Error
	return errors.As(err, &problem) && problem.Status == status
}

func hasCode(err error, code api.Code) bool {
	var problem *client.Error
	return errors.As(err, &problem) && problem.Code == code
}

// operationError returns the error of operation i in a batch: that of the whole request, or else
// its own.
func operationError(requestErr error, results []api.Result, i int) error {
	if requestErr != nil || results[i].Status == http.StatusOK {
		return requestErr
	}
	return &client.Error{Problem: results[i].Problem}
}
