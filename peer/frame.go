package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/rondodb/rondo/internal/buffers"
	"github.com/rondodb/rondo/ring"
)

const (
	lengthSize    = 4
	headerSize    = 22 // op, flags, id, timeout, ring version
	checksumSize  = 4
	frameOverhead = lengthSize + headerSize + checksumSize

	readBuffer = 128 << 10 // per connection; frames that fit are parsed in place
)

// Flags of a frame.
const (
	flagReply      = 1 << iota // the frame is a response
	flagError                  // the payload is a wireError
	flagDigestOnly             // OpRead: return only the digest
	flagSync                   // OpWrite: respond once it is on disk
	flagRepair                 // OpWrite: repairs this replica; accepted even if client writes are not
	flagMultipart              // OpWrite, OpWriteBatch: the payload is a Multipart
	flagIfSmall                // OpRead: the limit is message.SmallObject
	flagLimit                  // OpRead: the limit follows the key, in four bytes. This is the last bit, but ops can share one.
)

// errFrame marks bytes that are not a frame. The rest of the stream cannot be trusted.
var errFrame = errors.New("broken frame")

// header precedes every payload.
type header struct {
	op          Op
	flags       byte
	id          uint64
	timeout     uint32 // microseconds; in a response, the sender's admission.Backlog instead
	ringVersion uint64 // the sender's ring version; in a response, its Clock.Report instead, or 0
}

// frame is one received message. The payload is part of the reader's buffer and valid until the
// next frame is read, unless owned is set: then the receiver may keep it.
type frame struct {
	header
	payload []byte
	owned   bool
}

// beginFrame appends a header whose length sealFrame fills in.
func beginFrame(b []byte, h header) []byte {
	b = append(b, 0, 0, 0, 0, byte(h.op), h.flags)
	b = binary.BigEndian.AppendUint64(b, h.id)
	b = binary.BigEndian.AppendUint32(b, h.timeout)
	return binary.BigEndian.AppendUint64(b, h.ringVersion)
}

// sealFrame completes the frame that begins at start and reaches to the end of b.
func sealFrame(b []byte, start int) []byte {
	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start-lengthSize+checksumSize))
	return binary.BigEndian.AppendUint32(b, uint32(ring.Digest(b[start:])))
}

// markFrameWithdrawn turns a sealed frame that has not been sent yet into one that the receiver
// skips.
func markFrameWithdrawn(raw []byte) {
	body := raw[:len(raw)-checksumSize]
	body[lengthSize] = byte(OpNone)
	body[lengthSize+1] = 0 // flags
	binary.BigEndian.PutUint32(raw[len(body):], uint32(ring.Digest(body)))
}

// parseFrame decodes a complete frame. The payload aliases raw.
func parseFrame(raw []byte) (frame, error) {
	if len(raw) < frameOverhead || uint64(binary.BigEndian.Uint32(raw)) != uint64(len(raw)-lengthSize) {
		return frame{}, fmt.Errorf("%w: wrong length", errFrame)
	}
	body := raw[:len(raw)-checksumSize]
	if binary.BigEndian.Uint32(raw[len(body):]) != uint32(ring.Digest(body)) {
		return frame{}, fmt.Errorf("%w: wrong checksum", errFrame)
	}
	return frame{
		header: header{
			op:          Op(raw[4]),
			flags:       raw[5],
			id:          binary.BigEndian.Uint64(raw[6:]),
			timeout:     binary.BigEndian.Uint32(raw[14:]),
			ringVersion: binary.BigEndian.Uint64(raw[18:]),
		},
		payload: body[lengthSize+headerSize:],
	}, nil
}

// frameReader splits a stream into frames. It is not safe for concurrent use.
type frameReader struct {
	src   io.Reader
	buf   []byte
	start int // buf[sendRequest:end] has been read but not parsed yet
	end   int

	// reserve is called before memory is allocated for a frame that is larger than buf, with the new
	// total size. It may block or fail, and may be nil.
	reserve func(bytes int) error
}

func newFrameReader(src io.Reader, reserve func(int) error) *frameReader {
	return &frameReader{src: src, buf: make([]byte, readBuffer), reserve: reserve}
}

// nextFrameSize returns the length of the next frame, or 0 if it is not known yet.
func (f *frameReader) nextFrameSize() (int, error) {
	if f.end-f.start < lengthSize {
		return 0, nil
	}
	n := uint64(binary.BigEndian.Uint32(f.buf[f.start:])) + lengthSize
	if n < frameOverhead || n > MaxFrame {
		return 0, fmt.Errorf("%w: length %d", errFrame, n)
	}
	return int(n), nil
}

// hasBufferedFrame reports whether next can return without reading.
func (f *frameReader) hasBufferedFrame() bool {
	n, err := f.nextFrameSize()
	return err != nil || n > 0 && f.end-f.start >= n
}

// next returns the next frame. At the end of the stream the error is io.EOF between frames, and
// io.ErrUnexpectedEOF within one.
func (f *frameReader) next() (frame, error) {
	for {
		n, err := f.nextFrameSize()
		if err != nil {
			return frame{}, err
		}
		if n > len(f.buf) && f.end-f.start == len(f.buf) {
			return f.readLarge(n)
		}
		if n > 0 && f.end-f.start >= n {
			raw := f.buf[f.start : f.start+n]
			f.start += n
			return parseFrame(raw)
		}

		// The frame is incomplete: move it to the front of the buffer, and read more.
		if f.start > 0 {
			f.end = copy(f.buf, f.buf[f.start:f.end])
			f.start = 0
		}
		m, err := f.src.Read(f.buf[f.end:])
		f.end += m
		if m == 0 && err != nil {
			if err == io.EOF && f.end > 0 {
				err = io.ErrUnexpectedEOF
			}
			return frame{}, err
		}
	}
}

// readLarge reads a frame of n bytes, which has filled buf, into a buffer of its own. That is about
// twice the size of what has arrived at most, so a peer cannot use up memory just by sending a large
// length.
func (f *frameReader) readLarge(n int) (frame, error) {
	arrived := f.buf[f.start:f.end]
	f.start = 0
	f.end = 0

	var raw []byte
	for len(arrived) < n {
		size := min(n, 2*len(arrived))
		if f.reserve != nil {
			if err := f.reserve(size); err != nil {
				return frame{}, err
			}
		}
		grown := append(buffers.Get(size), arrived...)[:size]
		buffers.Put(raw)
		raw = grown

		_, err := io.ReadFull(f.src, raw[len(arrived):])
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return frame{}, err
		}
		arrived = raw
	}
	fr, err := parseFrame(raw)
	fr.owned = true
	return fr, err
}
