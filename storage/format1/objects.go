package format1

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// convertHint inserts the kind, which format 1 derived from the length.
func convertHint(dbKey, hint []byte) ([]byte, error) {
	const headerLen, proofLen = 16, 20
	if len(hint) < headerLen || record.Validate(dbKey, hint) == nil {
		return hint, nil
	}
	header, rest := hint[:headerLen], hint[headerLen:]
	if len(rest) == 0 || len(rest) == proofLen {
		return slices.Concat(header, []byte{record.HintReference}), nil
	}
	object, err := convertObject(rest)
	return slices.Concat(header, []byte{record.HintWithObject}, object), err
}

// convertObject converts the documents and registers in a stored object. It leaves a corrupt object to the
// reads and scrubs that have it repaired.
func convertObject(value []byte) ([]byte, error) {
	encoded, _, err := record.SplitAndVerifyValue(value)
	if err != nil {
		return value, nil
	}
	object, err := vclock.DecodeObject(encoded)
	if err != nil {
		return nil, err
	}
	for i := range object.Siblings {
		sibling := &object.Siblings[i]
		if sibling.ContentType == vclock.TypeDocument {
			sibling.Value, err = convertDocument(sibling)
		} else if len(sibling.Metadata) > 0 {
			sibling.Metadata, err = convertRegister(sibling)
		}
		if err != nil {
			return nil, err
		}
	}
	return record.AppendDigestAndObject(nil, vclock.AppendObject(nil, object)), nil
}

// convertRegister converts the history of a register. Format 1 has ballot(8) evicted(8), and then
// client(8) ID(16) revision(8) for each request.
func convertRegister(s *vclock.Sibling) ([]byte, error) {
	const headerLen, requestLen = 16, 32
	old := s.Metadata
	revision := binary.BigEndian.AppendUint64(nil, s.Time)
	if len(old) > headerLen && old[0] == 1 && bytes.HasPrefix(old[9:], revision) {
		return old, nil // it begins with the mark that is written below
	}
	if len(old)%requestLen != headerLen {
		return nil, fmt.Errorf("%w: register history of %d bytes", errMalformed, len(old))
	}
	requests := slices.Collect(slices.Chunk(old[headerLen:], requestLen))
	slices.SortFunc(requests, func(a, b []byte) int { return bytes.Compare(b[8:24], a[8:24]) })

	w := wire.Writer{B: slices.Concat([]byte{1}, old[:8], revision)}
	w.Uvarint(binary.BigEndian.Uint64(old[8:]))
	w.Uvarint(0) // collected up to
	w.Uvarint(uint64(len(requests)))
	for _, request := range requests {
		w.B = append(w.B, request...)
		if bytes.HasSuffix(request, revision) {
			w.Uvarint(s.Expiry)
		} else {
			w.Uvarint(0)
		}
		w.Bytes(nil) // the resulting value
	}
	return w.B, nil
}

// documentConverter converts the fields of one document.
type documentConverter struct {
	in  wire.Reader
	out wire.Writer

	// versions is the table to which fields refer by index. Conversion only appends to it.
	versions []document.Version

	// own is the index of the sibling's version. Format 1 does not say which version has removed a sum, but
	// any replica with this version has seen the removal.
	own uint64

	removedSums uint64
}

// sum is what one actor has added to a counter.
type sum struct {
	first uint64 // the counter in the dot of the first addition
	last  uint64 // the index of the last addition's version
	total uint64
}

func convertDocument(s *vclock.Sibling) ([]byte, error) {
	if _, err := document.Decode(s.Value); err == nil {
		return s.Value, nil
	}
	c := documentConverter{in: wire.NewReader(s.Value, errMalformed)}
	c.in.ExpectVersion(1)
	seen := c.in.Bytes()
	for range c.in.ListLen(10) {
		dot := vclock.Dot{Actor: vclock.Actor(c.in.Fixed64()), Counter: c.in.Uvarint()}
		c.versions = append(c.versions, document.Version{Dot: dot, Time: c.in.Fixed64()})
	}
	c.own = c.addVersion(document.Version{Dot: s.Dot, Time: s.Time})
	c.convertField()

	w := wire.Writer{B: []byte{1}}
	w.Uvarint(c.removedSums)
	w.Bytes(seen)
	w.Uvarint(uint64(len(c.versions)))
	for _, version := range c.versions {
		w.Fixed64(uint64(version.Dot.Actor))
		w.Uvarint(version.Dot.Counter)
		w.Fixed64(version.Time)
	}
	return append(w.B, c.out.B...), c.in.Finish()
}

func (c *documentConverter) addVersion(version document.Version) (index uint64) {
	c.versions = append(c.versions, version)
	return uint64(len(c.versions) - 1)
}

func (c *documentConverter) convertField() {
	for range copyListLen(&c.out, &c.in) { // assignments
		c.out.Uvarint(c.in.Uvarint())
		c.out.Bytes(c.in.Bytes())
	}
	sums := c.readSums()
	removed := c.readSums() // the sums as they were when the field was last assigned or removed
	c.out.Uvarint(uint64(len(sums)))
	for _, s := range sums {
		c.writeSum(s, removed)
	}
	for range copyListLen(&c.out, &c.in) { // children
		c.out.Bytes(c.in.Bytes())
		c.convertField()
	}
}

func (c *documentConverter) readSums() (sums []sum) {
	for range c.in.ListLen(3) {
		sums = append(sums, sum{first: c.in.Uvarint(), last: uint64(c.in.UvarintUpTo(len(c.versions) - 1)), total: c.in.Uvarint()})
	}
	return sums
}

func (c *documentConverter) writeSum(s sum, removed []sum) {
	last := c.versions[s.last]
	first := last // format 1 lacks the time of the first addition
	first.Dot.Counter = s.first
	c.out.Uvarint(c.addVersion(first))
	c.out.Uvarint(s.last)
	c.out.Uvarint(s.total)

	i := slices.IndexFunc(removed, func(r sum) bool { return r.first == s.first && c.versions[r.last].Dot.Actor == last.Dot.Actor })
	if i < 0 {
		c.out.Uvarint(0)
		return
	}
	c.out.Uvarint(c.versions[removed[i].last].Dot.Counter)
	c.out.Uvarint(c.own)
	c.out.Uvarint(removed[i].total)
	if removed[i] == s {
		c.removedSums++
	}
}
