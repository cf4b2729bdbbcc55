package peer

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
)

type runnerFunc func()

func (f runnerFunc) run() { f() }

// Every job of a burst gets its own worker, and the workers exit again under a light load.
func TestPoolShrinksAfterABurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const burst = 20
		p := newWorkerPool(2*burst, burst)
		defer p.close()
		release := make(chan struct{})
		for range burst {
			p.trySubmit(runnerFunc(func() { <-release }))
		}
		synctest.Wait()
		if waiting := len(p.jobs); waiting > 0 {
			t.Errorf("jobs waiting for a worker: got %d, want 0", waiting)
		}
		close(release)

		for range burst * jobsPerWorker {
			synctest.Wait()
			p.trySubmit(runnerFunc(func() {}))
		}
		assert.LessOrEqual(t, p.workers.Load(), int32(1), "workers left for one job at a time")
	})
}

// A worker that exits while jobs are queued is replaced, even while the pool is closing.
func TestPoolReplacesItsOnlyWorker(t *testing.T) {
	const jobs = 3 * jobsPerWorker
	p := newWorkerPool(1, jobs)
	release := make(chan struct{})
	var done atomic.Int32
	for range jobs {
		p.trySubmit(runnerFunc(func() {
			<-release
			done.Add(1)
		}))
	}
	close(release)
	p.close()
	if got := done.Load(); got != jobs {
		t.Errorf("%d of %d jobs have run", got, jobs)
	}
}
