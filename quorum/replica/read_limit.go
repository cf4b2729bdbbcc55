package replica

import (
	"context"
	"sync"
	"time"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
)

const (
	// MaxDigestBytes bounds the objects that one request reads from disk only to learn their digests.
	MaxDigestBytes = 4 << 20

	// unreservedBytes is how much a request may read before it reserves memory. The number of workers
	// bounds the total.
	unreservedBytes = 128 << 10

	// responseCopies is the number of copies of an object: as read, and in the encoded response.
	responseCopies = 2

	// maxMisses is how many objects must have been too large before they stand for the remaining ones.
	maxMisses = 4

	// maxMemoryWait is below the time after which the coordinator would ask another replica as well.
	maxMemoryWait = 200 * time.Millisecond
)

var (
	// errLeftOut accompanies the size of an object that the coordinator must request again.
	errLeftOut = message.NewRefusal("the object does not fit")

	errNoMemory = &message.Refusal{Text: "the limit of replica_memory is reached", Kind: health.Overloaded}
)

// readLimit limits the bytes that one request reads, and reserves them in the budget.Grant of its context.
// Requests of the local coordinator have none, because that has reserved the same bytes. It is safe for
// concurrent use.
type readLimit struct {
	mu      sync.Mutex
	objects allowance // for those that are returned
	digests allowance // for those of which only the digest is
	err     error     // set if the memory was refused, which fails a whole batch
}

// allowance counts the bytes of one kind of read.
type allowance struct {
	limit    int
	used     int
	reserved int // in the grant

	seen   int // bytes of all objects that were looked at
	count  int // of those objects
	misses int // how many of them did not fit
}

func newReadLimit(objectBytes int) *readLimit {
	return &readLimit{objects: allowance{limit: objectBytes}, digests: allowance{limit: MaxDigestBytes}}
}

func (l *readLimit) allowanceFor(withObject bool) *allowance {
	if withObject {
		return &l.objects
	}
	return &l.digests
}

// sizeIfReached returns 0 while there is room, and then an estimate of the size of each remaining object.
func (l *readLimit) sizeIfReached(withObject bool) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.allowanceFor(withObject)
	if a.misses < maxMisses {
		return 0
	}
	// Only a measured size may reach LargeObject, because the coordinator relies on those.
	return min(1+a.seen/a.count, LargeObject-1)
}

// admit reports whether an object of size bytes fits. admitted is the estimate with which it was admitted
// before it was read, or 0.
func (l *readLimit) admit(ctx context.Context, withObject bool, size, admitted int) bool {
	if size <= admitted {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.allowanceFor(withObject)
	if admitted == 0 {
		a.count++
	}
	a.seen += size - admitted
	total := a.used + size - admitted

	// A response is reserved whole, so that requests do not wait for each other with a part each.
	memory := responseCopies * a.limit
	if !withObject {
		memory = min(MaxDiskReads*size, a.limit) // these objects are dropped at once
	}
	needsMemory := min(total, memory) > unreservedBytes
	if total > a.limit || needsMemory && !l.reserve(ctx, a, memory) {
		a.misses++
		return false
	}
	a.used = total
	return true
}

// reserve extends the reservation of an allowance to a total of bytes. The caller holds mu, so the other reads
// of the request wait too.
func (l *readLimit) reserve(ctx context.Context, a *allowance, bytes int) bool {
	a.reserved = max(a.reserved, bytes)
	total := int64(l.objects.reserved + l.digests.reserved)
	ctx, cancel := context.WithTimeout(ctx, 2*maxMemoryWait) // of which Grow waits half
	defer cancel()
	if l.err == nil && budget.GrantOf(ctx).Grow(ctx, total) != nil {
		l.err = errNoMemory
	}
	return l.err == nil
}
