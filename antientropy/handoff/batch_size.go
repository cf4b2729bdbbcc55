package handoff

import "cmp"

const (
	initialBatchSize = 8         // objects
	maxBatchSize     = 256       // objects
	maxBatchBytes    = 256 << 10 // a larger object is sent in a request of its own
)

// batchSizer adapts the number of objects per request to failures, so that an object that makes a whole
// request fail ends up in a request of its own. The zero value is ready to use.
type batchSizer struct {
	size int // 0 means initialBatchSize
}

// batchSize returns the maximum number of objects for the next request.
func (s *batchSizer) batchSize() int { return cmp.Or(s.size, initialBatchSize) }

// recordSuccess doubles the size after a response, because each request costs a round trip.
func (s *batchSizer) recordSuccess() { s.size = min(2*s.batchSize(), maxBatchSize) }

// recordFailure shrinks the size sharply after a failed request, whatever the cause.
func (s *batchSizer) recordFailure() { s.size = max(s.batchSize()/8, 1) }
