package call

import (
	"context"
	"errors"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// maxRingWait is how long a request waits for a node that has just started to learn the ring. It
// exceeds the second that this takes while a member is down.
const maxRingWait = 1500 * time.Millisecond

// ErrShuttingDown is the cause with which long-running requests are canceled when the server stops.
var ErrShuttingDown = errors.New("this node is shutting down")

// Node is the state of the local node that every request depends on. Its methods must be safe for
// concurrent use, and must not block.
type Node interface {
	// Ready reports whether the node is in the ring and can serve requests. If not, reason says
	// why.
	Ready() (ok bool, reason string)

	// OutOfService reports whether the cluster continues without this node. Its keys, buckets and users
	// are then not those of the cluster, and it serves only reads that salvage its data.
	OutOfService() bool

	// NeedsUpgrade reports whether the node is out of service because it cannot decode the cluster's
	// current ring, settings or users. It then serves no data at all, and accepts only the built-in admin.
	NeedsUpgrade() bool

	// Layout returns the ring, or nil while none is known. Every request calls it.
	Layout() *ring.Layout

	// ReadOnlyReason says why an operator has made the cluster read-only, or returns "". Every write calls it.
	ReadOnlyReason() string

	// Formed is closed once the ring is known and the node has asked its members for a newer one.
	// Until then, its users and bucket settings may be out of date.
	Formed() <-chan struct{}
}

// NotReadyError returns the error for a request that a node cannot serve yet.
func NotReadyError(node Node) error {
	ready, reason := node.Ready()
	if ready || reason == "" {
		reason = "this node has no ring yet"
	}
	return problem.Reject(api.CodeNotReady, "%s", reason)
}

// AwaitLayout returns the ring, or nil until Node.Formed and while Node.NeedsUpgrade. On a node that has
// just started, it waits briefly, so that early requests are served rather than rejected. It leaves the
// request at least half of its remaining time.
func (c *Call) AwaitLayout() *ring.Layout {
	if !c.AwaitBriefly(c.env.Node.Formed()) || c.env.Node.NeedsUpgrade() {
		return nil
	}
	return c.env.Node.Layout()
}

// AwaitBriefly reports whether a step of the node's start is done. It waits as long as AwaitLayout.
func (c *Call) AwaitBriefly(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
	}

	// The server waits here before the route has parsed its parameters.
	remaining := time.Until(c.dueAt(c.peekTimeout()))
	timer := time.NewTimer(min(remaining/2, maxRingWait))
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-timer.C:
	case <-c.env.Stopping.Done():
	case <-c.Request.Context().Done():
	}
	return false
}

// StreamContext returns the context for a request that has no timeout. It ends when the client
// disconnects, at the client's deadline, or when the server stops; see StreamError.
func (c *Call) StreamContext() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(c.Request.Context())
	stop := context.AfterFunc(c.env.Stopping, func() { cancel(ErrShuttingDown) })
	ctx, cancelDeadline := c.withDeadline(ctx)
	return ctx, func() {
		stop()
		cancelDeadline()
		cancel(nil)
	}
}

// StreamError returns the error to report for work that has returned err under a StreamContext. If
// the deadline or a shutdown has interrupted the work, it names that cause in place of its symptom.
func StreamError(ctx context.Context, err error) error {
	cause := context.Cause(ctx)
	switch {
	case err == nil:
		return nil
	case errors.Is(cause, ErrShuttingDown):
		return &request.Error{Code: api.CodeNotReady, Detail: cause.Error(), Outcome: api.Unknown}
	case errors.Is(cause, errDeadlinePassed):
		return &request.Error{Code: api.CodeQuorumTimeout, Detail: cause.Error(), Outcome: api.Unknown}
	}
	return err
}

// ClientDisconnected reports whether the request was canceled by its client, as opposed to a shutdown.
func (c *Call) ClientDisconnected() bool {
	return c.Request.Context().Err() != nil && c.env.Stopping.Err() == nil
}
