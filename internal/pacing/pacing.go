// Package pacing throttles background work so that it does not hurt client latency, and provides
// the backoff for retries.
//
//   - [LatencyTracker] measures client latency.
//   - [Throttle] makes background work pause in proportion to that latency.
//   - [RateLimiter] enforces an operator's limit on the transfer rate of ring changes.
//   - [Backoff] and [Retry] space out the attempts of a failing operation.
//   - [Mutex] is a lock that may be held during I/O.
package pacing

import (
	"context"
	"time"
)

// Sleep waits for d, and returns early with the error of ctx if that ends.
func Sleep(ctx context.Context, d time.Duration) error {
	if d > 0 {
		Signal(nil).Wait(ctx, d)
	}
	return ctx.Err()
}
