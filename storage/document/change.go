package document

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"strconv"

	"github.com/rondodb/rondo/storage/vclock"
)

// MaxDepth is how deep objects may be nested in a document.
const MaxDepth = 100

// MaxMembers is how many members a document may have on all levels, with removed numbers. In memory
// each takes some 200 bytes, however short it is.
const MaxMembers = 100_000

// Errors of changes, which then have changed nothing.
var (
	// ErrInvalid means that a value or a patch is not a JSON object as this package needs it.
	ErrInvalid = errors.New("not a document")
	// ErrTooMany means that the document would have too many members.
	ErrTooMany = fmt.Errorf("the object would have more than %d members, with those of nested "+
		"objects and removed numbers", MaxMembers)
	// ErrNotNumber means that there is something to add to which is not a whole number of 64 bits,
	// or that the result would be none.
	ErrNotNumber = errors.New("cannot add")
	// ErrNoObject means that there is something to patch which is not a JSON object.
	ErrNoObject = errors.New("the value is not a JSON object, so it has no members to change: " +
		"replace it with PUT")
	// ErrUnseen means that a write would replace a number without having seen all additions.
	ErrUnseen = errors.New("a number has grown since it was read")
)

// Put replaces what a clock covers by a JSON object, or by nothing if value is nil. Whatever else
// the document has stays.
func (d *Document) Put(v Version, value []byte, covers vclock.Clock) error {
	root, err := d.root.without(covers)
	if err != nil {
		return err
	}
	if value != nil {
		p, err := parse(value, `a bucket that merges takes JSON objects, as in {"a":1}`)
		if err != nil {
			return err
		}
		root = root.assign(v, p)
	}
	return d.become(root)
}

// Patched returns a JSON object after a patch, for values that are no documents. See
// Document.Patch.
func Patched(value, patch []byte) ([]byte, error) {
	var d Document
	dot := vclock.Dot{Actor: 1, Counter: 1}
	if err := d.Put(Version{Dot: dot, Time: 1}, value, vclock.Clock{}); err != nil {
		return nil, ErrNoObject
	}
	dot.Counter = 2
	if err := d.Patch(Version{Dot: dot, Time: 2}, patch, false); err != nil {
		return nil, err
	}
	return d.AppendJSON(nil), nil
}

// Patch changes members by a JSON merge patch (RFC 7396): null removes a member. {"$add": n} adds a
// whole number to one, which counts as 0 if it does not exist. If again is set, the document has
// seen the patch before: what it added then is not added once more.
func (d *Document) Patch(v Version, patch []byte, again bool) error {
	p, err := parse(patch, "a patch is a JSON object with the members to change")
	if err != nil {
		return err
	}
	if _, adds := p.addition(); adds {
		return fmt.Errorf("%w: name the member to add to, as in {\"visits\":{\"$add\":1}}",
			ErrInvalid)
	}
	if name, found := p.mistake(); found {
		return fmt.Errorf("%w: a patch cannot have a member %s: to add to a number, use "+
			"{\"$add\":1}, in single quotes if a shell sees it", ErrInvalid, quoted(name))
	}
	root, err := d.root.patch(v, p, again)
	if err != nil {
		return err
	}
	return d.become(root)
}

// mistake returns a name that is most likely a misspelt $add, or what a shell has made of it. It
// would replace the number that somebody wants to add to.
func (p *parsed) mistake() (name string, found bool) {
	if _, adds := p.addition(); adds {
		return "", false
	}
	for name, below := range p.members {
		if name == "" || name[0] == '$' {
			return name, true
		}
		if name, found := below.mistake(); found {
			return name, true
		}
	}
	return "", false
}

// become takes the result of a change. A document that has too many members, because several nodes
// have added some at once, may only shrink.
func (d *Document) become(root member) error {
	if n := root.count(); n > MaxMembers && n > d.root.count() {
		return ErrTooMany
	}
	d.root = root
	return nil
}

// count returns how many members are below a member, on all levels.
func (m member) count() int {
	n := len(m.members)
	for _, below := range m.members {
		n += below.count()
	}
	return n
}

// addition returns the number in {"$add": n}.
func (p *parsed) addition() (number []byte, ok bool) {
	n, ok := p.members["$add"]
	return n.text, ok && len(p.members) == 1
}

// without returns a member without what a clock covers.
func (m member) without(covers vclock.Clock) (member, error) {
	out := member{sums: m.sums, removed: m.removed}
	for _, s := range m.set {
		if !covers.Contains(s.Dot) {
			out.set = append(out.set, s)
		}
	}
	if len(out.set) < len(m.set) || m.counts() > 0 {
		for _, s := range m.sums {
			if !s.within(covers) && sumOf(m.removed, s.last.Dot.Actor) != s {
				return m, ErrUnseen // how much of the sum was seen is not known any more
			}
		}
		out.removed = m.sums
	}
	for name, below := range m.members {
		below, err := below.without(covers)
		if err != nil {
			return m, fmt.Errorf("%s: %w", quoted(name), err)
		}
		out.put(name, below)
	}
	return out, nil
}

// within reports whether a clock has seen all additions. That of a patch has seen its own alone.
func (s sum) within(c vclock.Clock) bool {
	last := s.last.Dot
	return c.Contains(last) && (s.first == last.Counter || c.Covers(vclock.Clock{}.WithUpTo(last)))
}

// remove returns what is left of a member that is removed: sums alone.
func (m member) remove() member {
	out := member{sums: m.sums, removed: m.sums}
	for name, below := range m.members {
		out.put(name, below.remove())
	}
	return out
}

// assign returns a member with a new value. Members that the value does not have stay.
func (m member) assign(v Version, value parsed) member {
	if value.members == nil {
		out := m.remove()
		out.set = []assignment{{v, bytes.Clone(value.text)}}
		return out
	}
	out := m.object(v)
	for name, value := range value.members {
		out.put(name, out.members[name].assign(v, value))
	}
	return out
}

// object returns a copy of a member whose value is an object from now on, if it was none.
func (m member) object(v Version) member {
	m.members = maps.Clone(m.members)
	if len(m.set) == 0 || m.set[0].value[0] != '{' {
		m.set, m.removed = []assignment{{v, []byte("{}")}}, m.sums
	}
	return m
}

func (m member) patch(v Version, patch parsed, again bool) (member, error) {
	if string(patch.text) == "null" {
		return m.remove(), nil
	}
	if patch.members == nil {
		return m.assign(v, patch), nil
	}
	if n, adds := patch.addition(); adds {
		return m.add(v, n, again)
	}
	out := m.object(v)
	for name, patch := range patch.members {
		below, err := out.members[name].patch(v, patch, again)
		if err != nil {
			return m, fmt.Errorf("%s: %w", quoted(name), err)
		}
		if delete(out.members, name); !below.empty() {
			out.put(name, below)
		}
	}
	return out, nil
}

// add returns a member to which a number was added.
func (m member) add(v Version, number []byte, again bool) (member, error) {
	n, err := strconv.ParseInt(string(number), 10, 64)
	if err != nil {
		return m, fmt.Errorf("%w %s: use a whole number from -2⁶³ to 2⁶³-1", ErrNotNumber, number)
	}
	if again {
		return m, nil
	}
	have, ok := m.number()
	switch {
	case !ok:
		return m, fmt.Errorf("%w: the value is not a whole number of 64 bits", ErrNotNumber)
	case n > 0 && have > math.MaxInt64-n, n < 0 && have < math.MinInt64-n:
		return m, fmt.Errorf("%w %d to %d: the sum has more than 64 bits", ErrNotNumber, n, have)
	}
	own := sum{v.Dot.Counter, v, uint64(n)}
	if before := sumOf(m.sums, v.Dot.Actor); before.first > 0 {
		own.first, own.total = before.first, own.total+before.total
	}
	out := m
	out.sums = joinSums(m.sums, []sum{own})
	return out, nil
}

// number returns the value of a member, if it is a whole number or does not exist.
func (m member) number() (n int64, ok bool) {
	if m.isObject() {
		return 0, false
	}
	if len(m.set) > 0 {
		var err error
		if n, err = strconv.ParseInt(string(m.set[0].value), 10, 64); err != nil {
			return 0, false
		}
	}
	return n + m.added(), true
}

// appendValue appends a value that is not an object.
func (m member) appendValue(b []byte) []byte {
	if n, ok := m.number(); ok && len(m.sums) > 0 {
		return strconv.AppendInt(b, n, 10)
	}
	return append(b, m.set[0].value...) // as it was written
}

// appendName appends the name of a member as a JSON string.
func appendName(b []byte, name string) []byte {
	text := bytes.NewBuffer(b)
	e := json.NewEncoder(text)
	e.SetEscapeHTML(false)
	if err := e.Encode(name); err != nil {
		panic("document: " + err.Error()) // a string always has an encoding
	}
	return text.Bytes()[:text.Len()-1] // without the line feed
}

// quoted shortens a name for an error.
func quoted(name string) string {
	if len(name) > 40 {
		return fmt.Sprintf("%+q…", name[:40])
	}
	return fmt.Sprintf("%+q", name)
}
