package lookup

import (
	"bytes"
	"iter"
	"slices"

	"github.com/rondodb/rondo/internal/buffers"
)

// tablesWith yields the tables whose range and filter admit a key of any key space. A reader is nil if its table
// cannot be opened.
func (db *DB) tablesWith(current *view, key []byte) iter.Seq[*tableReader] {
	return func(yield func(*tableReader) bool) {
		probe := newProbe(hashOf(key))
		for level, spans := range current.levels {
			if level > 0 {
				i, _ := slices.BinarySearchFunc(spans, key, func(s tableSpan, key []byte) int { return bytes.Compare(s.lastKey, key) })
				spans = spans[i:min(i+1, len(spans))]
			}
			for _, s := range spans {
				if bytes.Compare(key, s.firstKey) < 0 || bytes.Compare(key, s.lastKey) > 0 {
					continue
				}
				reader, err := db.tables.getOrOpenReader(s.table)
				if (err != nil || probe.mayBeIn(reader.filter)) && !yield(reader) {
					return
				}
			}
		}
	}
}

// MayContain reports whether a key of any key space may exist, from memory alone. Every batch that writes the key
// must also write a key of Config.KeySpace with the given token.
func (db *DB) MayContain(key []byte, token uint64) bool {
	current := db.view.Load()
	if current == nil || current.mayBeInMemtable(token) {
		return true
	}
	for range db.tablesWith(current, key) {
		return true
	}
	return false
}

// partEntryOverhead is how many bytes besides its key usually precede a part in its block: three lengths and the
// key's tag. Any other number only costs a copy.
const partEntryOverhead = 1 + 1 + 3 + 8

// AppendPart appends the value of a key in Config.PartSpace, and may overwrite all the spare capacity of dst. Such a
// key must never have had another value, and may be found although it was deleted. If ok is false, only goleveldb can
// tell the value or the error.
func (db *DB) AppendPart(dst, key []byte) (_ []byte, ok bool) {
	current := db.view.Load()
	if current == nil {
		return dst, false
	}

	// A part usually fills its block. Decompressing that block over the end of dst then puts the value in its final
	// place, and append has nothing to move. The bytes that the entry's header overwrites are put back.
	start := max(0, len(dst)-partEntryOverhead-len(key))
	overwritten := bytes.Clone(dst[start:])
	buffer := blockBuffer{decompressed: dst[start:]}
	defer func() {
		copy(dst[start:], overwritten)
		buffers.Put(buffer.stored)
	}()
	for reader := range db.tablesWith(current, key) {
		if reader == nil {
			continue
		}
		block, _ := slices.BinarySearchFunc(reader.partLimits, key, bytes.Compare)
		if block == len(reader.partLimits) {
			continue
		}
		if found, err := reader.searchBlock(&buffer, block, key); err == nil && found.isValue() {
			dst = append(dst, found.value...)
			return dst, true
		}
	}
	return dst, false
}

// MayLoadLargeBlock reports whether a lookup of a token may read a large block. Only directories before format 13
// have many of those.
func (db *DB) MayLoadLargeBlock(token uint64) bool {
	current := db.view.Load()
	if current == nil {
		return false
	}
	for level := range current.levels {
		for _, s := range current.candidates(level, token) {
			if token < s.first || token > s.last {
				continue
			}
			if reader, err := db.tables.getOrOpenReader(s.table); err == nil && reader.hasLargeBlockFor(token) {
				return true
			}
		}
	}
	return false
}

func (r *tableReader) hasLargeBlockFor(token uint64) bool {
	if !r.hasLargeBlock {
		return false
	}
	first, _ := slices.BinarySearch(r.upperBounds, token)
	for i := first; i < len(r.upperBounds) && (i == first || r.upperBounds[i-1] == token); i++ {
		if r.offsets[i+1]-r.offsets[i] >= largeBlock {
			return true
		}
	}
	return false
}
