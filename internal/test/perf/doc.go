// Package perf compares the cost of Rondo with that of a bare net/http and chi server on the same
// machine, alternating between the two. It has only tests, which need the build tag system and the
// flag -rounds. "make bench" runs them and prints tables. They make no
// assertions about absolute time, because a slow machine slows both sides.
//
// TestScale counts calls and bytes in a large cluster instead. Only "make bench-scale" runs it.
package perf
