package register

import (
	"errors"

	"github.com/rondodb/rondo/storage/vclock"
)

// Condition is the precondition of a change.
type Condition uint8

const (
	Always   Condition = iota // no precondition
	IfAbsent                  // the key has no value
	IfExists                  // the key has a value
	IfMatch                   // the current revision, which may be that of a delete, is Change.Revision

	// IfStillAbsent requires that the key has no value, and was not changed after Change.Revision, which
	// is 0 if the register did not exist.
	IfStillAbsent
)

// Change is a request to the leader of a register.
type Change struct {
	Condition Condition
	Revision  uint64 // the expected revision, for IfMatch and IfStillAbsent
	ID        ID     // if it is zero, a retry is applied again

	// KeepValue makes the register remember the new value, which must be JSON, so that a retry can
	// return it.
	KeepValue bool

	// Restored is the revision that the value has in the backup from which it is restored, or 0. The
	// change gets a later revision, and the register then rejects all IDs that the value may already
	// include.
	Restored uint64

	// Apply computes the new value or tombstone. old is nil if the key has no value. An error rejects the
	// change. If Make is nil, the request is a read.
	Apply func(old *vclock.Sibling) (vclock.Sibling, error)
}

// Result is the outcome of a change. It is valid once a majority has stored the object that ApplyChange
// returned with it.
type Result struct {
	// Revision is the revision that the change has produced, or else the current one. Revisions grow with
	// every change of the register, including deletes.
	Revision uint64

	// Version is the version with that revision, without metadata. It is nil for a retried request whose
	// value is no longer known.
	Version *vclock.Sibling

	Expiry          uint64     // of that version
	Applied         ChangeMark // identifies the change if this call has applied it; otherwise zero
	ConditionFailed bool       // the precondition failed
	Replayed        bool       // an earlier request with the same ID has applied the change
	Err             error      // the error of Change.Apply
}

// Errors of ApplyChange. The register is unchanged after each of them.
var (
	// ErrPreempted means that another leader has a later ballot.
	ErrPreempted = errors.New("another owner has become the leader of this key")

	// ErrForgotten means that the history no longer shows whether a request was applied before.
	ErrForgotten = errors.New("the idempotency key is too old to tell whether the request was already applied")

	// ErrAhead means that the ID comes from a fast clock, and the history has no room for more such IDs.
	ErrAhead = errors.New("too many recent requests have IDs from the future")
)

// ApplyChange applies a change to a register, as the leader with the given ballot, and returns the
// object to propose. The leader must not respond before a majority has that object on disk, even if
// nothing has changed: the result depends on object, which may be a version that no other owner
// has.
//
// wallClock is the leader's clock, in nanoseconds since 1970. New revisions are at least wallClock,
// and later than after; see storage.Objects.Update. If the register is locked, even a read fails with a
// *LockedError.
func ApplyChange(object vclock.Object, ballot Ballot, wallClock, after uint64, change Change) (vclock.Object, Result, error) {
	if err := checkUnlocked(object); err != nil {
		return object, Result{}, err
	}
	current, meta, err := currentVersion(object, after)
	if err != nil {
		return object, Result{}, err
	}
	hasID := change.ID != (ID{})
	if hasID {
		original, err := meta.findRequest(change.ID, wallClock)
		if err != nil {
			return object, Result{}, err
		}
		if original != nil {
			object, err = Repropose(object, ballot)
			return object, replayedResult(original, current), err
		}
	}

	// setCurrent makes a version the current one, with a new revision. advance also records it as a change.
	changed := false
	setCurrent := func(version vclock.Sibling) {
		version.Time = max(wallClock, current.Time+1, after+1, change.ID.minRevision()+1)
		current = version
		changed = true
	}
	advance := func(version vclock.Sibling) {
		setCurrent(version)
		meta.addMark(ChangeMark{ballot, current.Time})
	}
	if current.Expired(wallClock) {
		advance(vclock.Sibling{Tombstone: true})
	}

	var result Result
	next, err := change.evaluate(current, meta.lastChange(after))
	switch {
	case errors.Is(err, errCondition):
		result.ConditionFailed = true
	case err != nil:
		result.Err = err
	case next != nil:
		// A revision is later than the IDs of all requests that contributed to it. So a restored value
		// includes no request with an ID later than its old revision. That revision may come from a wrong
		// clock, and must not block all requests until then: no accepted ID is beyond MaxAhead.
		meta.evictedUpTo = max(meta.evictedUpTo, min(change.Restored, wallClock+uint64(MaxAhead)))
		after = max(after, change.Restored)
		advance(*next)
		result.Applied = meta.marks[0]
		if hasID {
			meta.addRequest(change.toHistoryEntry(current))
		}
	}

	// Even "not found" must be committed, so that an earlier uncommitted write cannot appear later.
	isDelete := change.Apply != nil && err == nil
	switch {
	case current.Time == 0 && isDelete:
		advance(vclock.Sibling{Tombstone: true})
	case current.Time == 0:
		setCurrent(vclock.Sibling{Tombstone: true})
	}

	result.Revision = current.Time
	result.Expiry = current.Expiry
	result.Version = withoutMetadata(current)
	if !changed {
		object, err = Repropose(object, ballot)
		return object, result, err
	}
	meta.trim(wallClock, current.Tombstone)
	current.Metadata = meta.encode()
	object, err = withVersion(object, ballot, current)
	return object, result, err
}

var errCondition = errors.New("the condition does not hold")

// evaluate returns the version that the change produces from the current one, or nil if it changes
// nothing. If the precondition fails, the error is errCondition.
func (c *Change) evaluate(current vclock.Sibling, lastChange uint64) (*vclock.Sibling, error) {
	var old *vclock.Sibling
	if !current.Tombstone {
		old = &current
	}
	switch {
	case c.Condition == IfAbsent && old != nil:
		return nil, errCondition
	case c.Condition == IfExists && old == nil:
		return nil, errCondition
	case c.Condition == IfMatch && (current.Time == 0 || current.Time != c.Revision):
		return nil, errCondition
	case c.Condition == IfStillAbsent && (old != nil || lastChange > c.Revision):
		return nil, errCondition
	case c.Apply == nil:
		return nil, nil
	}
	next, err := c.Apply(old)
	if err != nil {
		return nil, err
	}
	// With an ID, even a delete of an absent key is recorded, so that a late retry deletes nothing.
	if next.Tombstone && old == nil && c.ID == (ID{}) {
		return nil, nil
	}
	return &next, nil
}

// toHistoryEntry returns the history entry for the change, which has produced version.
func (c *Change) toHistoryEntry(version vclock.Sibling) completedRequest {
	r := completedRequest{ID: c.ID, revision: version.Time, expiry: version.Expiry}
	if c.KeepValue && len(version.Value) <= maxKeptValue {
		r.value = version.Value
	}
	return r
}

// replayedResult returns the result of the original request with an ID, as far as it is still known.
func replayedResult(original *completedRequest, current vclock.Sibling) Result {
	result := Result{Revision: original.revision, Expiry: original.expiry, Replayed: true}
	switch {
	case current.Time == original.revision:
		result.Version = withoutMetadata(current)
		result.Expiry = current.Expiry // see Extend
	case len(original.value) > 0:
		result.Version = &vclock.Sibling{
			Time:        original.revision,
			Expiry:      original.expiry,
			ContentType: vclock.TypeJSON,
			Value:       original.value,
		}
	}
	return result
}

func withoutMetadata(s vclock.Sibling) *vclock.Sibling {
	s.Metadata = nil
	return &s
}

// Canonical returns the canonical form of a register's object: only its newest version, with a
// clock that contains only the register's own dots. It returns the zero Object for other objects.
func Canonical(object vclock.Object) vclock.Object {
	if !object.IsRegister() {
		return vclock.Object{}
	}
	return vclock.Object{
		Clock:    vclock.Clock{}.WithUpTo(object.Siblings[0].Dot),
		Siblings: object.Siblings[:1:1],
	}
}

// currentVersion returns the current version of a register, and its metadata. A register that does not
// exist has a tombstone with time 0. Any history that it once had was garbage collected with its last
// tombstone, whose timestamp was earlier than after.
func currentVersion(object vclock.Object, after uint64) (current vclock.Sibling, meta metadata, err error) {
	if len(object.Siblings) == 0 {
		meta.collectedUpTo = saturatingSub(after, vclock.MinRegisterTombstoneAge)
		return vclock.Sibling{Tombstone: true}, meta, nil
	}
	current = object.Siblings[0]
	meta, err = metadataOf(&current)
	return current, meta, err
}

// Repropose returns the current version of a register with the given ballot, so that a new leader can
// propose it again. The revision does not change.
func Repropose(object vclock.Object, ballot Ballot) (vclock.Object, error) {
	if BallotOf(object) == ballot {
		return object, nil
	}
	return withVersion(object, ballot, object.Siblings[0])
}

// Extend returns a register, which must exist, with another expiry. The revision does not change.
func Extend(object vclock.Object, ballot Ballot, expiry uint64) (vclock.Object, error) {
	if object.IsLocked() {
		return object, checkUnlocked(object)
	}
	version := object.Siblings[0]
	version.Expiry = expiry
	return withVersion(object, ballot, version)
}

// withVersion returns the register with version as its next version, and assigns the version's dot.
func withVersion(object vclock.Object, ballot Ballot, version vclock.Sibling) (vclock.Object, error) {
	version.Dot = vclock.Dot{Actor: vclock.Register, Counter: uint64(ballot) + 1}
	switch previous := BallotOf(object); {
	case previous > ballot:
		return object, ErrPreempted
	case previous == ballot:
		version.Dot.Counter = object.Siblings[0].Dot.Counter + 1
	}
	if version.Dot.Counter&maxVersion == 0 {
		return object, errBallotsExhausted
	}
	return Canonical(vclock.Object{Siblings: []vclock.Sibling{version}}), nil
}

// ChangeMark identifies one change of a register by the ballot with which it was proposed, and its
// revision.
type ChangeMark struct {
	ballot   Ballot
	revision uint64
}

// LastChange returns the mark of the latest change that a register includes, or the zero mark.
func LastChange(object vclock.Object) ChangeMark {
	if len(object.Siblings) == 0 {
		return ChangeMark{}
	}
	meta, err := metadataOf(&object.Siblings[0])
	if err != nil || len(meta.marks) == 0 {
		return ChangeMark{}
	}
	return meta.marks[0]
}

// IncludesChange reports whether a register includes a change that a leader proposed before it was
// preempted. If it does not, it never will, once a version later than object is committed. certain is
// false if too many leaders have changed the register since.
func IncludesChange(object vclock.Object, change ChangeMark) (included, certain bool) {
	if len(object.Siblings) == 0 {
		return false, true
	}
	meta, err := metadataOf(&object.Siblings[0])
	if err != nil {
		return false, false
	}
	for _, last := range meta.marks {
		if last.ballot <= change.ballot {
			return last.ballot == change.ballot && last.revision >= change.revision, true
		}
	}
	return false, len(meta.marks) < maxMarks
}
