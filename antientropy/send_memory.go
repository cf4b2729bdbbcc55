package antientropy

import (
	"context"

	"golang.org/x/sync/semaphore"
)

// sendCopies is how often an object is in memory while it is sent: as read, in its request, and in the connection.
const sendCopies = 3

// sendMemory limits the large objects that exchanges and hinted handoff send at a time. A recipient needs none of its
// own to store them, so nodes cannot wait for each other. It is safe for concurrent use.
type sendMemory struct {
	size int64
	held *semaphore.Weighted
}

func newSendMemory(size int64) sendMemory { return sendMemory{size, semaphore.NewWeighted(size)} }

// reserve waits until an object of this many bytes may be sent. One that exceeds the limit is sent alone.
func (m sendMemory) reserve(ctx context.Context, objectBytes int) (release func(), err error) {
	if objectBytes < maxMessageBytes {
		return func() {}, nil
	}
	needed := min(sendCopies*int64(objectBytes), m.size)
	if err := m.held.Acquire(ctx, needed); err != nil {
		return nil, err
	}
	return func() { m.held.Release(needed) }, nil
}
