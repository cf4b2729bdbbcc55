package lookup

import (
	"encoding/binary"
	"io"
	"sync"

	"github.com/golang/snappy"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/buffers"
	"github.com/rondodb/rondo/storage/engine/disk"
)

// The compression types of blocks.
const (
	uncompressedBlock = 0
	snappyBlock       = 1
)

// maxPooledBuffer is the size in bytes of the largest buffer that stays in a blockBuffer.
const maxPooledBuffer = buffers.Large

// blockBuffer holds the memory for reading one block at a time.
type blockBuffer struct {
	stored       []byte // the block as it is on disk, with its trailer
	decompressed []byte
	iter         blockIterator
}

var bufferPool = sync.Pool{New: func() any { return new(blockBuffer) }}

func getBuffer() *blockBuffer { return bufferPool.Get().(*blockBuffer) }

func (b *blockBuffer) release() {
	if max(cap(b.stored), cap(b.decompressed)) <= maxPooledBuffer {
		bufferPool.Put(b)
	}
}

// detachFromBuffer returns a value that does not share memory with a pooled buffer. A large value
// needs no copy: it fills nearly all of its block, whose buffer is not reused.
func detachFromBuffer(value []byte) []byte {
	if len(value) > maxPooledBuffer {
		return value
	}
	return append([]byte{}, value...)
}

// read reads, verifies and decompresses a block. The result is valid until the next read.
func (b *blockBuffer) read(file io.ReaderAt, handle disk.BlockHandle) (block []byte, err error) {
	size := int(handle.Len) + disk.TrailerLen
	b.stored = reuseFor(b.stored, size)
	if n, err := file.ReadAt(b.stored, int64(handle.Offset)); n < size {
		return nil, err
	}

	block = b.stored[:handle.Len]
	compression := b.stored[handle.Len]
	checksum := binary.LittleEndian.Uint32(b.stored[handle.Len+1:])
	if util.NewCRC(b.stored[:handle.Len+1]).Value() != checksum {
		return nil, errFormat
	}
	switch compression {
	case uncompressedBlock:
		return block, nil
	case snappyBlock:
		return b.decompress(block)
	}
	return nil, errFormat
}

// decompress decompresses a block in b.stored, and gives up that buffer if it is large.
func (b *blockBuffer) decompress(block []byte) ([]byte, error) {
	size, err := snappy.DecodedLen(block)
	if err != nil {
		return nil, err
	}
	b.decompressed, err = snappy.Decode(reuseFor(b.decompressed, size), block)
	b.stored = buffers.Recycle(b.stored)
	return b.decompressed, err
}

// reuseFor returns a buffer of the given length, with arbitrary contents. It is buffer if that is large
// enough.
func reuseFor(buffer []byte, length int) []byte {
	if cap(buffer) < length {
		buffer = buffers.Get(length)
	}
	return buffer[:length]
}

// blockIterator iterates over the entries of a block.
type blockIterator struct {
	key   []byte // of the current entry
	value []byte // of the current entry; points into the block
	rest  []byte // the entries after the current one
	err   error  // set if next returned false before the end
}

// iterate returns an iterator positioned before the first entry of a block. A block ends with the
// offsets of its restart points and their count, four bytes each, which a sequential scan ignores.
func (b *blockBuffer) iterate(block []byte) *blockIterator {
	b.iter = blockIterator{key: b.iter.key[:0], err: errFormat}
	if len(block) < 4 {
		return &b.iter
	}
	restartsLen := 4 + 4*uint64(binary.LittleEndian.Uint32(block[len(block)-4:]))
	if restartsLen <= uint64(len(block)) {
		b.iter.rest = block[:uint64(len(block))-restartsLen]
		b.iter.err = nil
	}
	return &b.iter
}

// next moves to the next entry, and reports whether there is one. An entry begins with three lengths:
// of the prefix that its key shares with the previous key, of the rest of the key, and of the value.
func (it *blockIterator) next() bool {
	if len(it.rest) == 0 {
		return false
	}
	var lengths [3]uint64
	for i := range lengths {
		length, size := binary.Uvarint(it.rest)
		if size <= 0 || length >= 1<<32 {
			return it.fail()
		}
		lengths[i] = length
		it.rest = it.rest[size:]
	}

	sharedLen := lengths[0]
	suffixLen := lengths[1]
	entryLen := suffixLen + lengths[2]
	if sharedLen > uint64(len(it.key)) || entryLen > uint64(len(it.rest)) {
		return it.fail()
	}
	it.key = append(it.key[:sharedLen], it.rest[:suffixLen]...)
	it.value = it.rest[suffixLen:entryLen]
	it.rest = it.rest[entryLen:]
	return true
}

// fail ends the iteration with errFormat, and returns false.
func (it *blockIterator) fail() bool {
	it.rest = nil
	it.err = errFormat
	return false
}
