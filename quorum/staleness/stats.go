package staleness

import (
	"math"
	"time"
)

// ReadLevel is a read level that is weaker than a quorum.
type ReadLevel uint8

// The read levels that are sampled.
const (
	ReadOne ReadLevel = iota
	ReadLocal

	readLevels
)

// WriteLevel is a write level that is weaker than a durable quorum.
type WriteLevel uint8

// The write levels that are sampled.
const (
	WriteOne WriteLevel = iota
	WriteLocal
	WriteUnsynced // dw=0

	writeLevels
)

// ReadSample says what one read returned, or would have returned, at a weaker level.
type ReadSample struct {
	Verdict
	Level ReadLevel

	// Served means that the client read at this level. Otherwise the sample is a prediction from a
	// stronger read.
	Served bool

	// Weight is the number of reads that the sample stands for: n if one in n was sampled.
	Weight uint64

	// Saving is how much sooner this level responds than a quorum. It is negative if that is unknown.
	Saving time.Duration
}

// ReadStats sums up the samples of one read level. Everything is weighted by ReadSample.Weight.
type ReadStats struct {
	Reads          uint64
	Stale          uint64
	SquaredWeights uint64
	Saving         Histogram
	Age            Histogram // of the stale reads whose age is known
}

func (s *ReadStats) observe(sample *ReadSample) {
	s.Reads += sample.Weight
	s.SquaredWeights += sample.Weight * sample.Weight
	if sample.Saving >= 0 {
		s.Saving.observe(sample.Saving, sample.Weight)
	}
	if sample.Stale {
		s.Stale += sample.Weight
	}
	if sample.Age > 0 {
		s.Age.observe(sample.Age, sample.Weight)
	}
}

// Samples returns the effective sample size (Kish, "Survey Sampling", 1965). That is the number of
// samples if all have the same weight, and less if a few heavy ones dominate the result.
func (s *ReadStats) Samples() uint64 {
	if s.SquaredWeights == 0 {
		return 0
	}
	return uint64(math.Round(float64(s.Reads) * float64(s.Reads) / float64(s.SquaredWeights)))
}

// Stats holds the samples of one bucket. Nodes exchange it as JSON.
type Stats struct {
	// Requests is the number of reads and writes that the samples stand for.
	Requests uint64

	Reads        [readLevels]ReadStats
	WriteSavings [writeLevels]Histogram
}

// Add adds the samples of another node or period.
func (s *Stats) Add(other *Stats) {
	s.Requests += other.Requests
	for level := range s.Reads {
		to := &s.Reads[level]
		from := &other.Reads[level]
		to.Reads += from.Reads
		to.Stale += from.Stale
		to.SquaredWeights += from.SquaredWeights
		to.Saving.add(&from.Saving)
		to.Age.add(&from.Age)
	}
	for level := range s.WriteSavings {
		s.WriteSavings[level].add(&other.WriteSavings[level])
	}
}
