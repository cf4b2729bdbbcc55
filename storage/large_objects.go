package storage

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
)

// A tiny request can make the store load a large object or hint: a delete, a new sibling, or a read by another
// node. No budget of this node covers that, so the store limits how many bytes it loads at a time. Reads and
// writes have a limit each, because reads must go on while writes stall.
const (
	// largeObject is the size in bytes from which an object counts. The limits on concurrent requests bound the
	// smaller ones.
	largeObject = 256 << 10

	// maxLargeObjectBytes is each of the two limits. An object that exceeds it is loaded alone.
	maxLargeObjectBytes = 32 << 20
)

// loadLimiter is one of those limits. It is safe for concurrent use.
type loadLimiter struct{ bytes *semaphore.Weighted }

func newLoadLimiter() loadLimiter {
	return loadLimiter{semaphore.NewWeighted(maxLargeObjectBytes)}
}

// acquire waits until an object of size bytes may be loaded. The caller must pass the result to release, and must
// not acquire more of the same limit until then.
func (l loadLimiter) acquire(size int) (reserved int64) {
	if size < largeObject {
		return 0
	}
	reserved = min(int64(size), maxLargeObjectBytes)
	_ = l.bytes.Acquire(context.Background(), reserved) // cannot fail
	return reserved
}

func (l loadLimiter) release(reserved int64) {
	if reserved > 0 {
		l.bytes.Release(reserved)
	}
}

// A coordinator that has missed a large object takes a write to its key for a small one, and does not pace it. Each
// replica then stores the large object again, beside the new version. Hundreds of such unpaced writes would occupy
// the workers that all other writes need. So once a replica has seen one, it refuses to queue them.
const (
	// unpacedPeriod is how long it does so.
	unpacedPeriod = time.Second

	// maxUnpacedDelay is how long they may have waited meanwhile, for their stripes or for earlier writes of a batch.
	maxUnpacedDelay = 250 * time.Millisecond

	// minUnpacedBytes is the least that each reserves, which lets eight run at a time.
	minUnpacedBytes = maxLargeObjectBytes / 8
)

// unpacedRewrites remembers when the store has last seen an unpaced write. The zero value is ready to use. It is
// safe for concurrent use.
type unpacedRewrites struct{ seenAt atomic.Pointer[time.Time] }

func (u *unpacedRewrites) record() { u.seenAt.Store(new(time.Now())) }

func (u *unpacedRewrites) isRecent() bool {
	seenAt := u.seenAt.Load()
	return seenAt != nil && time.Since(*seenAt) < unpacedPeriod
}

// acquire is loadLimiter.acquire for a write that may turn out to be unpaced. After an error, nothing is reserved.
func (u *unpacedRewrites) acquire(limiter loadLimiter, size int, arrivedAt time.Time) (reserved int64, _ error) {
	reserved = min(max(int64(size), minUnpacedBytes), maxLargeObjectBytes)
	if !limiter.bytes.TryAcquire(reserved) {
		if u.isRecent() {
			return 0, tooManyRewritesError{}
		}
		limiter.acquire(int(reserved))
	}
	if u.isRecent() && time.Since(arrivedAt) > maxUnpacedDelay {
		limiter.release(reserved)
		return 0, tooManyRewritesError{}
	}
	return reserved, nil
}

type tooManyRewritesError struct{}

func (tooManyRewritesError) Error() string {
	return "too many small writes are replacing large values that their coordinator has missed"
}

// NotApplied reports that nothing was stored.
func (tooManyRewritesError) NotApplied() bool { return true }

// Outcome classifies the error for package quorum.
func (tooManyRewritesError) Outcome() string { return "overloaded" }
