package document

import (
	"cmp"
	"slices"

	"github.com/rondodb/rondo/storage/vclock"
)

// counterSum is a series of additions that one actor has made to a number. Only that actor extends
// it, and only until it sees that the whole sum was removed; its next addition then starts a new
// sum. So does an addition to a large total, or one that would make it large.
//
// A removed sum is kept until PruneRemovedSums, because its actor may have extended it
// concurrently. The removal then says how much of the total no longer counts.
type counterSum struct {
	first   Version    // the first addition, whose dot identifies the sum
	last    Version    // the latest addition
	total   uint64     // of all additions, in two's complement
	removed sumRemoval // zero if no addition was removed
}

// sumRemoval records which additions of a sum were overwritten by an assignment, or removed.
type sumRemoval struct {
	by    Version // the assignment or removal
	upTo  uint64  // counter of the last removed addition
	total uint64  // of the sum up to that addition
}

// isActive reports whether the sum has an addition that was not removed.
func (s counterSum) isActive() bool {
	return s.removed.upTo < s.last.Dot.Counter
}

// mayHaveWrapped reports whether only the total modulo 2⁶⁴ is known. Directory format 11 extends a sum without
// a limit, and only there can several additions have a large total.
func (s counterSum) mayHaveWrapped() bool {
	return s.isActive() && s.first != s.last && isLargeTotal(s.total)
}

func isLargeTotal(total uint64) bool { return int64(total) >= 1<<62 || int64(total) <= -1<<62 }

// hasVisibleAddition reports whether the first or the last addition still counts, and matches.
func (s counterSum) hasVisibleAddition(match func(Version) bool) bool {
	if s.isActive() && match(s.last) {
		return true
	}
	neverRemoved := s.removed == sumRemoval{}
	return neverRemoved && match(s.first)
}

// isCoveredBy reports whether a clock contains all additions of the sum. A sum with one addition is a
// special case, because the context that a patch returns contains only the dot of that patch.
func (s counterSum) isCoveredBy(c vclock.Clock) bool {
	if s.first == s.last {
		return c.Contains(s.last.Dot)
	}
	return c.Covers(vclock.Clock{}.WithUpTo(s.last.Dot))
}

// join merges two states of the same sum. It keeps the latest addition and the most extensive removal.
func (s counterSum) join(other counterSum) counterSum {
	if other.last.Dot.Counter > s.last.Dot.Counter {
		s.last = other.last
		s.total = other.total
	}
	byExtent := cmp.Compare(other.removed.upTo, s.removed.upTo)
	byDot := other.removed.by.Dot.Compare(s.removed.by.Dot)
	if cmp.Or(byExtent, byDot) > 0 {
		s.removed = other.removed
	}
	return s
}

func compareByFirstAddition(a, b counterSum) int {
	return a.first.Dot.Compare(b.first.Dot)
}

// joinSums merges the sums of one field from two documents. If one document has seen a sum but no
// longer has it, the sum was removed and forgotten there, and is dropped.
func joinSums(a, b []counterSum, seenA, seenB vclock.Clock) (joined []counterSum) {
	for _, s := range a {
		if i, both := slices.BinarySearchFunc(b, s, compareByFirstAddition); both {
			joined = append(joined, s.join(b[i]))
		} else if !seenB.Contains(s.first.Dot) {
			joined = append(joined, s)
		}
	}
	for _, s := range b {
		if _, both := slices.BinarySearchFunc(a, s, compareByFirstAddition); !both && !seenA.Contains(s.first.Dot) {
			joined = append(joined, s)
		}
	}
	slices.SortFunc(joined, compareByFirstAddition)
	return joined
}

// withAddition returns the sums after version has added delta.
func withAddition(sums []counterSum, version Version, delta int64) []counterSum {
	sums = slices.Clone(sums)
	i := slices.IndexFunc(sums, func(s counterSum) bool {
		hasRoom := !isLargeTotal(s.total) && !isLargeTotal(uint64(delta)) && !isLargeTotal(s.total+uint64(delta))
		return s.first.Dot.Actor == version.Dot.Actor && s.isActive() && hasRoom
	})
	if i >= 0 {
		sums[i].last = version
		sums[i].total += uint64(delta)
		return sums
	}
	sums = append(sums, counterSum{first: version, last: version, total: uint64(delta)})
	slices.SortFunc(sums, compareByFirstAddition)
	return sums
}

// removeSums returns the sums after version has removed all their additions.
func removeSums(sums []counterSum, version Version) []counterSum {
	sums = slices.Clone(sums)
	for i, s := range sums {
		if s.isActive() {
			sums[i].removed = sumRemoval{by: version, upTo: s.last.Dot.Counter, total: s.total}
		}
	}
	return sums
}

// lastAdditionTime returns the time of the newest addition that was not removed, or 0 if there is none.
func (f field) lastAdditionTime() (time uint64) {
	for _, s := range f.sums {
		if s.isActive() {
			time = max(time, s.last.Time)
		}
	}
	return time
}

// plusAdditions returns the total of an initial value and all additions that were not removed.
func (f field) plusAdditions(initial int64) integer {
	n := integer{low: initial}
	for _, s := range f.sums {
		n = n.plus(int64(s.total)).minus(int64(s.removed.total))
	}
	if !n.fitsInt64() && slices.ContainsFunc(f.sums, counterSum.mayHaveWrapped) {
		n.carries = 0
	}
	return n
}

// PruneRemovedSums drops the sums that were removed by a version for which settled returns true.
//
// No addition is lost if every replica has received that version, and the document includes what each
// of them had at that time. Otherwise, a concurrent addition to such a sum is dropped with it.
func (d *Document) PruneRemovedSums(settled func(removal vclock.Dot) bool) {
	d.root = d.root.pruneRemovedSums(settled)
	d.expired.root = d.expired.root.pruneRemovedSums(settled)
}

func (f field) pruneRemovedSums(settled func(removal vclock.Dot) bool) field {
	result := field{assignments: f.assignments}
	for _, s := range f.sums {
		if s.isActive() || !settled(s.removed.by.Dot) {
			result.sums = append(result.sums, s)
		}
	}
	for name, child := range f.children {
		result.setChild(name, child.pruneRemovedSums(settled))
	}
	return result
}
