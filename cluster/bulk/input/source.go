package input

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"github.com/klauspost/compress/zstd"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/internal/textfile"
)

const readBuffer = 256 << 10

// recordCopies is the number of copies of a record in memory: as read, as parsed, and in a request.
const recordCopies = 3

// errLongRecord is wrapped by the error for a record that exceeds the limit.
var errLongRecord = errors.New("line is longer")

// unsupportedFormats maps magic numbers to the names of formats that import cannot read.
var unsupportedFormats = map[string]string{
	"BZh9":             "bzip2",
	"\xfd7zX":          "xz",
	"PK\x03\x04":       "zip, or a workbook",
	"\xd0\xcf\x11\xe0": "a workbook",
	"PAR1":             "Parquet",
	"\xff\xfe\x00\x00": "UTF-32",
	"\x00\x00\xfe\xff": "UTF-32",
}

// source cuts the text of an input into records, and counts its lines.
type source struct {
	in      *bufio.Reader
	breaks  int64 // line breaks consumed so far
	midLine bool  // the last byte consumed is not a line break
	blank   int64 // empty lines and rows
}

// newSource detects and decompresses gzip, and zstd with a window of up to zstdWindow bytes.
func newSource(in io.Reader, zstdWindow uint64) (*source, error) {
	buffered := bufio.NewReaderSize(in, readBuffer)
	magic, err := buffered.Peek(4) // no input has a record that ends earlier
	if err != nil && err != io.EOF {
		return nil, err
	}
	if format, ok := unsupportedFormats[string(magic)]; ok {
		return nil, &InvalidError{fmt.Errorf("this is %s: import reads JSON and CSV in UTF-8, plain or compressed with gzip or zstd", format)}
	}

	var plain io.Reader = buffered
	switch {
	case bytes.HasPrefix(magic, []byte("\x1f\x8b")):
		plain, err = gzip.NewReader(buffered)
	case string(magic) == "\x28\xb5\x2f\xfd", string(magic) == "\x50\x2a\x4d\x18": // pzstd begins with a skippable frame
		plain, err = zstd.NewReader(buffered, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(zstdWindow))
	}
	if err != nil && err != io.EOF {
		return nil, fmt.Errorf("decompress: %w", err)
	}
	return &source{in: bufio.NewReader(textfile.NewReader(&wholeUTF16{Reader: plain}))}, nil
}

// wholeUTF16 fails if UTF-16 ends with half a character, which its decoder would turn into U+FFFD.
type wholeUTF16 struct {
	io.Reader
	mark []byte // the first two bytes
	size int64
}

func (r *wholeUTF16) Read(buf []byte) (int, error) {
	n, err := r.Reader.Read(buf)
	r.mark = append(r.mark, buf[:min(n, 2-len(r.mark))]...)
	r.size += int64(n)
	if err == io.EOF && r.size%2 == 1 && textfile.HasMark(r.mark) { // the mark of UTF-8 is longer
		err = io.ErrUnexpectedEOF
	}
	return n, err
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

// line returns the number of the line that has the next byte.
func (s *source) line() int64 { return s.breaks + 1 }

// peek returns the text that has arrived, which is at least one byte.
func (s *source) peek(ctx context.Context) ([]byte, error) {
	if err := ctx.Err(); err != nil { // a decompressor may not read its input for a long time
		return nil, err
	}
	if _, err := s.in.Peek(1); err != nil {
		return nil, err
	}
	return s.in.Peek(s.in.Buffered())
}

// consume moves past the beginning of what peek has returned.
func (s *source) consume(text []byte) {
	if len(text) == 0 {
		return
	}
	s.breaks += int64(bytes.Count(text, []byte("\n")))
	s.midLine = text[len(text)-1] != '\n'
	_, _ = s.in.Discard(len(text)) // buffered bytes can always be discarded
}

// read returns a copy of the next record, or io.EOF if the input has no more bytes. findEnd gets the text
// piece by piece, and returns where in a piece the record ends, or -1. The end of the input also ends it.
//
// read skips a record of more than limit bytes, and returns a *RecordError. It adds one of more than
// LargeRecord bytes to memory while that arrives, which may block.
func (s *source) read(ctx context.Context, memory *budget.Grant, limit int, findEnd func([]byte) int) ([]byte, error) {
	line := s.line()
	maxWithEnding := limit + len("\r\n")
	var pieces [][]byte
	size := 0
	reserved := 0
	for end := -1; end < 0; {
		piece, err := s.peek(ctx)
		if err == io.EOF && size > 0 {
			break
		}
		if err != nil {
			return nil, err
		}
		end = findEnd(piece)
		if end >= 0 {
			piece = piece[:end]
		}
		size += len(piece)
		if size > maxWithEnding {
			pieces = nil
			memory.Release()
			s.consume(piece)
			continue
		}
		if size > LargeRecord {
			if err := memory.Add(ctx, recordCopies*int64(size-reserved)); err != nil {
				return nil, err
			}
			reserved = size
		}
		pieces = append(pieces, bytes.Clone(piece))
		s.consume(piece)
	}

	if size > maxWithEnding {
		return nil, &RecordError{line, fmt.Errorf("%w than %s", errLongRecord, humanize.Bytes(int64(limit)))}
	}
	if len(pieces) == 1 {
		return pieces[0], nil
	}
	return bytes.Join(pieces, nil), nil
}

// checkEncoding returns an error if text is in another encoding than UTF-8.
func checkEncoding(text []byte) error {
	// UTF-16 without a byte order mark is valid UTF-8 as long as it has only ASCII.
	start := text[:min(len(text), 4)]
	if !utf8.Valid(text) || bytes.Count(start, []byte{0}) > 1 {
		return errors.New("the text is not UTF-8: save the file with that encoding, or convert it with iconv")
	}
	return nil
}
