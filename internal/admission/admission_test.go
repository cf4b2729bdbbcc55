package admission

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const mib = 1 << 20

func oneMiBPerSecond() float64 { return mib }

func stopped() float64 { return 0 }

// timeWait returns how long a write waits at 1 MiB/s.
func timeWait(t *testing.T, p *Pacer, flow Flow, bytes int) time.Duration {
	start := time.Now()
	assert.NoError(t, p.Wait(t.Context(), flow, bytes, oneMiBPerSecond))
	return time.Since(start)
}

func TestFlowGetsItsRateWhateverItsValues(t *testing.T) {
	for _, size := range []int{1 << 10, 32 << 10, mib} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var p Pacer
				var writers sync.WaitGroup
				start := time.Now()
				for range 8 {
					writers.Go(func() {
						for range mib / size {
							timeWait(t, &p, Flow{}, size)
						}
					})
				}
				writers.Wait()
				timeWait(t, &p, Flow{}, 0)
				assert.InDelta(t, 8, time.Since(start).Seconds(), 0.02, "seconds for 8 MiB")
			})
		})
	}
}

func TestOnlyTheHeavyFlowWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pacer
		p.Charge(Flow{}, 3*mib)
		for _, light := range []Flow{{User: "other"}, {Bucket: "other"}, {Class: 1}} {
			assert.Zero(t, timeWait(t, &p, light, 16*mib), "wait of %+v", light)
		}
		assert.InDelta(t, 3, timeWait(t, &p, Flow{}, 1).Seconds(), 0.02)
		assert.InDelta(t, 3, p.Waited().Seconds(), 0.02)
	})
}

func TestRefusedWriteIsNotCharged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pacer
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, p.Wait(ctx, Flow{}, 16*mib, stopped), ErrBehind)
		assert.Zero(t, timeWait(t, &p, Flow{}, 1))
	})
}

func TestWaitEndsWhenTheBacklogIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pacer
		p.Charge(Flow{}, 16*mib)
		start := time.Now()
		rate := func() float64 {
			if time.Since(start) < time.Second {
				return StopsLarge.Rate()
			}
			return Unlimited
		}
		require.NoError(t, p.Wait(t.Context(), Flow{}, 1, rate))
		assert.Equal(t, time.Second, time.Since(start))
	})
}

func TestFullQueueRefusesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pacer
		var waiters sync.WaitGroup
		defer waiters.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for range maxWaiters {
			waiters.Go(func() { assert.ErrorIs(t, p.Wait(ctx, Flow{}, 1, stopped), ErrBehind) })
		}
		synctest.Wait()

		start := time.Now()
		assert.ErrorIs(t, p.Wait(ctx, Flow{}, 1, stopped), ErrBehind)
		assert.Zero(t, time.Since(start))
		assert.Zero(t, timeWait(t, &p, Flow{Bucket: "other"}, 1))
	})
}

func TestIdleFlowsAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pacer
		timeWait(t, &p, Flow{Bucket: "old"}, 1)
		time.Sleep(2 * idleLifetime)
		timeWait(t, &p, Flow{Bucket: "new"}, 1)
		assert.Len(t, p.flows, 1)
	})
}

func TestSizeClass(t *testing.T) {
	for bytes, want := range map[int]int{0: 0, 2047: 0, 2048: 1, 16<<10 - 1: 1, 16 << 10: 2, mib: 4} {
		assert.Equal(t, want, SizeClass(bytes), "class of %d bytes", bytes)
	}
}

func TestReportsAreReplacedAndExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Reports
		r.Record("silent", 50)
		r.Record("recovered", 40)
		r.Record("recovered", 3)
		assert.Equal(t, Backlog(50), r.Of("silent"))
		assert.Zero(t, r.Of("recovered"))
		assert.True(t, r.AnyPaced())

		time.Sleep(reportLifetime)
		assert.Zero(t, r.Of("silent"))
		assert.False(t, r.AnyPaced())
	})
}
