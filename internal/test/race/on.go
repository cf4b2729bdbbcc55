//go:build race

package race

// Enabled reports whether this binary has the race detector, which makes everything ten times
// slower.
const Enabled = true
