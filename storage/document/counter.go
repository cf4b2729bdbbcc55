package document

import (
	"cmp"
	"slices"

	"github.com/rondodb/rondo/storage/vclock"
)

// sum is a series of additions that one actor has made to a number. Only that actor extends it, and
// never after it has seen all of it removed: its next addition then starts a new sum.
//
// A removed sum is kept until Forget, because its actor may have extended it concurrently. The
// removal then says how much of the total no longer counts.
type sum struct {
	first   Version // the first addition, whose dot identifies the sum
	last    Version // the last addition
	total   uint64  // of all additions, modulo 2⁶⁴
	removed removal // zero = none
}

// removal says which additions of a sum were replaced by an assignment, or removed.
type removal struct {
	by    Version
	upTo  uint64 // the counter of the last such addition
	total uint64 // of the sum at that point
}

// counts reports whether the sum has an addition that was not removed.
func (s sum) counts() bool {
	return s.removed.upTo < s.last.Dot.Counter
}

// within reports whether a clock has seen all additions. That of a patch has seen only its own.
func (s sum) within(c vclock.Clock) bool {
	if s.first == s.last {
		return c.Contains(s.last.Dot)
	}
	return c.Covers(vclock.Clock{}.WithUpTo(s.last.Dot))
}

// join returns the later state of one sum.
func (s sum) join(other sum) sum {
	if other.last.Dot.Counter > s.last.Dot.Counter {
		s.last = other.last
		s.total = other.total
	}
	order := cmp.Or(cmp.Compare(other.removed.upTo, s.removed.upTo), other.removed.by.Dot.Compare(s.removed.by.Dot))
	if order > 0 {
		s.removed = other.removed
	}
	return s
}

func byFirstAddition(a, b sum) int {
	return a.first.Dot.Compare(b.first.Dot)
}

// joinSums joins the sums of one member. A sum that the other side has seen and no longer has was
// removed and forgotten there.
func joinSums(a, b []sum, seenA, seenB vclock.Clock) (out []sum) {
	for _, s := range a {
		if i, both := slices.BinarySearchFunc(b, s, byFirstAddition); both {
			out = append(out, s.join(b[i]))
		} else if !seenB.Contains(s.first.Dot) {
			out = append(out, s)
		}
	}
	for _, s := range b {
		if _, both := slices.BinarySearchFunc(a, s, byFirstAddition); !both && !seenA.Contains(s.first.Dot) {
			out = append(out, s)
		}
	}
	slices.SortFunc(out, byFirstAddition)
	return out
}

// withAddition returns the sums after version v has added n.
func withAddition(sums []sum, v Version, n int64) []sum {
	sums = slices.Clone(sums)
	i := slices.IndexFunc(sums, func(s sum) bool { return s.first.Dot.Actor == v.Dot.Actor && s.counts() })
	if i >= 0 {
		sums[i].last = v
		sums[i].total += uint64(n)
		return sums
	}
	sums = append(sums, sum{first: v, last: v, total: uint64(n)})
	slices.SortFunc(sums, byFirstAddition)
	return sums
}

// removeSums returns the sums after version v has removed all their additions.
func removeSums(sums []sum, v Version) []sum {
	sums = slices.Clone(sums)
	for i, s := range sums {
		if s.counts() {
			sums[i].removed = removal{by: v, upTo: s.last.Dot.Counter, total: s.total}
		}
	}
	return sums
}

// lastAddition returns the time of the newest addition that was not removed, 0 = none.
func (m member) lastAddition() (time uint64) {
	for _, s := range m.sums {
		if s.counts() {
			time = max(time, s.last.Time)
		}
	}
	return time
}

// added returns the total of all additions that count.
func (m member) added() (n int64) {
	for _, s := range m.sums {
		n += int64(s.total - s.removed.total)
	}
	return n
}

// Forget drops the sums that were removed by a version for which settled returns true.
//
// No addition is lost if every replica has seen that version, and the document includes what each
// of them held then. Otherwise a concurrent addition to such a sum is removed with it.
func (d *Document) Forget(settled func(removal vclock.Dot) bool) {
	d.root = d.root.forget(settled)
}

func (m member) forget(settled func(removal vclock.Dot) bool) member {
	out := member{set: m.set}
	for _, s := range m.sums {
		if s.counts() || !settled(s.removed.by.Dot) {
			out.sums = append(out.sums, s)
		}
	}
	for name, below := range m.members {
		out.put(name, below.forget(settled))
	}
	return out
}
