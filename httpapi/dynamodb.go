package httpapi

import (
	"crypto/subtle"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/dynamodb"
	"github.com/rondodb/rondo/httpapi/dynamodb/sigv4"
	"github.com/rondodb/rondo/httpapi/problem"
)

// Requests to DynamoDB's API differ from the others in two ways. Their signature covers the body, and
// their table and keys are in it. So the body is read before the user is known for certain, and package
// dynamodb authorizes the keys.

// dynamoDBPattern precedes the name of the operation in the pattern of its route, for the logs.
const dynamoDBPattern = "DynamoDB."

// dynamoDBRoute returns the route under which an operation is counted and audited. It has the
// permission of the corresponding native request, and no handler. It is exempt from the in-flight
// limit, which serveOperation applies once the user is known.
func dynamoDBRoute(operation *dynamodb.Operation) route {
	r := route{method: http.MethodPost, pattern: dynamoDBPattern + operation.Name, op: operation.NativeOp}
	switch operation.Access {
	case dynamodb.Reads:
		r.permission = readKey
	case dynamodb.Writes:
		r.permission = writeKey
	case dynamodb.Batches:
		r.permission = useBucket
	case dynamodb.ChangesTable:
		r.permission = manageBucket
	}
	return r
}

// serveDynamoDB is serveRoute for a request to DynamoDB's API.
func (s *Server) serveDynamoDB(w http.ResponseWriter, r *http.Request, operation *dynamodb.Operation) {
	x := s.callPool.Get().(*serverCall)
	x.begin(s, w, r, dynamoDBRoute(operation))
	x.SendProblem = dynamodb.SendError
	defer x.finish()

	x.err = x.serveOperation(operation)
	if x.err != nil {
		x.SendError(x.err)
	}
}

func (x *serverCall) serveOperation(operation *dynamodb.Operation) error {
	if x.route.permission == manageBucket {
		x.Timeout = consensusTimeout
	}
	if err := x.server.checkOriginAndTLS(x.Request, x.conn); err != nil {
		return err
	}
	if x.Request.URL.RawQuery != "" {
		return problem.Invalid("requests to DynamoDB's API take no query string: remove it from the endpoint URL")
	}
	if err := x.authenticateWithBody(operation.MaxBody()); err != nil {
		return err
	}
	if x.AwaitLayout() == nil {
		return call.NotReadyError(x.server.config.Node)
	}

	x.authorized = hasKeyAccess(x.User)
	x.CountsAsInFlight = true
	if err := x.EnterInFlight(); err != nil {
		return err
	}
	if err := x.DecompressBody(operation.MaxBody()); err != nil {
		return err
	}
	return x.server.dynamoDB.Serve(&x.Call, operation)
}

// authenticateWithBody determines the user, and reads a body of at most limit bytes. Besides signatures,
// it accepts the credentials of the native API.
func (x *serverCall) authenticateWithBody(limit int64) error {
	s := x.server
	header := x.Request.Header.Get("Authorization")
	isSigned := strings.HasPrefix(header, "AWS")

	var err error
	switch {
	case isSigned && !s.anonymous.IsAllowed(auth.Admin, "", ""):
		return x.authenticateSigned(limit)
	case isSigned:
		// SDKs always sign, so they need made-up keys for a node that has no authentication. A page that
		// uses DNS rebinding can make those up too.
		err = s.checkHostName(x.Request)
		if err == nil {
			err = x.authenticateAnonymous()
		}
	case header == "" && len(s.anonymous.Grants) == 0:
		err = dynamodb.AuthenticationError("MissingAuthenticationTokenException", `the request is not signed: use the access key of a Rondo user, and its password as the secret key; POST /v1/users/NAME returns both for a new user, and "rondo user access-key" prints the key of an existing one`)
	default:
		err = x.authenticate()
	}
	if err != nil {
		return err
	}
	return x.ReadEncodedBody(limit)
}

// authenticateSigned verifies a Signature Version 4. An unknown access key is rejected before the body
// is read.
func (x *serverCall) authenticateSigned(limit int64) error {
	signature, err := sigv4.Parse(x.Request, x.server.config.SignatureTime())
	if err != nil {
		return signatureError(err)
	}

	// An access key proves nothing by itself, so it must not use up its user's memory. All requests that
	// are not yet verified share one account, unless their connection has proven the password before.
	session := x.provenSession(&signature)
	if session != nil {
		x.SetUser(nil, session.account)
	} else {
		session, err = x.newSignedSession(&signature)
		if err != nil {
			return err
		}
		x.SetUser(nil, x.server.unverified)
	}
	x.claimedUser = session.user.Name
	if err := x.ReadEncodedBody(limit); err != nil {
		return err
	}
	if !x.server.isSessionCurrent(session) {
		// revokeLoop does not know the session yet, and the client can take seconds to send the body.
		session, err = x.newSignedSession(&signature)
		if err != nil {
			return err
		}
	}
	if err := signature.Verify(session.signingKey, x.Request, x.Body); err != nil {
		return signatureError(err)
	}

	if session.account == x.QuotaAccount() {
		x.useSession(session)
		return nil
	}

	// The body stays charged to the earlier account while the request waits for the memory of its user.
	earlier := x.Memory
	defer earlier.Release()
	needed := earlier.Held()
	earlier.Shrink(int64(len(x.Body)))
	x.useSession(session)
	return x.Reserve(needed)
}

func signatureError(err error) error {
	if invalid, ok := errors.AsType[*sigv4.Error](err); ok {
		return dynamodb.AuthenticationError(invalid.Type, invalid.Message)
	}
	return err
}

// provenSession returns the connection's last session if it is still valid, and has the signing key for
// a signature. Otherwise it returns nil.
func (x *serverCall) provenSession(signature *sigv4.Signature) *authSession {
	if x.conn == nil {
		return nil
	}
	session := x.conn.lastSession.Load()
	if session == nil || subtle.ConstantTimeCompare([]byte(session.credential), []byte(signature.Credential)) == 0 {
		return nil
	}
	if !x.server.isSessionCurrent(session) {
		return nil
	}
	return session
}

// newSignedSession returns the session that a signature claims. It is not valid until that is verified.
func (x *serverCall) newSignedSession(signature *sigv4.Signature) (*authSession, error) {
	s := x.server
	layout := x.AwaitLayout()
	if layout == nil { // the users are stored in the layout
		return nil, call.NotReadyError(s.config.Node)
	}
	users := s.loadUsers(layout)
	user, password, expires := users.list.ResolveAccessKey(signature.AccessKey)
	if user == nil && s.config.Node.OutOfService() { // the cluster may know the user
		return nil, call.NotReadyError(s.config.Node)
	}
	if user == nil {
		return nil, problem.Reject(problem.Unauthenticated, "the access key is not that of a Rondo user's current password: use the access_key that POST /v1/users/NAME or PUT /v1/users/NAME/password returned with the password (rondo user access-key)")
	}
	if err := s.checkExpiryIsKnown(expires); err != nil {
		return nil, err
	}
	if x.server.hasExpired(expires) {
		x.claimedUser = user.Name
		return nil, problem.Reject(problem.Unauthenticated, "the password of user %s expired at %s", user.Name, expires.Format(time.RFC3339))
	}
	return &authSession{
		credential: signature.Credential,
		signingKey: signature.DeriveKey(password),
		password:   password,
		user:       user,
		account:    s.quotaAccount(user, users),
		users:      users.list,
		expires:    expires,
	}, nil
}
