package chaos

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// mostDown returns the largest number of nodes that are down at the same time in a round.
func mostDown(r Round) int {
	most := 0
	for _, at := range r.Faults { // the number can only rise at the start of a fault
		down := 0
		for _, f := range r.Faults {
			if f.After <= at.After && at.After < f.After+f.Duration {
				down++
			}
		}
		most = max(most, down)
	}
	return most
}

// For any seed, gentle plans break one node at a time and harsh plans any number. No node breaks
// twice in a round, every fault ends, and every node is affected eventually.
func TestPlan(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		level := rapid.SampledFrom([]Level{Gentle, Harsh}).Draw(t, "level")
		least := map[Level]int{Gentle: 3, Harsh: 1}[level]
		nodes := rapid.IntRange(least, 9).Draw(t, "nodes")
		every := time.Duration(rapid.Int64Range(int64(10*time.Millisecond), int64(time.Minute)).Draw(t, "every"))
		seed := rapid.Uint64().Draw(t, "seed")
		p, err := NewPlan(level, nodes, every, seed)
		require.NoError(t, err)
		turns := make([]int, nodes)
		for range 20 * nodes {
			r := p.NextRound()
			require.GreaterOrEqual(t, r.Wait, time.Duration(0))
			require.LessOrEqual(t, r.Wait, 2*every)
			if level == Gentle {
				require.Equal(t, 1, mostDown(r), "nodes down at once in %+v", r)
			}
			var seen []int
			for _, f := range r.Faults {
				require.GreaterOrEqual(t, f.Node, 0)
				require.Less(t, f.Node, nodes)
				require.NotContains(t, seen, f.Node, "round %+v", r)
				require.GreaterOrEqual(t, f.Duration, every/8)
				require.LessOrEqual(t, f.Duration, every+every/4)
				require.GreaterOrEqual(t, f.After, time.Duration(0))
				require.Contains(t, methods, f.Kind)
				seen = append(seen, f.Node)
				turns[f.Node]++
			}
			if len(seen) == 1 && level == Gentle {
				require.LessOrEqual(t, slices.Max(turns), slices.Min(turns)+1, "a node comes again before each had its turn: %v", turns)
			}
		}
		require.LessOrEqual(t, slices.Max(turns), slices.Min(turns)+2, "some nodes break more than others")
	})
}

// The same seed gives the same plan, and different seeds give different plans.
func TestPlanIsDeterministic(t *testing.T) {
	rounds := func(seed uint64) (out []Round) {
		p, err := NewPlan(Harsh, 5, time.Second, seed)
		require.NoError(t, err)
		for range 50 {
			out = append(out, p.NextRound())
		}
		return out
	}
	equal := func(a, b []Round) bool {
		return slices.EqualFunc(a, b, func(a, b Round) bool {
			return a.Wait == b.Wait && slices.Equal(a.Faults, b.Faults)
		})
	}
	if got, want := rounds(7), rounds(7); !equal(got, want) {
		t.Errorf("plan of the same seed: got %v, want %v", got, want)
	}
	if got := rounds(7); equal(got, rounds(8)) {
		t.Errorf("plans of seeds 7 and 8: got %v for both, want different plans", got)
	}
}

// Over many rounds, every kind of fault occurs with the expected frequency. Harsh plans sometimes
// break two of three nodes, and sometimes all at once.
func TestPlanMixes(t *testing.T) {
	for _, level := range []Level{Gentle, Harsh} {
		p, err := NewPlan(level, 3, 0, 1)
		require.NoError(t, err)
		const rounds = 2000
		var total time.Duration
		used, most := map[FaultKind]int{}, map[int]int{}
		together := 0
		for range rounds {
			r := p.NextRound()
			end := time.Duration(0)
			for _, f := range r.Faults {
				used[f.Kind]++
				end = max(end, f.After+f.Duration)
			}
			most[mostDown(r)]++
			if len(r.Faults) == 3 && r.Faults[0].After == r.Faults[1].After &&
				r.Faults[1].After == r.Faults[2].After {
				together++
			}
			total += r.Wait + end
		}
		if level == Gentle {
			assert.GreaterOrEqual(t, total/rounds, DefaultEvery*9/10, "mean interval")
			assert.LessOrEqual(t, total/rounds, DefaultEvery*11/10, "mean interval")
		}
		for _, w := range methods {
			assert.GreaterOrEqual(t, used[w], rounds/6, "%s: rounds with %q", level, w)
		}
		want := map[Level][]int{Gentle: {1}, Harsh: {1, 2, 3}}[level]
		for n := 1; n <= 3; n++ {
			if slices.Contains(want, n) {
				assert.Greater(t, most[n], rounds/20, "%s: rounds with %d nodes down at once", level, n)
			} else {
				assert.LessOrEqual(t, most[n], rounds/20, "%s: rounds with %d nodes down at once", level, n)
			}
		}
		if level == Harsh {
			assert.Greater(t, together, rounds/10, "%s: rounds with simultaneous faults", level)
		} else {
			assert.LessOrEqual(t, together, rounds/10, "%s: rounds with simultaneous faults", level)
		}
	}
}

func TestPlanRejects(t *testing.T) {
	for _, test := range []struct {
		level Level
		nodes int
		every time.Duration
	}{
		{"wild", 3, 0}, {Gentle, 2, 0}, {"", 1, 0}, {Harsh, 0, 0}, {Harsh, 3, -1},
	} {
		if _, err := NewPlan(test.level, test.nodes, test.every, 1); err == nil {
			t.Errorf("%+v: no error", test)
		}
	}
}

// A cut is alone in its round, so that gentle chaos still has one fault at a time.
func TestPlanCutsTheLink(t *testing.T) {
	for _, hasLink := range []bool{false, true} {
		plan, err := NewPlan(Gentle, 6, 0, 1)
		require.NoError(t, err)
		plan.cutsLink = hasLink
		for i := range 9 {
			faults := plan.NextRound().Faults
			require.Len(t, faults, 1, "link %v, round %d", hasLink, i)
			if hasLink && i%3 == 0 {
				assert.Equal(t, Cut, faults[0].Kind, "link %v, round %d", hasLink, i)
			} else {
				assert.NotEqual(t, Cut, faults[0].Kind, "link %v, round %d", hasLink, i)
			}
		}
	}
}
