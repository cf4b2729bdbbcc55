// Package httpapi is the HTTP/JSON API of one node, for applications and operators: paths,
// parameters, JSON documents, problem documents, metrics, and the OpenAPI document that describes
// them. It decides nothing about replicas; the coordinator does.
//
// Invariants:
//
//   - no answer is a redirect, and no path is ever cleaned: keys are bytes;
//   - no byte of a value is changed: this package has its own functions to embed and escape values;
//   - requests are refused before their body is read, and before any replica is asked;
//   - an invalid context is an error, never "no context";
//   - the limits of Config bound the memory, whatever clients send.
package httpapi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-chi/chi/v5"

	"github.com/rondodb/rondo/httpapi/auth"
	"github.com/rondodb/rondo/httpapi/port"
)

// Server is the API of one node. Used as a handler, it lacks what Serve adds: the limits on
// connections, and the end of requests whose rights are revoked. It is safe for concurrent use.
type Server struct {
	Config
	router      *chi.Mux
	onKey       map[string]route // by method: operations on a key
	onBucket    route            // lists the keys of a bucket
	audits      auditLog
	slow        perSecond       // requests that were explained
	drained     <-chan struct{} // closed when Shutdown has ended
	drain       func()          // closes drained
	anonymous   *auth.User
	users       atomic.Pointer[knownUsers]
	tokens      atomic.Pointer[clusterTokens]
	port        *port.Port
	http        *http.Server
	cancel      context.CancelFunc // ends every request
	stopping    context.Context    // ends what would delay Shutdown
	stop        context.CancelFunc // ends stopping
	exchanges   sync.Pool
	crossOrigin http.CrossOriginProtection
	callers     callers
	used        usage         // by all users together
	quotas      sync.Map      // *quota by user name
	watchedMu   sync.Mutex    // guards usage.watched, in used and in quotas
	repairs     atomic.Int64  // started by operators, running now
	watchReads  chan struct{} // has an element for each read for them
	draining    atomic.Bool   // Drain was called
}

// New returns a server. It starts nothing.
func New(config Config) (*Server, error) {
	if err := config.validate(); err != nil {
		return nil, err
	}
	s := &Server{Config: config, anonymous: auth.Anonymous(config.Anonymous)}
	s.port = port.New(port.Config{
		MaxConnections: config.MaxConnections, Logger: config.Logger,
		Certificate: config.Certificate, Replace: replaceRejection,
	})
	s.audits.init()
	s.callers.all = map[*port.Conn]*caller{}
	s.watchReads = make(chan struct{}, maxWatchReads)
	drained := make(chan struct{})
	s.drained, s.drain = drained, sync.OnceFunc(func() { close(drained) })
	s.exchanges.New = func() any { return new(request) }
	s.routes()
	if err := s.Metrics.registry.Register(nodeCollector{s}); err != nil {
		return nil, fmt.Errorf("register metrics: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	s.stopping, s.stop = context.WithCancel(ctx)
	s.http = &http.Server{
		Handler:                      http.HandlerFunc(s.serveConnection),
		DisableGeneralOptionsHandler: true,
		ReadHeaderTimeout:            port.HeadTime,
		// for the body, the work and the answer to a slow reader; there is no ReadTimeout, because
		// each request limits the time for its body
		WriteTimeout:   2*maxTimeout + 60*time.Second,
		IdleTimeout:    2 * time.Minute,
		MaxHeaderBytes: maxHeader,
		ErrorLog:       slog.NewLogLogger(s.Logger.Handler(), slog.LevelWarn),
		BaseContext:    func(net.Listener) context.Context { return ctx },
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return s.callers.add(ctx, c.(*port.Conn))
		},
		ConnState: func(c net.Conn, state http.ConnState) {
			switch state {
			case http.StateIdle:
				c.(*port.Conn).Reset()
			case http.StateClosed:
				s.callers.remove(c.(*port.Conn))
			}
		},
	}
	return s, nil
}

// caller is who sends the requests of one connection.
type caller struct {
	*port.Conn
	session *session                // of the last request with credentials; only the handler uses it
	user    *auth.User              // whom the connection is attributed to; only the handler uses it
	running atomic.Pointer[session] // of the running request; nil = nothing to revoke
	cancel  context.CancelFunc      // ends the connection's requests
}

type callerKey struct{}

// callerOf returns who sends a request; nil if it did not come through Serve.
func callerOf(r *http.Request) *caller {
	c, _ := r.Context().Value(callerKey{}).(*caller)
	return c
}

// Serve answers the connections of l until Shutdown, and then returns nil. It closes l.
func (s *Server) Serve(l net.Listener) error {
	if s.Audit != AuditNone {
		go s.audits.write(s.Logger)
		defer s.audits.close()
	}
	ctx, cancel := context.WithCancel(context.Background())
	var revoking sync.WaitGroup
	revoking.Go(func() { s.revokeLoop(ctx) })
	defer revoking.Wait()
	defer cancel()
	err := s.http.Serve(s.port.Listen(l))
	if s.stopping.Err() != nil {
		<-s.drained
		return nil
	}
	return err
}

// serveConnection handles a request that came through Serve.
func (s *Server) serveConnection(w http.ResponseWriter, r *http.Request) {
	if s.draining.Load() {
		w.Header().Set("Connection", "close")
	}
	s.ServeHTTP(w, r)
}

// Drain announces a Shutdown: /readyz fails, and every response has "Connection: close", so that
// clients leave between two requests. Idle connections stay open. Closing one would race with the
// client's next request, and the client could not tell whether that was applied.
func (s *Server) Drain() { s.draining.Store(true) }

// Shutdown accepts no more connections and ends repairs. Other requests may finish until ctx ends;
// then it cuts them off. It returns when no connection is left.
func (s *Server) Shutdown(ctx context.Context) error {
	defer s.drain()
	s.Drain()
	s.stop()
	err := s.http.Shutdown(ctx)
	s.cancel()
	if err != nil {
		s.port.Cut()
		err = errors.Join(fmt.Errorf("drain API: %w", err), s.http.Close())
	}
	for limit := time.Now().Add(2 * time.Second); s.port.Open() > 0 && time.Now().Before(limit); {
		time.Sleep(time.Millisecond) // their goroutines are about to end
	}
	return err
}
