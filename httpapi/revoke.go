package httpapi

import (
	"context"
	"sync"
	"time"

	"github.com/rondodb/rondo/httpapi/port"
	"github.com/rondodb/rondo/internal/pacing"
)

// A request is authorized once, when it begins. One that outlasts its rights, such as a watch or a
// slow upload or download, is ended from outside by closing its connection. That also works while
// the handler is blocked on the client, and no handler has to remember to check.

// revokeInterval is how often running requests are checked. A request is aborted when it fails two
// checks in a row, so that short ones finish and their clients learn the outcome.
const revokeInterval = 250 * time.Millisecond

// callers are the open connections. It is safe for concurrent use.
type callers struct {
	mu  sync.Mutex
	all map[*port.Conn]*caller
}

// add registers a connection, and returns the context for its requests.
func (cs *callers) add(ctx context.Context, conn *port.Conn) context.Context {
	c := &caller{Conn: conn}
	ctx, c.cancel = context.WithCancel(ctx)
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.all[conn] = c
	return context.WithValue(ctx, callerKey{}, c)
}

// remove forgets a connection that was closed.
func (cs *callers) remove(conn *port.Conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.all[conn].cancel()
	delete(cs.all, conn)
}

// revokeLoop aborts the requests of users who have lost rights, until ctx ends.
func (s *Server) revokeLoop(ctx context.Context) {
	var revoked map[*session]*caller
	for pacing.Sleep(ctx, revokeInterval) == nil {
		before := revoked
		revoked = s.revokedRequests()
		for session, c := range revoked {
			// No new request uses a revoked session, so this is still the same request.
			if before[session] != nil {
				c.Abort()
				c.cancel()
			}
		}
	}
}

// revokedRequests returns the connections with a running request whose session is revoked.
func (s *Server) revokedRequests() map[*session]*caller {
	s.callers.mu.Lock()
	defer s.callers.mu.Unlock()
	revoked := map[*session]*caller{}
	for _, c := range s.callers.all {
		if session := c.running.Load(); session != nil && s.isRevoked(session) {
			revoked[session] = c
		}
	}
	return revoked
}

// isRevoked reports whether a session's password has stopped working, or its user has lost any of
// the grants that it began with. Only revokeLoop may call it.
func (s *Server) isRevoked(session *session) bool {
	if session.password != "" {
		return !s.IsAdmin(session.password)
	}
	layout := s.Node.Layout()
	if layout == nil {
		return true
	}
	if list := s.usersOf(layout); list != session.checkedList {
		name, password, _ := parseCredentials(session.header)
		user, until := list.Login(name, password)
		if user == nil {
			return true
		}
		for _, g := range session.user.Grants {
			if !user.May(g.Action, g.Bucket, g.Prefix) {
				return true
			}
		}
		session.checkedList = list
		session.checkedUntil = until
	}
	return !inTime(session.checkedUntil)
}

// stopRevocation lets the rest of the request run, whatever happens to its user.
func (x *request) stopRevocation() {
	if x.caller != nil {
		x.caller.running.Store(nil)
	}
}
