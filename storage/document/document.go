// Package document merges JSON objects that several clients change at the same time. Changes of
// different members all survive. Of concurrent changes of one member, the later one wins, on every
// node alike. Additions to a number never count twice, and are not lost unless Forget is
// called too early.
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
//     still counts. Once every replica has the removal, Forget drops these notes.
package document

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"github.com/rondodb/rondo/storage/vclock"
)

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
	sums    []sum        // in order of their first additions; they outlive the member until Forget
	members map[string]member
}

// assignment gives a member a value.
type assignment struct {
	Version
	value []byte // JSON; an object is "{}", and what it contains are members
}

// empty reports whether nothing needs to be remembered of a member.
func (m member) empty() bool { return len(m.set)+len(m.sums)+len(m.members) == 0 }

// Join returns what two documents of one key contain together.
func Join(a, b Document) Document {
	return Document{Seen: a.Seen.Join(b.Seen), root: join(a.root, b.root, a.Seen, b.Seen)}
}

// JoinAll decodes and joins versions of one key. Its errors wrap ErrCorrupt.
func JoinAll(versions []vclock.Sibling) (Document, error) {
	var all Document
	for i := range versions {
		d, err := Decode(versions[i].Value)
		if err != nil {
			return Document{}, err
		}
		if i > 0 {
			d = Join(all, d)
		}
		all = d
	}
	return all, nil
}

// Continues reports whether the document shows anything that another one has seen, or that was written
// before a time. If not, it was created from nothing after that time.
func (d Document) Continues(other Document, before uint64) bool {
	return d.root.shows(func(v Version) bool { return v.Time < before || other.Seen.Contains(v.Dot) })
}

func join(a, b member, seenA, seenB vclock.Clock) member {
	out := member{sums: joinSums(a.sums, b.sums, seenA, seenB)}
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

// exists reports whether a reader is shown a member, or anything in it.
func (m member) exists() bool {
	if len(m.set) > 0 || m.lastAddition() > 0 {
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
	t := m.lastAddition()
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

// Assigned returns the concurrent values that clients have assigned to the field at a path, newest
// first. It includes those that a newer value of an enclosing field hides: a join may reveal them.
func (d Document) Assigned(path []string) (out []json.RawMessage) {
	m := d.root
	for _, name := range path {
		m = m.members[name]
	}
	for _, a := range m.set {
		out = append(out, a.value)
	}
	return out
}

// Constant returns the value that a reader is shown at a path, if one client has assigned it. It
// returns nil for a missing field, an object, and a number to which something was added since.
func (d Document) Constant(path []string) json.RawMessage {
	m := d.root
	for _, name := range path {
		if !m.isObject() {
			return nil
		}
		m = m.members[name]
	}
	if len(m.set) == 0 || m.lastAddition() != 0 || m.isObject() {
		return nil
	}
	return m.set[0].value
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
