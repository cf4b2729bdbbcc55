package history

import (
	"math"
	"time"

	"github.com/rondodb/rondo/api"
)

// Indexes of the counters in a Reading. A counter restarts at 0 when the store is reopened.
//
// Nodes exchange all metrics in this order, so changing the list needs a new version in query.Wire.
const (
	Reads = iota
	Writes
	Failed // reads and writes with a status of 500 or above
	Conflicts
	ReadRepairs
	Hedges
	HintsStored
	Exchanged // objects
	Received  // bytes
	Sent      // bytes
	Syncs
	CPU              // microseconds
	StalenessSamples // of reads at r=one
	SampledReads     // that the samples stand for
	StaleReads       // of SampledReads

	// The Recorder counts these itself; see coverage.
	sampledSeconds
	liveNodeSeconds // the number of live nodes, summed over sampledSeconds

	firstGauge
)

// Indexes of the gauges in a Reading.
const (
	InFlight = firstGauge + iota
	Clients
	Keys
	DiskBytes
	HintsPending
	Recovering
	Memory   // bytes
	DiskUsed // thousandths of the volume; of several nodes or moments, the highest counts
	FullDisks
	Lag // microseconds; the highest counts

	firstHistogram
)

// Histograms of a Reading, which SetHistogram fills.
const (
	ReadTimes  = firstHistogram
	WriteTimes = ReadTimes + histogramBuckets
	SyncTimes  = WriteTimes + histogramBuckets

	numMetrics = SyncTimes + histogramBuckets
)

// histogramBounds are the upper bounds of the histogram buckets. The last bucket is unbounded.
var histogramBounds = [histogramBuckets - 1]time.Duration{
	100 * time.Microsecond, 250 * time.Microsecond, 500 * time.Microsecond,
	time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond, 10 * time.Millisecond,
	25 * time.Millisecond, 50 * time.Millisecond, 100 * time.Millisecond, 250 * time.Millisecond,
	500 * time.Millisecond, time.Second, 2500 * time.Millisecond, 5 * time.Second,
	10 * time.Second, time.Minute,
}

const histogramBuckets = 18

// Reading is one sample of a node's counters, gauges and histograms.
type Reading [numMetrics]uint64

// SetHistogram fills one histogram from a histogram with other buckets. upper must ascend, and counts
// has one more element, for the unbounded bucket.
func (r *Reading) SetHistogram(histogram int, upper []time.Duration, counts []uint64) {
	to := 0
	for i, n := range counts {
		for to < len(histogramBounds) && (i == len(upper) || histogramBounds[to] < upper[i]) {
			to++
		}
		r[histogram+to] += n
	}
}

// isCounter reports whether a metric is cumulative: a counter or a histogram bucket.
func isCounter(metric int) bool { return metric < firstGauge || metric >= firstHistogram }

// isPeak reports whether the highest value of a gauge counts, among several nodes or moments.
func isPeak(metric int) bool { return metric == DiskUsed || metric == Lag }

// deltaSince returns the increase of each counter since an earlier sample, and the current gauges. A
// counter that was reset in between shows no increase.
func (r *Reading) deltaSince(earlier *Reading) Reading {
	out := *r
	for i := range out {
		if isCounter(i) {
			out[i] = r[i] - min(r[i], earlier[i])
		}
	}
	return out
}

// addNextInterval adds the following interval of the same node.
func (r *Reading) addNextInterval(next *Reading) {
	for i, v := range next {
		switch {
		case isCounter(i):
			r[i] += v
		case isPeak(i):
			r[i] = max(r[i], v)
		default:
			r[i] = v
		}
	}
}

// addOtherNode adds the same interval of another node.
func (r *Reading) addOtherNode(other *Reading) {
	for i, v := range other {
		if isPeak(i) {
			r[i] = max(r[i], v)
		} else {
			r[i] += v
		}
	}
}

// equalShare returns the i-th of n equal shares of the counters. Share 0 includes the remainder.
func (r *Reading) equalShare(i, n uint64) Reading {
	out := *r
	for f, v := range r {
		if isCounter(f) {
			out[f] = v / n
			if i == 0 {
				out[f] += v % n
			}
		}
	}
	return out
}

// quantile estimates a quantile of a histogram in milliseconds, by linear interpolation within a
// bucket. It returns 0 for an empty histogram.
func (r *Reading) quantile(histogram int, share float64) float64 {
	all := 0.0
	for _, n := range r[histogram : histogram+histogramBuckets] {
		all += float64(n)
	}
	below := 0.0
	from := 0.0
	for i, n := range r[histogram : histogram+histogramBuckets] {
		if n == 0 || below+float64(n) < share*all {
			below += float64(n)
			if i < len(histogramBounds) {
				from = milliseconds(histogramBounds[i])
			}
			continue
		}
		if i == len(histogramBounds) {
			return from
		}
		return roundToThousandths(from + (milliseconds(histogramBounds[i])-from)*(share*all-below)/float64(n))
	}
	return 0
}

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// roundToThousandths rounds to three decimal places.
func roundToThousandths(v float64) float64 { return math.Round(v*1000) / 1000 }

// toHistoryPoint converts an interval of the given length to rates and quantiles.
func (r *Reading) toHistoryPoint(at time.Time, nodes int, seconds float64) api.HistoryPoint {
	rate := func(metric int) float64 { return roundToThousandths(float64(r[metric]) / seconds) }
	return api.HistoryPoint{
		At:           at,
		Nodes:        nodes,
		Reads:        rate(Reads),
		Writes:       rate(Writes),
		Failed:       rate(Failed),
		ReadMS:       r.quantile(ReadTimes, .5),
		ReadP99MS:    r.quantile(ReadTimes, .99),
		WriteMS:      r.quantile(WriteTimes, .5),
		WriteP99MS:   r.quantile(WriteTimes, .99),
		InFlight:     int(r[InFlight]),
		Clients:      int(r[Clients]),
		Conflicts:    rate(Conflicts),
		ReadRepairs:  rate(ReadRepairs),
		Hedges:       rate(Hedges),
		HintsStored:  rate(HintsStored),
		Exchanged:    rate(Exchanged),
		Received:     rate(Received),
		Sent:         rate(Sent),
		Syncs:        rate(Syncs),
		SyncMS:       r.quantile(SyncTimes, .99),
		StaleShare:   min(float64(r[StaleReads])/float64(max(r[SampledReads], 1)), 1),
		Samples:      int64(r[StalenessSamples]),
		LagMS:        float64(r[Lag]) / 1000,
		Keys:         int64(r[Keys]),
		DiskBytes:    int64(r[DiskBytes]),
		DiskUsed:     float64(r[DiskUsed]) / 1000,
		FullDisks:    int(r[FullDisks]),
		HintsPending: int(r[HintsPending]),
		Recovering:   int(r[Recovering]),
		MemoryBytes:  int64(r[Memory]),
		CPU:          roundToThousandths(rate(CPU) / 1e6),
	}
}
