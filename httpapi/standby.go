package httpapi

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/port"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/pacing"
)

const (
	// standbyDelay is how long connections wait for a Server before a Standby responds. Most stores open
	// sooner, and probes usually wait for a second.
	standbyDelay = 250 * time.Millisecond

	maxStandbyConnections = 128
)

// Standby keeps a node's HTTP port open while the node has no Server, which lasts as long as the repair
// of its store. It serves /livez, and rejects all other requests without executing them. Its methods
// must not be called concurrently, except for Close.
type Standby struct {
	listener net.Listener
	accepted chan acceptResult
	version  string
	logger   *slog.Logger
	port     *port.Port
	http     *http.Server

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	pause  func() // ends the standby's own turn
}

type acceptResult struct {
	conn net.Conn
	err  error
}

// NewStandby takes over a listener, and begins to serve it. certificate is as in Config. The caller must
// call Close.
func NewStandby(listener net.Listener, version string, certificate func(*tls.ClientHelloInfo) (*tls.Certificate, error), logger *slog.Logger) *Standby {
	s := &Standby{listener: listener, accepted: make(chan acceptResult), version: version, logger: logger, pause: func() {}}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.port = port.New(port.Config{MaxConnections: maxStandbyConnections, Logger: logger, Certificate: certificate})
	s.http = &http.Server{
		Handler:        http.HandlerFunc(s.respond),
		ReadTimeout:    port.HeaderTimeout,
		WriteTimeout:   port.HeaderTimeout,
		MaxHeaderBytes: maxHeaderBytes,
		ErrorLog:       slog.NewLogLogger(logger.Handler(), slog.LevelWarn),
		ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
			return context.WithValue(ctx, standbyConnKey{}, conn)
		},
	}
	s.http.SetKeepAlivesEnabled(false) // the client's next request may already be for a Server
	go s.acceptLoop()
	s.Resume()
	return s
}

// standbyConnKey is the context key for the *port.Conn of a request.
type standbyConnKey struct{}

// acceptLoop passes each connection, or error, to the listener whose turn it is.
func (s *Standby) acceptLoop() {
	for {
		conn, err := s.listener.Accept()
		if s.ctx.Err() == nil {
			select {
			case s.accepted <- acceptResult{conn, err}:
				continue
			case <-s.ctx.Done():
			}
		}
		if err == nil {
			_ = conn.Close() // nothing was read or written
		}
		return
	}
}

// HandOver stops serving, and returns the listener for a Server. Connections wait until that accepts
// them. Closing the result leaves the port open.
func (s *Standby) HandOver() net.Listener {
	s.pause()
	return s.newTurn(context.Background())
}

// Resume serves the port again, after standbyDelay. The Server must stop accepting connections by then.
func (s *Standby) Resume() {
	s.pause()
	own := s.newTurn(s.ctx)
	s.pause = own.cancel
	go func() {
		if pacing.Sleep(own.ctx, standbyDelay) != nil {
			return
		}
		if err := s.http.Serve(s.port.Listen(own)); own.ctx.Err() == nil {
			s.logger.Error("cannot serve /livez while the store is closed", "error", err)
		}
	}()
}

// Close closes the port, and the connections that no Server has accepted. Later calls do nothing.
func (s *Standby) Close() error {
	if s.ctx.Err() != nil {
		return nil
	}
	s.cancel()
	s.port.DisableLinger()
	return errors.Join(s.listener.Close(), s.http.Close())
}

func (s *Standby) respond(w http.ResponseWriter, r *http.Request) {
	conn := r.Context().Value(standbyConnKey{}).(*port.Conn)
	conn.BeginRequest(r.ContentLength)
	if r.ContentLength != 0 {
		conn.MarkBodyUnread()
	}

	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
	if isRead && r.URL.Path == "/livez" && !r.URL.Query().Has(nodeParam) {
		s.send(w, http.StatusOK, "application/json", livenessResponse(s.version))
		return
	}

	p := &api.Problem{Code: api.CodeNotReady, Detail: problem.StoreClosedDetail}
	switch {
	case r.Header.Get(requireReadyHeader) != "":
		p.Code = problem.Declined
	case strings.Contains(r.Header.Get("Accept"), call.TypeEventStream[0]):
		panic(http.ErrAbortHandler) // an EventSource reconnects after that, but not after an error status
	}
	problem.FillFromCode(p)
	if isRead {
		p.Outcome = ""
	}
	w.Header().Set("Retry-After", "1")
	s.send(w, p.Status, "application/problem+json", p)
}

func (s *Standby) send(w http.ResponseWriter, status int, contentType string, body any) {
	w.Header().Set("Content-Type", contentType)
	w.WriteHeader(status)
	if err := json.NewEncoder(w).Encode(body); err != nil {
		s.logger.Debug("cannot send a response", "error", err)
	}
}

// turn is a listener that receives the connections of a Standby's port until it is closed.
type turn struct {
	standby *Standby
	ctx     context.Context
	cancel  context.CancelFunc
}

func (s *Standby) newTurn(parent context.Context) *turn {
	ctx, cancel := context.WithCancel(parent)
	return &turn{standby: s, ctx: ctx, cancel: cancel}
}

func (t *turn) Accept() (net.Conn, error) {
	select {
	case next := <-t.standby.accepted:
		return next.conn, next.err
	case <-t.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (t *turn) Addr() net.Addr { return t.standby.listener.Addr() }

func (t *turn) Close() error {
	t.cancel()
	return nil
}
