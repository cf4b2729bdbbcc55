package storage

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"
	"golang.org/x/sync/semaphore"
)

// A tiny request can make the store load a large object or hint: a delete, a new sibling, or a read by another
// node. No budget of this node covers that, so the store limits how many bytes it loads at a time. Reads and
// writes have a limit each, because reads must go on while writes stall. Scans have a third; see reserveScan.
const (
	// largeObject is the size in bytes from which an object counts. The limits on concurrent requests bound the
	// smaller ones.
	largeObject = 256 << 10

	// maxLargeObjectBytes is the size of each limit. An object that exceeds it is loaded alone.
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

// maxScanDelay is how long a scan waits for memory. Scans that need all of it run one at a time, so without this
// limit, the queue of a burst would outlast its requests by minutes.
const maxScanDelay = time.Second

// reserveScan waits until a range may be scanned. It needs memory only for tables that lack padding, such as those of
// formats before 11; see padding.go. The caller must pass the result to largeScans.release. After an error, nothing
// is reserved.
func (d *database) reserveScan(keys util.Range) (reserved int64, _ error) {
	size := d.ScanOverrun(keys, largeObject)
	if size < largeObject {
		return 0, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), maxScanDelay)
	defer cancel()
	reserved = min(int64(size), maxLargeObjectBytes)
	if d.largeScans.bytes.Acquire(ctx, reserved) != nil {
		return 0, tooManyScansError{}
	}
	return reserved, nil
}

type tooManyScansError struct{}

func (tooManyScansError) Error() string {
	return "it has too many queries and watches that must read past large values: send fewer at a time"
}

// Outcome classifies the error for package quorum.
func (tooManyScansError) Outcome() string { return "overloaded" }

// A coordinator that has missed a large object takes a write to its key for a small one, which admission control
// does not delay. Each replica then stores the large object again, beside the new version. Hundreds of these blind
// rewrites would occupy the workers that all other writes need. A replica cannot recognize one without loading the
// object. So after it has seen one, it refuses to queue any small write to a large object.
const (
	// blindRewritePeriod is how long one blind rewrite has that effect.
	blindRewritePeriod = time.Second

	// maxBlindRewriteDelay is how long such a write may have waited during that period, for example for its stripe.
	maxBlindRewriteDelay = 250 * time.Millisecond

	// minBlindRewriteBytes is the least that it reserves during that period, which lets eight run at a time.
	minBlindRewriteBytes = maxLargeObjectBytes / 8
)

// blindRewrites remembers when the store has last seen a blind rewrite. The zero value is ready to use. It is safe
// for concurrent use.
type blindRewrites struct{ seenAt atomic.Pointer[time.Time] }

func (b *blindRewrites) record() { b.seenAt.Store(new(time.Now())) }

func (b *blindRewrites) isRecent() bool {
	seenAt := b.seenAt.Load()
	return seenAt != nil && time.Since(*seenAt) < blindRewritePeriod
}

// acquire is loadLimiter.acquire for a small write to a large object. After an error, nothing is reserved.
func (b *blindRewrites) acquire(limiter loadLimiter, size int, arrivedAt time.Time) (reserved int64, _ error) {
	if b.isRecent() {
		reserved = min(max(int64(size), minBlindRewriteBytes), maxLargeObjectBytes)
		if !limiter.bytes.TryAcquire(reserved) {
			return 0, tooManyRewritesError{}
		}
	} else {
		reserved = limiter.acquire(size)
	}
	if b.isRecent() && time.Since(arrivedAt) > maxBlindRewriteDelay {
		limiter.release(reserved)
		return 0, tooManyRewritesError{}
	}
	return reserved, nil
}

type tooManyRewritesError struct{}

func (tooManyRewritesError) Error() string {
	return "it is rewriting too many large values for a node that has missed them: send fewer concurrent writes, or use another node"
}

// NotApplied reports that nothing was stored.
func (tooManyRewritesError) NotApplied() bool { return true }

// Outcome classifies the error for package quorum.
func (tooManyRewritesError) Outcome() string { return "overloaded" }
