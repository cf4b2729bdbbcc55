package vclock

import (
	"encoding/binary"
	"slices"
	"time"
)

// Precedence says how a version relates to concurrent ones. It lets a restore lose against writes that
// it could not see. MergeObjects ignores it: a version that has lost stays in the object, and is only
// hidden from readers. Dropping it would depend on the order of merges, and could leave no version at all.
type Precedence uint8

const (
	// Normal is the precedence of almost all writes.
	Normal Precedence = iota

	// Weak marks a version that a conditional restore has written, or that discards an expired document.
	Weak

	// BesideWeak marks a write whose coordinator had a weak version, and kept it as a sibling. The two
	// did not overlap, so the usual rules for siblings apply.
	BesideWeak

	// WeakToDeletes replaces Weak where a restore replaces a document. Hiding its fields because of a patch would leave
	// neither them nor those that they have replaced. So only a delete does, and other writes win field by field.
	WeakToDeletes
)

// overlapWindow is how much later than a weak version a value may be, and still hide it, in nanoseconds.
// An even later value still takes priority, by its timestamp. Without the limit, a replica that has missed
// a restore could discard a whole document with one patch, however long afterward.
const overlapWindow = uint64(time.Minute)

// SetFloor exempts a weak version from losing against writes with timestamps up to floor, because the
// restored value counts as newer than those. 0 means none.
func (s *Sibling) SetFloor(floor uint64) {
	if floor != 0 {
		s.Metadata = binary.AppendUvarint(nil, floor)
	}
}

// IsWeakAgainst reports whether s is weak, and the other version is later than its floor.
func (s *Sibling) IsWeakAgainst(other Sibling) bool {
	floor, _ := binary.Uvarint(s.Metadata) // 0 if there is none
	return canLose(*s) && other.Time > floor
}

// IsOverruled reports whether s is a weak version that has lost against one of its siblings.
func (s *Sibling) IsOverruled(siblings []Sibling) bool {
	if !canLose(*s) {
		return false
	}
	return slices.ContainsFunc(siblings, func(other Sibling) bool {
		switch {
		case canLose(other), !s.IsWeakAgainst(other):
			return false
		case s.Precedence == WeakToDeletes:
			return other.IsDelete()
		case other.Precedence == BesideWeak: // it is later than the weak versions that it has kept
			return other.Time <= s.Time
		}
		return other.IsDelete() || other.Time <= s.Time+overlapWindow
	})
}

// IsWeak reports whether the version has the precedence Weak.
func IsWeak(s Sibling) bool { return s.Precedence == Weak }

func canLose(s Sibling) bool { return IsWeak(s) || s.Precedence == WeakToDeletes }

// HideOverruled returns the object with its overruled versions turned into deletes. The result is for
// reading, and must not be stored.
func (o Object) HideOverruled() Object {
	if len(o.Siblings) < 2 || !slices.ContainsFunc(o.Siblings, canLose) {
		return o
	}
	hidden := slices.Clone(o.Siblings)
	for i := range hidden {
		if hidden[i].IsOverruled(o.Siblings) {
			hidden[i].Expiry = ExpiryDeleted
		}
	}
	return Object{Clock: o.Clock, Siblings: hidden}
}

// YieldToRestore prepares a stored object for a merge. If it only awaits garbage collection, and incoming
// has a new weak version, it returns the object without the versions that incoming has not seen. The
// replicas that the restore has read had already collected those, so they must not overrule it. stable
// is the store's stable timestamp.
func (o Object) YieldToRestore(incoming Object, stable uint64) Object {
	if !slices.ContainsFunc(incoming.Siblings, func(s Sibling) bool { return IsWeak(s) && s.Time > stable }) {
		return o
	}
	if at, ok := o.CollectableAt(); !ok || at > stable {
		return o
	}
	o.Siblings = slices.DeleteFunc(slices.Clone(o.Siblings), func(s Sibling) bool { return !incoming.Clock.Contains(s.Dot) })
	return o
}
