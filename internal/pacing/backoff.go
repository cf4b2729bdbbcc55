package pacing

import (
	"context"
	"math/rand/v2"
	"time"
)

// Backoff is an exponential backoff: the first delay is Initial, and each further one is twice as
// long, up to Max. It counts the delays that it has returned, so copy it for each operation. It is
// not safe for concurrent use.
type Backoff struct {
	Initial time.Duration
	Max     time.Duration

	// Jitter spreads each delay evenly over half to one and a half times its length, so that
	// callers that failed together do not retry together.
	Jitter bool

	failures int // calls of Next since the last Reset
}

// Next returns the delay before the next attempt.
func (b *Backoff) Next() time.Duration {
	b.failures++
	return b.Delay(b.failures, 0)
}

// Wait sleeps for the next delay. It returns early with the error of ctx if that ends.
func (b *Backoff) Wait(ctx context.Context) error {
	return Sleep(ctx, b.Next())
}

// Reset makes the next delay Initial again. Call it after a success.
func (b *Backoff) Reset() {
	b.failures = 0
}

// Delay returns the delay after the given number of consecutive failures, for callers that count
// failures themselves. atLeast is a delay that the server has asked for, or 0; Max caps it too.
func (b Backoff) Delay(failures int, atLeast time.Duration) time.Duration {
	delay := b.Initial
	for i := 1; i < failures && 0 < delay && delay < b.Max; i++ {
		delay *= 2
	}
	delay = min(max(delay, atLeast), b.Max)
	if !b.Jitter || delay <= 0 {
		return delay
	}
	return delay/2 + rand.N(delay)
}

// Between returns a random duration from low to high, inclusive. The caller must guard random.
func Between(random *rand.Rand, low, high time.Duration) time.Duration {
	return low + time.Duration(random.Int64N(int64(high-low)+1))
}
