package pacing

import (
	"context"
	"runtime"
	"time"
)

// Priority says how much of its time background work keeps while client requests are slow.
type Priority uint8

const (
	// Maintenance is work that can wait, such as scrubbing, garbage collection and backups.
	Maintenance Priority = iota

	// Rebalancing moves data that has all its replicas, and deletes it from its former owners.
	Rebalancing

	// Repair restores lost redundancy.
	Repair
)

// GuaranteedShare returns the least part of the time in which work of this priority runs.
func (p Priority) GuaranteedShare() float64 {
	switch p {
	case Repair:
		return 2.0 / 3
	case Rebalancing:
		return 1.0 / 2
	default:
		return 1.0 / 10
	}
}

const (
	// maxPause limits one pause, because the work before it may have waited for a peer that is down.
	maxPause = 2 * time.Second

	// timeSlice is how long a Task works between two pauses. Timers are too coarse for shorter ones.
	timeSlice = time.Millisecond
)

// Throttle makes background work pause while client requests are slower than usual. The work slows down
// with the square of their latency: at 1.4 times the usual latency, it runs half of the time. A linear
// response would be too weak, because a fixed number of connections limits how slow requests can get, and
// the rest of the queue waits in the clients.
//
// The work always keeps the guaranteed share of its priority. Because that is a share of time, faster
// processors and disks move more data in it.
//
// Each node throttles the work that it does itself, and does not count the time in which it waits for
// a peer that throttles its own. Pauses on both sides therefore do not multiply.
//
// A Throttle is safe for concurrent use.
type Throttle struct {
	// Pressure returns the ratio of the current to the usual latency of client requests, or at most 1 if
	// there are none. It must be cheap to call.
	Pressure func() float64

	// Admit waits until the store can take so many keys, whose values have so many bytes together. If it is
	// nil, the store always can.
	Admit func(ctx context.Context, priority Priority, keys, bytes int) error
}

// Pause pauses after work that took the given time. It returns early with the error of ctx if that
// ends.
func (t Throttle) Pause(ctx context.Context, priority Priority, worked time.Duration) error {
	pressure := max(t.Pressure(), 1)
	slowdown := min(pressure*pressure, 1/priority.GuaranteedShare())
	return Sleep(ctx, min(time.Duration(float64(worked)*(slowdown-1)), maxPause))
}

// Task throttles a loop whose steps are too short to pause after each. It is not safe for concurrent
// use.
type Task struct {
	throttle   Throttle
	priority   Priority
	sliceStart time.Time
}

// Begin returns a Task whose work starts now.
func (t Throttle) Begin(priority Priority) *Task {
	return &Task{throttle: t, priority: priority, sliceStart: time.Now()}
}

// Yield must be called between two steps. After each time slice, it lets waiting goroutines run, which
// the Go runtime would only enforce after 10 ms, and pauses like Throttle.Pause. It returns the error
// of ctx if that has ended.
func (t *Task) Yield(ctx context.Context) error {
	worked := time.Since(t.sliceStart)
	if worked < timeSlice {
		return ctx.Err()
	}
	runtime.Gosched()
	err := t.throttle.Pause(ctx, t.priority, worked)
	t.sliceStart = time.Now()
	return err
}

// YieldForWrite is Yield between steps that write to the store. It also waits for Throttle.Admit, and
// returns its error.
func (t *Task) YieldForWrite(ctx context.Context, keys, bytes int) error {
	if err := t.Yield(ctx); err != nil || t.throttle.Admit == nil {
		return err
	}
	waitStart := time.Now()
	err := t.throttle.Admit(ctx, t.priority, keys, bytes)
	t.sliceStart = t.sliceStart.Add(time.Since(waitStart)) // waiting is not work
	return err
}
