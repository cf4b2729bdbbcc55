package relay

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

const (
	// maxStreams limits the relayed requests that a node serves at once. Users other than admins get
	// half, so that they cannot lock out an operator.
	maxStreams = 64

	// A handler blocks once its stream holds maxQueuedChunks, of up to chunkSize bytes each.
	chunkSize       = 32 << 10
	maxQueuedChunks = 8

	// abandonTime is how long a stream lasts without being fetched. It is longer than the relaying node
	// waits for a slow client.
	abandonTime = 45 * time.Second
)

var errAborted = errors.New("the request was aborted")

// refusal is the error for a request that the target has not started.
type refusal string

func (r refusal) Error() string { return string(r) }

// NotApplied is for message.NotApplied.
func (refusal) NotApplied() bool { return true }

// Handler serves a relayed request, and returns the error code of its response, or "". It returns an
// error if the response is incomplete. It must not panic, and must return soon after ctx ends.
type Handler func(ctx context.Context, w http.ResponseWriter, request *Request) (api.Code, error)

// Target serves the requests that other nodes relay to this one. It is safe for concurrent use.
type Target struct {
	handler  Handler
	handlers sync.WaitGroup

	mu      sync.Mutex // guards the fields below
	streams map[string]*stream
	opened  bool
	closed  bool
}

// stream is a request whose response has not been fetched completely.
type stream struct {
	chunks    chan Chunk         // closed when the handler has returned
	cancel    context.CancelFunc // cancels the handler
	abandoned *time.Timer        // removes the stream
}

// NewTarget registers the methods of this package. The caller must open and close the result.
func NewTarget(mux *rpc.Mux, handler Handler) *Target {
	t := &Target{handler: handler, streams: map[string]*stream{}}
	startMethod.Handle(mux, t.handleStart)
	nextMethod.Handle(mux, t.handleNext)
	cancelMethod.Handle(mux, t.handleCancel)
	return t
}

// Open makes the target accept requests. The peer transport starts before the rest of a node.
func (t *Target) Open() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.opened = true
}

// Close refuses new requests, cancels the others, and waits for their handlers.
func (t *Target) Close() {
	t.mu.Lock()
	t.closed = true
	for _, s := range t.streams {
		s.abandoned.Stop()
		s.cancel()
	}
	t.mu.Unlock()
	t.handlers.Wait()
}

func (t *Target) handleStart(ctx context.Context, from ring.NodeID, request startRequest) (Chunk, error) {
	if err := t.start(request.Stream, &request.Request); err != nil {
		return Chunk{}, err
	}
	return t.handleNext(ctx, from, request.Stream)
}

// start runs the handler of a new stream in the background.
func (t *Target) start(id string, request *Request) error {
	limit := maxStreams / 2
	if request.User().IsAllowed(auth.Admin, "", "") {
		limit = maxStreams
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.opened || t.closed {
		return refusal("it is starting or shutting down")
	}
	if len(t.streams) >= limit {
		return refusal(fmt.Sprintf("it is already serving %d relayed requests", len(t.streams)))
	}

	ctx, cancel := context.WithCancel(context.Background())
	s := &stream{
		chunks:    make(chan Chunk, maxQueuedChunks),
		cancel:    cancel,
		abandoned: time.AfterFunc(abandonTime, func() { t.remove(id) }),
	}
	t.streams[id] = s
	t.handlers.Go(func() {
		defer close(s.chunks)
		w := &chunkWriter{chunks: s.chunks, canceled: ctx.Done(), header: http.Header{}}
		code, err := t.handler(ctx, w, request)
		if err != nil {
			return // without a last chunk, which handleNext reports
		}
		w.pending.Last = true
		w.pending.Code = code
		w.Flush()
	})
	return nil
}

// handleNext waits up to pollTime for output, and returns all that is queued as one chunk.
func (t *Target) handleNext(ctx context.Context, _ ring.NodeID, id string) (Chunk, error) {
	t.mu.Lock()
	s := t.streams[id]
	t.mu.Unlock()
	if s == nil {
		return Chunk{}, errAborted
	}
	s.abandoned.Reset(abandonTime)

	select {
	case <-ctx.Done():
		return Chunk{}, ctx.Err()
	case <-time.After(pollTime):
		return Chunk{}, nil
	case chunk, open := <-s.chunks:
		if !open {
			t.remove(id)
			return Chunk{}, errAborted
		}
		for range len(s.chunks) {
			next := <-s.chunks
			chunk.Body = append(chunk.Body, next.Body...)
			chunk.Last = next.Last
			chunk.Code = next.Code
		}
		if chunk.Last {
			t.remove(id)
		}
		return chunk, nil
	}
}

func (t *Target) handleCancel(_ context.Context, _ ring.NodeID, id string) (struct{}, error) {
	t.remove(id)
	return struct{}{}, nil
}

// remove forgets a stream, if it exists, and cancels its handler.
func (t *Target) remove(id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.streams[id]; s != nil {
		s.abandoned.Stop()
		s.cancel()
		delete(t.streams, id)
	}
}

// chunkWriter is the http.ResponseWriter and http.Flusher of a relayed request.
type chunkWriter struct {
	chunks   chan<- Chunk
	canceled <-chan struct{}

	header      http.Header
	wroteHeader bool
	pending     Chunk // not queued yet
	err         error // set once a chunk was dropped; no later one may be queued
}

func (w *chunkWriter) Header() http.Header { return w.header }

func (w *chunkWriter) WriteHeader(status int) {
	if w.wroteHeader {
		return
	}
	w.wroteHeader = true
	w.pending.Status = status
	w.pending.Header = w.header.Clone()
}

func (w *chunkWriter) Write(data []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	for part := range slices.Chunk(data, chunkSize) {
		if len(w.pending.Body)+len(part) > chunkSize {
			w.Flush()
		}
		if w.err != nil {
			return 0, w.err
		}
		w.pending.Body = append(w.pending.Body, part...)
	}
	return len(data), nil
}

// Flush queues the pending output. If there is room, it does so even after a cancellation: accepting
// a data loss restarts the API, and its response must still arrive.
func (w *chunkWriter) Flush() {
	w.WriteHeader(http.StatusOK)
	chunk := w.pending
	w.pending = Chunk{}
	if w.err != nil {
		return
	}
	if len(w.chunks) < cap(w.chunks) { // there is no other sender
		w.chunks <- chunk
		return
	}
	select {
	case w.chunks <- chunk:
	case <-w.canceled:
		w.err = errAborted
	}
}
