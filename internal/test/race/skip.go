package race

import "testing"

// Skip skips a test under the race detector, because it takes long and has little concurrency.
func Skip(t *testing.T) {
	if Enabled {
		t.Skip("SKIPPED: the run without the race detector has this test")
	}
}
