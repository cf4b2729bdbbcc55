package call

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net/http"
	"net/netip"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/port"
	"github.com/rondodb/rondo/httpapi/quota"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/buffers"
	"github.com/rondodb/rondo/internal/deadline"
	"github.com/rondodb/rondo/internal/traceparent"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/vclock"
)

// maxRequestID is the longest X-Request-Id header, in bytes, that is accepted from a client.
const maxRequestID = 128

// maxPooledBuffer is the capacity in bytes up to which a buffer is kept for the next request.
const maxPooledBuffer = 64 << 10

// Env is what all calls of one server share. Only Drain changes once the server runs.
type Env struct {
	Node     Node
	Logger   *slog.Logger
	Memory   *budget.Stage    // for request and response bodies
	Requests *budget.Limit    // client requests in flight
	Stopping context.Context  // canceled when the server begins to shut down
	Proxies  TrustedProxies   // whose X-Forwarded-For header names the client
	Now      func() time.Time // the cluster time
	Drain    DrainState
}

// Hooks are the parts of a request's processing that the server implements.
type Hooks interface {
	// Authorize returns an error unless the user has the permission that the route requires.
	Authorize() error

	// AuditBatchOperation records one operation of a batch or transaction in Call.Bucket, if the audit
	// level covers it. The request as a whole then gets no record.
	AuditBatchOperation(key string, isWrite bool, err error)

	// RequireAudit guarantees that the request gets an audit record, or returns an error if the
	// user has exceeded the rate limit for those. A handler must call it before it proposes a change
	// of cluster metadata that needs no admin permission.
	RequireAudit() error

	// DisableRevocation lets the request finish even if its user loses permissions meanwhile. Its
	// proposals are still checked.
	DisableRevocation()
}

// Call is one HTTP request and its response. Only the goroutine that serves the request may use it.
type Call struct {
	Request  *http.Request
	Response Response
	Query    Query
	Hooks    Hooks
	Conn     *port.Conn // nil if the request did not arrive through a port.Port

	// SendProblem, unless nil, sends errors in another form than as problem documents. It receives the
	// problem, and the error that it describes.
	SendProblem func(c *Call, p *api.Problem, err error)

	// Op is the name of the operation in metrics and logs.
	Op string
	// CountsAsInFlight is set if the request counts against Env.Requests.
	CountsAsInFlight bool
	// NeedsConsensus is set if the members may have to agree on a change before the response.
	NeedsConsensus bool
	// AcceptsIdempotencyKey is set by the parser of a route that honors this header, but no conditions.
	AcceptsIdempotencyKey bool

	// Start is when the server began to handle the request.
	Start time.Time
	// Timeout is how long the request may take, counted from Start.
	Timeout time.Duration
	// Deadline is a deadline in cluster time that the client has set in addition; zero if there is none.
	Deadline time.Time

	// User is the authenticated or anonymous user; nil on routes that are open to everybody.
	User *auth.User
	// Memory is what the request holds of the node's memory. End releases it.
	Memory budget.Grant

	// Bucket and Key are what the request addresses. In a batch, Key is that of the current
	// operation.
	Bucket string
	Key    string
	// Prefix is the key prefix of a listing, a watch or a delete by prefix.
	Prefix string
	// BucketID identifies the generation of Bucket; see ring.BucketID. Keys and contexts belong to a
	// generation. It is empty until the handler has opened the bucket.
	BucketID string

	// Linearizable is set if Bucket is a linearizable bucket.
	Linearizable bool
	// Merge is set if Bucket is a merge bucket.
	Merge bool
	// Tokens encodes and decodes contexts. It is nil until the handler has opened the bucket.
	Tokens *vclock.TokenCodec

	// Body is the request body, once ReadBody has succeeded.
	Body []byte
	// Scratch is a reusable buffer for short-lived values.
	Scratch []byte

	// LogDetails is filled in while the request is served, for the logs that are written afterwards.
	LogDetails LogDetails

	env        *Env
	account    *quota.Account // nil if the user has no quota
	inFlight   bool           // the call counts against Env.Requests
	bodyUnread bool           // the request has a body that was not read to its end
	requestID  string         // "" until one is needed

	forwardedClient netip.Addr // caches the result of ForwardedClient, which a batch needs for each operation
}

// LogDetails holds the facts about a call that the audit log and the slow request log need.
type LogDetails struct {
	// Code is the error code of the response; "" after a success.
	Code api.Code
	// DryRun is set if the request cannot have changed anything, even if it fails.
	DryRun bool
	// ExportsHashes is set if the request asks for the password hashes of all users.
	ExportsHashes bool
	// Forced is set if the query overrides the ownership of the backup location.
	Forced bool
	// RingEffect summarizes what a ring change does to regions and nodes.
	RingEffect string
	// SettingsChange says which settings of Bucket the request changes, and how; "" if none.
	SettingsChange string
	// ReplicasAsked is when an operation on one key was passed to the coordinator.
	ReplicasAsked time.Time
	// Replicas has the result of each replica, if a full receipt was collected.
	Replicas []api.ReplicaReceipt
}

// Now returns the cluster time. Unlike Start, it can be compared with times from clients and other nodes.
func (c *Call) Now() time.Time { return c.env.Now() }

// Begin prepares a new or recycled Call for a request, and sets the headers that every response has.
// End must follow.
func (c *Call) Begin(env *Env, w http.ResponseWriter, r *http.Request) {
	c.env = env
	c.Request = r
	c.Response.writer = w
	c.Response.drain = &env.Drain
	c.Response.isHead = r.Method == http.MethodHead
	c.Start = time.Now()
	c.Timeout = defaultTimeout
	c.Memory = env.Memory.NewGrant("")
	c.bodyUnread = r.ContentLength != 0

	header := w.Header()
	header["Cache-Control"] = NoCache
	header["Cross-Origin-Resource-Policy"] = sameOrigin
	if now := c.Now(); now.Sub(c.Start).Abs() > time.Second {
		// Clients derive deadlines and idempotency keys from this header, for which net/http uses the wall clock.
		header.Set("Date", now.UTC().Format(http.TimeFormat))
	}
	c.Response.closeIfDraining() // for responses that bypass SendHeader
	if c.bodyUnread {
		// To keep the connection alive, net/http would read the whole body before it sends an
		// error response. ReadBody removes the header again.
		c.Response.CloseConnection()
		c.setReadDeadline(c.Start.Add(port.LingerTimeout))
	}

	ids := r.Header["X-Request-Id"]
	if len(ids) == 1 && len(ids[0]) <= maxRequestID && hasOnlyNameChars(ids[0]) {
		c.requestID = ids[0]
		header["X-Request-Id"] = ids
	}
}

// End releases the call's in-flight slot and its memory.
func (c *Call) End() {
	c.LeaveInFlight()
	c.Memory.Release()
	if c.bodyUnread && c.Conn != nil {
		c.Conn.MarkBodyUnread()
	}
}

// Recycled returns an empty Call that takes over the buffers of c, except for large ones.
func (c *Call) Recycled() Call {
	return Call{
		Response: Response{Buf: buffers.Recycle(c.Response.Buf)},
		Query:    c.Query.recycled(),
		Body:     buffers.Recycle(c.Body),
		Scratch:  recycleBuffer(c.Scratch),
	}
}

func recycleBuffer(buf []byte) []byte {
	if cap(buf) > maxPooledBuffer {
		return nil
	}
	return buf[:0]
}

// SetUser attributes the call to a user. account is nil if the user has no quota. If the account changes, Memory
// becomes an empty grant, and the caller must release the earlier one.
func (c *Call) SetUser(user *auth.User, account *quota.Account) {
	c.User = user
	if account != c.account {
		c.account = account
		c.Memory = c.env.Memory.NewGrant(account.User())
	}
}

// Reserve extends Memory to a total of bytes. It waits for as long as the call's timeout leaves time for the
// work, and then returns an "overloaded" error.
func (c *Call) Reserve(bytes int64) error {
	if c.Memory.TryGrow(bytes) {
		return nil
	}
	ctx, cancel := c.Context()
	defer cancel()
	if err := c.Memory.Grow(ctx, bytes); err != nil {
		return request.LimitError(err)
	}
	return nil
}

// QuotaAccount returns the quota account of the user, or nil if the user has no quota.
func (c *Call) QuotaAccount() *quota.Account { return c.account }

// EnterInFlight counts the call against the limit of requests in flight, or returns an "overloaded"
// error. It does nothing unless CountsAsInFlight is set.
func (c *Call) EnterInFlight() error {
	if !c.CountsAsInFlight {
		return nil
	}
	if err := c.env.Requests.TryAcquire(c.account.User(), 1); err != nil {
		return request.LimitError(err)
	}
	c.inFlight = true
	return nil
}

// LeaveInFlight stops counting the call as in flight, if it was counted.
func (c *Call) LeaveInFlight() {
	if c.inFlight {
		c.inFlight = false
		c.env.Requests.Release(c.account.User(), 1)
	}
}

// RequestID returns the ID of the request in logs and problem documents. If the client sent none,
// the first call generates one.
func (c *Call) RequestID() string {
	if c.requestID != "" {
		return c.requestID
	}
	c.requestID = rand.Text()
	if !c.Response.started {
		c.Response.Header()["X-Request-Id"] = []string{c.requestID}
	}
	return c.requestID
}

// TraceID returns the trace ID in the request's traceparent header, or "" unless it has exactly one
// that is valid.
func (c *Call) TraceID() string {
	values := c.Request.Header[traceparent.Header]
	if len(values) != 1 {
		return ""
	}
	return traceparent.TraceID(values[0])
}

// Logger returns a logger that identifies the request, its client and its trace.
func (c *Call) Logger() *slog.Logger {
	client, proxy := c.ClientAddress()
	attrs := []any{"request_id", c.RequestID(), "op", c.Op, "bucket", c.Bucket, "address", client}
	if proxy != "" {
		attrs = append(attrs, "proxy", proxy)
	}
	if traceID := c.TraceID(); traceID != "" {
		attrs = append(attrs, "trace_id", traceID)
	}
	return c.env.Logger.With(attrs...)
}

// IsWrite reports whether the request's method may change something. Errors of such requests carry
// an outcome.
func (c *Call) IsWrite() bool {
	switch c.Request.Method {
	case http.MethodPut, http.MethodDelete, http.MethodPost, http.MethodPatch:
		return true
	}
	return false
}

// Context returns a context that ends at the call's timeout or deadline.
//
// If the client of a write has already disconnected, the context is canceled from the start. The
// write may have waited while this process or its machine was paused, and the client may since have
// made newer writes through another node.
func (c *Call) Context() (context.Context, context.CancelFunc) {
	parent := request.WithUser(c.Request.Context(), c.account.User())
	ctx, cancel := deadline.NewContext(parent, c.dueAt(c.Timeout))

	if c.IsWrite() && c.Conn != nil && c.Conn.IsDisconnected() {
		cancel()
	}
	return ctx, cancel
}

// dueAt returns the local time at which a timeout of the call ends, or its deadline if that is earlier.
func (c *Call) dueAt(timeout time.Duration) time.Time {
	end := c.Start.Add(timeout)
	if local := deadline.ToLocal(c.Deadline, c.Now); !local.IsZero() && local.Before(end) {
		return local
	}
	return end
}
