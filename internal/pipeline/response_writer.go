package pipeline

import (
	"cmp"
	"context"
	"net/http"
	"os"
	"runtime/debug"
	"time"

	"github.com/rondodb/rondo/internal/wire"
)

// responseWriter is the http.ResponseWriter of one worker, which reuses it from call to call. It
// buffers the response, and sends it when the handler returns. Only a large body is sent earlier, in
// parts, which take turns with the frames of other calls.
type responseWriter struct {
	scheduler Scheduler
	header    http.Header
	head      wire.Writer
	body      []byte // not sent yet; at most PartBytes

	call    *serverCall
	status  int
	timeout *time.Timer // for sending all parts; nil until the first one
	err     error       // why a part was not sent
}

// IsCall reports whether w belongs to a pipelined call, which shares its connection with others.
func IsCall(w http.ResponseWriter) bool {
	_, isCall := w.(*responseWriter)
	return isCall
}

// serve runs the handler of w.call, and ends the call.
func (w *responseWriter) serve() {
	call := w.call
	defer w.reset()

	returned := w.runHandler()
	if !returned || w.err != nil {
		call.conn.endCall(call, frameAborted, nil, nil)
		return
	}
	if w.status == http.StatusUnauthorized {
		call.conn.goAway()
	}
	call.conn.endCall(call, frameResponse, w.encodeHead(), w.body)
}

// runHandler reports whether the handler returned. Like net/http, it survives a panic.
func (w *responseWriter) runHandler() (returned bool) {
	conn := w.call.conn
	defer func() {
		if value := recover(); value != nil && value != http.ErrAbortHandler {
			conn.server.config.Logger.Error("a pipelined call panicked", "panic", value, "stack", string(debug.Stack()))
		}
	}()
	conn.handler.ServeHTTP(w, w.call.request)
	return true
}

// encodeHead returns what precedes the body in the response frame.
func (w *responseWriter) encodeHead() []byte {
	status := cmp.Or(w.status, http.StatusOK)
	delete(w.header, "Connection")
	if status >= http.StatusBadRequest && w.header["Date"] == nil { // a client whose idempotency key is rejected needs the time
		w.header["Date"] = []string{time.Now().UTC().Format(http.TimeFormat)}
	}
	w.head.B = w.head.B[:0]
	w.head.Uvarint(uint64(status))
	writeHeader(&w.head, w.header)
	endHeaders(&w.head)
	return w.head.B
}

func (w *responseWriter) reset() {
	if w.timeout != nil {
		w.timeout.Stop()
	}
	clear(w.header)
	*w = responseWriter{scheduler: w.scheduler, header: w.header, head: w.head, body: w.body[:0]}
}

// Header implements http.ResponseWriter.
func (w *responseWriter) Header() http.Header { return w.header }

// WriteHeader implements http.ResponseWriter.
func (w *responseWriter) WriteHeader(status int) { w.status = cmp.Or(w.status, status) }

// Write implements http.ResponseWriter. For a large body, it blocks until the client has made room,
// so that the handler's own limits cover the memory, as they do for an ordinary request.
func (w *responseWriter) Write(data []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	rest := data
	for w.err == nil && len(w.body)+len(rest) > PartBytes {
		n := PartBytes - len(w.body)
		w.err = w.sendPart(w.body, rest[:n])
		w.body = w.body[:0]
		rest = rest[n:]
	}
	if w.err != nil {
		return 0, w.err
	}
	w.body = append(w.body, rest...)
	return len(data), nil
}

// sendPart sends first and second as one part, when it is this call's turn.
func (w *responseWriter) sendPart(first, second []byte) error {
	conn := w.call.conn
	ctx := w.call.request.Context()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if w.timeout == nil {
		w.scheduler.Detach()
		w.timeout = time.NewTimer(conn.server.config.WriteTimeout)
	}
	select {
	case conn.partRoom <- struct{}{}:
		conn.out.add(framePart, w.call.id, first, second, conn.partRoom.release)
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-w.timeout.C:
		return os.ErrDeadlineExceeded
	}
}
