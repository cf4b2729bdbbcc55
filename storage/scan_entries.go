package storage

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/util"
)

// indexEntry is a record of the listing index or of a field index, or its deletion.
type indexEntry struct {
	key     []byte
	value   []byte
	deleted bool
}

func (e indexEntry) clone() indexEntry {
	return indexEntry{key: bytes.Clone(e.key), value: bytes.Clone(e.value), deleted: e.deleted}
}

// packedEntries holds index entries without pointers, which keeps them out of the garbage collector's way. Each
// is the lengths of its key and value as varints, followed by both.
type packedEntries []byte

func (p packedEntries) append(key, value []byte) packedEntries {
	p = binary.AppendUvarint(p, uint64(len(key)))
	p = binary.AppendUvarint(p, uint64(len(value)))
	return append(append(p, key...), value...)
}

// cut returns the first entry and the others. p must not be empty.
func (p packedEntries) cut() (key, value []byte, rest packedEntries) {
	keyLen, n := binary.Uvarint(p)
	valueLen, m := binary.Uvarint(p[n:])
	p = p[n+m:]
	return p[:keyLen], p[keyLen : keyLen+valueLen], p[keyLen+valueLen:]
}

// seek returns the offset of the first entry whose key is not below key. The entries must be ascending.
func (p packedEntries) seek(key []byte) int {
	rest := p
	for len(rest) > 0 {
		found, _, next := rest.cut()
		if bytes.Compare(found, key) >= 0 {
			break
		}
		rest = next
	}
	return len(p) - len(rest)
}

// reversed returns a copy of the entries in the opposite order.
func (p packedEntries) reversed() packedEntries {
	result := make(packedEntries, len(p))
	for len(p) > 0 {
		_, _, rest := p.cut()
		copy(result[len(rest):], p[:len(p)-len(rest)])
		p = rest
	}
	return result
}

// entryRange is a range of one index with all of its entries. Its bytes are never modified, so a copy of the
// structure is a snapshot.
type entryRange struct {
	util.Range
	entries packedEntries // ascending
}

// within returns the part of the range that lies within bounds, which may be empty.
func (r entryRange) within(bounds util.Range) entryRange {
	if bytes.Compare(r.Start, bounds.Start) < 0 {
		r.Start = bounds.Start
		r.entries = r.entries[r.entries.seek(r.Start):]
	}
	if bytes.Compare(bounds.Limit, r.Limit) < 0 {
		r.Limit = bounds.Limit
		r.entries = r.entries[:r.entries.seek(r.Limit)]
	}
	return r
}

// with returns the range after an entry was added, replaced or deleted. The range must contain its key.
func (r entryRange) with(entry indexEntry) entryRange {
	at := r.entries.seek(entry.key)
	after := r.entries[at:]
	if len(after) > 0 {
		if key, _, rest := after.cut(); bytes.Equal(key, entry.key) {
			after = rest
		}
	}
	var added packedEntries
	if !entry.deleted {
		added = added.append(entry.key, entry.value)
	}
	r.entries = slices.Concat(r.entries[:at], added, after)
	return r
}

// split divides the range into parts that end once their entries have size bytes. They share no memory with it.
func (r entryRange) split(size int) (parts []entryRange) {
	for {
		rest := r.entries
		for len(rest) > 0 && len(r.entries)-len(rest) < size {
			_, _, rest = rest.cut()
		}
		end := r.Limit
		if len(rest) > 0 {
			end, _, _ = rest.cut()
		}
		bounds := util.Range{Start: bytes.Clone(r.Start), Limit: bytes.Clone(end)}
		parts = append(parts, entryRange{Range: bounds, entries: slices.Clone(r.entries[:len(r.entries)-len(rest)])})
		if len(rest) == 0 {
			return parts
		}
		r.Start = end
		r.entries = rest
	}
}

// scan is database.scanIndex for the entries of the range that are among keys.
func (r entryRange) scan(keys scanRange, yield yieldEntry) (more bool, err error) {
	entries := r.within(keys.Range).entries
	if keys.reverse {
		entries = entries.reversed()
	}
	for len(entries) > 0 {
		key, value, rest := entries.cut()
		if more, err := yield(key, value); err != nil || !more {
			return false, err
		}
		entries = rest
	}
	return true, nil
}
