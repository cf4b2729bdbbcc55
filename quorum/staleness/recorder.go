package staleness

import (
	"strings"
	"sync"
	"time"
)

const (
	// Window is the age of the oldest samples that are kept. They expire half a window at a time.
	Window = 10 * time.Minute

	// MaxBuckets is the number of buckets that a node keeps samples of in each half of the window: the
	// first ones to be used, which includes the busy ones. The others count only in the totals.
	MaxBuckets = 512
)

// Recorder keeps the recent samples of one node. The zero value is ready to use. It is safe for
// concurrent use. Buckets are identified by their IDs, so a bucket that is dropped and created again
// starts without samples.
type Recorder struct {
	mu       sync.Mutex
	rotated  time.Time // when current began
	current  period
	previous period
	totals   Totals
}

// period holds the samples of half a window.
type period struct {
	buckets map[string]*Stats
	full    bool // samples were discarded because of MaxBuckets
}

// Totals counts the read samples of all buckets since the Recorder was created, by level.
type Totals struct {
	Served    [readLevels]Counts
	Predicted [readLevels]Counts
}

// Counts counts read samples.
type Counts struct {
	Samples uint64
	Reads   uint64 // that the samples stand for
	Stale   uint64 // of Reads
}

// RecordRead records the samples that one read has yielded, at most one for each level.
func (r *Recorder) RecordRead(now time.Time, bucket string, samples []ReadSample) {
	if len(samples) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range samples {
		r.totals.observe(&samples[i])
	}

	stats := r.statsOf(now, bucket)
	if stats == nil {
		return
	}
	stats.Requests += samples[0].Weight
	for i := range samples {
		stats.Reads[samples[i].Level].observe(&samples[i])
	}
}

func (t *Totals) observe(sample *ReadSample) {
	counts := &t.Predicted[sample.Level]
	if sample.Served {
		counts = &t.Served[sample.Level]
	}
	counts.Samples++
	counts.Reads += sample.Weight
	if sample.Stale {
		counts.Stale += sample.Weight
	}
}

// WriteSavings holds, by level, how much sooner one write would have been acknowledged. A negative
// value means that the write says nothing about that level.
type WriteSavings [writeLevels]time.Duration

// RecordWrite records what one write has yielded.
func (r *Recorder) RecordWrite(now time.Time, bucket string, savings WriteSavings) {
	r.mu.Lock()
	defer r.mu.Unlock()
	stats := r.statsOf(now, bucket)
	if stats == nil {
		return
	}
	stats.Requests++
	for level, saving := range savings {
		if saving >= 0 {
			stats.WriteSavings[level].observe(saving, 1)
		}
	}
}

// statsOf returns the current samples of a bucket, or nil if there is no room for it. The caller holds
// mu.
func (r *Recorder) statsOf(now time.Time, bucket string) *Stats {
	r.expire(now)
	if stats := r.current.buckets[bucket]; stats != nil {
		return stats
	}
	if len(r.current.buckets) >= MaxBuckets {
		r.current.full = true
		return nil
	}
	stats := new(Stats)
	r.current.buckets[strings.Clone(bucket)] = stats // the ID may point into a large request
	return stats
}

// expire discards the samples that are too old. The caller holds mu.
func (r *Recorder) expire(now time.Time) {
	switch age := now.Sub(r.rotated); {
	case age < Window/2:
		return
	case age < Window:
		r.previous = r.current
		r.rotated = r.rotated.Add(Window / 2)
	default:
		r.previous = period{}
		r.rotated = now
	}
	r.current = period{buckets: map[string]*Stats{}}
}

// Totals returns the counts for metrics.
func (r *Recorder) Totals() Totals {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.totals
}

// Activity returns Stats.Requests of every bucket with recent samples. full means that there were more
// than MaxBuckets, so some are missing.
func (r *Recorder) Activity(now time.Time) (requests map[string]uint64, full bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expire(now)
	requests = map[string]uint64{}
	for _, p := range []period{r.previous, r.current} {
		for bucket, stats := range p.buckets {
			requests[bucket] += stats.Requests
		}
	}
	return requests, r.previous.full || r.current.full
}

// Recent returns a copy of the recent samples of a bucket.
func (r *Recorder) Recent(now time.Time, bucket string) *Stats {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expire(now)
	sum := new(Stats)
	for _, p := range []period{r.previous, r.current} {
		if stats := p.buckets[bucket]; stats != nil {
			sum.Add(stats)
		}
	}
	return sum
}
