package transfer

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
)

// maxLine is the maximum length of a line in bytes. It leaves room for the largest key in base64.
const maxLine = api.MaxRestoreBytes

const lineBuffer = 256 << 10

// errLongLine is the error for a line of more than maxLine bytes.
var errLongLine = fmt.Errorf("line is longer than %s", humanize.Bytes(maxLine))

// lineReader reads the lines of an import, and tracks its position for checkpoints.
type lineReader struct {
	in         *bufio.Reader
	compressed bool
	offset     int64 // uncompressed bytes consumed so far
	line       int64 // lines consumed so far, and so the number of the last one
}

// newLineReader returns a reader for an input that is positioned at a checkpoint. It detects and
// decompresses gzip, and zstd with a window of up to zstdWindow bytes. It skips a byte order mark.
func newLineReader(in io.Reader, start Checkpoint, zstdWindow uint64) (*lineReader, error) {
	r := &lineReader{in: bufio.NewReaderSize(in, lineBuffer), offset: start.Offset, line: start.Line}
	magic, _ := r.in.Peek(6) // the next read reports the error
	for prefix, format := range unsupportedFormats {
		if bytes.HasPrefix(magic, []byte(prefix)) {
			return nil, invalid(fmt.Errorf("this is %s: import reads lines of UTF-8, plain or compressed with gzip or zstd", format))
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
		r.compressed = true
	}

	const byteOrderMark = "\ufeff"
	if head, _ := r.in.Peek(len(byteOrderMark)); string(head) == byteOrderMark {
		n, _ := r.in.Discard(len(byteOrderMark))
		r.offset += int64(n)
	}
	return r, nil
}

// unsupportedFormats maps magic numbers to the names of formats that import cannot read.
var unsupportedFormats = map[string]string{
	"BZh":        "bzip2",
	"\xfd7zXZ":   "xz",
	"PK\x03\x04": "zip",
	"\xff\xfe":   "UTF-16",
	"\xfe\xff":   "UTF-16",
}

// readLine returns a copy of the next line, without its line ending. It skips an oversized line and
// returns errLongLine. At the end of the input, it returns io.EOF. While a line grows beyond
// lineBuffer, it calls reserve with the size so far, and stops if that fails.
func (r *lineReader) readLine(reserve func(size int) error) ([]byte, error) {
	const maxWithEnding = maxLine + len("\r\n")
	var line []byte
	size := 0
	for {
		chunk, err := r.in.ReadSlice('\n')
		size += len(chunk)
		if size <= maxWithEnding {
			line = append(line, chunk...)
		}
		if errors.Is(err, bufio.ErrBufferFull) {
			if err := reserve(len(line)); err != nil {
				return nil, err
			}
			continue
		}
		isUnterminatedLastLine := err == io.EOF && size > 0
		if err != nil && !isUnterminatedLastLine {
			return nil, err
		}
		break
	}

	r.offset += int64(size)
	r.line++
	if size > maxWithEnding {
		return nil, errLongLine
	}
	line = bytes.TrimSuffix(line, []byte("\n"))
	return bytes.TrimSuffix(line, []byte("\r")), nil
}
