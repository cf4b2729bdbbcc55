package client

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
)

// A write can wait in a proxy, or in the socket of a paused node, long after its caller has given up and
// written a newer value. The node cannot always see that the connection was closed, so each write also
// carries a deadline, in the time of the node's clock.

// deadlineMargin is added to a write's deadline. It exceeds the error of a nodeClock, so that a node does
// not end a write for which its caller still waits.
const deadlineMargin = 2 * time.Second

// nodeClock estimates the clock at one address from the Date headers of its responses. The zero value
// assumes that it agrees with this machine's. It is safe for concurrent use.
type nodeClock struct {
	offset   atomic.Int64 // the node's clock minus this machine's, in nanoseconds
	observed atomic.Bool
}

// observe corrects the estimate if it contradicts a response that has just arrived, to a request that
// was sent at the given time.
func (c *nodeClock) observe(header http.Header, sent time.Time) {
	date, err := http.ParseTime(header.Get("Date"))
	if err != nil {
		return
	}
	// The date was taken between then and now, and is rounded down to a second.
	lowest := time.Until(date)
	highest := date.Add(time.Second).Sub(sent)
	c.offset.Store(int64(min(max(time.Duration(c.offset.Load()), lowest), highest)))
	c.observed.Store(true)
}

// ClusterTime estimates the time by which values expire, to about a second, from the responses so far. It
// is the earliest among the nodes, and that of this machine until one has responded.
func (c *Client) ClusterTime() time.Time {
	var offsets []int64
	for i := range c.clocks {
		if clock := &c.clocks[i]; clock.observed.Load() {
			offsets = append(offsets, clock.offset.Load())
		}
	}
	if len(offsets) == 0 {
		return time.Now()
	}
	return time.Now().Add(time.Duration(slices.Min(offsets)))
}

// needsDeadline reports whether a request is an API write that is not streamed, and has no
// "deadline" parameter yet.
func (r *Request) needsDeadline() bool {
	if r.isReadOnly() || r.Each != nil {
		return false
	}
	return strings.HasPrefix(r.Path, "/v1/") && !r.Query.Has("deadline")
}

// encodeQuery returns the query string of a request to a node. A write gets the deadline of ctx.
func (c *Client) encodeQuery(ctx context.Context, node int, r *Request) string {
	query := r.Query.Encode()
	if timeout := c.nodeTimeout(ctx); r.Timed && timeout > 0 && !r.Query.Has("timeout") {
		query = appendParameter(query, "timeout", min(max(timeout, minTimeout), maxTimeout).String())
	}
	deadline, hasDeadline := ctx.Deadline()
	if !hasDeadline || c.omitDeadlines || !r.needsDeadline() {
		return query
	}
	offset := time.Duration(c.clocks[node].offset.Load())
	return appendParameter(query, "deadline", deadline.Add(offset).Add(deadlineMargin).UTC().Format("2006-01-02T15:04:05.000Z"))
}

// appendParameter adds a parameter whose value needs no escaping.
func appendParameter(query, name, value string) string {
	if query != "" {
		query += "&"
	}
	return query + name + "=" + value
}

// isDeadlineRefusal reports whether a write was not started because its deadline had passed. If the client
// is still there to receive that, the write was not late, and a clock is wrong.
func isDeadlineRefusal(p *api.Problem) bool {
	return p.Outcome == api.NotApplied && p.Code == api.CodeDeadlinePassed
}

// withoutDeadlines returns a client with which to resend a write after isDeadlineRefusal. A corrected
// deadline might fail again, because the nodes behind one address can disagree with each other, and
// writes must stay available while clocks are wrong.
func (c *Client) withoutDeadlines() *Client {
	other := *c
	other.omitDeadlines = true
	return &other
}
