package storage

import (
	"context"

	"golang.org/x/sync/semaphore"
)

// A tiny request can make the store load large values: a new sibling, or a read by another node. No budget of this
// node covers that, so the store limits how many bytes it loads at a time. Reads and writes have a limit each, because
// reads must go on while writes stall.
const (
	// largeObject is the size in bytes from which an object counts. The limits on concurrent requests bound the
	// smaller ones.
	largeObject = 256 << 10

	// maxLargeObjectBytes is the size of each limit. An object that exceeds it is loaded alone.
	maxLargeObjectBytes = 32 << 20

	// largeBlockBytes is reserved to read a table of an earlier format, which may have any value in any block.
	largeBlockBytes = maxLargeObjectBytes / 4
)

// reservation is a part of one of those limits.
type reservation struct {
	limit *semaphore.Weighted
	bytes int64
}

// resize gives up the reserved bytes, and waits until an object of size bytes may be loaded. The holder must have no
// other reservation of the same limit, and must end with a size of 0. On a nil reservation, resize does nothing.
func (r *reservation) resize(size int) {
	if r == nil {
		return
	}
	if r.bytes > 0 {
		r.limit.Release(r.bytes)
		r.bytes = 0
	}
	if size >= largeObject {
		r.bytes = min(int64(size), maxLargeObjectBytes)
		_ = r.limit.Acquire(context.Background(), r.bytes) // cannot fail
	}
}

// reserveLookup waits until the record of an object may be read.
func (d *database) reserveLookup(memory *reservation, token uint64) {
	if d.MayLoadLargeBlock(token) {
		memory.resize(largeBlockBytes)
	}
}
