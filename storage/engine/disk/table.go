package disk

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"runtime"
	"time"

	lderrors "github.com/syndtr/goleveldb/leveldb/errors"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

const (
	// tableWorkSlice is how long a table writer works before it pauses for as long.
	tableWorkSlice = 250 * time.Microsecond

	// maxTablePause limits the pause, because the work may have included waiting for the disk.
	maxTablePause = 2 * time.Millisecond

	yieldBytes            = 16 << 10 // bytes between calls of runtime.Gosched
	maxWritesWhilePausing = 2        // with more concurrent writes, a table writer does not pause
)

// tableFile is a table written by a memtable flush or a compaction. Both use the CPU for tens of
// milliseconds at a time, which delays requests in this process (by up to 10 ms, until the runtime
// preempts the goroutine) and in other processes. tableFile therefore yields after a few blocks, and
// pauses after each slice of work.
//
// It buffers blocks, because a system call for each of them costs more than the copy. Sync flushes
// the buffer; goleveldb keeps no table that it has not synced.
type tableFile struct {
	tableWriter
	buffer *bufio.Writer // writes to tableWriter

	bytesSinceYield int
	sliceStart      time.Time // start of the current slice of work
	finishedWrites  int64     // Disk.finishedWrites at sliceStart

	isCompaction bool  // written by a compaction, which must ask Disk.allowCompaction for space
	allowedBytes int64 // what the compaction may write before it must ask again
}

const (
	spaceCheckBytes = 64 << 10 // least space that a compaction asks for at a time
	tableBufferSize = 64 << 10
)

func newTableFile(w storage.Writer, d *Disk, fd storage.FileDesc, isCompaction bool) *tableFile {
	t := &tableFile{
		tableWriter:  tableWriter{file: file{Writer: w, disk: d, fd: fd}},
		sliceStart:   time.Now(),
		isCompaction: isCompaction,
	}
	t.buffer = bufio.NewWriterSize(&t.tableWriter, tableBufferSize)
	return t
}

func (t *tableFile) Write(p []byte) (int, error) {
	t.pace(len(p))
	if t.isCompaction && t.allowedBytes < int64(len(p)) {
		t.allowedBytes = max(spaceCheckBytes, int64(len(p)))
		if err := t.disk.allowCompaction(t.allowedBytes); err != nil {
			return 0, err
		}
	}
	t.allowedBytes -= int64(len(p))
	return t.buffer.Write(p)
}

// pace yields or pauses before n bytes are written.
func (t *tableFile) pace(n int) {
	t.bytesSinceYield += n
	if t.bytesSinceYield >= yieldBytes {
		t.bytesSinceYield = 0
		runtime.Gosched()
	}
	worked := time.Since(t.sliceStart)
	if worked <= tableWorkSlice {
		return
	}

	finished := t.disk.finishedWrites.Load()
	time.Sleep(t.pauseAfter(worked, finished))
	t.sliceStart = time.Now()
	t.finishedWrites = finished
}

// CompactAtFullSpeedIf makes table writers work without pauses while isUrgent, which must be cheap,
// returns true. It must be called before the database is opened.
func (d *Disk) CompactAtFullSpeedIf(isUrgent func() bool) { d.isUrgent = isUrgent }

// pauseAfter returns the pause after a slice of work. There is none while the store is opening or
// closing, while compactions are urgent, or if writes may be waiting for a flush: when several are in
// progress, or none has finished during the slice.
func (t *tableFile) pauseAfter(worked time.Duration, finishedWrites int64) time.Duration {
	if !t.disk.serving.Load() || t.disk.isUrgent() {
		return 0
	}
	active := t.disk.activeWrites.Load()
	writeIsStuck := active > 0 && finishedWrites == t.finishedWrites
	if active > maxWritesWhilePausing || writeIsStuck {
		return 0
	}
	return min(worked, maxTablePause)
}

func (t *tableFile) Sync() error {
	if err := t.buffer.Flush(); err != nil {
		return err
	}
	return t.tableWriter.Sync()
}

// tableWriter writes a table without a buffer.
type tableWriter struct {
	file
	writeback writeback
}

func (t *tableWriter) Write(p []byte) (int, error) {
	n, err := t.file.Write(p)
	t.disk.uncommittedTableBytes.Add(int64(n))
	if err == nil {
		err = t.writeback.recordWrite(t.Writer, n)
	}
	return n, err
}

// file is any file other than a journal.
type file struct {
	storage.Writer
	disk *Disk
	fd   storage.FileDesc
}

func (f *file) Write(p []byte) (int, error) {
	if err := f.disk.Failure(); err != nil {
		return 0, err
	}
	return f.Writer.Write(p)
}

func (f *file) Sync() error {
	return f.disk.fsync(&f.disk.otherSyncs, "sync "+f.fd.String(), f.Writer.Sync)
}

// The footer of a table consists of two block handles (of the metaindex, which refers to the filter,
// and of the index), padding and a magic number. No checksum covers it.
const (
	FooterLen  = 48
	TrailerLen = 5 // compression type and checksum, after each block
	handlesLen = 40
	Magic      = "\x57\xfb\x80\x8b\x24\x75\x47\xdb"
)

// BlockHandle is the location of a block in a table.
type BlockHandle struct {
	Offset uint64 // in bytes
	Len    uint64 // in bytes, without the trailer
}

// CutBlockHandle parses the handle at the start of b. ok is false unless its block ends by limit.
func CutBlockHandle(b []byte, limit uint64) (handle BlockHandle, rest []byte, ok bool) {
	for _, field := range []*uint64{&handle.Offset, &handle.Len} {
		value, size := binary.Uvarint(b)
		if size <= 0 || value > limit {
			return BlockHandle{}, nil, false
		}
		*field = value
		b = b[size:]
	}
	return handle, b, handle.Offset+handle.Len+TrailerLen <= limit
}

// ReadFooter returns the handles at the end of a table. It reports a footer that refers to blocks
// outside the file as corruption, because goleveldb would trust it and try to allocate or read too
// much. Checksums cover the rest of a table.
func ReadFooter(fd storage.FileDesc, r storage.Reader) (metaindex, index BlockHandle, err error) {
	corrupted := func(format string, args ...any) (_, _ BlockHandle, _ error) {
		return BlockHandle{}, BlockHandle{},
			lderrors.NewErrCorrupted(fd, fmt.Errorf("table footer: "+format, args...))
	}
	size, err := r.Seek(0, io.SeekEnd)
	if err != nil {
		return metaindex, index, fmt.Errorf("size of %s: %w", fd, err)
	}
	if size < FooterLen {
		return corrupted("the file has %d bytes", size)
	}
	var footer [FooterLen]byte
	if _, err := r.ReadAt(footer[:], size-FooterLen); err != nil && !errors.Is(err, io.EOF) {
		return metaindex, index, fmt.Errorf("read footer of %s: %w", fd, err)
	}
	metaindex, rest, ok := CutBlockHandle(footer[:handlesLen], uint64(size-FooterLen))
	if ok {
		index, _, ok = CutBlockHandle(rest, uint64(size-FooterLen))
	}
	if !ok {
		return corrupted("%x refers to blocks outside of %d bytes", footer[:handlesLen], size)
	}
	return metaindex, index, nil
}
