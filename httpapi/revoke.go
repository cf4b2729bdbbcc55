package httpapi

import (
	"context"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
)

// A request is authorized once, when it starts. If it outlives its permissions, as a watch or a slow
// upload or download can, a background loop closes its connection. That works even while the handler
// is blocked on the client, and no handler has to remember to check.

// revokeInterval is how often requests in progress are checked. A request is aborted only when it
// fails two checks in a row, so that short requests finish and their clients learn the outcome.
const revokeInterval = 250 * time.Millisecond

// revokeLoop aborts the requests of users who have lost permissions, until ctx ends.
func (s *Server) revokeLoop(ctx context.Context) {
	var previous map[*authSession]*connection
	for pacing.Sleep(ctx, revokeInterval) == nil {
		revoked := s.revokedSessions()
		for _, conn := range previous {
			conn.mayBeAborted.Store(false)
		}
		for session, conn := range revoked {
			conn.mayBeAborted.Store(true)
			// No new request uses a revoked session, so this is still the same request.
			if previous[session] != nil {
				conn.Abort()
			}
		}
		previous = revoked
	}
}

// revokedSessions returns the revoked sessions that have a request in progress, with their
// connections.
func (s *Server) revokedSessions() map[*authSession]*connection {
	s.connections.mu.Lock()
	defer s.connections.mu.Unlock()
	revoked := map[*authSession]*connection{}
	for _, conn := range s.connections.open {
		for _, session := range conn.sessionsInUse() {
			if s.isRevoked(session) {
				revoked[session] = conn
			}
		}
	}
	return revoked
}

// isRevoked reports whether a session's password is no longer valid, or its user has lost any of the
// grants that the session started with. Only revokeLoop may call it.
func (s *Server) isRevoked(session *authSession) bool {
	if session.adminPassword != "" {
		return !s.config.IsAdminPassword(session.adminPassword)
	}
	layout := s.config.Node.Layout()
	if layout == nil {
		return true
	}
	users := s.userList(layout)
	if users == session.recheckedUsers {
		return s.hasExpired(session.recheckedExpires)
	}

	user, expires := users.Authenticate(session.user.Name, session.password)
	if user == nil {
		return true
	}
	for _, grant := range session.user.Grants {
		if !user.IsAllowed(grant.Action, grant.Bucket, grant.Prefix) {
			return true
		}
	}
	session.recheckedUsers = users
	session.recheckedExpires = expires
	return s.hasExpired(expires)
}

// DisableRevocation implements call.Hooks.
func (x *serverCall) DisableRevocation() {
	if x.revocable != nil {
		x.conn.countActive(x.revocable, -1)
		x.revocable = nil
	}
}
