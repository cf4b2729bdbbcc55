package input

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/humanize"
)

// maxLine is the maximum length of a line in bytes. It leaves room for the largest key in base64.
const maxLine = api.MaxRestoreBytes

const lineBuffer = 256 << 10

// lineCopies is how often a line is in memory: as read, as parsed, and in a request.
const lineCopies = 3

// errLongLine is wrapped by the error for a line that exceeds the limit.
var errLongLine = errors.New("line is longer")

// lineReader reads the lines of an import, and tracks its position for checkpoints.
type lineReader struct {
	in     *bufio.Reader
	offset int64 // uncompressed bytes consumed so far
	line   int64 // lines consumed so far, and so the number of the last one
}

// newLineReader returns a reader for an input. It detects and
// decompresses gzip, and zstd with a window of up to zstdWindow bytes. It skips a byte order mark.
func newLineReader(in io.Reader, zstdWindow uint64) (*lineReader, error) {
	r := &lineReader{in: bufio.NewReaderSize(in, lineBuffer)}
	magic, _ := r.in.Peek(6) // the next read reports the error
	for prefix, format := range unsupportedFormats {
		if bytes.HasPrefix(magic, []byte(prefix)) {
			return nil, &InvalidError{fmt.Errorf("this is %s: import reads lines of UTF-8, plain or compressed with gzip or zstd", format)}
		}
	}

	var decompressor io.Reader
	var err error
	switch {
	case bytes.HasPrefix(magic, []byte("\x1f\x8b")):
		decompressor, err = gzip.NewReader(r.in)
	case bytes.HasPrefix(magic, []byte("\x28\xb5\x2f\xfd")):
		decompressor, err = zstd.NewReader(r.in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(zstdWindow))
	}
	if err != nil {
		return nil, fmt.Errorf("decompress: %w", err)
	}
	if decompressor != nil {
		r.in = bufio.NewReaderSize(decompressor, lineBuffer)
	}

	const byteOrderMark = "\ufeff"
	if head, _ := r.in.Peek(len(byteOrderMark)); string(head) == byteOrderMark {
		n, _ := r.in.Discard(len(byteOrderMark))
		r.offset += int64(n)
	}
	return r, nil
}

// IsCompressed reports whether an input begins like gzip or zstd. It waits for one byte, and consumes none.
func IsCompressed(in *bufio.Reader) bool {
	first, _ := in.Peek(1) // the next read reports the error
	if string(first) != "\x28" {
		return string(first) == "\x1f"
	}
	magic, _ := in.Peek(2)
	return string(magic) == "\x28\xb5"
}

// unsupportedFormats maps magic numbers to the names of formats that import cannot read.
var unsupportedFormats = map[string]string{
	"BZh":        "bzip2",
	"\xfd7zXZ":   "xz",
	"PK\x03\x04": "zip",
	"\xff\xfe":   "UTF-16",
	"\xfe\xff":   "UTF-16",
}

// readLine returns a copy of the next line, without its line ending. It skips a line of more than limit
// bytes, and returns errLongLine. At the end of the input, it returns io.EOF.
//
// It adds a line that is too long for a batch to memory while that arrives, which may block.
func (r *lineReader) readLine(ctx context.Context, limit int, memory *budget.Reservation) ([]byte, error) {
	maxWithEnding := limit + len("\r\n")
	var chunks [][]byte
	size := 0
	reserved := 0
	for {
		chunk, err := r.in.ReadSlice('\n')
		size += len(chunk)
		continues := errors.Is(err, bufio.ErrBufferFull)
		isUnterminatedLastLine := err == io.EOF && size > 0
		if err != nil && !continues && !isUnterminatedLastLine {
			return nil, err
		}

		switch {
		case continues && ctx.Err() != nil: // a decompressor may not read its input for a long time
			return nil, ctx.Err()
		case size > maxWithEnding:
			chunks = nil
			memory.Release()
		case size > LargeRecord:
			if err := memory.Add(ctx, lineCopies*int64(size-reserved)); err != nil {
				return nil, err
			}
			reserved = size
		}
		if !continues {
			chunks = append(chunks, chunk)
			break
		}
		chunks = append(chunks, bytes.Clone(chunk))
	}

	r.offset += int64(size)
	r.line++
	if size > maxWithEnding {
		return nil, fmt.Errorf("%w than %s", errLongLine, humanize.Bytes(int64(limit)))
	}
	line := bytes.TrimSuffix(bytes.Join(chunks, nil), []byte("\n"))
	return bytes.TrimSuffix(line, []byte("\r")), nil
}
