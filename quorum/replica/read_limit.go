package replica

import (
	"cmp"
	"context"
	"sync"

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

	// responseCopies is how often an object is in memory: as read, and in the encoded response.
	responseCopies = 2
)

var (
	// errLeftOut accompanies the size of an object that the coordinator must request again.
	errLeftOut = message.NewRefusal("the object does not fit")

	errNoMemory = &message.Refusal{Text: "the limit of peer_large_memory is reached", Kind: health.Overloaded}
)

// readLimit limits the bytes that one request reads, and reserves them in the budget.Share of its context.
// Requests of the local coordinator have none, because that has reserved the same bytes. It is safe for
// concurrent use.
type readLimit struct {
	mu      sync.Mutex
	objects allowance // for those that are returned
	digests allowance // for those of which only the digest is
	err     error     // set if the memory was refused, which fails the whole request
}

// allowance counts the bytes of one kind of read.
type allowance struct {
	limit      int
	used       int
	count      int // of the objects in used
	isReserved bool

	// typicalSize is 0 until an object does not fit. It then stands for those that are no longer looked at.
	typicalSize int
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
	return l.allowanceFor(withObject).typicalSize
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
	total := a.used + size - admitted
	if total > a.limit || !l.reserve(ctx, a, total) {
		// Only a measured size may reach LargeObject, because the coordinator relies on those.
		a.typicalSize = cmp.Or(a.typicalSize, min(1+total/a.count, LargeObject-1))
		return false
	}
	a.used = total
	return true
}

// reserve reserves all of an allowance at once, so that requests do not wait for each other with a part each.
// The caller holds mu, so the other reads of the request wait too.
func (l *readLimit) reserve(ctx context.Context, a *allowance, total int) bool {
	memory := budget.ShareOf(ctx)
	if memory == nil || a.isReserved || total <= unreservedBytes {
		return true
	}
	if l.err != nil || !memory.Grow(ctx, budget.WaitDeadline(ctx), memory.Taken+responseCopies*int64(a.limit)) {
		l.err = errNoMemory
		return false
	}
	a.isReserved = true
	return true
}
