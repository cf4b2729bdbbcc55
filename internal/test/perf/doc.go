// Package perf compares the cost of Rondo with that of a bare net/http and chi server on the same
// machine. It runs both in turns, within the same minutes. It has only tests, which need the build
// tag system and the flag -rounds; "make bench" runs them and prints the table of
// docs/benchmarks.md. They judge nothing by wall time, because a slow machine slows both sides.
package perf
