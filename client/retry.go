package client

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
)

// maxTries limits the attempts of Update, and of a write with an idempotency key.
const maxTries = 10

// retryBackoff sets the delays between attempts, and between reconnections of a watch.
var retryBackoff = pacing.Backoff{Initial: 25 * time.Millisecond, Max: time.Second}

// waitToRetry sleeps before the next attempt, with jitter so that conflicting clients spread out.
// It returns false if ctx ends first, and at once if the attempt would be after the deadline.
func waitToRetry(ctx context.Context, deadline time.Time, try int, e *Error) bool {
	delay := retryDelay(try, e)
	return delay < time.Until(deadline) && sleep(ctx, delay)
}

func retryDelay(try int, e *Error) time.Duration {
	limit := retryBackoff.Delay(try+1, 0)
	return max(limit/2+rand.N(limit/2), e.RetryAfter)
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	return pacing.Sleep(ctx, d) == nil && ctx.Err() == nil
}
