package document

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/storage/vclock"
)

// formatVersion is the first byte of an encoded document.
const formatVersion = 1

// ErrCorrupt means that bytes are not an encoded document.
var ErrCorrupt = errors.New("document: corrupt encoding")

// versionTable lists the versions that an encoded document refers to by index. Most documents have
// few.
type versionTable struct {
	list        []Version
	indexOf     map[Version]uint64 // used only for encoding
	removedSums uint64             // number of removed sums encoded so far
}

// Encode returns the stored form of the document: formatVersion, the number of removed sums, Seen, the
// version table, the root field, and the expired part if there is one.
func (d Document) Encode() []byte {
	t := versionTable{indexOf: map[Version]uint64{}}
	body := wire.Codec{}
	d.root.wire(&body, &t, 0)
	if d.expired.at != 0 {
		d.expired.wire(&body, &t)
	}
	head := wire.Codec{Writer: wire.Writer{B: []byte{formatVersion}}}
	head.Uvarint(&t.removedSums)
	seen := vclock.AppendClock(nil, d.Seen)
	head.Bytes(&seen)
	wire.List(&head, &t.list, 10, func(version *Version) { version.wire(&head) })
	return append(head.B, body.B...)
}

// CountRemovedSums returns how many removed sums an encoded document contains, without decoding it. It
// returns 0 for invalid input.
func CountRemovedSums(encoded []byte) int {
	if len(encoded) == 0 {
		return 0
	}
	n, _ := binary.Uvarint(encoded[1:])
	return int(min(n, math.MaxInt32))
}

// unionOfSeenClocks returns the union of Document.Seen of encoded documents, without decoding their
// fields. It skips values that are not documents.
func unionOfSeenClocks(versions []vclock.Sibling) (all vclock.Clock) {
	for i := range versions {
		r := wire.NewReader(versions[i].Value, ErrCorrupt)
		c := wire.Codec{Reader: r, Reading: true}
		if seen, err := decodeHeader(&c); err == nil {
			all = all.Join(seen)
		}
	}
	return all
}

// decodeHeader decodes everything before the version table, and returns Document.Seen.
func decodeHeader(c *wire.Codec) (vclock.Clock, error) {
	var removedSums uint64
	var encoded []byte
	c.ExpectVersion(formatVersion)
	c.Uvarint(&removedSums)
	c.Bytes(&encoded)
	if err := c.Err(); err != nil {
		return vclock.Clock{}, err
	}
	seen, rest, err := vclock.DecodeClock(encoded)
	if err != nil || len(rest) > 0 {
		return vclock.Clock{}, fmt.Errorf("%w: clock: %v", ErrCorrupt, err)
	}
	return seen, nil
}

// Decode decodes a document. It does not retain b.
func Decode(b []byte) (Document, error) {
	c := wire.Codec{Reader: wire.NewReader(slices.Clone(b), ErrCorrupt), Reading: true}
	seen, err := decodeHeader(&c)
	if err != nil {
		return Document{}, err
	}
	d := Document{Seen: seen}
	var t versionTable
	wire.List(&c, &t.list, 10, func(v *Version) { v.wire(&c) })
	d.root.wire(&c, &t, 0)
	if len(c.Rest()) > 0 {
		d.expired.wire(&c, &t)
	}
	if err := c.Finish(); err != nil {
		return Document{}, err
	}
	return d, nil
}

func (p *expiredPart) wire(c *wire.Codec, t *versionTable) {
	c.Fixed64(&p.at)
	c.Check(p.at != 0, "expired part without a time")
	encoded := vclock.AppendClock(nil, p.versions)
	c.Bytes(&encoded)
	if c.Reading {
		versions, rest, err := vclock.DecodeClock(encoded)
		c.Check(err == nil && len(rest) == 0, "invalid clock of the expired part")
		p.versions = versions
	}
	p.root.wire(c, t, 0)
}

// weakBit is set in the encoded time of a weak version. Timestamps never reach it.
const weakBit = 1 << 63

// floorMarker takes the place of the encoded time if a floor and that time follow. No version has the time 0.
const floorMarker = weakBit

func (v *Version) wire(c *wire.Codec) {
	actor := uint64(v.Dot.Actor)
	time := v.Time
	if v.Weak {
		time |= weakBit
	}
	if v.Floor != 0 {
		time = floorMarker
	}
	c.Fixed64(&actor)
	c.Uvarint(&v.Dot.Counter)
	c.Fixed64(&time)
	if time == floorMarker {
		c.Fixed64(&v.Floor)
		c.Fixed64(&v.Time)
	} else {
		v.Time = time &^ weakBit
	}
	v.Weak = time&weakBit != 0
	v.Dot.Actor = vclock.Actor(actor)
}

// wireVersion encodes or decodes a version as its index in the table.
func (t *versionTable) wireVersion(c *wire.Codec, v *Version) {
	if !c.Reading {
		index, known := t.indexOf[*v]
		if !known {
			index = uint64(len(t.list))
			t.list = append(t.list, *v)
			t.indexOf[*v] = index
		}
		c.Uvarint(&index)
		return
	}

	var index uint64
	c.Uvarint(&index)
	if index >= uint64(len(t.list)) {
		c.Fail("unknown version")
		return
	}
	*v = t.list[index]
}

func (t *versionTable) wireSums(c *wire.Codec, sums *[]counterSum) {
	wire.List(c, sums, 4, func(s *counterSum) {
		t.wireVersion(c, &s.first)
		t.wireVersion(c, &s.last)
		c.Uvarint(&s.total)
		c.Check(s.last.Dot.Counter > 0 && s.last.Time > 0, "sum without a version")
		c.Uvarint(&s.removed.upTo)
		if s.removed.upTo > 0 {
			t.wireVersion(c, &s.removed.by)
			c.Uvarint(&s.removed.total)
		}
		if !c.Reading && !s.isActive() {
			t.removedSums++
		}
	})
}

func (f *field) wire(c *wire.Codec, t *versionTable, depth int) {
	if depth > MaxDepth+1 {
		c.Check(false, "nested too deep")
		return
	}
	wire.List(c, &f.assignments, 2, func(s *assignment) {
		t.wireVersion(c, &s.Version)
		c.Bytes(&s.value)
		c.Check(len(s.value) > 0, "empty value")
	})
	t.wireSums(c, &f.sums)
	var names []string
	if len(f.children) > 0 { // not while reading
		names = slices.Sorted(maps.Keys(f.children))
	}
	wire.List(c, &names, 4, func(name *string) {
		wire.Text(c, name)
		if !c.Reading {
			child := f.children[*name]
			child.wire(c, t, depth+1)
			return
		}
		if f.children == nil {
			f.children = make(map[string]field, len(names))
		}
		var child field
		child.wire(c, t, depth+1)
		if c.Err() == nil && child.empty() {
			c.Fail("empty field")
		}
		f.setChild(*name, child)
	})
}
