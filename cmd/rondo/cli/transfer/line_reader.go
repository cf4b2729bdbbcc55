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
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// maxLine is the maximum length of a line in bytes. It leaves room for the largest key in base64.
const maxLine = api.MaxRestoreBytes

const lineBuffer = 256 << 10

// errLongLine is the error for a line of more than maxLine bytes.
var errLongLine = fmt.Errorf("line is longer than %s", shell.Bytes(maxLine))

// lineReader reads the lines of an import, and tracks its position for checkpoints.
type lineReader struct {
	in         *bufio.Reader
	compressed bool
	offset     int64 // uncompressed bytes consumed so far
	line       int64 // lines consumed so far, and so the number of the last one
}

// newLineReader returns a reader for an input that is positioned at the given offset and line. It
// detects and decompresses gzip and zstd, and skips a byte order mark.
func newLineReader(in io.Reader, offset, line int64) (*lineReader, error) {
	r := &lineReader{in: bufio.NewReaderSize(in, lineBuffer), offset: offset, line: line}
	magic, _ := r.in.Peek(6) // the next read reports the error
	for prefix, format := range unsupportedFormats {
		if bytes.HasPrefix(magic, []byte(prefix)) {
			return nil, shell.UsageError(fmt.Errorf("this is %s: import reads lines of UTF-8, plain or compressed with gzip or zstd", format))
		}
	}

	var decompressor io.Reader
	var err error
	switch {
	case bytes.HasPrefix(magic, []byte("\x1f\x8b")):
		decompressor, err = gzip.NewReader(r.in)
	case bytes.HasPrefix(magic, []byte("\x28\xb5\x2f\xfd")):
		decompressor, err = zstd.NewReader(r.in, zstd.WithDecoderConcurrency(1))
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
// returns errLongLine. At the end of the input, it returns io.EOF.
func (r *lineReader) readLine() ([]byte, error) {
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
