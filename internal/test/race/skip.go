package race

import (
	"os"
	"testing"
)

// SkipSlow skips a test under the race detector, unless the environment variable RACE_SLOW_TESTS is set,
// as it is by "make test-nightly". It is only for slow tests whose concurrent code other tests cover too:
// models, tests with much data or many crash points, and simulations of what TestSimulation also runs.
func SkipSlow(t testing.TB) {
	t.Helper()
	if Enabled && os.Getenv("RACE_SLOW_TESTS") == "" {
		t.Skip("SKIPPED: runs under the race detector with RACE_SLOW_TESTS=true")
	}
}
