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
	// Make returns the new value or tombstone, given the present value, nil = there is none. Its
	// error refuses the change. Without Make, nothing changes: this is a read.
	Make func(old *vclock.Sibling) (vclock.Sibling, error)
}

// Result says what a change has come to, once a majority has the version that came with it.
type Result struct {
	// the revision that the change has made, or else the present one, 0 = there never was any. It
	// grows with every change of the register, deletes included.
	Revision uint64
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
		switch revision, done, known := n.find(c.ID); {
		case !known:
			return o, Result{}, ErrForgotten
		case done:
			o, err = Settle(o, b)
			return o, Result{Revision: revision, Repeated: true}, err
		}
	}
	changed := len(o.Siblings) == 0 // "not found" must stay true, too
	next := func(s vclock.Sibling) {
		s.Time = max(wall, now.Time+1, after+1, c.ID.since()+1)
		now, changed, n.origin = s, true, b
	}
	if now.Expired(wall) {
		next(vclock.Sibling{Tombstone: true})
	}
	out := Result{}
	switch exists := !now.Tombstone; {
	case c.Condition == IfAbsent && exists,
		c.Condition == IfMatch && (now.Time == 0 || now.Time != c.Revision):
		out.Refused = true
	case c.Make != nil:
		old := &now
		if !exists {
			old = nil
		}
		s, err := c.Make(old)
		// a named delete of nothing is remembered too: a late copy of it must delete nothing
		if out.Err = err; err != nil || s.Tombstone && !exists && c.ID == (ID{}) {
			break
		}
		if next(s); c.ID != (ID{}) {
			n.remember(c.ID, now.Time)
		}
	}
	if !changed {
		out.Revision = now.Time
		o, err = Settle(o, b)
		return o, out, err
	}
	if now.Time == 0 {
		next(vclock.Sibling{Tombstone: true})
	}
	now.Notes, out.Revision = n.encode(), now.Time
	o, err = write(o, b, now)
	return o, out, err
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
		n.forgotten = max(after, vclock.MinRegisterTombstoneAge) - vclock.MinRegisterTombstoneAge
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

// Mark names one change of a register: its revision, and the ballot under which it was made.
type Mark struct {
	origin   Ballot
	revision uint64
}

// MarkOf returns the mark of the last change of a register.
func MarkOf(o vclock.Object) Mark {
	if len(o.Siblings) == 0 {
		return Mark{}
	}
	s := &o.Siblings[0]
	n, _ := notesOf(s) // Next reports an error
	return Mark{n.origin, s.Time}
}

// Includes reports whether a register includes a change that its holder had proposed before it was
// overtaken, built on the change before. The change is not there, and never will be, once a later
// version than o has a majority. sure is false if neither can be seen from o.
func Includes(o vclock.Object, change, before Mark) (in, sure bool) {
	now := MarkOf(o)
	if now.origin == change.origin {
		return now.revision >= change.revision, true
	}
	return false, now == before
}
