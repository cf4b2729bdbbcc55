// Package trend decides whether a resource, such as memory, has levelled off during a long test.
//
// The run is divided into three periods of equal length. The first is the warm-up, in which caches
// fill, and is ignored. The resource has levelled off if a percentile of the last period exceeds that
// of the middle period by no more than a tolerance. Percentiles ignore the peaks that faults cause,
// and the sawtooth of garbage collections and compactions.
package trend

import (
	"fmt"
	"slices"
	"time"
)

// Tolerance is the share by which the percentile may grow.
const Tolerance = 0.10

// Percentile selects the value that represents a period.
type Percentile int

const (
	// Median suits most resources.
	Median Percentile = 50

	// Floor suits a resource that stays high for minutes after each peak, so that its median jumps
	// between two levels. A leak raises the lower level too.
	Floor Percentile = 10
)

// minPoints is how many points a period needs for a meaningful percentile.
const minPoints = 10

// Point is one measurement.
type Point struct {
	At    time.Duration // since the start of the run
	Value float64
}

// Growth compares the last two periods of a run.
type Growth struct {
	Middle float64 // the percentile of the middle period
	Last   float64 // the percentile of the last period
	Limit  float64 // the highest Last that counts as level
}

// IsLevel reports whether the resource has levelled off.
func (g Growth) IsLevel() bool { return g.Last <= g.Limit }

// Measure applies the rule to the points of a run of the given length. A growth of up to noise is
// allowed even if it exceeds Tolerance, which matters for small values. Measure fails if a period has
// too few points, so that missing data never counts as level.
func Measure(points []Point, length time.Duration, percentile Percentile, noise float64) (Growth, error) {
	middle, err := percentile.of(points, length/3, 2*length/3)
	if err != nil {
		return Growth{}, err
	}
	last, err := percentile.of(points, 2*length/3, length)
	if err != nil {
		return Growth{}, err
	}
	return Growth{Middle: middle, Last: last, Limit: middle + max(Tolerance*middle, noise)}, nil
}

// of returns the percentile of the points after from, up to and including to.
func (p Percentile) of(points []Point, from, to time.Duration) (float64, error) {
	var values []float64
	for _, point := range points {
		if point.At > from && point.At <= to {
			values = append(values, point.Value)
		}
	}
	if len(values) < minPoints {
		return 0, fmt.Errorf("%d samples between %v and %v, want at least %d", len(values), from.Round(time.Second), to.Round(time.Second), minPoints)
	}
	slices.Sort(values)
	return values[len(values)*int(p)/100], nil
}
