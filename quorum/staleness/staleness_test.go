package staleness

import (
	"fmt"
	"testing"
	"time"
	"unsafe"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/storage/vclock"
)

func TestCompare(t *testing.T) {
	const began = 1000
	replace := func(object vclock.Object, version vclock.Sibling) vclock.Object {
		object, _ = object.Put(1, object.Clock, version)
		return object
	}
	var none vclock.Object
	old := replace(none, vclock.Sibling{Time: 100})
	newer := replace(old, vclock.Sibling{Time: 900})
	deleted := replace(old, vclock.Sibling{Time: 900, Tombstone: true})
	expired := replace(none, vclock.Sibling{Time: 100, Expiry: 500})
	loser, _ := none.Put(2, vclock.Clock{}, vclock.Sibling{Time: 50})

	tests := []struct {
		name         string
		seen, latest vclock.Object
		unsynced     bool
		want         Verdict
	}{
		{"equal", old, old, false, Verdict{}},
		{"a missed write", old, newer, false, Verdict{Stale: true, Age: 100}},
		{"a missed key", none, old, false, Verdict{Stale: true, Age: 900}},
		{"a missed delete", old, deleted, false, Verdict{Stale: true, Age: 100}},
		{"a write in progress", old, newer, true, Verdict{}},
		{"a write after the read began", old, replace(old, vclock.Sibling{Time: 1100}), false, Verdict{}},
		{"a missed write that was replaced", old, replace(newer, vclock.Sibling{Time: 1100}), true, Verdict{Stale: true}},
		{"two writes long after the read began", old, replace(replace(old, vclock.Sibling{Time: 5000}), vclock.Sibling{Time: 9000}), false, Verdict{}},
		{"a tombstone that was collected here first", none, deleted, false, Verdict{}},
		{"an expired value", none, expired, false, Verdict{}},
		{"the loser of last write wins", old, vclock.MergeObjects(old, loser).KeepNewestSibling(), false, Verdict{}},
		{"a missed sibling", old, vclock.MergeObjects(old, loser), false, Verdict{Stale: true, Age: 950}},
	}
	for _, test := range tests {
		if got := Compare(test.seen, test.latest, began, test.unsynced); got != test.want {
			t.Errorf("%s: got %+v, want %+v", test.name, got, test.want)
		}
	}
}

func TestHistogramIsAccurateToAQuarter(t *testing.T) {
	for d := 4 * time.Microsecond; d < time.Hour; d += d / 7 {
		var h Histogram
		h.observe(d, 1)
		assert.LessOrEqual(t, (h.Quantile(0.5) - d).Abs(), d/4, "error of the median of %v", d)
	}
}

func TestSamplesAreWeighted(t *testing.T) {
	var r Recorder
	now := time.Now()
	for range 1000 {
		r.RecordRead(now, "b", []ReadSample{{Weight: 1}})
	}
	for range 10 {
		r.RecordRead(now, "b", []ReadSample{{Weight: 100, Served: true, Verdict: Verdict{Stale: true}}})
	}
	// Half of the result rests on ten samples, so it must not pass for one of 1,010.
	stats := r.Recent(now, "b").Reads[ReadOne]
	assert.Equal(t, uint64(2000), stats.Reads)
	assert.Equal(t, uint64(1000), stats.Stale)
	assert.Equal(t, uint64(40), stats.Samples())
}

func TestSamplesExpire(t *testing.T) {
	var r Recorder
	start := time.Now()
	r.RecordWrite(start, "b", WriteSavings{})
	r.RecordWrite(start.Add(Window*3/4), "b", WriteSavings{})
	for _, step := range []struct {
		after time.Duration
		want  uint64
	}{{Window - 1, 2}, {Window, 1}, {3 * Window, 0}} {
		if got := r.Recent(start.Add(step.after), "b").Requests; got != step.want {
			t.Errorf("after %v there are %d samples, want %d", step.after, got, step.want)
		}
	}
}

func TestMemoryIsBounded(t *testing.T) {
	const buckets = 16_384
	var r Recorder
	now := time.Now()
	for i := range buckets {
		r.RecordRead(now, fmt.Sprint("b", i), []ReadSample{{Weight: 1}})
	}
	activity, full := r.Activity(now)
	require.Len(t, activity, MaxBuckets)
	assert.True(t, full, "the limit on buckets must be reported")
	assert.LessOrEqual(t, int(unsafe.Sizeof(Stats{})), 4096, "bytes per bucket")
	if got := r.Totals().Predicted[ReadOne].Samples; got != buckets {
		t.Errorf("the totals have %d samples, want all %d", got, buckets)
	}
}
