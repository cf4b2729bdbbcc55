package health

import (
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func TestPercentileEqualsThatOfSortedSamples(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		count := rapid.IntRange(1, sampleWindow).Draw(t, "count")
		samples := rapid.SliceOfN(rapid.Uint32(), count, count).Draw(t, "samples")
		want := slices.Sorted(slices.Values(samples))[count*95/100]
		if got := percentile95(samples); got != want {
			t.Errorf("got %d, want %d", got, want)
		}
	})
}
