package vclock

import (
	"cmp"
	"slices"
)

// Actor identifies one incarnation of a store: a random 64-bit ID, chosen for a new data directory and
// at every start after an unclean shutdown. It is never the name of a node or a client, so that a dot
// is never issued twice ("Dotted Version Vectors", Preguiça et al. 2010, section 4; riak_kv#679 shows
// what happens otherwise).
type Actor uint64

// fallbackPrefix is the first 16 bits of the actors of fallback replicas. It does no harm if an incarnation
// happens to have it too.
const fallbackPrefix = 0xfa11

// FallbackActor returns the actor of a fallback replica for a random number. It must be unique only among
// the actors of one key.
func FallbackActor(random uint64) Actor { return Actor(fallbackPrefix<<48 | random>>16) }

// IsFallback reports whether the actor may be that of a fallback replica.
func (a Actor) IsFallback() bool { return a>>48 == fallbackPrefix }

// Dot identifies one write: the Counter-th write of one key by Actor. Counters are per key and start
// at 1. The zero Dot identifies no write.
type Dot struct {
	Actor   Actor
	Counter uint64
}

// Compare orders dots by actor, then by counter. This is their order in a Clock.
func (d Dot) Compare(other Dot) int {
	if c := cmp.Compare(d.Actor, other.Actor); c != 0 {
		return c
	}
	return cmp.Compare(d.Counter, other.Counter)
}

// Clock is a set of dots. It consists of a version vector, whose entries stand for all counters of an
// actor from 1 up to the entry, and a dot cloud of single dots beyond a gap. Clocks are immutable and
// safe for concurrent use: every method returns a new one, which may share memory. The zero Clock is
// the empty set.
//
// The representation is canonical: both slices are sorted, no vector entry is 0, and no cloud dot is
// covered by the vector or extends it by one. Equal sets therefore have equal representations and
// equal encodings.
type Clock struct {
	vector []Dot // per actor, all counters up to and including Counter
	cloud  []Dot // dots with a gap before them
}

// Empty reports whether the clock holds no dot.
func (c Clock) Empty() bool { return len(c.vector) == 0 && len(c.cloud) == 0 }

// Len returns the number of entries, vector plus cloud, which determines the size of the encoding.
func (c Clock) Len() int { return len(c.vector) + len(c.cloud) }

// contiguousCounter returns the actor's entry in the version vector, or 0 if it has none.
func (c Clock) contiguousCounter(actor Actor) uint64 {
	if i, found := findActor(c.vector, actor); found {
		return c.vector[i].Counter
	}
	return 0
}

// findActor returns the index at which an actor is, or would be, in a sorted vector, and whether it is
// there.
func findActor(vector []Dot, actor Actor) (int, bool) {
	low := 0
	high := len(vector)
	for low < high {
		mid := int(uint(low+high) >> 1)
		if vector[mid].Actor < actor {
			low = mid + 1
		} else {
			high = mid
		}
	}
	return low, low < len(vector) && vector[low].Actor == actor
}

// Contains reports whether d is in the clock.
func (c Clock) Contains(d Dot) bool {
	if d.Counter == 0 {
		return false
	}
	if d.Counter <= c.contiguousCounter(d.Actor) {
		return true
	}
	if len(c.cloud) == 0 {
		return false
	}
	_, found := slices.BinarySearchFunc(c.cloud, d, Dot.Compare)
	return found
}

// Covers reports whether c contains every dot of other.
func (c Clock) Covers(other Clock) bool {
	remaining := c.vector
	for _, d := range other.vector {
		for len(remaining) > 0 && remaining[0].Actor < d.Actor {
			remaining = remaining[1:]
		}
		// The counter right after a vector entry is never in the cloud. So if c's entry is lower, c
		// lacks at least that dot.
		if len(remaining) == 0 || remaining[0].Actor != d.Actor || remaining[0].Counter < d.Counter {
			return false
		}
	}
	for _, d := range other.cloud {
		if !c.Contains(d) {
			return false
		}
	}
	return true
}

// Equal reports whether both clocks hold the same dots.
func (c Clock) Equal(other Clock) bool {
	return slices.Equal(c.vector, other.vector) && slices.Equal(c.cloud, other.cloud)
}

// NextCounter returns the counter of the actor's next dot for this key: one more than its highest
// counter in the clock.
func (c Clock) NextCounter(actor Actor) uint64 {
	n := c.contiguousCounter(actor)
	for _, d := range c.cloud { // sorted, so the last one of an actor is its highest
		if d.Actor == actor {
			n = d.Counter
		}
	}
	return n + 1
}

// maxCounter returns the highest counter of any actor.
func (c Clock) maxCounter() uint64 {
	n := uint64(0)
	for _, dots := range [2][]Dot{c.vector, c.cloud} {
		for _, d := range dots {
			n = max(n, d.Counter)
		}
	}
	return n
}

// With returns the clock with d added.
func (c Clock) With(d Dot) Clock {
	switch {
	case d.Counter == 0 || c.Contains(d):
		return c
	case len(c.cloud) == 0 && d.Counter == c.contiguousCounter(d.Actor)+1:
		return Clock{vector: joinVectors(c.vector, []Dot{d})}
	}
	return normalize(c.vector, append(slices.Clone(c.cloud), d))
}

// WithUpTo returns the clock with d and every earlier dot of its actor added.
func (c Clock) WithUpTo(d Dot) Clock {
	if c.contiguousCounter(d.Actor) >= d.Counter {
		return c
	}
	return c.Join(Clock{vector: []Dot{d}})
}

// Join returns the union of both clocks. It is commutative, associative and idempotent, and
// allocates only if neither covers the other.
func (c Clock) Join(other Clock) Clock {
	switch {
	case c.Covers(other):
		return c
	case other.Covers(c):
		return other
	case len(c.cloud) == 0 && len(other.cloud) == 0:
		return Clock{vector: joinVectors(c.vector, other.vector)}
	}
	return normalize(joinVectors(c.vector, other.vector), append(slices.Clone(c.cloud), other.cloud...))
}

// Dots calls yield for each entry of the clock, for display: first the vector, in which each entry
// stands for all counters up to its own (contiguous is true), then the cloud.
func (c Clock) Dots(yield func(d Dot, contiguous bool) bool) {
	for _, d := range c.vector {
		if !yield(d, true) {
			return
		}
	}
	for _, d := range c.cloud {
		if !yield(d, false) {
			return
		}
	}
}

// joinVectors merges two sorted vectors, keeping the higher counter of each actor.
func joinVectors(a, b []Dot) []Dot {
	joined := make([]Dot, 0, max(len(a), len(b))+1)
	for len(a) > 0 && len(b) > 0 {
		switch {
		case a[0].Actor < b[0].Actor:
			joined = append(joined, a[0])
			a = a[1:]
		case a[0].Actor > b[0].Actor:
			joined = append(joined, b[0])
			b = b[1:]
		default:
			joined = append(joined, Dot{a[0].Actor, max(a[0].Counter, b[0].Counter)})
			a = a[1:]
			b = b[1:]
		}
	}
	return append(append(joined, a...), b...)
}

// normalize returns the canonical clock for a sorted vector and a cloud: it moves cloud dots into the
// vector wherever a gap has closed. The cloud may be unsorted and contain duplicates, and is
// overwritten. The vector is copied before it is changed.
func normalize(vector, cloud []Dot) Clock {
	slices.SortFunc(cloud, Dot.Compare)
	cloud = slices.Compact(cloud)
	vectorCopied := false
	stillInCloud := cloud[:0]
	for _, d := range cloud {
		i, found := findActor(vector, d.Actor)
		base := uint64(0)
		if found {
			base = vector[i].Counter
		}
		switch {
		case d.Counter <= base:
			continue
		case d.Counter == base+1:
			if !vectorCopied {
				vector = slices.Clone(vector)
				vectorCopied = true
			}
			if found {
				vector[i].Counter = d.Counter
			} else {
				vector = slices.Insert(vector, i, d)
			}
		default:
			stillInCloud = append(stillInCloud, d)
		}
	}
	if len(stillInCloud) == 0 {
		stillInCloud = nil
	}
	return Clock{vector: vector, cloud: stillInCloud}
}
