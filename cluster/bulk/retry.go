package bulk

import (
	"context"
	"errors"
	"time"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/pacing"
)

// maxAttempts is how many times in a row a request may fail before an operation gives up.
const maxAttempts = 20

// writeTimeout replaces the nodes' default timeout for writes of keys, unless the user has chosen one.
// A disk can stall for ten seconds and more. A coordinator stores a version before it
// replicates it, so a retry through another owner cannot replace a stalled attempt, and both would remain
// as siblings. Waiting avoids that unless the stall is even longer, and adds no load.
const writeTimeout = 20 * time.Second

// forWrites returns the client for writes of keys. Operations wait out overload themselves, because they
// have their own time limits, and report their progress and check expiry times between attempts.
func forWrites(c *client.Client) *client.Client {
	return c.WithDefaultTimeout(writeTimeout).WithoutOverloadRetries()
}

// nodeRetry is the policy for requests to nodes.
var nodeRetry = pacing.Retry{
	Backoff:     pacing.Backoff{Initial: 100 * time.Millisecond, Max: 5 * time.Second, Jitter: true},
	IsTemporary: client.IsTemporary,
	RetryAfter:  retryAfter,
}

// retryAfter returns the delay that a node has requested with a Retry-After header, or 0.
func retryAfter(err error) time.Duration {
	var problem *client.Error
	if errors.As(err, &problem) {
		return problem.RetryAfter
	}
	return 0
}

// retry repeats a request that fails temporarily, without reporting the failures.
func retry(ctx context.Context, attempts int, request func() error) error {
	return retrier{attempts: attempts}.do(ctx, request)
}

// waitOutBackpressure repeats a write for as long as the cluster asks it to wait. All writers of an
// operation together warn about once a minute.
func (w *keyWriter) waitOutBackpressure(ctx context.Context, write func() error) error {
	began := time.Now()
	for {
		err := write()
		if !isBackpressure(err) {
			return err
		}
		if waited := time.Since(began); waited >= time.Minute && w.stats.claimWarning() {
			w.warnf("writes to bucket %s have been refused for %v: %v; retrying", w.bucket, waited.Round(time.Second), err)
		}
		// The results of a batch have no Retry-After.
		if pacing.Sleep(ctx, max(retryAfter(err), time.Second)) != nil {
			return ErrInterrupted
		}
	}
}

// retrier repeats requests that fail temporarily, with the delays of nodeRetry.
type retrier struct {
	attempts int         // maximum number of attempts per request
	report   func(error) // called with the first temporary error of each request; may be nil
}

// newLoggingRetrier returns a retrier that logs the first failure of a request immediately, because
// all attempts together can take more than a minute. If a quorum is lost, it also logs
// quorumAdvice.
func (e Engine) newLoggingRetrier(attempts int, quorumAdvice string) retrier {
	report := func(err error) {
		e.warnf("%v; retrying", err)
		if isQuorumLost(err) {
			e.notef("%s", quorumAdvice)
		}
	}
	return retrier{attempts: attempts, report: report}
}

// do runs request until it succeeds, fails permanently, or has used up its attempts. If ctx ends,
// it returns ErrInterrupted.
func (r retrier) do(ctx context.Context, request func() error) error {
	policy := nodeRetry
	policy.Attempts = r.attempts
	mustReport := r.report != nil
	err := policy.Do(ctx, func() (bool, error) {
		err := request()
		if err != nil && mustReport && ctx.Err() == nil && policy.IsTemporary(err) {
			mustReport = false
			r.report(err)
		}
		return false, err
	})
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return ErrInterrupted
	}
	return err
}
