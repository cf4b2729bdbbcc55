package kv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/quorum/request"
)

// maxTransfers limits the concurrent exports and imports on one node.
const maxTransfers = 8

// maxExportReads limits the pages that the exports of one node read at the same time.
const maxExportReads = 2

var errEvicted = errors.New("this transfer was too slow with large values, while others were waiting for the node's memory: use a faster connection or another node, or try again later")

// beginTransfer returns an engine that works with the permissions of a request, and a
// StreamContext that also ends if the engine is evicted from its memory.
func (h *Handlers) beginTransfer(c *call.Call) (context.Context, bulk.Engine, context.CancelFunc) {
	stream, cancel := c.StreamContext()
	ctx, abort := context.WithCancelCause(stream)
	engine := bulk.Engine{
		Client:    h.config.LocalClient(c),
		Terms:     bulk.APITerms,
		Now:       c.Now,
		InNode:    true,
		Memory:    h.config.BulkMemory,
		PageReads: h.exportReads,
		Evict:     func() { abort(fmt.Errorf("%w: %w", h.config.BulkMemory.Refuse(), errEvicted)) },
	}
	return ctx, engine, cancel
}

// transferProblem converts the error of an export or import that ran under a StreamContext. The code is
// that of the request that has failed, if there is one.
func transferProblem(ctx context.Context, c *call.Call, err error) *api.Problem {
	if errors.Is(context.Cause(ctx), errEvicted) {
		return c.ProblemFor(&request.Error{Code: api.CodeOverloaded, Detail: context.Cause(ctx).Error()})
	}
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
	case errors.Is(err, bulk.ErrSiblings):
		failure.Code = api.CodeHasSiblings
	case errors.Is(err, bulk.ErrIncomplete):
		failure.Code = api.CodeQuorumUnavailable
	}
	if advice := bulk.AdviceOf(err); advice != "" {
		failure.Detail += "; " + advice
	}
	return c.ProblemFor(failure)
}
