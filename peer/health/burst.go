package health

import "time"

// Limits of a burst.
const (
	burstDuration = 300 * time.Microsecond
	maxBurst      = 32 // requests
)

// burst counts the requests to one node that begin at nearly the same time, as those of a pipelining
// client do. They share system calls and wake-ups, which cost more than a read from memory. One more
// read is therefore cheaper in the same burst than on another node.
//
// The caller must serialize all calls.
type burst struct {
	began time.Time
	size  int
}

// add counts a request that begins now.
func (b *burst) add(now time.Time) {
	if b.joinableSize(now) == 0 {
		*b = burst{began: now}
	}
	b.size++
}

// joinableSize returns how many requests the burst has, or 0 if it is over.
func (b *burst) joinableSize(now time.Time) int {
	if b.size >= maxBurst || now.Sub(b.began) >= burstDuration {
		return 0
	}
	return b.size
}
