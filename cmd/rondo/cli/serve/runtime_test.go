package serve

import (
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestMaxProcs(t *testing.T) {
	assert.Equal(t, 2+diskProcs, maxProcs(2, ""), "two processors")
	assert.Equal(t, 3, maxProcs(3, "3"), "GOMAXPROCS=3")
}

func TestHeapLimit(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct{ lasting, cache, container, want int64 }{
		{50 * mib, 128 * mib, math.MaxInt64, 400 * mib},
		{2000 * mib, 128 * mib, math.MaxInt64, 4000 * mib},
		{50 * mib, 0, 300 * mib, 240 * mib},
		{50 * mib, 112 * mib, 512 * mib, 320 * mib},
		{50 * mib, 1000 * mib, 1000 * mib, 400 * mib},
		{2000 * mib, 500 * mib, 3000 * mib, 2000 * mib},
	} {
		assert.Equal(t, c.want, heapLimit(c.lasting, c.lasting, c.cache, c.container), "%+v", c)
	}
	assert.EqualValues(t, 900*mib, heapLimit(50*mib, 600*mib, 0, math.MaxInt64), "during a peak")
	assert.EqualValues(t, 600*mib, heapLimit(50*mib, 600*mib, 0, 900*mib), "during a peak in a container")
}

// Memory allocated during startup counts as baseline; spikes of less than a minute do not.
func TestBaselineHeap(t *testing.T) {
	alive := append([]int64{1}, slices.Repeat([]int64{600, 900, 800}, samplesPerMinute/12)...)
	assert.Equal(t, int64(600), baselineHeap(alive), "in the first minute")
	for range samplesPerMinute {
		alive = append(alive, 700, 900)
	}
	assert.Equal(t, int64(700), baselineHeap(alive), "later")
}
