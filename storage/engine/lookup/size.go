package lookup

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/util"
)

// minTrackedSize is the size in bytes from which write filters record the size of a value.
const minTrackedSize = 16 << 10

// maxCompression is more than snappy can achieve: its best element has 3 bytes, and stands for 64.
const maxCompression = 22

// ReadSize returns an upper bound of the size of a key's value, without reading it. It may return less
// for a value below negligible bytes or 16 KiB, and then usually needs no disk access. Replaced values
// count until they are compacted, and so do neighbors in the same block, which Get would read too. The key
// must be in Config.KeySpace.
func (db *DB) ReadSize(key []byte, negligible int) int {
	token, _ := db.token(key)
	for {
		current := db.view.Load()
		if current == nil {
			return 0
		}
		size, complete := current.readSize(&db.tables, key, token, negligible)
		if complete || db.view.Load() == current { // otherwise a compaction may have removed a table
			return size
		}
	}
}

// readSize implements ReadSize. If a table cannot be read, its file size counts, and complete is false.
// Reporting the error is left to Get.
func (v *view) readSize(tables *tableCache, key []byte, token uint64, negligible int) (size int, complete bool) {
	for _, filter := range v.writeFilters {
		if written, ok := filter.sizes.Load(token); ok {
			size = max(size, written.(int))
		}
	}

	complete = true
	probe := newProbe(hashOf(key))
	for level := range v.levels {
		for _, s := range v.candidates(level, token) {
			if token < s.first || token > s.last {
				continue
			}
			inTable := 0
			reader, err := tables.getOrOpenReader(s.table)
			if err == nil && probe.mayBeIn(reader.filter) {
				inTable, err = reader.readSize(token, negligible)
			}
			if err != nil {
				inTable = int(s.size)
				complete = false
			}
			size = max(size, inTable)
		}
	}
	return size, complete
}

// readSize returns the uncompressed size of the largest block that may hold a token. It skips the blocks
// that are certainly below negligible bytes.
func (r *tableReader) readSize(token uint64, negligible int) (size int, err error) {
	first, _ := slices.BinarySearch(r.upperBounds, token)
	for i := first; i < len(r.upperBounds) && (i == first || r.upperBounds[i-1] == token); i++ {
		inBlock, err := r.blockSize(uint64(r.offsets[i]), uint64(r.offsets[i+1]-r.offsets[i]), negligible)
		if err != nil {
			return 0, err
		}
		size = max(size, inBlock)
	}
	return size, nil
}

// blockSize returns the uncompressed size of the block that takes stored bytes at an offset, or 0 if that
// is certainly below negligible bytes.
func (r *tableReader) blockSize(offset, stored uint64, negligible int) (int, error) {
	if stored*maxCompression < uint64(negligible) {
		return 0, nil
	}
	var header [binary.MaxVarintLen32]byte
	if _, err := r.file.ReadAt(header[:], int64(offset)); err != nil {
		return 0, err
	}
	// A compressed block begins with its full length, and any other with 0. No checksum was verified.
	declared, _ := binary.Uvarint(header[:])
	return max(int(stored), int(min(declared, stored*maxCompression))), nil
}

// ScanOverrun returns how many bytes an iterator over a range of one key space may load from the key
// spaces after it, with the current tables. The iterator holds one block of each table that it searches,
// and the block at the end of its range may contain the next record of that table. Blocks below
// negligible bytes may be left out. Both bounds of the range must be set.
//
// If a table cannot be read, its file size counts. Reporting the error is left to the iterator.
func (db *DB) ScanOverrun(keys util.Range, negligible int) (size int) {
	space := spaceOf(keys.Start)
	current := db.view.Load()
	if current == nil {
		return 0
	}
	for level, spans := range current.levels {
		for _, s := range spans {
			// In level 0, goleveldb also searches the tables that begin after the range.
			if s.lastSpace <= space || (level > 0 && s.firstSpace > space) {
				continue
			}
			inTable := 0
			reader, err := db.tables.getOrOpenReader(s.table)
			if err == nil {
				inTable, err = reader.scanOverrun(keys, negligible)
			}
			if err != nil {
				inTable = int(s.size)
			}
			size += inTable
		}
	}
	return size
}

// scanOverrun returns the uncompressed size of the first block that extends beyond the key space of a
// range, or 0 if the range ends in an earlier block.
func (r *tableReader) scanOverrun(keys util.Range, negligible int) (int, error) {
	i := slices.IndexFunc(r.spaceStarts, func(start spaceStart) bool { return start.space > spaceOf(keys.Start) })
	if i < 0 {
		return 0, nil
	}
	next := r.spaceStarts[i]
	if bytes.Compare(keys.Limit, next.previous) <= 0 {
		return 0, nil
	}
	return r.blockSize(next.block.Offset, next.block.Len, negligible)
}
