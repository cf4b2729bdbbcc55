// Package pacing throttles background work so that it does not hurt client latency, and provides
// the backoff for retries.
//
//   - [LatencyTracker] measures client latency, and [Load] exposes it to background tasks.
//   - [Load.Yield] and [NewTimeSlicer] make background work yield in proportion to that latency.
//   - [NewGovernor] and [RateLimiter] bound the transfer rate of ring changes.
//   - [Backoff] and [Retry] space out the attempts of a failing operation.
package pacing

import (
	"context"
	"runtime"
	"time"
)

// Load reports the latency of client requests on this node. All fields are required, and must be
// cheap to call.
type Load struct {
	// Pressure returns the ratio of current to normal latency: 1 if normal, and 0 if there are no
	// requests.
	Pressure func() float64
	// Served returns the number of requests since the process started, and how many of them were
	// slow: above twice the usual 99th percentile.
	Served func() (requests, slow uint64)
	// Flushing reports whether the store is flushing a memtable.
	Flushing func() bool
}

// Sleep waits for d, and returns early with the error of ctx if that ends.
func Sleep(ctx context.Context, d time.Duration) error {
	if d > 0 {
		Signal(nil).Wait(ctx, d)
	}
	return ctx.Err()
}

// Yield pauses after background work that took the given time, in proportion to client latency. It
// returns early with the error of ctx if that ends.
func (l *Load) Yield(ctx context.Context, took time.Duration) error {
	slower := min(max(0, l.Pressure()-1), 100)
	return Sleep(ctx, min(time.Duration(float64(took)*slower), 2*time.Second))
}

const (
	defaultSlice  = 250 * time.Microsecond // the default time slice; see also Governor.NewTimeSlicer
	maxSlice      = 4 * time.Millisecond
	maxSlicePause = 2 * time.Millisecond // the longest pause after a slice
)

// TimeSlicer divides long CPU-bound work, such as merging a batch of objects, into time slices,
// so that client requests do not queue behind it. The Go runtime preempts a goroutine only after 10
// ms, a kernel without preemption switches threads only at the next tick (often 4 ms), and a
// request passes through several processes.
//
// If the node is serving requests, work that is not urgent pauses after each slice for as long as
// the slice took.
type TimeSlicer struct {
	load   *Load
	urgent bool
	length time.Duration // of a slice
	began  time.Time     // start of the current slice
}

// NewTimeSlicer returns a time slicer for one piece of background work.
func (l *Load) NewTimeSlicer(urgent bool) *TimeSlicer {
	return &TimeSlicer{load: l, urgent: urgent, length: defaultSlice, began: time.Now()}
}

// Yield yields the processor, and pauses if the slice is used up. Call it between two objects.
func (p *TimeSlicer) Yield() {
	runtime.Gosched()
	worked := time.Since(p.began)
	if p.urgent || worked < p.length {
		return
	}
	if p.load.Pressure() > 0 {
		time.Sleep(min(worked, maxSlicePause))
	}
	p.began = time.Now()
}
