package pipeline

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// ErrGoingAway is the error of Server.Upgrade after Server.GoAway.
var ErrGoingAway = errors.New("the server accepts no more pipelines")

// Handler serves the calls of one connection. It must be safe for concurrent use.
type Handler interface {
	// Admit reserves a slot for a call, or returns false to refuse it. It must not block. The slots of
	// all connections together bound the server's goroutines and memory.
	Admit(r *http.Request) bool

	// ServeHTTP serves an admitted call. It must not modify the request's headers. A response with
	// status 401 makes the connection go away, because its client has become a stranger.
	http.Handler

	// Release frees a slot, once the response has been written or dropped.
	Release()

	// Closed is called when the connection is closed, and all its slots are free.
	Closed()
}

// Socket is a client's connection.
type Socket interface {
	net.Conn

	// HasInput reports whether the kernel holds bytes, or the end of the stream, that were not read.
	HasInput() bool

	// Abort makes all reads and writes fail at once.
	Abort()
}

// ServerConfig configures a Server. The logger and the timeouts are required.
type ServerConfig struct {
	Logger *slog.Logger
	// IdleTimeout is how long a client may take for its next frame.
	IdleTimeout time.Duration
	// WriteTimeout is how long a client may take to receive a response.
	WriteTimeout time.Duration
	// ThroughProxies lets HTTP proxies carry pipelines, which bypass their rules.
	ThroughProxies bool
}

// Server serves the pipelines of one HTTP server. It is safe for concurrent use.
type Server struct {
	config ServerConfig
	served atomic.Uint64

	workers workerPool
	ended   chan struct{} // closed after GoAway, when no connection is left

	mu        sync.Mutex // guards the fields below
	conns     map[*serverConn]struct{}
	goingAway bool
}

// NewServer returns a server. It starts no goroutines.
func NewServer(config ServerConfig) *Server {
	return &Server{
		config: config,
		ended:  make(chan struct{}),
		conns:  map[*serverConn]struct{}{},
	}
}

// Upgrade takes over socket, the connection of a request for which IsUpgrade is true. It completes
// the handshake, and serves calls in the background. Their contexts have the values of ctx, and the
// connection is aborted when ctx ends. After an error, nothing was written or taken over.
func (s *Server) Upgrade(ctx context.Context, w http.ResponseWriter, r *http.Request, socket Socket, handler Handler) error {
	// The connection is registered while net/http still tracks it, so that a shutdown cannot miss it.
	c := newServerConn(ctx, s, r, socket, handler)
	if !s.add(c) {
		return ErrGoingAway
	}
	_, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		s.remove(c)
		return fmt.Errorf("take over the connection: %w", err)
	}
	// The buffer of net/http is too small for several writes.
	early, _ := buffered.Peek(buffered.Reader.Buffered()) // cannot fail
	input := io.MultiReader(bytes.NewReader(early), socket)
	go s.serve(ctx, c, bufio.NewReaderSize(input, MaxRequestBytes))
	return nil
}

func (s *Server) serve(ctx context.Context, c *serverConn, reader *bufio.Reader) {
	defer s.remove(c)
	stop := context.AfterFunc(ctx, c.socket.Abort)
	defer stop()
	c.serve(reader)
}

func (s *Server) add(c *serverConn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.goingAway {
		return false
	}
	s.conns[c] = struct{}{}
	return true
}

func (s *Server) remove(c *serverConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
	s.endIfFinished()
}

// endIfFinished stops the workers when no call can arrive. The caller holds mu.
func (s *Server) endIfFinished() {
	if s.goingAway && len(s.conns) == 0 {
		s.workers.close()
		close(s.ended)
	}
}

// EndConnections ends the open pipelines gracefully. Calls that have arrived are served, and the
// clients learn that all others were not. It does not wait.
func (s *Server) EndConnections() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		c.goAway()
	}
}

// GoAway is like EndConnections, but also refuses all later pipelines.
func (s *Server) GoAway() {
	s.mu.Lock()
	if !s.goingAway {
		s.goingAway = true
		s.endIfFinished()
	}
	s.mu.Unlock()
	s.EndConnections()
}

// Shutdown calls GoAway, and waits until all connections are closed or ctx ends.
func (s *Server) Shutdown(ctx context.Context) error {
	s.GoAway()
	select {
	case <-s.ended:
		return nil // even if ctx has ended too
	default:
	}
	select {
	case <-s.ended:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Served returns how many calls have been passed to handlers.
func (s *Server) Served() uint64 { return s.served.Load() }

// dispatch serves calls of one connection on other goroutines. It does not retain the slice. Writes
// wait for disks, so each gets a goroutine of its own.
func (s *Server) dispatch(calls []*serverCall) {
	s.served.Add(uint64(len(calls)))
	var reads []*serverCall
	for _, call := range calls {
		if call.request.Method == http.MethodGet {
			reads = append(reads, call)
		} else {
			go call.runAlone()
		}
	}
	for group := range slices.Chunk(reads, maxGroupSize) {
		go serveReads(group)
	}
}
