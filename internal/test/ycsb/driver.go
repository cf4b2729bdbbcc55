package main

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/pingcap/go-ycsb/pkg/ycsb"
)

// stallLimit is how long a run may go without completing any operation. Its operations are then
// canceled and fail, so that a system that hangs does not hang the benchmark.
const stallLimit = 30 * time.Second

// source is a stream of requests.
type source struct {
	// send performs the next request. It is called by all threads.
	send func(context.Context, binding) error
	// generator is the one that send uses, if any. It keeps state in the context of each thread.
	generator ycsb.Workload
}

// driver sends requests to a database from several threads. It replaces go-ycsb's own runner, which
// counts failed operations as done and has no open loop.
type driver struct {
	source
	db      binding
	threads int

	// latencies is empty, with room for those of a run if their number is known. Copying them to a
	// larger slice would stall all threads, and show up in the tail latency.
	latencies []time.Duration
}

// outcome is what a run did.
type outcome struct {
	latencies  []time.Duration // of the successful requests, since they were due
	failed     int
	firstError error // of one of the failed requests
	elapsed    time.Duration

	// measureTurn adds these.
	cpu         cpuUsage
	residentMiB int // of the largest node at the end, without mapped files
}

// rate returns the successful requests per second.
func (o outcome) rate() float64 {
	return float64(len(o.latencies)) / o.elapsed.Seconds()
}

// addFailures counts the failures of another run as its own.
func (o *outcome) addFailures(other outcome) {
	o.failed += other.failed
	o.firstError = cmp.Or(o.firstError, other.firstError)
}

// schedule blocks until a thread should start its next operation, and returns when that operation
// was due. It returns false at the end of the run. It is called by all threads.
type schedule func() (due time.Time, ok bool)

// times makes an operation due whenever a thread is free, until count have been due.
func times(count int) schedule {
	var started atomic.Int64
	return func() (time.Time, bool) {
		return time.Now(), started.Add(1) <= int64(count)
	}
}

// backToBack makes an operation due whenever a thread is free, for a duration from now.
func backToBack(duration time.Duration) schedule {
	end := time.Now().Add(duration)
	return func() (time.Time, bool) {
		now := time.Now()
		return now, now.Before(end)
	}
}

// openLoop makes operations due at a fixed rate per second, however the database responds. The time
// that an operation waits for a free thread is part of its latency, which avoids coordinated
// omission. The run lasts longer than duration if the database falls behind.
func (d driver) openLoop(ctx context.Context, rate int, duration time.Duration) outcome {
	count := max(int(float64(rate)*duration.Seconds()), 1)
	d.latencies = make([]time.Duration, 0, count)
	return d.run(ctx, atFixedRate(ctx, rate, count))
}

// atFixedRate makes rate operations due per second, until count have been due or ctx ends. Operations
// that are overdue by then stay in the schedule, so that a backlog shows in the latency.
func atFixedRate(ctx context.Context, rate, count int) schedule {
	maxBacklog := min(count, rate*int(stallLimit.Seconds()))
	queue := make(chan time.Duration, maxBacklog) // since start; the garbage collector would scan a time.Time
	start := time.Now()
	go func() {
		defer close(queue)
		for i := 0; i < count && ctx.Err() == nil; i++ {
			due := time.Duration(i) * time.Second / time.Duration(rate)
			sleepUntil(start.Add(due))
			queue <- due
		}
	}()
	return func() (time.Time, bool) {
		due, ok := <-queue
		return start.Add(due), ok
	}
}

// sleepUntil sleeps in the kernel. Go's timers fire up to a millisecond late in an idle process,
// which is as long as the latencies to be measured.
func sleepUntil(t time.Time) {
	for left := time.Until(t); left > 0; left = time.Until(t) {
		request := syscall.NsecToTimespec(left.Nanoseconds())
		_ = syscall.Nanosleep(&request, nil) // if a signal interrupts it, the loop sleeps again
	}
}

func (d driver) run(ctx context.Context, next schedule) outcome {
	// Only operations are canceled by a stall. The threads go on, and count the rest as failed.
	operationCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	watchdog := time.AfterFunc(stallLimit, cancel)
	defer watchdog.Stop()

	var (
		threads sync.WaitGroup
		mu      sync.Mutex // guards total
		total   outcome
	)
	total.latencies = d.latencies
	start := time.Now()
	record := func(due time.Time, err error) {
		now := time.Now()
		mu.Lock()
		defer mu.Unlock()
		watchdog.Reset(stallLimit)
		if err == nil {
			total.latencies = append(total.latencies, now.Sub(due))
			return
		}
		total.failed++
		if total.firstError == nil {
			total.firstError = err
		}
	}
	for id := range d.threads {
		threadCtx := d.db.InitThread(operationCtx, id, d.threads)
		if d.generator != nil {
			threadCtx = d.generator.InitThread(threadCtx, id, d.threads)
		}
		threads.Go(func() {
			defer d.db.CleanupThread(threadCtx)
			for ctx.Err() == nil {
				due, ok := next()
				if !ok {
					return
				}
				record(due, d.send(threadCtx, d.db))
			}
		})
	}
	threads.Wait()
	total.elapsed = time.Since(start)
	return total
}
