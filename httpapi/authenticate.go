package httpapi

import (
	"crypto/subtle"
	"encoding/base64"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/dynamodb/sigv4"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/httpapi/quota"
)

// builtinAdmin is the user whose password is derived from the cluster secret.
var builtinAdmin = &auth.User{
	Name:   auth.AdminName,
	Grants: []auth.Grant{{Action: auth.Admin}},
}

// authSession caches a successful authentication on one connection. Later requests with the same
// Authorization header skip the password check, as long as the user list is unchanged.
type authSession struct {
	header  string // the Authorization header; "" if the requests are signed
	user    *auth.User
	account *quota.Account // nil if the user has no quota

	// adminPassword is set only for builtinAdmin. It is checked again for each request, because the
	// cluster secret can be rotated at any time.
	adminPassword string

	// For signed requests: the access key with its scope, and the key that signs within that scope.
	credential string
	signingKey sigv4.Key

	// For all users but builtinAdmin.
	password string
	users    *auth.List // the list against which the password was checked
	expires  time.Time  // when the password expires; zero means never

	// The latest list that still gives the user all of its original grants, and the expiry of the
	// password according to that list. Only revokeLoop uses these.
	recheckedUsers   *auth.List
	recheckedExpires time.Time
}

// authenticate determines the user of the request, unless the route is public. It rejects invalid
// credentials, and missing ones if anonymous clients have no permissions.
func (x *serverCall) authenticate() error {
	if x.route.permission == public {
		return nil
	}
	if x.local != nil {
		x.authenticateLocal()
		return nil
	}
	headers := x.Request.Header["Authorization"]
	if len(headers) == 0 {
		return x.authenticateAnonymous()
	}
	if len(headers) > 1 {
		return problem.Invalid("the request has %d Authorization headers: send one", len(headers))
	}

	session, err := x.sessionFor(headers[0])
	if err != nil {
		return err
	}
	x.useSession(session)
	return nil
}

// useSession makes the request one of a session's user, which is aborted if that user loses permissions.
func (x *serverCall) useSession(session *authSession) {
	x.attributeToUser(session.user, session.account)
	x.authorizeProposals(session)
	if x.conn != nil {
		x.conn.lastSession.Store(session)
		x.conn.countActive(session, 1)
		x.revocable = session
	}
}

func (x *serverCall) authenticateAnonymous() error {
	s := x.server
	x.User = s.anonymous
	if len(s.anonymous.Grants) == 0 {
		return x.UnauthenticatedError("authentication is required: send a user name and a password, with curl -u NAME:PASSWORD, or in RONDO_USER and RONDO_PASSWORD for the CLI")
	}
	if layout := s.config.Node.Layout(); layout != nil {
		x.attributeToUser(s.anonymous, s.quotaAccount(s.anonymous, s.loadUsers(layout)))
	}
	return nil
}

// attributeToUser charges the request and its connection to a user. account may be nil.
func (x *serverCall) attributeToUser(user *auth.User, account *quota.Account) {
	x.SetUser(user, account)
	if x.conn == nil {
		return
	}
	if x.conn.user.Load() != user {
		x.conn.user.Store(user)
		x.conn.SetUser(user.Name)
	}
	if user != x.server.anonymous || x.IsAdmin() {
		x.conn.TrustHeaders()
	}
}

// sessionFor returns the connection's session if that is still valid, and a new one otherwise.
func (x *serverCall) sessionFor(header string) (*authSession, error) {
	if x.conn == nil {
		return x.newSession(header)
	}
	if last := x.conn.lastSession.Load(); x.server.canReuseSession(last, header) {
		return last, nil
	}
	return x.newSession(header)
}

// canReuseSession reports whether a session, which may be nil, is valid for an Authorization header.
func (s *Server) canReuseSession(session *authSession, header string) bool {
	if session == nil || header == "" || subtle.ConstantTimeCompare([]byte(session.header), []byte(header)) == 0 {
		return false
	}
	return s.isSessionCurrent(session)
}

// isSessionCurrent reports whether the password of a session need not be checked again.
func (s *Server) isSessionCurrent(session *authSession) bool {
	if session.adminPassword != "" {
		return s.config.IsAdminPassword(session.adminPassword)
	}
	layout := s.config.Node.Layout()
	if layout == nil || s.config.Node.NeedsUpgrade() {
		return false
	}
	return s.userList(layout) == session.users && !s.hasExpired(session.expires)
}

// newSession verifies the credentials in an Authorization header.
func (x *serverCall) newSession(header string) (*authSession, error) {
	s := x.server
	name, password, ok := parseCredentials(header)
	if !ok {
		return nil, x.UnauthenticatedError(`the Authorization header is not of the form "Basic …" or "Bearer PASSWORD"%s`, s.proxyCredentialsAdvice())
	}
	if s.isBuiltinAdmin(name, password) {
		return &authSession{header: header, user: builtinAdmin, adminPassword: password}, nil
	}

	layout := x.AwaitLayout()
	if layout == nil { // the users are stored in the layout
		return nil, call.NotReadyError(s.config.Node)
	}
	users := s.loadUsers(layout)
	user, expires := users.list.Authenticate(name, password)
	if user == nil && s.config.Node.OutOfService() { // the cluster may know the user
		return nil, call.NotReadyError(s.config.Node)
	}
	if user == nil {
		// Log only a name that is known to be one. Anything else may be a misplaced password.
		_, exists := users.list.User(name)
		if exists || name == auth.AdminName || auth.LooksLikeCredentials(name, password) {
			x.claimedUser = name
		}
		return nil, x.UnauthenticatedError("incorrect user name or password%s", s.proxyCredentialsAdvice())
	}
	if err := s.checkExpiryIsKnown(expires); err != nil {
		return nil, err
	}
	if x.server.hasExpired(expires) {
		x.claimedUser = user.Name
		return nil, x.UnauthenticatedError("the password of user %s expired at %s", user.Name, expires.Format(time.RFC3339))
	}

	return &authSession{
		header:   header,
		password: password,
		user:     user,
		account:  s.quotaAccount(user, users),
		users:    users.list,
		expires:  expires,
	}, nil
}

// isBuiltinAdmin reports whether these are the credentials of builtinAdmin. name is "" for a bearer
// token.
func (s *Server) isBuiltinAdmin(name, password string) bool {
	if name != "" && name != auth.AdminName {
		return false
	}
	return s.config.IsAdminPassword != nil && s.config.IsAdminPassword(password)
}

// proxyCredentialsAdvice returns an addition to the error for invalid credentials, if the node also
// serves anonymous clients. Such credentials are often meant for a proxy that has its own login.
func (s *Server) proxyCredentialsAdvice() string {
	if len(s.anonymous.Grants) == 0 {
		return ""
	}
	return "; this node also serves requests without credentials: if these are for a proxy, have it remove the Authorization header"
}

// parseCredentials parses an Authorization header. The Basic scheme has a name and a password, and the
// Bearer scheme only a password.
func parseCredentials(header string) (name, password string, ok bool) {
	scheme, value, _ := strings.Cut(header, " ")
	value = strings.TrimSpace(value)
	switch {
	case strings.EqualFold(scheme, "bearer"):
		return "", value, value != ""
	case strings.EqualFold(scheme, "basic"):
		decoded, err := base64.StdEncoding.DecodeString(value)
		if err != nil {
			return "", "", false
		}
		name, password, ok = strings.Cut(string(decoded), ":")
		return name, password, ok && name != ""
	}
	return "", "", false
}

// hasExpired reports whether an expiry time has passed by any clock that may be right. The zero time never does.
func (s *Server) hasExpired(expires time.Time) bool {
	return !expires.IsZero() && s.config.ClockLag() >= expires.Sub(s.config.Now())
}

// checkExpiryIsKnown returns an error if the clocks disagree on whether a password has expired.
func (s *Server) checkExpiryIsKnown(expires time.Time) error {
	if s.hasExpired(expires) && s.config.Now().Before(expires) {
		return problem.Reject(api.CodeQuorumUnavailable, "this node cannot tell whether the password has expired, because the clocks that it knows disagree: check NTP on all nodes, and start those that are down")
	}
	return nil
}
