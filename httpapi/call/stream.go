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

// A body of unlimited size can have no timeout as a whole. Its client must instead make some progress
// within each LineTimeout.

// lastWriteTimeout is how long a client may take to receive the rest of a stream that has been canceled.
const lastWriteTimeout = time.Second

// BodyStream reads a request body of any size. The caller must limit the memory that it uses.
type BodyStream struct {
	call *Call
	ctx  context.Context
	stop func() bool
	err  error // repeated by all later reads; net/http would report a truncation only once
}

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
	stop := context.AfterFunc(ctx, func() {
		_ = controller.SetReadDeadline(time.Now()) // fails only if there is no connection to wait for
	})
	return &BodyStream{call: c, ctx: ctx, stop: stop}, nil
}

// Read implements io.Reader.
func (b *BodyStream) Read(buf []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}
	b.call.setReadDeadline(time.Now().Add(LineTimeout))
	b.err = b.ctx.Err() // checked second, because the new deadline may have undone an interruption
	if b.err != nil {
		return 0, b.err
	}
	n, err := b.call.Request.Body.Read(buf)
	b.err = err
	if err == io.EOF {
		b.call.bodyUnread = false
	}
	return n, err
}

// Err explains why the body could not be read. It returns nil if no read has failed.
func (b *BodyStream) Err() error {
	switch {
	case b.err == nil, b.err == io.EOF:
		return nil
	case errors.Is(b.err, os.ErrDeadlineExceeded):
		return problem.Invalid("no part of the body has arrived for %v", LineTimeout)
	}
	return problem.Invalid("the body was cut off: %v", b.err)
}

// Close prepares for the response, since the server's write timeout may have passed long ago.
func (b *BodyStream) Close() {
	b.stop()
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
// LineTimeout.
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
		s.response.ExtendWriteDeadline()
	}
}

// Close gives the client time to receive the end of the response, which may come long after the last
// write.
func (s *LineStream) Close() {
	s.stop()
	s.extendDeadline()
}
