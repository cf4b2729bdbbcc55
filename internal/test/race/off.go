//go:build !race

// Package race lets tests skip, under the race detector, what the plain run covers.
package race

// Enabled reports whether this binary has the race detector, which makes everything ten times
// slower.
const Enabled = false
