package document

import (
	"slices"

	"github.com/rondodb/rondo/storage/vclock"
)

// WithoutCollected removes the versions from incoming that would undo a delete which a replica has
// already garbage collected. stored is that replica's object, and stable is its stable timestamp. The
// result keeps the clock of incoming, so the removed versions count as superseded.
//
// A version up to the stable timestamp that the replica does not know was collected. That is the whole
// rule for ordinary values. A document also contains fields of earlier versions, so a recent version
// can resurrect collected fields. It is kept only together with the delete that hides them.
func WithoutCollected(incoming, stored vclock.Object, stable uint64) vclock.Object {
	isCollected := func(sibling vclock.Sibling) bool {
		return sibling.Time <= stable && !stored.Clock.Contains(sibling.Dot)
	}
	recent := withoutSiblings(incoming, isCollected)
	if stable == 0 || !recent.IsDocument() {
		return recent
	}

	// For fields, use the clocks inside the stored documents. The object's clock may have received the
	// dot of a collected delete again, without the document that hides the fields.
	known := unionOfSeenClocks(stored.Siblings)
	resurrectsFields := func(siblings ...vclock.Sibling) bool {
		return joinHasVisibleChange(siblings, func(change Version) bool {
			return change.Time <= stable && !known.Contains(change.Dot)
		})
	}
	if !dependsOnUnknownVersions(incoming, known) || !resurrectsFields(recent.Siblings...) {
		return recent
	}

	withDeletes := withoutSiblings(incoming, func(sibling vclock.Sibling) bool {
		return isCollected(sibling) && !sibling.IsDelete()
	})
	if !resurrectsFields(withDeletes.Siblings...) {
		return withDeletes
	}
	return withoutSiblings(recent, func(sibling vclock.Sibling) bool { return resurrectsFields(sibling) })
}

func withoutSiblings(o vclock.Object, drop func(vclock.Sibling) bool) vclock.Object {
	if slices.ContainsFunc(o.Siblings, drop) {
		o.Siblings = slices.DeleteFunc(slices.Clone(o.Siblings), drop)
	}
	return o
}

// dependsOnUnknownVersions reports whether an object is based on versions that known lacks. Usually
// it is not, and no document has to be decoded.
func dependsOnUnknownVersions(o vclock.Object, known vclock.Clock) bool {
	for _, s := range o.Siblings {
		known = known.With(s.Dot)
	}
	return !known.Covers(o.Clock)
}

// joinHasVisibleChange reports whether the join of some versions shows a change that matches; see
// field.hasVisibleChange.
func joinHasVisibleChange(versions []vclock.Sibling, match func(Version) bool) bool {
	release := Reserve(versions)
	defer release()
	d, err := JoinAll(versions)
	if err != nil {
		return false // readers report a document that cannot be decoded
	}
	return d.root.hasVisibleChange(match)
}

// hasVisibleChange reports whether the field or its descendants contain an assignment, or an
// addition that still counts, for whose version match returns true.
func (f field) hasVisibleChange(match func(Version) bool) bool {
	for _, assigned := range f.assignments {
		if match(assigned.Version) {
			return true
		}
	}
	for _, s := range f.sums {
		if s.hasVisibleAddition(match) {
			return true
		}
	}
	for _, child := range f.children {
		if child.hasVisibleChange(match) {
			return true
		}
	}
	return false
}

// ExtendsPrunedSum reports whether joining two objects would drop an addition that stored has never
// seen, because stored has pruned its sum. Pruning waits for all owners, but not for former ones.
func ExtendsPrunedSum(incoming, stored vclock.Object) bool {
	if !incoming.IsDocument() || !stored.IsDocument() {
		return false
	}
	release := Reserve(slices.Concat(incoming.Siblings, stored.Siblings))
	defer release()
	ours, err := JoinAll(stored.Siblings)
	if err != nil {
		return false // readers report a document that cannot be decoded
	}
	// Joining the incoming siblings could already drop the addition.
	return slices.ContainsFunc(incoming.Siblings, func(sibling vclock.Sibling) bool {
		theirs, err := Decode(sibling.Value)
		return err == nil && theirs.root.extendsPrunedSum(ours.root, ours.Seen)
	})
}

func (f field) extendsPrunedSum(stored field, seen vclock.Clock) bool {
	for _, s := range f.sums {
		_, retained := slices.BinarySearchFunc(stored.sums, s, compareByFirstAddition)
		pruned := !retained && seen.Contains(s.first.Dot)
		if pruned && s.isActive() && !seen.Contains(s.last.Dot) {
			return true
		}
	}
	for name, child := range f.children {
		if child.extendsPrunedSum(stored.children[name], seen) {
			return true
		}
	}
	return false
}
