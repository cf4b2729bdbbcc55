package call

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/topology"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum/request"
)

// eventStreamRetry is how long a browser waits before it reconnects after a temporary error.
const eventStreamRetry = 2 * time.Second

// SendError sends the problem document for err as the response.
func (c *Call) SendError(err error) {
	p := c.ProblemFor(err)
	p.TraceID = c.TraceID()
	c.LogDetails.Code = p.Code
	switch {
	case !c.IsWrite():
		p.Outcome = ""
	case c.LogDetails.DryRun:
		p.Outcome = api.NotApplied
	}
	if p.Code == api.CodeInternal {
		c.Logger().Error("request failed", "error", err)
	}
	if c.SendProblem != nil {
		c.SendProblem(c, p, err)
		return
	}
	p.RequestID = c.RequestID()
	setProblemHeaders(c.Response.Header(), p)

	isForProxy := p.Code == problem.Declined // a proxy sees only the status
	if p.Status >= http.StatusInternalServerError && !isForProxy && c.WantsEventStream() {
		c.sendProblemEvent(p)
		return
	}
	if err := c.Response.sendEncoded(p.Status, typeProblem, p); err != nil {
		c.SendError(err)
	}
}

// setProblemHeaders sets the response headers that some problems come with.
func setProblemHeaders(header http.Header, p *api.Problem) {
	if p.Code == problem.UnsupportedEncoding {
		header["Accept-Encoding"] = identityEncoding
	}
	if p.Context == "" {
		return
	}
	header["Rondo-Context"] = []string{p.Context}
	switch p.Code {
	case api.CodePreconditionFailed:
		header["Etag"] = []string{`"` + p.Context + `"`}
	case api.CodeKeyNotFound:
		header["Etag"] = []string{`"` + api.NoContext + `"`}
	}
}

// WantsEventStream reports whether the request is for a watch stream of server-sent events.
func (c *Call) WantsEventStream() bool {
	isWatch := strings.HasPrefix(c.Request.URL.Path, WatchPrefix)
	return isWatch && strings.Contains(c.Request.Header.Get("Accept"), TypeEventStream[0])
}

// sendProblemEvent reports a temporary error as a stream of one event. A browser's EventSource
// reconnects when a stream ends, but gives up permanently on any status other than 200.
func (c *Call) sendProblemEvent(p *api.Problem) {
	encoded, _ := json.Marshal(p) // cannot fail
	out := &c.Response
	out.Header()["Content-Type"] = TypeEventStream
	out.Status = http.StatusOK
	out.Buf = fmt.Appendf(out.Buf[:0], "retry: %d\nevent: problem\ndata: %s\n\n", eventStreamRetry.Milliseconds(), encoded)
	out.Finish()

	out.Status = p.Status // so that metrics and the audit log count a failure
}

// ProblemFor converts an error to a problem document. Errors of unknown types become an internal error
// whose text the client does not see. If the client should back off, it also sets the
// Retry-After header.
func (c *Call) ProblemFor(err error) *api.Problem {
	var (
		p           *api.Problem
		quorumErr   *request.Error
		topologyErr *topology.Error
	)
	isContextErr := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
	switch {
	case errors.As(err, &p):
	case errors.As(err, &quorumErr):
		p = c.quorumProblem(quorumErr)
	case errors.As(err, &topologyErr):
		p = c.topologyProblem(topologyErr)
	case isContextErr && c.NeedsConsensus:
		p = c.consensusTimeoutProblem()
	case errors.Is(err, context.DeadlineExceeded):
		p = &api.Problem{Code: api.CodeQuorumTimeout, Detail: "the request did not finish before its timeout or deadline"}
	default:
		p = &api.Problem{Code: api.CodeInternal, Detail: "internal error; search the node's log for the request ID"}
	}
	problem.FillFromCode(p)
	p.Type = c.ForwardedPrefix() + p.Type
	return p
}

func (c *Call) quorumProblem(err *request.Error) *api.Problem {
	p := &api.Problem{Code: err.Code, Detail: err.Detail, Reason: err.Reason, Outcome: err.Outcome, Replicas: err.Replicas}
	if err.N > 0 {
		p.Quorum = &api.QuorumCounts{N: err.N, Required: err.Required, Acked: err.Acked}
		if c.IsWrite() {
			p.Quorum.Durable = &err.Durable
		}
	}
	if err.Code == api.CodePreconditionFailed {
		p.Context = api.NoContext // unless the key has a revision
	}
	if err.Context != nil && c.Tokens != nil {
		p.Context = c.Tokens.Encode(c.BucketID, c.Key, *err.Context)
	}
	if err.Code == api.CodeOverloaded || err.RetryAfter > 0 {
		seconds := int64((err.RetryAfter + time.Second - 1) / time.Second) // rounded up
		c.Response.Header()["Retry-After"] = []string{strconv.FormatInt(max(1, seconds), 10)}
	}
	return p
}

func (c *Call) topologyProblem(err *topology.Error) *api.Problem {
	p := &api.Problem{Detail: err.Error(), Outcome: api.NotApplied, Plan: err.Plan}
	if err.Plan != nil {
		p.Reasons = err.Plan.Refused
	}

	switch err.Code {
	case topology.Invalid:
		p.Code = api.CodeInvalidArgument
	case topology.NotFound:
		p.Code = api.CodeNodeNotFound
	case topology.Conflict:
		p.Code = api.CodeConflict
	case topology.Unavailable, topology.Unknown:
		p.Code = api.CodeRingUnavailable
		if err.Code == topology.Unknown {
			p.Outcome = api.Unknown
		}
		if err.Err != nil { // the errors of individual members go to the log only
			p.Detail = err.Detail
			c.Logger().Warn("the members did not agree on a change", "error", err)
		}
	default:
		p.Outcome = api.Unknown
	}
	return p
}

// consensusTimeoutProblem describes a change of cluster metadata that timed out, and may still be
// committed.
func (c *Call) consensusTimeoutProblem() *api.Problem {
	check := "GET /v1/cluster/ring (rondo ring status)"
	if c.Op == "users" {
		check = "GET /v1/users (rondo user list)"
	}
	return &api.Problem{
		Code:    api.CodeRingUnavailable,
		Outcome: api.Unknown,
		Detail:  "timed out waiting for the other members; " + check + " shows whether the change was committed",
	}
}
