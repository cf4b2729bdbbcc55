//go:build !race

// Package race tells tests whether the race detector is on. It is for the few tests that the
// detector cannot run; to make a test shorter, use package effort.
package race

// Enabled reports whether this binary has the race detector.
const Enabled = false
