package pacing

import (
	"context"
	"math/rand/v2"
	"time"
)

// Retry is a policy for repeating an operation, with exponential backoff and jitter.
type Retry struct {
	// Attempts is how often in a row the operation may fail without progress; 0 = no limit.
	Attempts int
	// First is the average wait after the first failure. It doubles each time, up to Longest.
	First, Longest time.Duration
	// IsTemporary reports whether another attempt may succeed.
	IsTemporary func(error) bool
	// RetryAfter returns the wait that the server asks for in an error, or 0. It may be nil.
	RetryAfter func(error) time.Duration
}

// Do repeats an operation until it succeeds, fails permanently, or runs out of attempts, and returns
// its last error. If ctx ends between two attempts, Do returns the error of ctx.
func (r Retry) Do(ctx context.Context, attempt func() (progressed bool, err error)) error {
	failures := 0
	for {
		progressed, err := attempt()
		if err == nil || !r.IsTemporary(err) {
			return err
		}
		if progressed {
			failures = 0
		}
		failures++
		if failures == r.Attempts {
			return err
		}
		if err := Sleep(ctx, r.Backoff(failures, err)); err != nil {
			return err
		}
	}
}

// Backoff returns how long to wait after so many failures in a row, the last one with err.
func (r Retry) Backoff(failures int, err error) time.Duration {
	const maxDoublings = 16 // or the shift could overflow
	wait := r.First << min(max(failures-1, 0), maxDoublings)
	if r.RetryAfter != nil {
		wait = max(wait, r.RetryAfter(err))
	}
	wait = min(wait, r.Longest)
	return wait/2 + rand.N(wait)
}
