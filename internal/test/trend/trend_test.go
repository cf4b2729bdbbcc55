package trend

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const length = 45 * time.Minute

// series samples a function of the minute every five seconds, until end.
func series(end time.Duration, value func(minute float64) float64) []Point {
	var points []Point
	for at := time.Duration(0); at <= end; at += 5 * time.Second {
		points = append(points, Point{At: at, Value: value(at.Minutes())})
	}
	return points
}

func TestMeasure(t *testing.T) {
	const noise = 2
	sawtooth := func(minute float64) float64 { return 100 + 20*math.Mod(minute, 4) }
	for _, test := range []struct {
		name  string
		value func(minute float64) float64
		level bool
	}{
		{"constant", func(float64) float64 { return 100 }, true},
		{"shrinking", func(m float64) float64 { return 100 - m }, true},
		{"a cache that fills", func(m float64) float64 { return 100 * (1 - math.Exp(-m/5)) }, true},
		{"sawtooth", sawtooth, true},
		{"a peak at the end", func(m float64) float64 { return 100 + 500*max(0, m-42) }, true},
		{"a small value within the noise", func(m float64) float64 { return 3 + m/10 }, true},
		{"growth just within the tolerance", func(m float64) float64 { return 100 + 0.7*m }, true},

		{"growth just beyond the tolerance", func(m float64) float64 { return 100 + 0.9*m }, false},
		{"a small value beyond the noise", func(m float64) float64 { return 3 + m/5 }, false},
		{"a leak under a sawtooth", func(m float64) float64 { return sawtooth(m) + 2*m }, false},
		{"a leak in steps", func(m float64) float64 { return 100 + 10*math.Floor(m/5) }, false},
		{"a leak that starts late", func(m float64) float64 { return 100 + 3*max(0, m-30) }, false},
		{"a leak after a high warm-up", func(m float64) float64 { return max(1000-100*m, 100+2*m) }, false},
	} {
		growth, err := Measure(series(length, test.value), length, Median, noise)
		require.NoError(t, err, test.name)
		assert.Equal(t, test.level, growth.IsLevel(), test.name)
	}
}

func TestFloorIgnoresLongPeaksButNotLeaks(t *testing.T) {
	// The upper level lasts for 40 % of the middle period, and for 60 % of the last one.
	twoLevels := func(minute float64) float64 {
		if math.Mod(minute, 5) < math.Ceil(minute/15) {
			return 190
		}
		return 130
	}
	isLevel := func(percentile Percentile, value func(float64) float64) bool {
		growth, err := Measure(series(length, value), length, percentile, 0)
		require.NoError(t, err)
		return growth.IsLevel()
	}
	assert.False(t, isLevel(Median, twoLevels), "the median without a leak")
	assert.True(t, isLevel(Floor, twoLevels), "the floor without a leak")
	assert.False(t, isLevel(Floor, func(m float64) float64 { return twoLevels(m) + 1.2*m }), "the floor with a leak")
}

func TestMissingSamplesAreAnError(t *testing.T) {
	for _, end := range []time.Duration{0, length / 2, 2*length/3 + 30*time.Second} {
		points := series(end, func(float64) float64 { return 100 })
		if growth, err := Measure(points, length, Median, 0); err == nil {
			t.Errorf("samples end after %v: got %+v, want an error", end, growth)
		}
	}
}
