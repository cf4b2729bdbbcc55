package txn

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/ring"
)

// A transaction waits for a key only while it could still finish before its client gives up. waitLimit
// applies that rule. commitLatency estimates the time to finish, and hangUps when a client gives up that has
// not said so.

// waitLimit is quorum.WaitLimit, but earlier if the remaining third would be too short for a transaction.
func (m *Manager) waitLimit(ctx context.Context, end time.Time) time.Time {
	if deadline, _ := ctx.Deadline(); end.IsZero() || deadline.Before(end) {
		end = deadline
	}
	return earlier(quorum.WaitLimit(ctx, end), end.Add(-m.commitLatency.reserve()))
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// commitLatency estimates how long this node's transactions take from their last lock to their response. The
// zero value is ready to use. It is safe for concurrent use.
type commitLatency struct {
	mu        sync.Mutex
	typical   time.Duration
	raisedAt  time.Time
	sampledAt time.Time
}

const (
	// maxLatencyStep is how much one stall can raise the estimate.
	maxLatencyStep = 250 * time.Millisecond

	// latencyRetention is how long an estimate lasts. One that is too high keeps this node from getting
	// a busy key, and so from correcting it.
	latencyRetention = 10 * time.Second
)

// observeSince records a transaction whose commit began at start, and that has just finished or run out of time.
func (l *commitLatency) observeSince(ctx context.Context, start time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expire()
	took := time.Since(start)
	if ctx.Err() != nil { // it would have needed longer, and must not lower the estimate
		took = max(2*took, l.typical)
	}
	if took > l.typical {
		if start.Before(l.raisedAt) {
			return // a concurrent commit has already reported this delay
		}
		l.raisedAt = time.Now()
	}
	l.typical = min((l.typical+took)/2, l.typical+maxLatencyStep)
	l.sampledAt = time.Now()
}

// reserve returns the time to allow for all rounds before the response. The estimate covers all but the first.
func (l *commitLatency) reserve() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expire()
	return 2 * l.typical
}

// expire forgets an old estimate. The caller must hold mu.
func (l *commitLatency) expire() {
	if time.Since(l.sampledAt) >= latencyRetention {
		l.typical = 0
	}
}

// hangUpRetention is for how long a hang-up predicts the behavior of other clients of its key.
const hangUpRetention = 10 * time.Second

// hangUps estimates the timeouts of clients that do not announce them, such as the AWS SDKs. Without that, an
// overloaded queue would always give its key to a transaction whose client is just about to hang up.
//
// It has the latest hang-up of each key, and keys may displace each other. The zero value is ready to use.
// It is safe for concurrent use.
type hangUps [256]atomic.Pointer[hangUp]

type hangUp struct {
	key    ring.Key
	at     time.Time
	waited time.Duration
}

func (h *hangUps) entryOf(key ring.Key) *atomic.Pointer[hangUp] {
	return &h[uint64(key.Token)%uint64(len(h))]
}

// record notes that a client has just hung up, after waiting for a key.
func (h *hangUps) record(key ring.Key, waited time.Duration) {
	h.entryOf(key).Store(&hangUp{key: key, at: time.Now(), waited: waited})
}

// predict returns when the client of a transaction that begins now is likely to hang up.
func (h *hangUps) predict(keys []ring.Key) (_ time.Time, isKnown bool) {
	for _, key := range keys {
		last := h.entryOf(key).Load()
		if last != nil && last.key == key && time.Since(last.at) < hangUpRetention {
			return time.Now().Add(last.waited), true
		}
	}
	return time.Time{}, false
}
