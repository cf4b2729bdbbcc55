package api

import "encoding/json"

// Code names a kind of problem. Codes are stable; GET /problems/<code> says what to do about each.
type Code string

// Codes of problems.
const (
	CodeInvalidArgument     Code = "invalid_argument"
	CodeKeyNotFound         Code = "key_not_found"
	CodeTooManySiblings     Code = "too_many_siblings"
	CodeConflict            Code = "conflict"
	CodeIndexBuilding       Code = "index_building"
	CodePreconditionFailed  Code = "precondition_failed"
	CodeOutcomeForgotten    Code = "outcome_forgotten"
	CodeNodeNotFound        Code = "node_not_found"
	CodeUserNotFound        Code = "user_not_found"
	CodeRingUnavailable     Code = "ring_unavailable"
	CodeTooLarge            Code = "too_large"
	CodeQuorumUnavailable   Code = "quorum_unavailable"
	CodeOverloaded          Code = "overloaded"
	CodeNotReady            Code = "not_ready"
	CodeQuorumTimeout       Code = "quorum_timeout"
	CodeInsufficientStorage Code = "insufficient_storage"
	CodeReadOnly            Code = "read_only"
	CodeInternal            Code = "internal"
)

// Outcome says what became of a change that failed.
type Outcome string

// Outcomes of a failed change.
const (
	NotApplied Outcome = "not_applied" // no replica has it, or will get it
	Unknown    Outcome = "unknown"     // some replica may have it, or may still get it
)

// Problem is the document of every answer with a status of 400 or above (RFC 9457).
type Problem struct {
	Source
	Type    string  `json:"type"` // a path that the node serves
	Title   string  `json:"title"`
	Status  int     `json:"status"`            // HTTP status
	Detail  string  `json:"detail"`            // what is wrong and what to change
	Code    Code    `json:"code"`              // "" if the answer is not from Rondo
	Outcome Outcome `json:"outcome,omitempty"` // only for changes

	Quorum   *Tally           `json:"quorum,omitempty"`
	Replicas []ReplicaReceipt `json:"replicas,omitempty"` // those that failed, and why

	// with CodeKeyNotFound: never_written or deleted; Bucket, Key and Receipt are then set too
	Reason  string          `json:"reason,omitempty"`
	Bucket  string          `json:"bucket,omitempty"`
	Key     Key             `json:"key,omitempty"`
	Receipt json.RawMessage `json:"receipt,omitempty"` // a Receipt
	// of a deleted key, or of one with too many siblings
	Context string `json:"context,omitempty"`

	// why the ring is not changed, or why a node cannot be stopped
	Reasons   []string  `json:"reasons,omitempty"`
	Plan      *RingPlan `json:"plan,omitempty"` // of a refused ring change
	RequestID string    `json:"request_id,omitempty"`
}

// Error returns the code and the detail.
func (p *Problem) Error() string { return string(p.Code) + ": " + p.Detail }

// Tally counts the replicas towards a quorum.
type Tally struct {
	N        int  `json:"n"`
	Required int  `json:"required"`
	Acked    int  `json:"acked"`
	Durable  *int `json:"durable,omitempty"` // only for writes
}

// IdempotencyKeyDetail begins the detail of an invalid_argument problem that is about the
// Idempotency-Key. Clients recognize by it that their clock may be ahead.
const IdempotencyKeyDetail = "Idempotency-Key: "
