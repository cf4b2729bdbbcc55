package quorum

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// taskGroup counts operations and the work that outlives them, so that close can wait for all of
// it. It is like a sync.WaitGroup that can refuse new tasks, combined with a pool of goroutines. It
// is safe for concurrent use.
type taskGroup struct {
	count    atomic.Int64 // tasks, plus one until close is called
	closed   atomic.Bool
	once     sync.Once
	finished chan struct{} // closed when count reaches zero
	work     chan func()   // hands functions to idle goroutines
}

func newTaskGroup() *taskGroup {
	g := &taskGroup{finished: make(chan struct{}), work: make(chan func())}
	g.count.Store(1)
	return g
}

// tryAdd adds a task, unless the group is closed. If it returns true, the caller must call done.
func (g *taskGroup) tryAdd() bool {
	g.count.Add(1)
	if g.closed.Load() {
		g.done()
		return false
	}
	return true
}

// add adds a task, even during close. The caller must already be running as a task.
func (g *taskGroup) add() { g.count.Add(1) }

// done ends a task.
func (g *taskGroup) done() {
	if g.count.Add(-1) != 0 {
		return
	}
	g.once.Do(func() {
		close(g.finished)
		close(g.work)
	})
}

// run calls f as a task on another goroutine. The caller must already be running as a task. Idle
// goroutines are reused, because growing the stack of a new one would cost more than the task
// itself.
func (g *taskGroup) run(f func()) {
	g.add()
	select {
	case g.work <- f:
	default:
		go g.worker(f)
	}
}

// tasksPerWorker is how many tasks a goroutine runs before it exits. The number of goroutines thus
// falls again after a burst, and few tasks pay for growing the stack of a new one.
const tasksPerWorker = 256

// worker runs f, and then further tasks until it has run its share or the group has finished.
func (g *taskGroup) worker(f func()) {
	for count := 1; f != nil; count++ {
		f()
		g.done()
		if count == tasksPerWorker {
			return
		}
		f = <-g.work
	}
}

// close refuses new tasks and waits for those in progress.
func (g *taskGroup) close() {
	if g.closed.CompareAndSwap(false, true) {
		g.done()
	}
	<-g.finished
}

// deadlineContext is a context with a deadline, but without a timer or cancellation. Messages to
// peers carry it, because they outlive the request that sent them.
type deadlineContext struct{ at time.Time }

func (d deadlineContext) Deadline() (time.Time, bool) { return d.at, true }
func (deadlineContext) Done() <-chan struct{}         { return nil }
func (deadlineContext) Value(any) any                 { return nil }

func (d deadlineContext) Err() error {
	if time.Now().Before(d.at) {
		return nil
	}
	return context.DeadlineExceeded
}

// withHalfDeadline returns ctx with half of its remaining time, so that a call that hangs leaves
// time for another.
func withHalfDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithDeadline(ctx, halfway(time.Now(), deadline))
	}
	return ctx, func() {}
}

// halfway returns the time halfway between now and a deadline.
func halfway(now, deadline time.Time) time.Time {
	return now.Add(deadline.Sub(now) / 2)
}

// startTimer returns a timer from the pool. Nearly every operation needs one, and few of them fire.
func (c *Coordinator) startTimer(d time.Duration) *time.Timer {
	if timer, ok := c.timers.Get().(*time.Timer); ok {
		timer.Reset(d)
		return timer
	}
	return time.NewTimer(d)
}

// stopTimer stops a timer and returns it to the pool.
func (c *Coordinator) stopTimer(timer *time.Timer) {
	timer.Stop() // afterwards nothing can be received from it, even if it had fired
	c.timers.Put(timer)
}
