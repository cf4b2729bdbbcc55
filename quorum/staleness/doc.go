// Package staleness records how much latency weaker consistency levels would save, and how often
// their reads would be stale. The coordinator takes the samples from real requests; nothing is
// modeled. See docs/design/advice.md.
//
//	compare.go    decides whether a replica's object was stale
//	recorder.go   keeps recent samples by bucket, and totals for metrics
//	stats.go      the samples of one bucket, which add up across nodes
//	histogram.go  distributions of durations
//
// Invariants:
//
//   - Memory is bounded: at most 2 × MaxBuckets Stats of under 4 KiB each.
//   - The package starts no goroutines and performs no I/O.
package staleness
