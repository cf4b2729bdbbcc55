package lookup

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/storage/engine/disk"
)

// tableReader looks up keys in one table. It keeps the table's filter and twelve bytes for each block
// in memory. The format is that of LevelDB (doc/table_format.md in its source). It is safe for
// concurrent use.
type tableReader struct {
	filter []byte // a tableFilter; nil if the table has none
	file   storage.Reader

	// upperBounds has a position for each block. No key of the block has a higher one, and no key of a
	// later block has a lower one.
	upperBounds []uint64

	offsets []uint32 // of each block in the file, followed by the end of the last block
	bytes   int64    // memory used by filter, upperBounds and offsets

	// partLimits has the index key of each block up to the last one that may have keys of Config.PartSpace.
	partLimits [][]byte

	hasLargeBlock bool // a block that may have keys of the key space takes largeBlock bytes or more
}

// largeBlock is a compressed size in bytes, which a block of records without large values hardly reaches. Snappy
// compresses by less than a factor of 22.
const largeBlock = 24 << 10

// record is the newest record of a key in a table. The zero record means that there is none.
type record struct {
	tag   uint64 // sequence number * 256 + type (1 = value, 0 = deletion); higher is newer
	value []byte
}

func (r record) isValue() bool { return r.tag%256 == 1 }

// maxBlocks is how many blocks a lookup searches in one table. There is more than one only where
// keys have the same token.
const maxBlocks = 4

var (
	errFormat     = errors.New("unexpected format of a table")
	errCollisions = errors.New("too many keys have the same token")
)

// openReader opens a table, and loads its index and its filter.
func openReader(cfg *Config, t *table) (*tableReader, error) {
	fd := storage.FileDesc{Type: storage.TypeTable, Num: t.number}
	file, err := cfg.Disk.Open(fd)
	if err != nil {
		return nil, err
	}
	r := &tableReader{file: file}
	if err := r.load(fd, t.size, cfg); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return r, nil
}

func (r *tableReader) load(fd storage.FileDesc, size int64, cfg *Config) error {
	metaindex, index, err := disk.ReadFooter(fd, r.file)
	if err != nil {
		return err
	}
	if err := checkMagic(r.file, size); err != nil {
		return err
	}
	if err := r.readIndex(index, cfg.KeySpace, cfg.PartSpace); err != nil {
		return err
	}
	return r.readFilter(metaindex)
}

// checkMagic checks that a file ends with the magic number, at the size that the manifest records.
// Otherwise it may be a different table, in which lookups would wrongly find nothing.
func checkMagic(file io.ReaderAt, size int64) error {
	var end [len(disk.Magic) + 1]byte
	n, err := file.ReadAt(end[:], size-int64(len(disk.Magic)))
	if err != nil && err != io.EOF {
		return err
	}
	if string(end[:n]) != disk.Magic {
		return errFormat
	}
	return nil
}

// readIndex loads the locations of the blocks, up to the last one that may have keys of the key space.
func (r *tableReader) readIndex(index disk.BlockHandle, space, partSpace byte) error {
	var buffer blockBuffer
	block, err := buffer.read(r.file, index)
	if err != nil {
		return err
	}
	bounds := []uint64{}
	offsets := []uint32{0}
	var previous []byte
	var previousEnd uint64
	entries := buffer.iterate(block)
	for entries.next() {
		handle, _, ok := disk.CutBlockHandle(entries.value, min(index.Offset, math.MaxUint32))
		if !ok || handle.Offset != previousEnd {
			return errFormat
		}
		end := handle.Offset + handle.Len + disk.TrailerLen
		limit := disk.UserKey(entries.key)
		if spaceOf(previous) <= space { // the previous block has not ended beyond the key space
			bounds = append(bounds, keyPosition(space, limit))
			offsets = append(offsets, uint32(end))
			r.hasLargeBlock = r.hasLargeBlock || spaceOf(limit) >= space && handle.Len >= largeBlock
		}
		if spaceOf(previous) <= partSpace {
			r.partLimits = append(r.partLimits, bytes.Clone(limit))
			r.bytes += int64(len(limit)) + 24
		}
		previous = append(previous[:0], limit...)
		previousEnd = end
	}
	r.upperBounds = slices.Clone(bounds)
	r.offsets = slices.Clone(offsets) // no spare capacity
	r.bytes += int64(8*cap(r.upperBounds) + 4*cap(r.offsets))
	return entries.err
}

// readFilter loads the filter, if the table has a tableFilter.
func (r *tableReader) readFilter(metaindex disk.BlockHandle) error {
	var buffer blockBuffer
	block, err := buffer.read(r.file, metaindex)
	if err != nil {
		return err
	}
	entries := buffer.iterate(block)
	for entries.next() {
		if string(entries.key) != "filter."+filterName {
			continue
		}
		handle, _, ok := disk.CutBlockHandle(entries.value, metaindex.Offset)
		if !ok {
			return errFormat
		}
		return r.readFilterBlock(handle)
	}
	return entries.err
}

// readFilterBlock loads a filter block if it contains exactly one filter.
func (r *tableReader) readFilterBlock(handle disk.BlockHandle) error {
	block, err := new(blockBuffer).read(r.file, handle)
	if errors.Is(err, errFormat) {
		return nil // like goleveldb, continue without a corrupt filter
	}
	if err != nil {
		return err
	}

	// A single filter is followed by its start offset(4), its end offset(4) and FilterBaseLg(1).
	filterLen := len(block) - 9
	if filterLen <= 0 {
		return nil
	}
	start := binary.LittleEndian.Uint32(block[filterLen:])
	end := binary.LittleEndian.Uint32(block[filterLen+4:])
	if start == 0 && uint64(end) == uint64(filterLen) {
		r.filter = block[:filterLen]
		r.bytes += int64(cap(block))
	}
	return nil
}

// find returns the newest record of a key, or the zero record. The caller owns its value.
func (r *tableReader) find(key []byte, token uint64) (record, error) {
	buffer := getBuffer()
	defer buffer.release()
	first, _ := slices.BinarySearch(r.upperBounds, token)
	for i := first; i < len(r.upperBounds); i++ {
		if i == first+maxBlocks {
			return record{}, errCollisions
		}
		found, err := r.searchBlock(buffer, i, key)
		isLastCandidate := r.upperBounds[i] > token
		if err != nil || found.tag > 0 || isLastCandidate {
			found.value = detachFromBuffer(found.value)
			return found, err
		}
	}
	return record{}, nil
}

// searchBlock returns the first record of a key in a block, which is its newest one there. Its value points into
// buffer.
func (r *tableReader) searchBlock(buffer *blockBuffer, blockIndex int, key []byte) (record, error) {
	start := uint64(r.offsets[blockIndex])
	end := uint64(r.offsets[blockIndex+1]) - disk.TrailerLen
	block, err := buffer.read(r.file, disk.BlockHandle{Offset: start, Len: end - start})
	if err != nil {
		return record{}, err
	}

	entries := buffer.iterate(block)
	for entries.next() {
		if len(entries.key) != len(key)+8 || !bytes.HasPrefix(entries.key, key) {
			continue
		}
		tag := binary.LittleEndian.Uint64(entries.key[len(key):])
		if tag < 256 || tag%256 > 1 { // no sequence number, or an unknown type
			return record{}, errFormat
		}
		return record{tag, entries.value}, nil
	}
	return record{}, entries.err
}
