package health

import (
	"cmp"
	"math"
	"slices"
	"time"
)

const (
	sampleWindow       = 128                   // number of recent reads that the percentile covers
	percentileInterval = 16                    // the percentile is recomputed after this many reads
	defaultPercentile  = 20 * time.Millisecond // used until the first computation

	// minPercentile is the lowest hedge delay, because timers are no more precise than this under load.
	minPercentile = 500 * time.Microsecond

	// defaultLatency is assumed for a node without samples. It is not 0, so that the node's requests in
	// flight still increase its cost.
	defaultLatency = time.Millisecond

	// halfLife is the time in which the read average halves while it gets no samples.
	halfLife = 2 * time.Second

	// maxNormalDiskLatency is the local read latency above which remote replicas may be preferred.
	maxNormalDiskLatency = 50 * time.Millisecond

	// refusalPenalty is the latency that is charged for a rejected request.
	refusalPenalty = time.Second

	// alwaysOverdue is the time after which the response to any request is overdue.
	alwaysOverdue = time.Second

	// overdueMargin allows for scheduling delays, which can far exceed the latency of a read.
	overdueMargin = 20 * time.Millisecond
)

// latencyTracker estimates the latency of one node: moving averages for ranking replicas, and the 95th
// percentile of reads for hedging. It samples individual replica responses rather than whole client
// requests, whose latency depends on hedging and would feed back into the percentile.
//
// The caller must serialize all calls.
type latencyTracker struct {
	reads  movingAverage
	others movingAverage // writes, forwarded writes and listings, which are slower than reads on any node

	samples     [sampleWindow]uint32 // ring buffer of read latencies, in microseconds
	sampleCount int                  // total number of reads sampled
	p95         time.Duration        // 95th percentile of samples at the last computation
}

// averageFor returns the moving average that tracks a request class.
func (l *latencyTracker) averageFor(class string) *movingAverage {
	if class == classRead {
		return &l.reads
	}
	return &l.others
}

// observe records the latency of a successful request.
func (l *latencyTracker) observe(now time.Time, class string, latency time.Duration) {
	l.averageFor(class).add(now, latency)
	if class != classRead {
		return
	}

	l.samples[l.sampleCount%sampleWindow] = uint32(min(latency/time.Microsecond, math.MaxUint32))
	l.sampleCount++
	if l.sampleCount%percentileInterval == 0 {
		l.p95 = l.computeP95()
	}
}

// computeP95 returns the 95th percentile of recent reads. There must have been one.
func (l *latencyTracker) computeP95() time.Duration {
	return time.Duration(percentile95(l.samples[:min(l.sampleCount, sampleWindow)])) * time.Microsecond
}

// overdueAfter returns how long a request must have waited for its timeout to say something about the node.
// Only single reads are predictable: other requests vary in size, or wait for locks or further nodes.
func (l *latencyTracker) overdueAfter(class string) time.Duration {
	if class != classRead || l.sampleCount == 0 {
		return alwaysOverdue
	}
	return min(2*l.computeP95()+overdueMargin, alwaysOverdue)
}

// percentile95 returns the 95th percentile of 1 to sampleWindow samples. It sorts only the highest ones.
func percentile95(samples []uint32) uint32 {
	var buf [sampleWindow - sampleWindow*95/100]uint32
	highest := buf[:len(samples)-len(samples)*95/100] // in ascending order
	for _, sample := range samples {
		if sample > highest[0] {
			highest[0] = sample
			slices.Sort(highest)
		}
	}
	return highest[0]
}

// observeSlow records that a request has taken at least the given time. The average jumps to at least
// half of that, so that the node is ranked as slow immediately. The percentile is not affected.
func (l *latencyTracker) observeSlow(now time.Time, class string, elapsed time.Duration) {
	average := l.averageFor(class)
	if float64(elapsed) > average.decayed(now, halfLife) {
		average.add(now, elapsed)
		average.mean = max(average.mean, float64(elapsed)/2)
	}
}

// p95WithMargin returns the 95th percentile of recent reads plus an eighth. The margin ensures that
// no read counts as slow if all of them take the same time.
func (l *latencyTracker) p95WithMargin() time.Duration {
	if l.sampleCount < percentileInterval {
		return defaultPercentile
	}
	return max(l.p95+l.p95/8, minPercentile)
}

// cost returns the score that Node.Cost describes.
func (l *latencyTracker) cost(now time.Time, class string, inFlight int) float64 {
	return l.expectedLatency(now, class, inFlight > 0) * float64(1+inFlight)
}

// expectedLatency returns the expected latency of a request, in nanoseconds. A node with slow reads is
// assumed to be slow for all classes.
//
// The averages decay while they get no samples, so that a node that was slow is eventually tried again.
// Decay is ignored while the node is busy, so only one request at a time takes that risk. The read
// average decays fastest, because only reads can be hedged.
func (l *latencyTracker) expectedLatency(now time.Time, class string, busy bool) float64 {
	if busy {
		now = time.Time{} // earlier than any sample, so nothing decays
	}
	latency := l.reads.decayed(now, halfLife)
	if class != classRead {
		latency = max(latency, l.others.decayed(now, 4*halfLife))
	}
	return cmp.Or(latency, float64(defaultLatency))
}

// movingAverage is an exponentially weighted moving average of latency.
type movingAverage struct {
	mean       float64 // in nanoseconds; 0 before the first sample
	lastSample time.Time
}

// add adds a sample with a weight of 1/8.
func (a *movingAverage) add(now time.Time, latency time.Duration) {
	if a.mean == 0 {
		a.mean = float64(latency)
	} else {
		a.mean += (float64(latency) - a.mean) / 8
	}
	a.lastSample = now
}

// decayed returns the mean, halved for every half-life since the last sample.
func (a *movingAverage) decayed(now time.Time, halfLife time.Duration) float64 {
	idle := now.Sub(a.lastSample)
	if idle <= 0 || a.mean == 0 {
		return a.mean
	}
	return a.mean * math.Exp2(-float64(idle)/float64(halfLife))
}
