package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/race"
)

// TestRingCrashAtEachStep checks that a ring change completes as requested if any participant
// crashes at any step: the joining or leaving node, the driver, a node that only sends or receives
// data, or all nodes at once. The node is killed or loses power, and restarts seconds later.
func TestRingCrashAtEachStep(t *testing.T) {
	race.SkipSlow(t)
	steps := []string{
		"decided", "adopted", "half", "filled", "joint", "acked", "synced", "stable",
		"retiring", "retired",
	}
	kinds := []struct {
		name, begin, end string
		nodes            string
		who              map[string]string
	}{
		{"join", "start n4", "n1 n2 n3 n4", "3 spare=1", map[string]string{"who joins": "n4", "who drives": "driver", "an owner": "other", "all": "all"}},
		{"leave", "leave n4", "n1 n2 n3", "4", map[string]string{"who leaves": "n4", "who drives": "driver", "an owner": "other", "all": "all"}},
	}
	run := 0
	every := effort.PickNightly(effort.Pick(37, 3), 1) // odd, so that a sample has both kills and power cuts
	for _, kind := range kinds {
		for _, role := range []string{"who joins", "who leaves", "who drives", "an owner", "all"} {
			node, has := kind.who[role]
			if !has {
				continue
			}
			for _, step := range steps {
				run++
				if run%every != 0 {
					continue
				}
				how := []string{"crash", "power"}[run%2]
				t.Run(fmt.Sprintf("%s/%s/%s", kind.name, strings.ReplaceAll(role, " ", "-"), step),
					func(t *testing.T) {
						t.Parallel()
						r := runScript(t, uint64(run), []string{
							"cluster " + kind.nodes,
							fmt.Sprintf("load clients=5 pace=60ms keys=2 seed=%d quiet", run),
							"wait 1s", "limit 1024", // so that a data transfer takes a moment
							fmt.Sprintf("stop-at %s %s %s for 3s", step, node, how), kind.begin,
							"settled " + kind.end,
							"finish", "ring",
						})
						if f := r.failure(); f != "" {
							t.Fatal(explain(t, uint64(run), r.script, r))
						}
						if got := r.outputs[len(r.outputs)-1]; !strings.HasSuffix(got, ": "+
							kind.end) {
							t.Errorf("ring: got %q, want the suffix %q\n%s", got, ": "+kind.end, r.log)
						}
						// Some steps may pass between two polls.
						if r.seen["participants broken at a step"] == 0 &&
							!slices.Contains([]string{"half", "filled", "retiring"}, step) {
							t.Errorf("participants broken at the step: got 0, want at least 1\n%s", r.log)
						}
					})
			}
		}
	}
}
