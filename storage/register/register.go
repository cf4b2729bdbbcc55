package register

import (
	"errors"

	"github.com/rondodb/rondo/storage/vclock"
)

// Condition is what must hold for a change to be made.
type Condition uint8

// The conditions.
const (
	Always   Condition = iota
	IfAbsent           // the key does not exist
	IfMatch            // it has Change.Revision, or is still deleted since then
)

// Change is a request to the holder of a register.
type Change struct {
	Condition Condition
	Revision  uint64 // for IfMatch
	ID        ID     // zero = a repeated request counts again
	// KeepValue has the register remember the new value, which must be JSON, for a repeated request.
	KeepValue bool
	// Restored is the revision that the value had where it was backed up, 0 = none. The change gets a
	// later one, and the register refuses from then on all IDs that the value may already include.
	Restored uint64
	// Make returns the new value or tombstone, given the present value, nil = there is none. Its
	// error refuses the change. Without Make, nothing changes: this is a read.
	Make func(old *vclock.Sibling) (vclock.Sibling, error)
}

// Result says what a change has come to, once a majority has the version that came with it.
type Result struct {
	// the revision that the change has made, or else the present one, 0 = there never was any. It
	// grows with every change of the register, deletes included.
	Revision uint64
	// Version is the one with that revision, without notes. It is nil for a repeated request whose
	// value is no longer known.
	Version *vclock.Sibling
	Expiry  uint64 // of that version
	// Applied identifies the change, if it was made just now. Otherwise it is zero.
	Applied  Mark
	Refused  bool  // the condition did not hold
	Repeated bool  // an earlier request with this ID has made the change
	Err      error // of Change.Make
}

// Errors of Next, which changes nothing then.
var (
	// ErrOvertaken means that another holder has a later ballot.
	ErrOvertaken = errors.New("another owner has become the holder of this key")
	// ErrForgotten means that nobody knows any more whether a repeated request was done before.
	ErrForgotten = errors.New("the register has forgotten whether this request has changed it")
	// ErrAhead means that the ID comes from a fast clock, and there is no room for more such IDs.
	ErrAhead = errors.New("too many recent requests have IDs from the future")
)

// Next returns what a register becomes by a change that its holder makes under a ballot. The holder
// must not answer before a majority has that version on disk, even if nothing has changed: the
// answer rests on what o has, and o may be a version that nobody else has heard of.
//
// Wall is the holder's clock, in nanoseconds since 1970. New revisions are later than that, and
// than after, see storage.Store.Update.
func Next(
	o vclock.Object, b Ballot, wall, after uint64, c Change,
) (vclock.Object, Result, error) {
	now, n, err := read(o, after)
	if err != nil {
		return o, Result{}, err
	}
	if c.ID != (ID{}) {
		first, err := n.find(c.ID, wall)
		if err != nil {
			return o, Result{}, err
		}
		if first != nil {
			o, err = Settle(o, b)
			return o, repeated(first, now), err
		}
	}

	changed := false
	advance := func(s vclock.Sibling) {
		s.Time = max(wall, now.Time+1, after+1, c.ID.since()+1)
		now = s
		changed = true
		n.mark(Mark{b, s.Time})
	}
	if now.Expired(wall) {
		advance(vclock.Sibling{Tombstone: true})
	}
	var result Result
	next, err := c.evaluate(now)
	switch {
	case errors.Is(err, errCondition):
		result.Refused = true
	case err != nil:
		result.Err = err
	case next != nil:
		// A revision is later than the IDs of all requests that have led to it.
		n.evicted = max(n.evicted, c.Restored)
		after = max(after, c.Restored)
		advance(*next)
		result.Applied = n.marks[0]
		if c.ID != (ID{}) {
			n.remember(c.request(now))
		}
	}
	if now.Time == 0 { // "not found" must stay true, too
		advance(vclock.Sibling{Tombstone: true})
	}

	result.Revision, result.Expiry, result.Version = now.Time, now.Expiry, withoutNotes(now)
	if !changed {
		o, err = Settle(o, b)
		return o, result, err
	}
	n.trim(wall, now.Tombstone)
	now.Notes = n.encode()
	o, err = write(o, b, now)
	return o, result, err
}

var errCondition = errors.New("the condition does not hold")

// evaluate returns the version that the change makes of the present one, nil if it changes nothing.
func (c *Change) evaluate(now vclock.Sibling) (*vclock.Sibling, error) {
	var old *vclock.Sibling
	if !now.Tombstone {
		old = &now
	}
	switch {
	case c.Condition == IfAbsent && old != nil:
		return nil, errCondition
	case c.Condition == IfMatch && (now.Time == 0 || now.Time != c.Revision):
		return nil, errCondition
	case c.Make == nil:
		return nil, nil
	}
	next, err := c.Make(old)
	if err != nil {
		return nil, err
	}
	// With an ID, even a delete of nothing is remembered: a late copy of it must delete nothing.
	if next.Tombstone && old == nil && c.ID == (ID{}) {
		return nil, nil
	}
	return &next, nil
}

// request returns what a register remembers of the change, which has made a version.
func (c *Change) request(made vclock.Sibling) request {
	r := request{ID: c.ID, revision: made.Time, expiry: made.Expiry}
	if c.KeepValue && len(made.Value) <= maxKeptValue {
		r.value = made.Value
	}
	return r
}

// repeated returns the result of the first request with an ID, as far as it is still known.
func repeated(first *request, now vclock.Sibling) Result {
	result := Result{Revision: first.revision, Expiry: first.expiry, Repeated: true}
	switch {
	case now.Time == first.revision:
		result.Version = withoutNotes(now)
	case len(first.value) > 0:
		result.Version = &vclock.Sibling{Time: first.revision, Expiry: first.expiry, ContentType: vclock.TypeJSON, Value: first.value}
	}
	return result
}

func withoutNotes(s vclock.Sibling) *vclock.Sibling {
	s.Notes = nil
	return &s
}

// Of returns the object of a register in its canonical form: its clock has its own versions alone.
func Of(o vclock.Object) vclock.Object {
	if !o.IsRegister() {
		return vclock.Object{}
	}
	return vclock.Object{
		Clock: vclock.Clock{}.WithUpTo(o.Siblings[0].Dot), Siblings: o.Siblings[:1:1],
	}
}

// read returns the present version of a register, and what it remembers. A register that is not
// there has a tombstone of time 0: whatever it once remembered was dropped with its last one, which
// was stamped before after.
func read(o vclock.Object, after uint64) (now vclock.Sibling, n notes, err error) {
	if len(o.Siblings) == 0 {
		n.created = earlier(after, vclock.MinRegisterTombstoneAge)
		return vclock.Sibling{Tombstone: true}, n, nil
	}
	now = o.Siblings[0]
	n, err = notesOf(&now)
	return now, n, err
}

// Settle returns the same version of a register under a ballot. It keeps its revision.
func Settle(o vclock.Object, b Ballot) (vclock.Object, error) {
	if BallotOf(o) == b {
		return o, nil
	}
	return write(o, b, o.Siblings[0])
}

// write returns the register with s as its next version under a ballot.
func write(o vclock.Object, b Ballot, s vclock.Sibling) (vclock.Object, error) {
	s.Dot = vclock.Dot{Actor: vclock.Register, Counter: uint64(b) + 1}
	switch was := BallotOf(o); {
	case was > b:
		return o, ErrOvertaken
	case was == b:
		s.Dot.Counter = o.Siblings[0].Dot.Counter + 1
	}
	if s.Dot.Counter&maxVersion == 0 {
		return o, errUsedUp
	}
	return Of(vclock.Object{Siblings: []vclock.Sibling{s}}), nil
}

// Mark identifies one change of a register: the ballot under which it was made, and its revision.
type Mark struct {
	ballot   Ballot
	revision uint64
}

// Includes reports whether a register includes a change that a holder had proposed before it was
// overtaken. If it does not, it never will, once a later version than o has a majority. sure is
// false if too many holders have changed the register since.
func Includes(o vclock.Object, change Mark) (in, sure bool) {
	if len(o.Siblings) == 0 {
		return false, true
	}
	n, err := notesOf(&o.Siblings[0])
	if err != nil {
		return false, false
	}
	for _, last := range n.marks {
		if last.ballot <= change.ballot {
			return last.ballot == change.ballot && last.revision >= change.revision, true
		}
	}
	return false, len(n.marks) < maxMarks
}
