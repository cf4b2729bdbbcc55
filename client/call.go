package client

import (
	"context"
	"time"
)

// call is one call of the application, with all its requests and retries. It is used by one goroutine.
type call struct {
	deadline        time.Time
	hasDefaultLimit bool          // neither Config.Timeout nor the context has set the deadline
	hasStarted      bool          // it has had a slot of a limiter
	started         time.Time     // when it got the first one, or got it back after overload
	lastRound       time.Duration // how long the nodes took to refuse it as overloaded; 0 if they have not
}

// newCall starts the time limit of a call.
func (c *Client) newCall(ctx context.Context) call {
	if deadline, ok := ctx.Deadline(); ok && c.timeout == 0 {
		return call{deadline: deadline}
	}
	return call{deadline: time.Now().Add(c.timeLimit()), hasDefaultLimit: c.timeout == 0}
}

// maxWait returns how long a call may wait for a slot or a retry, so that its request still has time to succeed.
// Otherwise, under overload, each slot would go to a call that is about to give up.
func maxWait(ctx context.Context, callDeadline time.Time, lastRound time.Duration) time.Duration {
	left := time.Until(callDeadline)
	if deadline, ok := ctx.Deadline(); ok {
		left = min(left, time.Until(deadline))
	}
	return left - max(min(left/4, responseGrace), lastRound)
}

// beginCall returns a client whose requests all belong to one new call.
func (c *Client) beginCall(ctx context.Context) *Client {
	other := *c
	other.call = new(c.newCall(ctx))
	return &other
}

// admit waits until the client may have another request in flight, and returns the deadline of its call.
// Unless it fails, the caller must release the slot of limiters.requests.
func (c *Client) admit(ctx context.Context, bytes int) (deadline time.Time, err error) {
	current := c.call
	if current == nil {
		current = new(c.newCall(ctx))
	}
	err = c.limiters.requests.acquire(ctx, current, bytes)
	return current.deadline, err
}

// timeLimit returns how long a call may take, unless its context says otherwise. No round through the
// nodes takes longer.
func (c *Client) timeLimit() time.Duration {
	if c.timeout == 0 {
		return defaultTimeout
	}
	return c.timeout + responseGrace
}
