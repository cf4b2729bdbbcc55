package call

import (
	"context"
	"errors"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/deadline"
)

// errDeadlinePassed is the cause with which long-running requests are canceled at Call.Deadline.
var errDeadlinePassed = errors.New("the request's deadline has passed")

// ParseQuery fills c.Query, and reads the parameters that all routes have in common. The server calls
// it first, so that "pretty" applies to every error. The route's Handler reports invalid values.
func (c *Call) ParseQuery() {
	if c.Request.URL.RawQuery == "" {
		return
	}
	c.Query.Parse(c.Request.URL.RawQuery)
	c.Deadline = c.Query.Time("deadline")
	c.Response.pretty = c.Query.flag("pretty")
}

// Time returns a parameter whose value must be a time in the format of RFC 3339, or the zero time.
func (q *Query) Time(name string) time.Time {
	value, present := q.Lookup(name)
	if !present {
		return time.Time{}
	}
	parsed, err := time.Parse(time.RFC3339, value)
	if err != nil || parsed.IsZero() { // the zero time would be taken for an absent parameter
		q.RecordError(problem.Invalid("%s=%s: use a time in UTC, such as 2026-11-21T10:00:00.5Z", name, problem.QuoteInput(value)))
	}
	return parsed
}

// flag is like Bool, but a parameter without a value is true.
func (q *Query) flag(name string) bool {
	if p := q.find(name); p != nil && p.value == "" {
		p.value = "true"
	}
	return q.Bool(name)
}

// RefusePretty makes "pretty" an error of the query. It is for responses that indentation would
// damage; response describes them, as in "a raw value".
func (c *Call) RefusePretty(response string) {
	if c.Response.pretty {
		c.Query.RecordError(problem.Invalid("pretty does not work with %s: omit it, and format the output with a tool such as jq", response))
	}
}

// checkDeadline returns an error if the client's deadline has passed. The error says that nothing was
// applied, so the request must not have changed anything yet.
func (c *Call) checkDeadline() error {
	if c.Deadline.IsZero() {
		return nil
	}
	late := c.Now().Sub(c.Deadline)
	if late < 0 {
		return nil
	}
	return problem.Reject(api.CodeDeadlinePassed, "the deadline had passed %v before the request could start, by this node's clock: send a later deadline, or check the clocks", late.Round(time.Millisecond))
}

// withDeadline returns a context that ends at the client's deadline, if there is one.
func (c *Call) withDeadline(parent context.Context) (context.Context, context.CancelFunc) {
	if c.Deadline.IsZero() {
		return parent, func() {}
	}
	return context.WithDeadlineCause(parent, deadline.ToLocal(c.Deadline, c.Now), errDeadlinePassed)
}
