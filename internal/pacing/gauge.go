package pacing

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	pressureWindow = 500 * time.Millisecond // length of a measurement window
	// pressureFloor is added to both sides of the ratio, because latencies far below it are noise.
	pressureFloor  = 200 * time.Microsecond
	maxPressure    = 100 // the largest ratio reported
	pressureCap    = 32  // one sample counts for at most this multiple of the baseline
	pressureWarmUp = 20  // initial windows that only establish the baseline
)

// LatencyTracker tracks the latency of one kind of operation: a recent average and a long-term
// baseline. The baseline falls within seconds but rises slowly (it doubles in about three minutes), so
// it stays near the lower third of past latencies. It is safe for concurrent use, and recording a
// sample costs two atomic additions.
type LatencyTracker struct {
	sum   atomic.Int64 // total latency in this window, in nanoseconds
	count atomic.Int64 // samples in this window
	cap   atomic.Int64 // upper bound for one sample, in nanoseconds; 0 = none yet
	end   atomic.Int64 // end of this window, in nanoseconds since began; 0 = not started

	began   time.Time
	mayRise func() bool // see NewLatencyTracker; nil means always

	mu       sync.Mutex   // guards the next three fields; taken once per window
	windows  int          // seen, up to pressureWarmUp
	recent   float64      // the recent average, in nanoseconds
	baseline float64      // the baseline, in nanoseconds
	ratio    atomic.Int64 // recent over baseline, in thousandths; 0 means 1
	seen     atomic.Bool  // there were operations in the last window
}

// NewLatencyTracker returns a tracker without samples. While mayRise returns false, the baseline does not
// rise, so that the latency that long background work causes never becomes the usual one. It is called
// twice a second.
func NewLatencyTracker(mayRise func() bool) *LatencyTracker {
	return &LatencyTracker{began: time.Now(), mayRise: mayRise}
}

// Observe records an operation that started at began and ends now.
func (g *LatencyTracker) Observe(began time.Time) {
	now := time.Now()
	g.observe(int64(now.Sub(g.began)), now.Sub(began))
}

// Pressure returns the ratio of recent latency to the baseline, from 1 to 100. busy says whether
// operations are in flight. seen reports whether there were any operations in the last half second.
func (g *LatencyTracker) Pressure(busy bool) (ratio float64, seen bool) {
	return g.pressure(int64(time.Since(g.began)), busy), g.seen.Load()
}

// observe records an operation that took this long and ended at now, in nanoseconds since g.began.
func (g *LatencyTracker) observe(now int64, took time.Duration) {
	t := int64(max(took, 0))
	if most := g.cap.Load(); most > 0 {
		t = min(t, most)
	}
	g.sum.Add(t)
	g.count.Add(1)
	if now >= g.end.Load() {
		g.rollWindow(now, true)
	}
}

// rollWindow ends the current window if it is due. After a window without samples, the average
// decays to the baseline, unless operations are in flight: those may be the slow ones.
func (g *LatencyTracker) rollWindow(now int64, busy bool) {
	if !g.mu.TryLock() {
		return
	}
	defer g.mu.Unlock()
	end := g.end.Load()
	if now < end {
		return
	}
	count := g.count.Swap(0)
	sum := g.sum.Swap(0)
	g.end.Store(now + int64(pressureWindow))
	g.seen.Store(count > 0 || busy)
	switch {
	case end == 0 && count == 0:
		return
	case count > 0:
		g.updateAverages(float64(sum) / float64(count))
	case !busy:
		for idle := now - end; idle >= 0 && g.recent > g.baseline*1.01; idle -= int64(pressureWindow) {
			g.recent += (g.baseline - g.recent) / 2
		}
	}
	ratio := (g.recent + float64(pressureFloor)) / (g.baseline + float64(pressureFloor))
	g.ratio.Store(int64(1000 * min(max(ratio, 1), maxPressure)))
}

// updateAverages adds the mean latency of one window to the recent average and the baseline.
func (g *LatencyTracker) updateAverages(mean float64) {
	switch {
	case g.windows < pressureWarmUp:
		g.windows++
		g.baseline += (mean - g.baseline) / float64(g.windows)
		g.recent = g.baseline
	case mean < g.baseline:
		g.baseline += (mean - g.baseline) / 16
	case g.mayRise == nil || g.mayRise():
		g.baseline = min(mean, g.baseline*1.002)
	}
	g.recent += (mean - g.recent) / 2
	g.cap.Store(int64(pressureCap * (g.baseline + float64(pressureFloor))))
}

// pressure returns the current ratio.
func (g *LatencyTracker) pressure(now int64, busy bool) float64 {
	if now >= g.end.Load() {
		g.rollWindow(now, busy)
	}
	return max(float64(g.ratio.Load())/1000, 1)
}
