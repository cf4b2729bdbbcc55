package disk

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// ErrStalled means that the disk has not responded for a while. New writes are refused at once
// instead of hanging, until the disk responds again.
var ErrStalled = errors.New("the disk does not answer")

// stallLimit is how long a journal write, an fsync or a table read may take before the disk counts
// as stalled. It equals the default client timeout, so that a merely slow disk does not make a node
// refuse work.
const stallLimit = 5 * time.Second

// stallWatch tracks operations in progress on the disk. It is safe for concurrent use.
type stallWatch struct {
	began time.Time       // origin of the times in since
	since [4]atomic.Int64 // start of each operation in nanoseconds, at least 1; 0 = free
}

// begin records the start of an operation. The caller must pass the result to end. If all places
// are taken, the operation is not tracked, because it waits for one that is.
func (w *stallWatch) begin() (place int) {
	now := max(1, int64(time.Since(w.began)))
	for i := range w.since {
		if w.since[i].Load() == 0 && w.since[i].CompareAndSwap(0, now) {
			return i
		}
	}
	return -1
}

func (w *stallWatch) end(place int) {
	if place >= 0 {
		w.since[place].Store(0)
	}
}

// longest returns how long the oldest operation has been running.
func (w *stallWatch) longest() time.Duration {
	oldest := int64(0)
	for i := range w.since {
		if at := w.since[i].Load(); at != 0 && (oldest == 0 || at < oldest) {
			oldest = at
		}
	}
	if oldest == 0 {
		return 0
	}
	return time.Since(w.began) - time.Duration(oldest)
}

// refusal is an error that means that nothing was written.
type refusal struct{ error }

// Refuse marks an error to say that nothing was written.
func Refuse(err error) error { return &refusal{err} }

// Unwrap returns the underlying error.
func (r *refusal) Unwrap() error { return r.error }

// NotApplied reports that nothing was written. Other packages look for this method instead of the
// type.
func (r *refusal) NotApplied() bool { return true }

// Stalled returns an error that wraps ErrStalled if the disk does not respond.
func (d *Disk) Stalled() error {
	if lasts := max(d.watch.longest(), d.reads.longest()); lasts >= stallLimit {
		return Refuse(fmt.Errorf("%w: an operation on it has taken %v so far", ErrStalled,
			lasts.Round(100*time.Millisecond)))
	}
	return nil
}
