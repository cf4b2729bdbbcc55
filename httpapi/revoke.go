package httpapi

import (
	"context"
	"time"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cluster/topology"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// A request is authorized when it starts. If it outlives its permissions, as a watch or a slow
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
	if layout == nil || s.config.Node.NeedsUpgrade() {
		return true
	}
	users := s.userList(layout)
	if users == session.recheckedUsers {
		return s.hasExpired(session.recheckedExpires)
	}

	expires, valid := session.recheck(users)
	if !valid {
		return true
	}
	session.recheckedUsers = users
	session.recheckedExpires = expires
	return s.hasExpired(expires)
}

// recheck reports whether a user list has the session's password and all of its grants, and when the
// password expires according to that list.
func (session *authSession) recheck(users *auth.List) (expires time.Time, valid bool) {
	user, expires := users.Authenticate(session.user.Name, session.password)
	if user == nil {
		return time.Time{}, false
	}
	for _, grant := range session.user.Grants {
		if !user.IsAllowed(grant.Action, grant.Bucket, grant.Prefix) {
			return time.Time{}, false
		}
	}
	return expires, true
}

// authorizeProposals has each proposal of the request check its session against the layout that it
// changes. Otherwise a removed admin could create a new one through a node that has missed the removal.
func (x *serverCall) authorizeProposals(session *authSession) {
	needs := x.route.permission
	mayChangeLayout := needs == administer || needs == manageBucket || needs == readAll // readAll records backups
	if !mayChangeLayout || session.user == builtinAdmin {
		return
	}
	s := x.server
	ctx := topology.WithAuthorizer(x.Request.Context(), func(current *ring.Layout) error {
		users := s.decodeUsers(current.Part(ring.Users)) // current may be older than the cached list
		expires, valid := session.recheck(users)
		if !valid || s.hasExpired(expires) {
			return problem.Reject(problem.PermissionDenied, "the password or a grant of user %s has been revoked: repeat the request if the user may still make this change", session.user.Name)
		}
		return nil
	})
	x.Request = x.Request.WithContext(ctx)
}

// DisableRevocation implements call.Hooks.
func (x *serverCall) DisableRevocation() {
	if x.revocable != nil {
		x.conn.countActive(x.revocable, -1)
		x.revocable = nil
	}
}
