package client

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pacing"
)

// maxTries limits the attempts of Update, and of a write with an idempotency key.
const maxTries = 10

// minOverloadDelay takes the place of a missing Retry-After, as in the results of a batch.
const minOverloadDelay = time.Second

// retryBackoff sets the delays between attempts, and between reconnections of a watch.
var retryBackoff = pacing.Backoff{Initial: 25 * time.Millisecond, Max: time.Second}

// waitToRetry sleeps before the next attempt, with jitter so that conflicting clients spread out.
// It returns false if ctx ends first, and at once if the attempt would be after the deadline.
func waitToRetry(ctx context.Context, deadline time.Time, try int, e *Error) bool {
	if e.Code == api.CodeOverloaded {
		return waitAfterOverload(ctx, deadline, e.RetryAfter, e.roundTime)
	}
	return waitBriefly(ctx, deadline, try, e)
}

// waitBriefly is waitToRetry without the longer wait after overload, which a lease cannot afford.
func waitBriefly(ctx context.Context, deadline time.Time, try int, e *Error) bool {
	delay := backoffDelay(try, e)
	return delay < time.Until(deadline) && sleep(ctx, delay)
}

func retryDelay(try int, e *Error) time.Duration {
	if e.Code == api.CodeOverloaded {
		return overloadDelay(e.RetryAfter, maxTimeLimit)
	}
	return backoffDelay(try, e)
}

func backoffDelay(try int, e *Error) time.Duration {
	limit := retryBackoff.Delay(try+1, 0)
	return max(limit/2+rand.N(limit/2), e.RetryAfter)
}

// overloadDelay returns between one and two times Retry-After, so that calls that were refused together do
// not return together. It exceeds limit only if Retry-After does.
func overloadDelay(retryAfter, limit time.Duration) time.Duration {
	shortest := max(retryAfter, minOverloadDelay)
	longest := min(2*shortest, limit)
	if longest <= shortest {
		return shortest
	}
	return shortest + rand.N(longest-shortest)
}

// waitAfterOverload is waitToRetry after api.CodeOverloaded. It leaves time for the next attempt, because
// one that is cut short would turn a certain refusal into an unknown outcome.
func waitAfterOverload(ctx context.Context, deadline time.Time, retryAfter, lastRound time.Duration) bool {
	limit := maxWait(ctx, deadline, lastRound)
	delay := overloadDelay(retryAfter, limit)
	return delay <= limit && sleep(ctx, delay)
}

// isOverloadRefusal reports whether a read or a write was refused for lack of capacity, and had no effect.
func isOverloadRefusal(p *api.Problem) bool {
	return p.Code == api.CodeOverloaded && p.Outcome != api.Unknown
}

// retryOverloaded repeats a round through the nodes while they refuse it as overloaded, until the deadline.
func (c *Client) retryOverloaded(ctx context.Context, deadline time.Time, held *slot, round func() error) error {
	for {
		began := time.Now()
		err := round()
		e, ok := errors.AsType[*Error](err)
		if !ok || !isOverloadRefusal(&e.Problem) {
			return err
		}
		e.roundTime = time.Since(began)
		if c.reportsOverload {
			return err
		}
		if !held.waitOutOverload(ctx, deadline, e) {
			e.Err = context.Cause(ctx)
			return err
		}
		if c.call != nil {
			c.call.started = time.Now() // the wait is not part of the next round
		}
	}
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	return pacing.Sleep(ctx, d) == nil && ctx.Err() == nil
}
