package trend

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestReappearingItemCountsAsNew(t *testing.T) {
	const minAge = 2 * time.Minute
	var lifetimes Lifetimes
	lifetimes.Observe(0, []string{"stays", "returns"}, minAge)
	lifetimes.Observe(time.Minute, []string{"stays"}, minAge)
	old := lifetimes.Observe(2*time.Minute, []string{"stays", "returns", "new"}, minAge)
	assert.Equal(t, 1, old, "old items")
}

func TestOldItemsShowALeakButNotAGrowingPool(t *testing.T) {
	isLevel := func(leakedPerMinute float64) bool {
		var lifetimes Lifetimes
		points := series(length, func(minute float64) float64 {
			var items []string
			for i := range 20 + int(minute) { // a pool that grows, and is renewed every two minutes
				items = append(items, fmt.Sprint("pooled ", int(minute/2), i))
			}
			for i := range int(leakedPerMinute * minute) {
				items = append(items, fmt.Sprint("leaked ", i))
			}
			at := time.Duration(minute * float64(time.Minute))
			return float64(lifetimes.Observe(at, items, 5*time.Minute))
		})
		growth, err := Measure(points, length, Median, 5)
		require.NoError(t, err)
		return growth.IsLevel()
	}
	assert.True(t, isLevel(0), "without a leak")
	assert.False(t, isLevel(0.5), "with one leak every two minutes")
}
