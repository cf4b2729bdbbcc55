package lag

import (
	"container/list"
	"time"
)

// backlog tracks which of this node's writes one peer may lack: those in flight, and those that failed
// after the last complete anti-entropy exchange began. Hints cannot be used for this, because a write
// that fails after its request has completed leaves no hint.
type backlog struct {
	inFlight list.List // the time.Time at which each write was sent, oldest first

	started time.Time // when tracking began; earlier writes are unknown until an exchange covers them
	synced  time.Time // when the last complete exchange began

	// When the first and the last failed write since synced were sent. Both are zero if none has failed.
	firstMiss time.Time
	lastMiss  time.Time
}

// recordMissedWrite records that a write sent at the given time may not have arrived.
func (b *backlog) recordMissedWrite(sent time.Time) {
	if sent.Before(b.synced) {
		return
	}
	if b.firstMiss.IsZero() || sent.Before(b.firstMiss) {
		b.firstMiss = sent
	}
	if sent.After(b.lastMiss) {
		b.lastMiss = sent
	}
}

// recordExchange records a complete exchange, which covers all writes that were sent before it began.
func (b *backlog) recordExchange(began time.Time) {
	b.synced = began
	switch {
	case b.lastMiss.Before(began):
		b.firstMiss = time.Time{}
		b.lastMiss = time.Time{}
	case b.firstMiss.Before(began):
		b.firstMiss = began
	}
}

// oldestWriteAge returns the age of the oldest write that the peer may lack, or 0 if it has all
// writes. known is false until the first complete exchange.
func (b *backlog) oldestWriteAge() (age time.Duration, known bool) {
	if !b.synced.After(b.started) {
		return 0, false
	}
	age = b.oldestMissAge()
	if oldest := b.inFlight.Front(); oldest != nil {
		age = max(age, time.Since(oldest.Value.(time.Time)))
	}
	return age, true
}

// oldestMissAge returns the age of the oldest failed write that no exchange has covered, or 0.
func (b *backlog) oldestMissAge() time.Duration {
	if b.firstMiss.IsZero() {
		return 0
	}
	return time.Since(b.firstMiss)
}
