package call

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/httpapi/problem"
)

// StallTimeout is how long the client of a stream may make no progress. A body of unlimited size can have
// no timeout as a whole. It is long because an export may be piped into an import, and either can wait
// minutes for memory or for replicas. A disconnect is noticed independently of it.
const StallTimeout = 15 * time.Minute

// lastWriteTimeout is how long a client may take to receive the rest of a stream that has been canceled.
const lastWriteTimeout = time.Second

// BodyStream reads a request body of any size. The caller must limit the memory that it uses.
type BodyStream struct {
	call *Call
	ctx  context.Context
	stop func() bool
	err  error // repeated by all later reads; net/http would report a truncation only once

	cancel context.CancelFunc // ends ctx
	ahead  chan bodyChunk     // nil without ReadAhead; closed after the chunk that has an error
	chunk  bodyChunk          // the rest of the chunk that was taken from ahead last
}

// bodyChunk is the result of one read from the network.
type bodyChunk struct {
	data []byte
	err  error
}

// ReadAhead buffers up to 4 MiB, which is about what a client's kernel does.
const (
	readAheadChunks    = 1024
	readAheadChunkSize = 4 << 10
)

// NewBodyStream returns a reader for the body, whose reads fail once ctx has ended. encodings lists the
// values of Content-Encoding that the caller decodes. The caller must call Close. The connection is not
// used for further requests.
func (c *Call) NewBodyStream(ctx context.Context, encodings ...string) (*BodyStream, error) {
	if encoding := contentEncoding(c.Request.Header); encoding != "" && !slices.Contains(encodings, encoding) {
		return nil, problem.Reject(problem.UnsupportedEncoding, "Content-Encoding %s is not supported: use %s, or send the body uncompressed", problem.QuoteInput(encoding), strings.Join(encodings, " or "))
	}
	if len(c.Request.Header["Content-Range"]) > 0 {
		return nil, problem.Invalid("Content-Range is not supported: send whole lines, without that header")
	}
	c.Response.CloseConnection() // an interrupted read leaves it unusable
	controller := http.NewResponseController(c.Response.writer)
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(ctx, func() {
		_ = controller.SetReadDeadline(time.Now()) // fails only if there is no connection to wait for
	})
	return &BodyStream{call: c, ctx: ctx, cancel: cancel, stop: stop}, nil
}

// ReadAhead receives the body in the background from now on. A disconnect arrives behind the bytes that
// the client has sent, so the request's context would otherwise end only once those have been processed.
// It may be called once.
func (b *BodyStream) ReadAhead() {
	if b.err != nil {
		return
	}
	b.ahead = make(chan bodyChunk, readAheadChunks)
	go func() {
		defer close(b.ahead)
		for {
			buf := make([]byte, readAheadChunkSize)
			n, err := b.receive(buf)
			b.ahead <- bodyChunk{buf[:n], err}
			if err != nil {
				return
			}
		}
	}()
}

// Read implements io.Reader.
func (b *BodyStream) Read(buf []byte) (n int, err error) {
	switch {
	case b.err != nil:
	case b.ahead != nil:
		n, b.err = b.readBuffered(buf)
	default:
		n, b.err = b.receive(buf)
	}
	if b.err == io.EOF {
		b.call.bodyUnread = false
	}
	return n, b.err
}

// receive reads from the network.
func (b *BodyStream) receive(buf []byte) (int, error) {
	b.call.setReadDeadline(time.Now().Add(StallTimeout))
	if err := b.ctx.Err(); err != nil { // checked second, because the new deadline may have undone an interruption
		return 0, err
	}
	return b.call.Request.Body.Read(buf)
}

// readBuffered reads what ReadAhead has received.
func (b *BodyStream) readBuffered(buf []byte) (int, error) {
	if len(b.chunk.data) == 0 {
		b.chunk = <-b.ahead
	}
	n := copy(buf, b.chunk.data)
	b.chunk.data = b.chunk.data[n:]
	if len(b.chunk.data) > 0 {
		return n, nil
	}
	return n, b.chunk.err
}

// Err explains why the body could not be read. It returns nil if no read has failed.
func (b *BodyStream) Err() error {
	switch {
	case b.err == nil, b.err == io.EOF:
		return nil
	case errors.Is(b.err, os.ErrDeadlineExceeded):
		return problem.Invalid("no part of the body has arrived for %v", StallTimeout)
	}
	return problem.Invalid("the body was cut off: %v", b.err)
}

// Close prepares for the response, since the server's write timeout may have passed long ago.
func (b *BodyStream) Close() {
	b.stop()
	b.cancel()
	if b.ahead != nil && b.err == nil {
		b.call.setReadDeadline(time.Now())
		for range b.ahead { // the body must not be read after the handler has returned
		}
	}
	b.call.Response.ExtendWriteDeadline()
}

// LineStream writes an NDJSON response of any size. The first write sends the status 200.
type LineStream struct {
	response *Response
	ctx      context.Context
	stop     func() bool

	mu sync.Mutex // orders the changes of the write deadline
}

// NewLineStream returns a writer for the response. Once ctx has ended, it waits only briefly for the
// client. The caller must call Close.
func (c *Call) NewLineStream(ctx context.Context) *LineStream {
	s := &LineStream{response: &c.Response, ctx: ctx}
	controller := http.NewResponseController(c.Response.writer)
	s.stop = context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		_ = controller.SetWriteDeadline(time.Now().Add(lastWriteTimeout)) // fails only if there is no connection to wait for
	})
	return s
}

// Begin sends the headers, unless they have been sent.
func (s *LineStream) Begin() {
	s.response.Status = http.StatusOK
	s.response.Header()["Content-Type"] = TypeNDJSON
	s.response.SendHeader()
}

// Write sends data to the network. It fails unless the client receives MaxBuffered bytes within each
// StallTimeout.
func (s *LineStream) Write(data []byte) (int, error) {
	s.Begin()
	for chunk := range slices.Chunk(data, MaxBuffered) {
		s.extendDeadline()
		s.response.SendChunk(chunk)
	}
	s.response.markBrokenOnError(s.response.FlushNetwork())
	if s.response.IsBroken() {
		return 0, errClientGone
	}
	return len(data), nil
}

func (s *LineStream) extendDeadline() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() == nil {
		s.response.setWriteTimeout(StallTimeout)
	}
}

// Close gives the client time to receive the end of the response, which may come long after the last
// write.
func (s *LineStream) Close() {
	s.stop()
	s.extendDeadline()
}
