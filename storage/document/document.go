package document

import (
	"cmp"
	"maps"
	"slices"

	"github.com/rondodb/rondo/storage/vclock"
)

// Document is a JSON object with the metadata needed to merge it. It is not safe for concurrent use.
// Documents may share parts, which are never modified. The zero Document was never written.
type Document struct {
	// Seen contains the dots of all versions of the key that this document includes. The caller adds the
	// dot of each new version.
	Seen vclock.Clock

	root    field
	expired expiredPart
}

// Version identifies the version that a change creates. Its time must be later than those of all
// versions that the document has seen.
type Version struct {
	Dot  vclock.Dot
	Time uint64 // hybrid timestamp, in nanoseconds since 1970

	// Weak marks the assignments of a conditional restore. They lose against all
	// concurrent changes later than Floor, even after a patch has carried them into a normal version.
	Weak  bool
	Floor uint64 // see vclock.Sibling.SetFloor; 0 unless Weak
}

// rank orders concurrent changes: the highest wins. It is never 0.
func (v Version) rank() uint64 {
	if v.Weak {
		return max(1, v.Floor)
	}
	return v.Time
}

// field is one value in a document, with all its descendants. The document itself is the root field.
// Methods that change a field return a new one.
type field struct {
	assignments []assignment     // concurrent ones, newest first; usually there is one
	sums        []counterSum     // ordered by compareByFirstAddition; they outlive the field until PruneRemovedSums
	children    map[string]field // the fields of a nested object, by name
}

// assignment is a value that one version has assigned to a field.
type assignment struct {
	Version
	value []byte // JSON; for an object it is "{}", and the contents are in field.children
}

// empty reports whether the field has no state, so that it need not be stored.
func (f field) empty() bool { return len(f.assignments)+len(f.sums)+len(f.children) == 0 }

// Join merges two documents of the same key.
func Join(a, b Document) Document {
	joined := Document{Seen: a.Seen.Join(b.Seen), root: joinFields(a.allFields(), b.allFields(), a.Seen, b.Seen)}
	if at := max(a.expired.at, b.expired.at); at != 0 {
		joined.hide(a.expired.versions.Join(b.expired.versions), at)
	}
	return joined
}

// JoinAll decodes and joins versions of one key. Its errors wrap ErrCorrupt.
func JoinAll(versions []vclock.Sibling) (Document, error) {
	docs, err := DecodeAll(versions)
	if err != nil {
		return Document{}, err
	}
	var all Document
	for i, d := range docs {
		if i > 0 {
			d = Join(all, d)
		}
		all = d
	}
	return all, nil
}

// SharesHistoryWith reports whether the document shows any change that other has seen, or that is
// earlier than before. If not, the document was created from scratch after that time.
func (d Document) SharesHistoryWith(other Document, before uint64) bool {
	return d.root.hasVisibleChange(func(version Version) bool { return version.Time < before || other.Seen.Contains(version.Dot) })
}

// joinFields merges one field of two documents, whose clocks are seenA and seenB.
func joinFields(a, b field, seenA, seenB vclock.Clock) field {
	joined := field{sums: joinSums(a.sums, b.sums, seenA, seenB)}
	for _, assigned := range a.assignments {
		if b.hasAssignment(assigned.Dot) || !seenB.Contains(assigned.Dot) {
			joined.assignments = append(joined.assignments, assigned)
		}
	}
	for _, assigned := range b.assignments {
		if !seenA.Contains(assigned.Dot) {
			joined.assignments = append(joined.assignments, assigned)
		}
	}
	slices.SortFunc(joined.assignments, compareNewestFirst)
	for name := range a.children {
		joined.setChild(name, joinFields(a.children[name], b.children[name], seenA, seenB))
	}
	for name, child := range b.children {
		if _, both := a.children[name]; !both {
			joined.setChild(name, joinFields(field{}, child, seenA, seenB))
		}
	}
	return joined
}

// setChild stores a child unless it is empty. f.children must not be shared with another field.
func (f *field) setChild(name string, child field) {
	if child.empty() {
		return
	}
	if f.children == nil {
		f.children = map[string]field{}
	}
	f.children[name] = child
}

func (f field) hasAssignment(d vclock.Dot) bool {
	return slices.ContainsFunc(f.assignments, func(s assignment) bool { return s.Dot == d })
}

func compareNewestFirst(a, b assignment) int {
	return cmp.Or(cmp.Compare(b.rank(), a.rank()), cmp.Compare(b.Time, a.Time), b.Dot.Compare(a.Dot))
}

// exists reports whether the field or any of its descendants is visible to readers.
func (f field) exists() bool {
	if len(f.assignments) > 0 || f.lastAdditionTime() > 0 {
		return true
	}
	for _, child := range f.children {
		if child.exists() {
			return true
		}
	}
	return false
}

// lastModified returns when the field or any of its descendants was last changed, or 0 if it does not
// exist.
func (f field) lastModified() uint64 {
	t := f.lastAdditionTime()
	if len(f.assignments) > 0 {
		t = max(t, f.assignments[0].rank())
	}
	for _, child := range f.children {
		t = max(t, child.lastModified())
	}
	return t
}

// hasAdditionToWeakValue reports whether a client has added to a field whose value is weak. Unless that
// value is an integer, the addition was concurrent, and replaces it.
func (f field) hasAdditionToWeakValue() bool {
	return len(f.assignments) > 0 && f.assignments[0].Weak && f.lastAdditionTime() > f.assignments[0].Floor
}

// isAssignedObject reports whether the winning assignment has made the field an object.
func (f field) isAssignedObject() bool {
	return len(f.assignments) > 0 && f.assignments[0].value[0] == '{' && !f.hasAdditionToWeakValue()
}

// isObject reports whether the field reads as an object. If one client has made it an object and
// another has concurrently assigned something else, the later change wins.
func (f field) isObject() bool {
	if f.isAssignedObject() {
		return true
	}
	childrenModified := uint64(0)
	for _, child := range f.children {
		childrenModified = max(childrenModified, child.lastModified())
	}
	withoutChildren := field{assignments: f.assignments, sums: f.sums}
	return childrenModified > withoutChildren.lastModified()
}

// Exists reports whether the document exists: it was written, and not deleted since.
func (d Document) Exists() bool { return d.root.exists() }

// AppendJSON appends the document as readers see it, with its fields sorted by name. It appends nothing
// if the document does not exist.
func (d Document) AppendJSON(b []byte) []byte {
	if !d.Exists() {
		return b
	}
	return d.root.appendJSON(b)
}

func (f field) appendJSON(b []byte) []byte {
	if !f.isObject() {
		return f.appendValue(b)
	}
	b = append(b, '{')
	for _, name := range slices.Sorted(maps.Keys(f.children)) {
		child := f.children[name]
		if !child.exists() {
			continue
		}
		if b[len(b)-1] != '{' {
			b = append(b, ',')
		}
		b = append(appendName(b, name), ':')
		b = child.appendJSON(b)
	}
	return append(b, '}')
}
