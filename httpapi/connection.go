package httpapi

import (
	"context"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/port"
)

// connection is the server's state for one client connection.
type connection struct {
	*port.Conn

	ctx    context.Context    // the parent of its requests' contexts
	cancel context.CancelFunc // cancels ctx

	lastSession atomic.Pointer[authSession] // of the last authenticated request
	user        atomic.Pointer[auth.User]   // to whom it is attributed under the connection limit

	// mayBeAborted is set while a request in progress has failed its first check for revocation.
	mayBeAborted atomic.Bool

	// activeSessions counts, by session, the requests in progress that can be revoked. Only a pipeline
	// has several. It has no zero entries.
	activeSessions   map[*authSession]int
	activeSessionsMu sync.Mutex
}

// countActive adds delta to the requests that are in progress under a session.
func (c *connection) countActive(session *authSession, delta int) {
	c.activeSessionsMu.Lock()
	defer c.activeSessionsMu.Unlock()
	count := c.activeSessions[session] + delta
	if count == 0 {
		delete(c.activeSessions, session)
		return
	}
	c.activeSessions[session] = count
}

// sessionsInUse returns the sessions that have a request in progress.
func (c *connection) sessionsInUse() []*authSession {
	c.activeSessionsMu.Lock()
	defer c.activeSessionsMu.Unlock()
	return slices.Collect(maps.Keys(c.activeSessions))
}

// connectionKey is the context key for the *connection of a request.
type connectionKey struct{}

// connectionOf returns the connection of a request, or nil if it did not come through Server.Serve.
func connectionOf(r *http.Request) *connection {
	conn, _ := r.Context().Value(connectionKey{}).(*connection)
	return conn
}

// requireTLS returns an error for a plain HTTP request from another machine. Health probes are exempt:
// they carry no credentials, and many probers cannot be configured with a CA certificate. So is that
// certificate, without which a client cannot use TLS.
func (c *connection) requireTLS(r *http.Request) error {
	if c.UsesTLS() {
		return nil
	}
	isExempt := r.URL.Path == "/livez" || r.URL.Path == "/readyz" || r.URL.Path == caPath
	if isExempt && !r.URL.Query().Has(nodeParam) { // a relayed probe needs credentials
		return nil
	}
	if remote, ok := c.RemoteAddr().(*net.TCPAddr); ok && remote.IP.IsLoopback() {
		return nil
	}
	return errHTTPSRequired
}

// connectionSet holds the open connections. The zero value is ready, and it is safe for concurrent
// use.
type connectionSet struct {
	mu   sync.Mutex
	open map[*port.Conn]*connection
}

// add registers a new connection, and returns the context for its requests.
func (s *connectionSet) add(ctx context.Context, raw *port.Conn) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	raw.OnAbort = cancel // net/http misses the close once another request has begun to arrive
	conn := &connection{Conn: raw, cancel: cancel, activeSessions: map[*authSession]int{}}
	conn.ctx = context.WithValue(ctx, connectionKey{}, conn)

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = map[*port.Conn]*connection{}
	}
	s.open[raw] = conn
	return conn.ctx
}

// remove unregisters a closed connection.
func (s *connectionSet) remove(raw *port.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open[raw].cancel()
	delete(s.open, raw)
}
