package request

import (
	"errors"
	"fmt"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// Error is the error type of all client operations.
type Error struct {
	Code api.Code

	// Detail is a sentence for people, which includes what to do next.
	Detail string

	// Reason, if set, is the api.Problem.Reason. It is never sent to other nodes.
	Reason string

	// Outcome is set for writes only. It is api.NotApplied only if no replica can have stored the
	// write, and otherwise api.Unknown.
	Outcome api.Outcome

	// The counts are 0 if no quorum was involved. Like those of a receipt, they count the owners of
	// the key. If it was the pending owners that lacked a quorum, Detail says so.
	N        int // replicas that count for the consistency level
	Required int // replicas needed
	Acked    int // replicas that responded (reads) or acknowledged (writes)
	Durable  int // of Acked, replicas that synced the write to disk

	// Replicas lists the replicas that failed or were unfit to be asked, with the reasons.
	Replicas []api.ReplicaReceipt

	// Context is, with api.CodeTooManySiblings, the context with which to write the merged value.
	// With api.CodePreconditionFailed it is the current revision, or nil if the key does not exist.
	Context *vclock.Context

	// RetryAfter is how long the client should wait after api.CodeOverloaded.
	RetryAfter time.Duration

	// ValueSize is the size in bytes of a value that was too large to be locked, and otherwise 0.
	ValueSize int

	// Err is the underlying error, if any.
	Err error

	// Retry tells the coordinator how a write may still succeed. It is never sent to other nodes.
	Retry Retry

	// NewerRing is, with RetryWithNewRing, the ring version to wait for. 0 means that the other nodes
	// are the ones that have to catch up.
	NewerRing uint64
}

// Retry says how the coordinator may retry a failed write without applying it twice.
type Retry uint8

// The ways to retry a write.
const (
	NoRetry            Retry = iota // a retry cannot help, or the write may have been applied
	RetryOnOtherOwner               // another owner of the key may be able to coordinate it
	RetryWithNewRing                // start over under a newer ring version
	RetryWithNewBallot              // linearizable: propose again under a higher ballot
	RetryOnLeader                   // linearizable: send it to the owner that has become the leader
)

// NeedsRetry reports whether a write failed and should be retried in the given way. e may be nil.
func (e *Error) NeedsRetry(retry Retry) bool {
	return e != nil && e.Retry == retry
}

func (e *Error) Error() string {
	if e.Err != nil {
		return string(e.Code) + ": " + e.Detail + ": " + e.Err.Error()
	}
	return string(e.Code) + ": " + e.Detail
}

// Unwrap returns the underlying error, or nil.
func (e *Error) Unwrap() error { return e.Err }

// Reject returns the error for an operation that was not applied and never will be.
func Reject(code api.Code, format string, args ...any) *Error {
	return &Error{Code: code, Detail: fmt.Sprintf(format, args...), Outcome: api.NotApplied}
}

// OverloadedError returns the error for an operation that was rejected because this node has
// reached a limit that package budget does not keep. excess completes the sentence "this node has ...".
func OverloadedError(excess string) *Error {
	return overloaded("this node has " + excess + " already")
}

// LimitError returns the error for an operation that a budget.Limit or budget.Stage of this node has refused.
func LimitError(refusal error) *Error {
	return overloaded(refusal.Error() + " on this node")
}

func overloaded(cause string) *Error {
	return &Error{
		Code:       api.CodeOverloaded,
		Outcome:    api.NotApplied,
		RetryAfter: time.Second,
		Detail:     cause + ": send fewer concurrent requests, or use another node",
	}
}

// ContentionError returns the error for an operation that has waited in vain for a locked key.
func ContentionError(key ring.Key) *Error {
	return Reject(api.CodeContention, "other requests kept %s busy: try again, or send fewer concurrent requests for it", DescribeKey(key))
}

// DescribeKey names a key in a message for the client, in the form that redact.Message hides from everybody
// else. The only hidden keys that can be busy are tokens.
func DescribeKey(key ring.Key) string {
	if ring.IsHiddenBucket(key.Bucket) {
		return "this idempotency key"
	}
	return fmt.Sprintf("key %q of bucket %s", key.Name, ring.BucketName(key.Bucket))
}

// ErrSettingsFull is the Error.Err of a change for which the settings of all buckets have no room.
var ErrSettingsFull = errors.New("the bucket settings are full")
