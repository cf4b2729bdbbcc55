package kv

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/transfer"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/quorum/request"
)

// maxTransfers limits the concurrent exports and imports on one node.
const maxTransfers = 8

// transferEngine returns an engine that works with the permissions and the memory of a request.
func (h *Handlers) transferEngine(c *call.Call) transfer.Engine {
	return transfer.Engine{Client: h.config.LocalClient(c), Terms: transfer.APITerms, Memory: &c.Memory}
}

// transferProblem converts the error of an export or import that ran under a StreamContext. The code is
// that of the request that has failed, if there is one.
func transferProblem(ctx context.Context, c *call.Call, err error) *api.Problem {
	err = call.StreamError(ctx, err)
	if errors.As(err, new(*request.Error)) {
		return c.ProblemFor(err)
	}

	failure := &request.Error{Code: api.CodeInvalidArgument, Detail: err.Error()}
	var cause *client.Error
	switch {
	case errors.As(err, &cause):
		failure.Code = cause.Code
		failure.RetryAfter = cause.RetryAfter
		// The outcome in the text of cause is that of one batch, and would mislead.
		failure.Detail = strings.Replace(failure.Detail, cause.Error(), cmp.Or(cause.Detail, cause.Error()), 1)
	case errors.Is(err, transfer.ErrSiblings):
		failure.Code = api.CodeHasSiblings
	case errors.Is(err, transfer.ErrIncomplete):
		failure.Code = api.CodeQuorumUnavailable
	}
	if advice := transfer.AdviceOf(err); advice != "" {
		failure.Detail += "; " + advice
	}
	return c.ProblemFor(failure)
}
