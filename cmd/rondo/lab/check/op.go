package check

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"time"
)

// Kind is what an operation does.
type Kind string

// Kinds of operations.
const (
	Put    Kind = "put"
	Delete Kind = "delete"
	Read   Kind = "read"
	// Add adds a value to the existing ones. Only linearizable operations use it.
	Add Kind = "add"
	// Txn is an operation with Steps, of which at least one writes. A read-only transaction is a Read.
	Txn Kind = "txn"
)

// Outcome is the result of an operation as far as its client knows.
type Outcome string

// Outcomes. Fail is only for operations that certainly did not happen. A timeout, a broken
// connection or a server error is Unknown.
const (
	OK      Outcome = "ok"
	Fail    Outcome = "fail"
	Unknown Outcome = "unknown"
)

// EmptyContext is the ContextIn of a write that replaces nothing.
const EmptyContext = "none"

// Op is one operation of a history.
type Op struct {
	ID     int    `json:"id"`
	Client string `json:"client"`
	// Session names a client session, whose reads must never be older than what the session has
	// read and written. "" = none.
	Session string `json:"session,omitempty"`
	Node    string `json:"node,omitempty"` // the node that was asked
	Key     string `json:"key"`
	Kind    Kind   `json:"kind"`
	Value   string `json:"value,omitempty"` // of a put; unique among the puts of a key

	// ContextIn is the context that was sent: "" for a blind write, or EmptyContext. ContextOut is the
	// context in the response.
	ContextIn  string `json:"context_in,omitempty"`
	ContextOut string `json:"context_out,omitempty"`

	Values []string `json:"values,omitempty"` // the versions in the response

	// Want is how many replicas had to respond, and Acked how many did, according to the receipt.
	// WantDurable and Durable are the same for durable acknowledgements. 0 means not requested.
	Want        int `json:"want,omitempty"`
	Acked       int `json:"acked,omitempty"`
	WantDurable int `json:"want_durable,omitempty"`
	Durable     int `json:"durable,omitempty"`

	// Sloppy means that the client allowed fallback replicas, and Fallbacks is how many of the
	// counted replicas were fallbacks. A write on fallback replicas is guaranteed to arrive, but
	// not to be in the next read, so such an operation cannot be Strict.
	Sloppy    bool `json:"sloppy,omitempty"`
	Fallbacks int  `json:"fallbacks,omitempty"`

	// Expires is when the version of a put expires, by the clock of this history; 0 =
	// never. Skew is how far that may be off in either direction, because of the duration of the
	// request and the clocks involved. From Expires-Skew on, the version may be missing, as if
	// deleted. A read that begins after Expires+Skew must not return it. If the outcome of the put is
	// Unknown, only the first rule applies, because the version's timestamp is unknown.
	Expires int64 `json:"expires,omitempty"`
	Skew    int64 `json:"skew,omitempty"`

	// Element is what a put adds to the set that its key holds; unique among the puts of a key.
	// Elements, for a read of a set, is the union of the returned versions, in any order. See
	// LostElement for the rules for a history of sets.
	Element  string   `json:"element,omitempty"`
	Elements []string `json:"elements,omitempty"`

	// Strict means that the operation used r+w>n and counted only owners, so the quorum rules
	// apply.
	Strict bool `json:"strict,omitempty"`
	// Scope limits the quorum rules in a cluster with several regions. They apply between two strict
	// operations that have the same scope, or of which one has none. So an operation with the level
	// local has its region as its scope, and one with the level each has none.
	Scope string `json:"scope,omitempty"`
	// Minority means that a strict operation asked at most half of the replicas. Such a read
	// includes every acknowledged write. But if it also returns an unfinished write on a single
	// replica, a later read may miss that write. Writes without a context may miss a write of this
	// kind, and such a write may miss what it should replace.
	Minority bool `json:"minority,omitempty"`
	// Final marks a read after all faults were over and all replicas had time to agree, through a
	// quorum or from one replica alone. All final reads of a key must return the same versions.
	Final bool `json:"final,omitempty"`
	// Digest belongs to a final read from one replica alone, which Node names. Two digests are
	// equal if and only if the stored objects are, including what responses omit, such as tombstones.
	// "" = not taken; a replica that holds nothing needs a digest of its own.
	Digest string `json:"digest,omitempty"`

	// Invoke and Return are when the operation began and ended, in nanoseconds of one monotonic
	// clock for the whole history. If the outcome is Unknown, Return is when the client gave up, or
	// 0 if the record ends before; no rule uses it.
	Invoke  int64   `json:"invoke"`
	Return  int64   `json:"return,omitempty"`
	Outcome Outcome `json:"outcome"`
	// Reason is the error in the response. No rule uses it.
	Reason string `json:"reason,omitempty"`
	// Refused means that the operation was correctly rejected, for example because its precondition
	// failed. The outcome is Fail, but the cluster was available.
	Refused bool `json:"refused,omitempty"`

	// Linearizable marks an operation on a linearizable key. Either all operations on a key have
	// it, or none. ContextIn is then a precondition: EmptyContext means that the key must not
	// exist, and a revision that it must be unchanged. If the precondition failed, the operation is
	// Refused, and ContextOut is the key's revision.
	Linearizable bool `json:"linearizable,omitempty"`

	// Steps make the operation a transaction. Key then names a key set: keys that only operations with
	// this Key use. A single-key request for one of them is recorded as a transaction with one step.
	// Value is what all its steps write, and Refused means that one of their conditions failed.
	Steps []Step `json:"steps,omitempty"`
}

// WasServed reports whether the cluster was available for the operation.
func (o *Op) WasServed() bool { return o.Outcome == OK || o.Refused }

// String returns the operation on one line.
func (o Op) String() string {
	var b strings.Builder
	say := func(when bool, format string, args ...any) {
		if when {
			fmt.Fprintf(&b, format, args...)
		}
	}
	ok := o.Outcome == OK
	say(true, "#%d %s %s", o.ID, o.Client, o.Kind)
	say(o.Value != "", " %q", o.Value)
	say(o.Element != "", " adding %q", o.Element)
	say(len(o.Steps) > 0, " (%s)", o.describeSteps())
	say(o.Node != "", " at %s", o.Node)
	say(o.Kind != Read && o.Kind != Txn && o.ContextIn == "", ", without a context")
	say(o.ContextIn != "", ", context %s", tokenSuffix(o.ContextIn))
	say(true, " → %s", o.Outcome)
	say(o.Reason != "", " (%s)", o.Reason)
	say(o.Kind == Read && ok && len(o.Steps) == 0, " %q", o.Values)
	say(o.Kind == Read && ok && len(o.Elements) > 0, " with %d elements", len(o.Elements))
	say(ok && o.Acked < o.Want, ", %d of %d replicas", o.Acked, o.Want)
	say(ok && o.Durable < o.WantDurable, ", durable on %d of %d", o.Durable, o.WantDurable)
	say(o.Fallbacks > 0, ", %d fallback replicas", o.Fallbacks)
	say(o.Expires != 0, ", expires at %v (give or take %v)", time.Duration(o.Expires), time.Duration(o.Skew))
	say(o.Digest != "", ", digest %s", tokenSuffix(o.Digest))
	say(o.ContextOut != "", ", context %s", tokenSuffix(o.ContextOut))
	say(true, " [%v", time.Duration(o.Invoke))
	say(o.Outcome != Unknown, " to %v", time.Duration(o.Return))
	say(true, "]")
	say(o.Strict, " strict")
	say(o.Scope != "", " in %s", o.Scope)
	say(o.Final, " final")
	return b.String()
}

// tokenSuffix returns the end of a token. It is a checksum, and so distinguishes tokens.
func tokenSuffix(token string) string {
	if len(token) <= 12 {
		return token
	}
	return "…" + token[len(token)-11:]
}

func (o Op) isWrite() bool { return o.Kind != Read }

// scopesOverlap reports whether strict operations with these scopes have a replica in common.
func scopesOverlap(a, b string) bool { return a == b || a == "" || b == "" }

// sendsToken reports whether o sent a context that came from a response.
func (o Op) sendsToken() bool { return o.ContextIn != "" && o.ContextIn != EmptyContext }

func (o Op) hasValidKind() bool {
	switch o.Kind {
	case Put, Delete, Read:
		return true
	case Add:
		return o.Linearizable
	case Txn:
		return len(o.Steps) > 0
	}
	return false
}

func (o Op) validate() error {
	switch {
	case !o.hasValidKind():
		return fmt.Errorf("kind %q", o.Kind)
	case o.Outcome != OK && o.Outcome != Fail && o.Outcome != Unknown:
		return fmt.Errorf("outcome %q", o.Outcome)
	case o.Outcome != Unknown && o.Return < o.Invoke:
		return errors.New("it returned before it was invoked")
	case o.Final && o.Kind != Read:
		return errors.New("a write cannot be final")
	case o.Digest != "" && !o.Final:
		return errors.New("a digest belongs to a final read")
	case o.Element != "" && o.Kind != Put:
		return errors.New("only a put adds an element")
	case len(o.Elements) > 0 && o.Kind != Read:
		return errors.New("only a read shows elements")
	case min(o.Want, o.Acked, o.WantDurable, o.Durable, o.Fallbacks) < 0:
		return errors.New("a receipt below zero")
	case o.Strict && o.Fallbacks > 0:
		return errors.New("an operation that fallback replicas took part in is not strict")
	case o.Scope != "" && !o.Strict:
		return errors.New("only a strict operation has a scope")
	case (o.Expires != 0 || o.Skew != 0) && o.Kind != Put:
		return errors.New("only what is put expires")
	case o.Skew < 0:
		return errors.New("a skew below zero")
	}
	return nil
}

// earliestExpiry returns the first moment at which a put's version may be missing because it has
// expired. It is only valid for versions that expire.
func (o Op) earliestExpiry() int64 { return max(o.Invoke, addTimeClamped(o.Expires, -o.Skew)) }

// isCertainlyExpiredAt reports whether a read that begins at this time must no longer return a put's
// version.
func (o Op) isCertainlyExpiredAt(begins int64) bool {
	return o.Expires != 0 && o.Outcome == OK && begins > addTimeClamped(o.Expires, o.Skew)
}

// addTimeClamped adds a duration to a time, and clamps the result to the range of int64.
func addTimeClamped(at, by int64) int64 {
	switch sum := at + by; {
	case by > 0 && sum < at:
		return math.MaxInt64
	case by < 0 && sum > at:
		return math.MinInt64
	default:
		return sum
	}
}
