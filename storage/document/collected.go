package document

import (
	"slices"

	"github.com/rondodb/rondo/storage/vclock"
)

// WithoutCollected returns an object without the versions that would undo a delete which a replica
// has already collected. held is that replica's object, and stable its stable
// timestamp. The clock of the result is that of o, so the dropped versions count as replaced.
//
// A version up to the stable timestamp that the replica does not know was collected. That is the
// whole rule for ordinary values. A document also carries fields of earlier versions, so a recent
// one can bring back what was collected. It is kept only together with the delete that hides them.
func WithoutCollected(o, held vclock.Object, stable uint64) vclock.Object {
	isCollected := func(s vclock.Sibling) bool {
		return s.Time <= stable && !held.Clock.Contains(s.Dot)
	}
	recent := without(o, isCollected)
	if stable == 0 || !recent.IsDocument() {
		return recent
	}
	// The clock of held does not decide about fields: it may have learned of a collected delete again,
	// without the document that hides them.
	known := seenBy(held.Siblings)
	collected := func(v Version) bool {
		return v.Time <= stable && !known.Contains(v.Dot)
	}
	if !hasUnknownPast(o, known) || !joinShows(recent.Siblings, collected) {
		return recent
	}
	withDeletes := without(o, func(s vclock.Sibling) bool { return isCollected(s) && !s.Deletes() })
	if !joinShows(withDeletes.Siblings, collected) {
		return withDeletes
	}
	return without(recent, func(s vclock.Sibling) bool { return joinShows([]vclock.Sibling{s}, collected) })
}

func without(o vclock.Object, drop func(vclock.Sibling) bool) vclock.Object {
	if slices.ContainsFunc(o.Siblings, drop) {
		o.Siblings = slices.DeleteFunc(slices.Clone(o.Siblings), drop)
	}
	return o
}

// hasUnknownPast reports whether an object builds on versions that a clock lacks. If it does not,
// which is usual, no document needs to be decoded.
func hasUnknownPast(o vclock.Object, known vclock.Clock) bool {
	for _, s := range o.Siblings {
		known = known.With(s.Dot)
	}
	return !known.Covers(o.Clock)
}

// joinShows reports whether the join of some versions shows a change for which match returns true.
func joinShows(versions []vclock.Sibling, match func(Version) bool) bool {
	d, err := JoinAll(versions)
	if err != nil {
		return false // readers report a document that cannot be decoded
	}
	return d.root.shows(match)
}

func (m member) shows(match func(Version) bool) bool {
	for _, a := range m.set {
		if match(a.Version) {
			return true
		}
	}
	for _, s := range m.sums {
		firstCounts := s.removed == removal{}
		if s.counts() && match(s.last) || firstCounts && match(s.first) {
			return true
		}
	}
	for _, below := range m.members {
		if below.shows(match) {
			return true
		}
	}
	return false
}
