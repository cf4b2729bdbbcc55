package pipeline

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/rondodb/rondo/internal/wire"
)

const (
	// Path is where a client asks for a pipeline.
	Path = "/v1/pipeline"
	// Protocol is the value of the Upgrade header.
	Protocol = "rondo-pipeline/1"

	// MaxCalls is how many calls may be unanswered on one connection.
	MaxCalls = 1024
	// MaxRequestBytes limits the payload of a request frame: method, target, headers and body.
	MaxRequestBytes = 16 << 10
	// PartBytes is the most bytes of a response body in one frame.
	PartBytes = 32 << 10

	// maxResponseFrame limits the payload of the server's frames. It leaves ample room for headers.
	maxResponseFrame = 1 << 20

	// maxHeaders limits the header lines of a request or a response.
	maxHeaders = 32

	// frameHeaderBytes is the size of a frame without its payload: the length of the payload (4
	// bytes), the type (1) and the ID (8).
	frameHeaderBytes = 13
)

// frameType says what a frame means. Its ID is that of a call, except in a ping or a sync.
type frameType byte

const (
	frameRequest  frameType = 1 // from the client: method, target, headers, body
	frameCancel   frameType = 2 // from the client: it no longer waits for the call
	framePing     frameType = 3 // from the client, and echoed by the server
	frameResponse frameType = 4 // status, headers, and the body or its last part; ends the call
	framePart     frameType = 5 // a part of the body, before frameResponse
	frameRefused  frameType = 6 // the call was not served; ends it
	frameAborted  frameType = 7 // the call may have been served, but has no response; ends it
	frameGoAway   frameType = 8 // no call with a higher ID will be served
	frameSync     frameType = 9 // from the server, and echoed by the client behind all that it has sent
)

// errProtocol is wrapped by the errors for invalid frames.
var errProtocol = errors.New("invalid pipeline frame")

type frame struct {
	kind    frameType
	id      uint64
	payload []byte
}

// readFrame reads a frame whose payload has at most limit bytes. The caller owns the payload.
func readFrame(r *bufio.Reader, limit uint32) (frame, error) {
	header, err := r.Peek(frameHeaderBytes)
	if err != nil {
		return frame{}, err
	}
	length := binary.BigEndian.Uint32(header)
	if length > limit {
		return frame{}, fmt.Errorf("%w: it has %d bytes, but the limit is %d", errProtocol, length, limit)
	}
	f := frame{
		kind:    frameType(header[4]),
		id:      binary.BigEndian.Uint64(header[5:]),
		payload: make([]byte, length),
	}
	_, _ = r.Discard(frameHeaderBytes) // cannot fail after Peek
	_, err = io.ReadFull(r, f.payload)
	return f, err
}

// hasBufferedFrame reports whether readFrame would return without reading from the connection.
func hasBufferedFrame(r *bufio.Reader) bool {
	if r.Buffered() < frameHeaderBytes {
		return false
	}
	header, _ := r.Peek(frameHeaderBytes) // cannot fail: it is buffered
	return int64(r.Buffered()-frameHeaderBytes) >= int64(binary.BigEndian.Uint32(header))
}

// appendFrame appends a frame whose payload is head followed by body.
func appendFrame(dst []byte, kind frameType, id uint64, head, body []byte) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(head)+len(body)))
	dst = append(dst, byte(kind))
	dst = binary.BigEndian.AppendUint64(dst, id)
	dst = append(dst, head...)
	return append(dst, body...)
}

// writeHeader writes each line of a header as a name and a value. The list ends with an empty name,
// which the caller writes with endHeaders.
func writeHeader(w *wire.Writer, header http.Header) {
	for name, values := range header {
		for _, value := range values {
			w.Text(name)
			w.Text(value)
		}
	}
}

func endHeaders(w *wire.Writer) { w.Text("") }

// readHeaders calls visit for each header line. The slices alias the input.
func readHeaders(r *wire.Reader, visit func(name, value []byte)) {
	for lines := 0; ; lines++ {
		name := r.Bytes()
		if len(name) == 0 {
			return
		}
		if lines == maxHeaders {
			r.Fail("too many headers")
			return
		}
		visit(name, r.Bytes())
	}
}
