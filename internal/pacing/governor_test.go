package pacing

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// usual returns a load with normal latency.
func usual() *Load {
	return &Load{
		Pressure: func() float64 { return 1 }, Served: func() (uint64, uint64) { return 0, 0 },
		Flushing: func() bool { return false },
	}
}

// The rate converges to where the share of slow requests is at its limit. It falls to the minimum
// if all requests are slow, and is unlimited if there are no requests.
func TestGovernorFindsTheSpeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const knee = 8 << 20 // bytes per second, beyond which requests suffer
		var requests, slow float64
		pressure, share := 1., func(speed float64) float64 { return max(0, speed/knee-1) / 10 }
		load := usual()
		load.Pressure = func() float64 { return pressure }
		load.Served = func() (uint64, uint64) { return uint64(requests), uint64(slow) }
		g := load.NewGovernor()
		pass := func(d time.Duration) (mean float64) {
			steps := int(d / (10 * time.Millisecond))
			for range steps {
				time.Sleep(10 * time.Millisecond)
				requests += 2
				slow += 2 * share(float64(g.BytesPerSecond()))
				g.PauseNeeded()
				mean += float64(g.BytesPerSecond()) / float64(steps)
			}
			return mean
		}
		initial := pass(10 * time.Second)
		assert.GreaterOrEqual(t, initial, float64(initialSpeed), "initial bytes per second")
		assert.LessOrEqual(t, initial, float64(knee), "initial bytes per second")
		pass(time.Minute)
		settled := pass(time.Minute)
		assert.GreaterOrEqual(t, settled, float64(knee*9/10), "settled bytes per second")
		assert.LessOrEqual(t, settled, float64(knee*5/4), "settled bytes per second")
		was := slow
		pass(time.Minute)
		if got := (slow - was) / (200 * 60); got > 2*slowShare {
			t.Errorf("share of slow requests: got %.4f, want at most %.4f", got, 2*slowShare)
		}
		share = func(float64) float64 { return 1 }
		pass(5 * time.Second)
		got := g.BytesPerSecond()
		assert.GreaterOrEqual(t, got, int64(minSpeed), "all requests are slow")
		assert.LessOrEqual(t, got, int64(minSpeed*9/8), "all requests are slow")
		pressure = 0
		g.RecordTransfer(1 << 30)
		assert.Zero(t, g.PauseNeeded(), "without requests")
		pressure, share = 1, func(float64) float64 { return 0 }
		assert.Zero(t, g.PauseNeeded(), "what moved without requests must cost no pause")
		pass(5 * time.Minute)
		assert.EqualValues(t, maxSpeed, g.BytesPerSecond(), "without slow requests")
	})
}

// However slow requests are, a terabyte moves within six hours.
func TestLongChangesEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests uint64
		load := usual()
		load.Served = func() (uint64, uint64) { requests += 200; return requests, requests }
		g, moved := load.NewGovernor(), 0.
		for began := time.Now(); moved < 1<<40; {
			time.Sleep(time.Second)
			g.PauseNeeded()
			moved += float64(g.BytesPerSecond())
			if passed := time.Since(began); passed > 6*time.Hour {
				t.Fatalf("moved %.0f MiB after %v, want completion within 6h", moved/(1<<20), passed)
			} else if passed == 10*time.Minute && g.BytesPerSecond() > 2*minSpeed {
				t.Errorf("%d bytes per second after %v, want at most %v", g.BytesPerSecond(), passed, 2*minSpeed)
			}
		}
	})
}

// Transfers pause during a memtable flush, unless the flush takes long or there are no requests.
func TestGovernorPausesForAFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pressure, flushing := 1., true
		load := usual()
		load.Pressure, load.Flushing = func() float64 { return pressure },
			func() bool { return flushing }
		g := load.NewGovernor()
		waits := func() time.Duration {
			began := time.Now()
			require.NoError(t, g.WaitToTransfer(t.Context()))
			return time.Since(began)
		}
		got := waits()
		assert.GreaterOrEqual(t, got, flushWait)
		assert.LessOrEqual(t, got, flushWait+flushPollInterval)
		assert.Zero(t, waits(), "the second wait for the same flush")
		flushing = false
		waits()
		flushing = true
		assert.GreaterOrEqual(t, waits(), flushWait, "the wait for the next flush")
		flushing = false
		waits()
		flushing, pressure = true, 0
		assert.Zero(t, waits(), "without requests")
	})
}

// The rate limit is enforced, and a new limit also applies to bytes that are still waiting.
func TestLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l RateLimiter
		waits := func() time.Duration {
			began := time.Now()
			for l.PauseNeeded() > 0 {
				time.Sleep(l.PauseNeeded())
			}
			return time.Since(began).Round(time.Millisecond)
		}
		l.RecordTransfer(1 << 30)
		assert.Zero(t, waits(), "without a limit")
		l.SetRate(1000)
		l.RecordTransfer(5000)
		assert.Equal(t, 5*time.Second, waits())
		l.RecordTransfer(5000)
		time.Sleep(time.Second)
		l.SetRate(4000)
		assert.Equal(t, time.Second, waits(), "with a new limit")
	})
}

// While requests are being served, low-priority work sleeps for as long as it has worked, up to two
// milliseconds.
func TestLowPriorityWorkRests(t *testing.T) {
	for _, test := range []struct {
		urgent       bool
		pressure     float64
		worked, want time.Duration
	}{
		{false, 1, defaultSlice / 2, 0},
		{false, 1, 2 * defaultSlice, 2 * defaultSlice},
		{false, 1, time.Second, maxSlicePause},
		{false, 0, time.Second, 0},
		{true, 1, time.Second, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := (&Load{Pressure: func() float64 { return test.pressure }}).NewTimeSlicer(test.urgent)
			time.Sleep(test.worked)
			began := time.Now()
			p.Yield()
			assert.Equal(t, test.want, time.Since(began), "%+v", test)
			began = time.Now()
			p.Yield()
			assert.Zero(t, time.Since(began), "%+v, without work", test)
		})
	}
}
