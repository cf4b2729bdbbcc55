package staleness

import (
	"math/bits"
	"time"
)

// Histogram counts durations in bins from a microsecond to over an hour, two for each doubling. Longer
// durations count in the last bin. The zero value is empty.
type Histogram [64]uint64

// binOf returns the bin of a duration.
func binOf(d time.Duration) int {
	micros := uint64(max(d.Microseconds(), 0))
	if micros < 2 {
		return int(micros)
	}
	exponent := bits.Len64(micros) - 1
	upperHalf := int(micros >> (exponent - 1) & 1)
	return min(2*exponent+upperHalf, len(Histogram{})-1)
}

// binStart returns the shortest duration of a bin.
func binStart(bin int) time.Duration {
	if bin < 2 {
		return time.Duration(bin) * time.Microsecond
	}
	return time.Duration(2+bin%2) << (bin/2 - 1) * time.Microsecond
}

func (h *Histogram) observe(d time.Duration, weight uint64) { h[binOf(d)] += weight }

func (h *Histogram) add(other *Histogram) {
	for bin, count := range other {
		h[bin] += count
	}
}

// Count returns the number of observations.
func (h *Histogram) Count() (count uint64) {
	for _, inBin := range h {
		count += inBin
	}
	return count
}

// Quantile estimates the duration below which a share of the observations lies, from 0 to 1. It returns
// 0 for an empty histogram.
func (h *Histogram) Quantile(share float64) time.Duration {
	remaining := share * float64(h.Count())
	for bin, count := range h {
		if count == 0 || float64(count) < remaining {
			remaining -= float64(count)
			continue
		}
		if bin == 0 {
			return 0
		}
		width := binStart(bin+1) - binStart(bin)
		return binStart(bin) + time.Duration(float64(width)*remaining/float64(count))
	}
	return 0
}
