package bucket

import (
	"testing"

	"github.com/rondodb/rondo/ring"
)

// A node deletes what it takes for dropped, and saves what it takes for superseded, whatever version of
// the settings it has.
func TestStatesAroundATransientGeneration(t *testing.T) {
	const table = firstTransient + 5
	for _, c := range []struct {
		name       string
		known      Generations
		version    uint64
		generation uint64
		want       ring.GenerationState
	}{
		{"missed the creation", Generations{}, 4, table, ring.GenerationFuture},
		{"exists", Generations{Current: table}, 5, table, ring.GenerationCurrent},
		{"written on a rolled-back disk", Generations{Current: table}, 6, 0, ring.GenerationSuperseded},
		{"missed two drops", Generations{Current: table}, 6, 1, ring.GenerationFuture},
		{"missed the next table", Generations{Current: table}, 6, table + 4, ring.GenerationFuture},
		{"forgotten", Generations{}, 7, table, ring.GenerationDropped},
		{"followed by a transient one", Generations{Current: table + 4}, 9, table, ring.GenerationDropped},
		{"followed by a counted one", Generations{Current: 1}, 9, table, ring.GenerationDropped},
	} {
		if got := c.known.stateOf(c.generation, c.version); got != c.want {
			t.Errorf("%s: got state %d, want %d", c.name, got, c.want)
		}
	}
}
