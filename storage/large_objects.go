package storage

import (
	"context"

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
