package disk

import (
	"fmt"
	"sync/atomic"
	"time"
)

// stallLimit is how long a journal write, an fsync or a table read may take before the disk counts
// as stalled. It equals the default client timeout, so that a merely slow disk does not make a node
// refuse work.
const stallLimit = 5 * time.Second

// stallDetector tracks how long the disk operations in progress have been running. It is safe for
// concurrent use.
type stallDetector struct {
	origin time.Time // of startTimes

	// startTimes has a slot for each tracked operation: its start in nanoseconds, at least 1. A free
	// slot is 0.
	startTimes [4]atomic.Int64
}

// begin records the start of an operation. The caller must pass the result to end. If all slots are
// in use, the operation is not tracked, because it waits for one that is.
func (w *stallDetector) begin() (slot int) {
	now := max(1, int64(time.Since(w.origin)))
	for i := range w.startTimes {
		if w.startTimes[i].Load() == 0 && w.startTimes[i].CompareAndSwap(0, now) {
			return i
		}
	}
	return -1
}

func (w *stallDetector) end(slot int) {
	if slot >= 0 {
		w.startTimes[slot].Store(0)
	}
}

// oldestOperationAge returns how long the oldest operation has been running.
func (w *stallDetector) oldestOperationAge() time.Duration {
	oldest := int64(0)
	for i := range w.startTimes {
		if at := w.startTimes[i].Load(); at != 0 && (oldest == 0 || at < oldest) {
			oldest = at
		}
	}
	if oldest == 0 {
		return 0
	}
	return time.Since(w.origin) - time.Duration(oldest)
}

// CheckStall returns an error that wraps ErrStalled if an operation has exceeded stallLimit.
func (d *Disk) CheckStall() error {
	cause := ErrStalled
	duration := d.readOps.oldestOperationAge()
	if duration < stallLimit {
		cause = ErrWritesStalled
		duration = d.journalOps.oldestOperationAge()
	}
	if duration < stallLimit {
		return nil
	}
	return NotApplied(fmt.Errorf("%w: an operation has been running for %v", cause, duration.Round(100*time.Millisecond)))
}
