package call

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/rondodb/rondo/internal/buffers"
	"github.com/rondodb/rondo/storage/vclock"
)

const (
	// MaxBuffered is the size in bytes above which a response is sent in chunks instead of being
	// buffered as a whole.
	MaxBuffered = 32 << 10

	// maxWholeResponse is the size in bytes up to which Call.ExpectResponse lifts that limit.
	maxWholeResponse = 256 << 10

	// LineTimeout is how long a client may take to receive one line of a streamed response.
	LineTimeout = 30 * time.Second

	// autoLength is the size in bytes up to which net/http sets Content-Length itself.
	autoLength = 2048

	// indentStep is how many bytes are indented at a time, which bounds the memory for the result.
	indentStep = 2048
)

// Constant header values. All responses share these slices to save allocations, so they must never
// be modified.
var (
	TypeNDJSON      = []string{"application/x-ndjson"}
	TypeEventStream = []string{"text/event-stream"}

	// NoCache stops caches from reusing a response on the strength of its Last-Modified header.
	NoCache = []string{"no-cache"}

	typeJSON         = []string{vclock.TypeJSON}
	typeProblem      = []string{"application/problem+json"}
	identityEncoding = []string{"identity"}
	connectionClose  = []string{"close"}

	// sameOrigin makes browsers withhold a response from pages of other origins. The server cannot
	// always reject those itself: over plain HTTP to another machine, browsers do not send the
	// headers that identify the page.
	sameOrigin = []string{"same-origin"}
)

// errClientGone is the error of SendJSONLine.
var errClientGone = errors.New("the client has disconnected")

// Response writes the response to one request. Handlers either send a whole document with SendJSON,
// or append to Buf and call Finish. Responses with values are built the second way, which is faster
// and preserves every byte of a value.
//
// Write errors are not returned: after the first one, IsBroken reports true and further output is
// dropped.
type Response struct {
	// Status is the HTTP status; 0 until the handler has chosen one.
	Status int
	// Buf is the part of the body that has not been sent yet.
	Buf []byte
	// LineFramed is set if the body is a stream of lines, so that embedded values must not contain
	// line breaks.
	LineFramed bool

	writer    http.ResponseWriter
	drain     *DrainState
	isHead    bool  // the request's method is HEAD
	started   bool  // the status line and the headers have been sent
	broken    bool  // further output is dropped
	bufferAll bool  // Flush does nothing, so that Finish knows the length
	measuring bool  // output is counted in measured instead of being sent
	measured  int64 // bytes
	extraRoom int   // bytes that may be buffered beyond MaxBuffered; see Call.ExpectResponse

	pretty   bool      // the client has asked for indented JSON
	indenter *indenter // formats the body; nil unless pretty is set and the body is a JSON document
}

// Header returns the response headers.
func (r *Response) Header() http.Header { return r.writer.Header() }

// HasStarted reports whether the headers have been sent, so that the status can no longer change.
func (r *Response) HasStarted() bool { return r.started }

// IsBroken reports whether output is being dropped, usually because the client has disconnected.
func (r *Response) IsBroken() bool { return r.broken }

// DropOutput discards everything that is sent from now on.
func (r *Response) DropOutput() { r.broken = true }

// Writer returns the underlying writer, for responses that another package writes. The caller must
// also call MarkStarted.
func (r *Response) Writer() http.ResponseWriter { return r.writer }

// MarkStarted records the status of a response that is written through Writer.
func (r *Response) MarkStarted(status int) {
	r.Status = status
	r.started = true
}

// SendJSON sends a complete response whose body is the JSON encoding of document.
func (r *Response) SendJSON(status int, document any) error {
	return r.sendEncoded(status, typeJSON, document)
}

func (r *Response) sendEncoded(status int, contentType []string, document any) error {
	buf := bytes.NewBuffer(r.Buf[:0])
	encoder := json.NewEncoder(buf)
	encoder.SetEscapeHTML(false) // the response is never part of an HTML page
	if err := encoder.Encode(document); err != nil {
		return fmt.Errorf("encode response: %w", err)
	}

	r.beginDocument(status, contentType)
	r.Buf = buf.Bytes()
	r.Finish()
	return nil
}

// SendText sends a complete plain-text response with status 200.
func (r *Response) SendText(text string) { r.Send(http.StatusOK, vclock.TypeText, []byte(text)) }

// Send sends a complete response.
func (r *Response) Send(status int, contentType string, body []byte) {
	r.Status = status
	r.Header().Set("Content-Type", contentType)
	r.Buf = append(r.Buf[:0], body...)
	r.Finish()
}

// BeginJSON sets the status and the content type of a JSON response that the caller builds in Buf.
func (r *Response) BeginJSON(status int) { r.beginDocument(status, typeJSON) }

func (r *Response) beginDocument(status int, contentType []string) {
	r.Status = status
	r.Header()["Content-Type"] = contentType
	if r.pretty {
		r.indenter = &indenter{}
	}
}

// IsPretty reports whether JSON documents are indented as they are sent.
func (r *Response) IsPretty() bool { return r.pretty }

// SetContentLength sets the Content-Length header.
func (r *Response) SetContentLength(length int64) {
	r.Header()["Content-Length"] = []string{strconv.FormatInt(length, 10)}
}

// SendHeader sends the status line and the headers, unless they have been sent.
func (r *Response) SendHeader() {
	if !r.started {
		r.started = true
		r.closeIfDraining()
		r.writer.WriteHeader(r.Status)
	}
}

// SendChunk sends a chunk of the body directly. Buf must have been flushed before.
func (r *Response) SendChunk(chunk []byte) {
	if r.indenter == nil {
		r.write(chunk)
		return
	}
	var indented []byte
	for part := range slices.Chunk(chunk, indentStep) {
		if r.broken {
			return
		}
		indented = r.indenter.appendIndented(indented[:0], part)
		r.write(indented)
	}
}

func (r *Response) write(chunk []byte) {
	if r.measuring {
		r.measured += int64(len(chunk))
		return
	}
	r.SendHeader()
	if r.broken || len(chunk) == 0 {
		return
	}
	if r.isHead && len(chunk) > autoLength { // net/http needs only small bodies, for their length
		return
	}
	if _, err := r.writer.Write(chunk); err != nil {
		r.broken = true
	}
}

// Flush sends Buf and empties it, unless the whole response is being buffered.
func (r *Response) Flush() {
	if !r.bufferAll {
		r.SendChunk(r.Buf)
		r.Buf = r.Buf[:0]
	}
}

// FlushIfLarge calls Flush if Buf has grown beyond MaxBuffered, and what Call.ExpectResponse has added.
func (r *Response) FlushIfLarge() {
	if len(r.Buf) > MaxBuffered+r.extraRoom {
		r.Flush()
	}
}

// ExpectResponse lets a response of about size bytes go out in one piece and with its length, if it is not
// too large and Memory can spare a buffer. Each chunk would take several system calls, and the client would
// have to grow its own buffer. It must be called before anything is added to Response.Buf.
func (c *Call) ExpectResponse(size int) {
	if size <= MaxBuffered || size > maxWholeResponse {
		return
	}
	// Few different capacities let more buffers be reused. The last step is for the value that exceeds the room.
	const step = 64 << 10
	room := (size + step - 1) / step * step
	capacity := room + step
	held := c.Memory.Held()
	if c.Memory.GrowSpare(int64(capacity)) < int64(capacity) {
		c.Memory.Shrink(held)
		return
	}
	c.Response.Buf = buffers.Get(capacity)
	c.Response.extraRoom = room - MaxBuffered
}

// Finish sends the rest of the body. If nothing was sent before, the response has a Content-Length.
func (r *Response) Finish() {
	switch {
	case r.started || r.measuring:
	case r.indenter != nil:
		r.measureLength(func() { r.SendChunk(r.Buf) })
	case len(r.Buf) > autoLength:
		r.SetContentLength(int64(len(r.Buf)))
	}
	r.SendChunk(r.Buf)
	r.Buf = r.Buf[:0]
}

// SendWithLength sends the body that render produces, with a Content-Length. render must end with
// Finish. valueBytes is the total size of the values in the body. If that is large, the body is not
// buffered: render runs twice, the first time only to measure its output.
func (r *Response) SendWithLength(valueBytes int64, render func()) {
	r.bufferAll = valueBytes <= MaxBuffered
	if !r.bufferAll {
		r.measureLength(render)
	}
	render()
}

// measureLength sets Content-Length to the size of the body that render produces, and sends nothing.
func (r *Response) measureLength(render func()) {
	r.measured = 0
	r.measuring = true
	render()
	r.measuring = false
	r.SetContentLength(r.measured)
}

// SendJSONLine sends a JSON document as one line of an NDJSON response, and flushes it to the network.
// It returns an error if the client has disconnected, or has not received the line within
// LineTimeout.
func (r *Response) SendJSONLine(document any) error {
	line, err := json.Marshal(document)
	if err != nil {
		r.broken = true
	}
	r.ExtendWriteDeadline()
	if r.broken {
		return errClientGone
	}

	r.Status = http.StatusOK
	r.Header()["Content-Type"] = TypeNDJSON
	r.SendChunk(append(line, '\n'))
	r.markBrokenOnError(r.FlushNetwork())
	if r.broken {
		return errClientGone
	}
	return nil
}

// ExtendWriteDeadline gives the client LineTimeout to receive the next line of a stream.
func (r *Response) ExtendWriteDeadline() { r.setWriteTimeout(LineTimeout) }

func (r *Response) setWriteTimeout(timeout time.Duration) {
	deadline := time.Now().Add(timeout)
	r.markBrokenOnError(http.NewResponseController(r.writer).SetWriteDeadline(deadline))
}

// FlushNetwork sends what net/http has buffered to the client.
func (r *Response) FlushNetwork() error {
	return http.NewResponseController(r.writer).Flush()
}

// markBrokenOnError marks the response as broken, unless err is nil or only says that the writer
// lacks an optional feature.
func (r *Response) markBrokenOnError(err error) {
	if err != nil && !errors.Is(err, http.ErrNotSupported) {
		r.broken = true
	}
}
