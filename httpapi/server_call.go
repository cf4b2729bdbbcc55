package httpapi

import (
	"cmp"
	"net/http"
	"runtime/debug"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/pipeline"
	"github.com/rondodb/rondo/internal/redact"
	"github.com/rondodb/rondo/quorum/request"
)

// consensusTimeout is the default timeout of requests on which the members must agree. A ring change
// queries every node, and waits for an fsync on a majority.
const consensusTimeout = 10 * time.Second

// serverCall is the server's state for one request: the Call that handlers see, and what
// authentication and the logs need in addition. It implements call.Hooks. Calls are pooled, so
// nothing may retain one after its request.
type serverCall struct {
	call.Call

	server *Server
	route  route
	conn   *connection     // nil if the request did not come through Server.Serve
	local  *localTransport // nil unless the request comes from this process

	// revocable is the session under which conn counts the request as active, or nil.
	revocable *authSession

	claimedUser   string // the name in rejected credentials, if it is safe to log
	relayedTo     string // the name of the node that serves the request, if it is not this one
	authorized    bool   // the user has the permission that the route requires
	auditRequired bool   // the audit record must not be dropped; see RequireAudit
	auditedByKey  bool   // AuditBatchOperation has replaced the record of the whole request
	err           error  // why the request failed
}

var _ call.Hooks = (*serverCall)(nil)

// serveRoute serves one request.
func (s *Server) serveRoute(w http.ResponseWriter, r *http.Request, route route) {
	x := s.callPool.Get().(*serverCall)
	x.begin(s, w, r, route)
	defer x.finish()

	x.err = x.serve()
	if x.err != nil {
		x.SendError(x.err)
	}
}

func (x *serverCall) begin(s *Server, w http.ResponseWriter, r *http.Request, route route) {
	x.server = s
	x.route = route
	x.conn = connectionOf(r)
	if x.conn == nil {
		x.local, _ = r.Context().Value(localTransportKey{}).(*localTransport)
	}

	x.Begin(&s.env, w, r)
	x.Hooks = x
	x.Op = route.op
	x.CountsAsInFlight = route.admission == limited || route.admission == limitedAfterBody
	x.NeedsConsensus = route.admission == consensus
	if x.NeedsConsensus {
		x.Timeout = consensusTimeout
	}
	if x.conn != nil && !pipeline.IsCall(w) { // a pipeline cancels its calls itself
		x.Conn = x.conn.Conn
	}
}

// serve authenticates the request, and runs its handler. Requests beyond the in-flight limit are
// rejected at once, not queued.
func (x *serverCall) serve() error {
	x.ParseQuery()
	if x.route.isAboutOneNode() {
		if name, present := x.Query.Lookup(nodeParam); present {
			return x.serveOnNode(name)
		}
	}
	if x.route.op == "docs" && x.Query.Has(nodeParam) { // all other routes refuse unknown parameters
		return problem.Invalid("this path is not about one node: omit node=")
	}
	if err := x.authenticate(); err != nil {
		return err
	}
	if err := x.redeemTicket(); err != nil {
		return err
	}
	if err := x.awaitStart(); err != nil {
		return err
	}
	if x.route.admission != limitedAfterBody {
		if err := x.EnterInFlight(); err != nil {
			return err
		}
	}
	return x.route.handler.Serve(&x.Call)
}

// awaitStart rejects a request while the node has only the ring from before its start, or needs an
// upgrade. The built-in admin can still observe it. If there is no ring at all, each handler decides.
func (x *serverCall) awaitStart() error {
	node := x.server.config.Node
	if x.route.permission == public || x.route.permission == observe || node.Layout() == nil {
		return nil
	}
	if x.AwaitLayout() == nil {
		return call.NotReadyError(node)
	}
	return nil
}

// finish releases the request's resources, updates metrics and logs, and returns the serverCall to the
// pool. It must be deferred directly, because it recovers from a panic of the handler.
func (x *serverCall) finish() {
	panicValue := recover()
	x.DisableRevocation()
	x.End()
	if panicValue != nil {
		x.finishAfterPanic(panicValue) // the serverCall is not reused
		return
	}

	x.recordMetricsAndAudit(x.Response.Status)
	if x.local == nil {
		x.recordOperatorAction()
		x.logIfSlow()
	}

	server := x.server
	*x = serverCall{Call: x.Recycled()}
	server.callPool.Put(x)
}

// finishAfterPanic responds with a 500 or, if the response has started, aborts the connection.
func (x *serverCall) finishAfterPanic(panicValue any) {
	isAbort := panicValue == http.ErrAbortHandler
	if !isAbort {
		x.server.config.Metrics.RecordHTTPPanic()
		x.Logger().Error("HTTP handler panicked",
			"method", x.Request.Method,
			"route", x.route.pattern,
			"key", redact.Key(x.Key),
			"panic", panicValue,
			"stack", string(debug.Stack()))
	}

	if isAbort || x.Response.HasStarted() {
		x.LogDetails.Code = cmp.Or(x.LogDetails.Code, outcomeAborted)
		x.recordMetricsAndAudit(http.StatusInternalServerError)
		// net/http closes the connection, so the client cannot mistake a partial response for a
		// complete one.
		panic(http.ErrAbortHandler)
	}

	x.SendError(&request.Error{
		Code:    api.CodeInternal,
		Outcome: api.Unknown,
		Detail:  "internal error; search the node's log for the request ID",
	})
	x.recordMetricsAndAudit(x.Response.Status)
}

// recordMetricsAndAudit adds the finished request to the metrics and to the audit log.
func (x *serverCall) recordMetricsAndAudit(status int) {
	x.auditIfCovered()
	if x.local != nil {
		return
	}
	x.server.config.Metrics.RecordHTTPRequest(x.Op, status, time.Since(x.Start))
	if code := x.LogDetails.Code; code != "" {
		x.server.config.Metrics.RecordHTTPError(x.Op, code)
	}
}
