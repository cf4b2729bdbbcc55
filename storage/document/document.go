// Package document merges JSON objects that several clients change at the same time. Changes of
// different members all survive. Of concurrent changes of one member, the later one wins, on every
// node alike. Additions to a number never get lost and never count twice.
//
// A Document is a state-based replicated data type: Join is commutative, associative and
// idempotent, so it does not matter in which order nodes learn of versions, or how often. It
// combines two known designs (Shapiro et al., "A comprehensive study of Convergent and Commutative
// Replicated Data Types", 2011):
//
//   - Each member is a register that keeps all concurrent assignments, and shows the newest. An
//     assignment disappears if the other side has seen its version and no longer has it, as in an
//     observed-remove set (section 3.3.5). So removed members leave nothing behind.
//   - For each number, each actor counts what it has added (section 3.1.3). An assignment, or a
//     removal, notes the sums that it has seen. So it resets the number, and what it has not seen
//     still counts.
package document

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"github.com/rondodb/rondo/storage/vclock"
)

// Type is the content type of an encoded Document. Clients cannot write it.
const Type = "application/vnd.rondo.document"

// Document is a JSON object with what is needed to merge it. It is not safe for concurrent use.
// Documents share parts, which are never changed. The zero Document was never written.
type Document struct {
	// Seen holds every version of the key that is part of this document. The caller adds each new
	// version to it.
	Seen vclock.Clock
	root member
}

// Version names the version that a change makes. Its time is later than those of all versions that
// the document has seen.
type Version struct {
	Dot  vclock.Dot
	Time uint64 // nanoseconds since 1970
}

// member is one value in a document, with everything below it. The document itself is the top one.
type member struct {
	set     []assignment // concurrent ones, newest first; usually one
	sums    []sum        // by actor; they outlive the member, or old additions would count again
	removed []sum        // additions up to here count no more: the member was set or removed
	members map[string]member
}

// assignment gives a member a value.
type assignment struct {
	Version
	value []byte // JSON; an object is "{}", and what it contains are members
}

// sum is what one actor has added to a number. An actor begins at 0 again once it has collected the
// key as deleted. Others may still hold what was deleted, so each sum says where it began.
type sum struct {
	first uint64  // the counter of its first addition
	last  Version // its last addition
	total uint64  // of all its additions, modulo 2⁶⁴
}

// empty reports whether nothing needs to be remembered of a member.
func (m member) empty() bool { return len(m.set)+len(m.sums)+len(m.members) == 0 }

// Join returns what two documents of one key contain together.
func Join(a, b Document) Document {
	return Document{Seen: a.Seen.Join(b.Seen), root: join(a.root, b.root, a.Seen, b.Seen)}
}

func join(a, b member, seenA, seenB vclock.Clock) member {
	out := member{sums: joinSums(a.sums, b.sums), removed: joinSums(a.removed, b.removed)}
	for _, s := range a.set {
		if b.has(s.Dot) || !seenB.Contains(s.Dot) {
			out.set = append(out.set, s)
		}
	}
	for _, s := range b.set {
		if !seenA.Contains(s.Dot) {
			out.set = append(out.set, s)
		}
	}
	slices.SortFunc(out.set, newestFirst)
	for name := range a.members {
		out.put(name, join(a.members[name], b.members[name], seenA, seenB))
	}
	for name, m := range b.members {
		if _, both := a.members[name]; !both {
			out.put(name, join(member{}, m, seenA, seenB))
		}
	}
	return out
}

// put adds a member to a new one, unless it is empty.
func (m *member) put(name string, below member) {
	if below.empty() {
		return
	}
	if m.members == nil {
		m.members = map[string]member{}
	}
	m.members[name] = below
}

func (m member) has(d vclock.Dot) bool {
	return slices.ContainsFunc(m.set, func(s assignment) bool { return s.Dot == d })
}

func newestFirst(a, b assignment) int {
	return cmp.Or(cmp.Compare(b.Time, a.Time), b.Dot.Compare(a.Dot))
}

// joinSums keeps the latest sum of each actor.
func joinSums(a, b []sum) []sum {
	out := slices.Concat(a, b)
	slices.SortFunc(out, func(a, b sum) int {
		return cmp.Or(cmp.Compare(a.last.Dot.Actor, b.last.Dot.Actor),
			cmp.Compare(b.last.Dot.Counter, a.last.Dot.Counter))
	})
	return slices.CompactFunc(out, func(a, b sum) bool {
		return a.last.Dot.Actor == b.last.Dot.Actor
	})
}

// sumOf returns what an actor has added, or the zero sum. Sums are in order of their actors.
func sumOf(sums []sum, actor vclock.Actor) sum {
	i, found := slices.BinarySearchFunc(sums, actor, func(s sum, actor vclock.Actor) int {
		return cmp.Compare(s.last.Dot.Actor, actor)
	})
	if !found {
		return sum{}
	}
	return sums[i]
}

// counts returns the newest addition that was not removed, 0 = none.
func (m member) counts() (time uint64) {
	for _, s := range m.sums {
		if sumOf(m.removed, s.last.Dot.Actor) != s {
			time = max(time, s.last.Time)
		}
	}
	return time
}

// added returns the sum of all additions that count.
func (m member) added() (n int64) {
	for _, s := range m.sums {
		n += int64(s.total)
		if r := sumOf(m.removed, s.last.Dot.Actor); r.first == s.first {
			n -= int64(r.total)
		}
	}
	return n
}

// exists reports whether a reader is shown a member, or anything in it.
func (m member) exists() bool {
	if len(m.set) > 0 || m.counts() > 0 {
		return true
	}
	for _, below := range m.members {
		if below.exists() {
			return true
		}
	}
	return false
}

// newest returns when a member, or anything in it, was last changed; 0 if it does not exist.
func (m member) newest() uint64 {
	t := m.counts()
	if len(m.set) > 0 {
		t = max(t, m.set[0].Time)
	}
	for _, below := range m.members {
		t = max(t, below.newest())
	}
	return t
}

// isObject reports whether a member is shown as an object. Where one client has made it an object
// and another one something else, the later one wins.
func (m member) isObject() bool {
	if len(m.set) > 0 && m.set[0].value[0] == '{' {
		return true
	}
	below := uint64(0)
	for _, b := range m.members {
		below = max(below, b.newest())
	}
	m.members = nil
	return below > m.newest()
}

// Assigned returns what clients have given to the members of the document, without what is in other
// objects. Concurrent values of one member are in different maps, the newest one in the first.
func (d Document) Assigned() (out []map[string]json.RawMessage) {
	for name, m := range d.root.members {
		for i, a := range m.set {
			if i == len(out) {
				out = append(out, map[string]json.RawMessage{})
			}
			out[i][name] = a.value
		}
	}
	return out
}

// Constant returns the members of the document that show what one client has given to them. So they
// are no objects, and nothing was added to them since.
func (d Document) Constant() map[string]json.RawMessage {
	out := map[string]json.RawMessage{}
	for name, m := range d.root.members {
		if len(m.set) > 0 && m.counts() == 0 && !m.isObject() {
			out[name] = m.set[0].value
		}
	}
	return out
}

// Exists reports whether the document exists: it was written, and not deleted since.
func (d Document) Exists() bool { return d.root.exists() }

// AppendJSON appends the document as a reader is shown it, with its members in order of their
// names. It appends nothing if the document does not exist.
func (d Document) AppendJSON(b []byte) []byte {
	if !d.Exists() {
		return b
	}
	return d.root.appendJSON(b)
}

func (m member) appendJSON(b []byte) []byte {
	if !m.isObject() {
		return m.appendValue(b)
	}
	b = append(b, '{')
	for _, name := range slices.Sorted(maps.Keys(m.members)) {
		below := m.members[name]
		if !below.exists() {
			continue
		}
		if b[len(b)-1] != '{' {
			b = append(b, ',')
		}
		b = append(appendName(b, name), ':')
		b = below.appendJSON(b)
	}
	return append(b, '}')
}
