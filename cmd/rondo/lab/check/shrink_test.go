package check

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Every violation can be shrunk to a minimal subset of the history that still reproduces it.
func TestShrink(t *testing.T) {
	bugs := []string{
		"lost write", "lww", "wide token", "zombie", "stale read", "no write-back",
		"session ignored",
		"diverged", "phantom", "rejected", "answered too early", "hidden difference",
		"sibling left out",
	}
	for _, bug := range bugs {
		t.Run(bug, func(t *testing.T) {
			found := map[Rule]int{}
			before, after := 0, 0
			for seed := range uint64(15) {
				m := newModel(seed)
				m.bug, m.weak, m.sets, m.deletes = bug, true, bug == "sibling left out",
					bug == "zombie"
				ops := m.run(300)
				noise := newModel(seed + 1000).run(50) // of another key
				for i := range noise {
					noise[i].Key = "other"
				}
				all := slices.Concat(ops, noise)
				for _, v := range History(ops).Violations {
					found[v.Rule]++
					if found[v.Rule] > 5 {
						continue
					}
					part := Shrink(all, v)
					checkShrunk(t, ops, part, v)
					again := Shrink(all, v)
					require.Equal(t, fmt.Sprint(part), fmt.Sprint(again), "seed %d", seed)
					before, after = before+len(ops), after+len(part)
				}
			}
			t.Logf("%v: %d operations, %d after", found, before, after)
			require.NotEmpty(t, found, "%v", found)
			assert.LessOrEqual(t, after*2, before, "%v", found)
		})
	}
}

func checkShrunk(t *testing.T, ops, part []Op, v Violation) {
	t.Helper()
	next := 0 // they are in order, so each is found after the one before
	for _, o := range part {
		i := slices.IndexFunc(ops[next:], func(p Op) bool {
			if o.Kind == Read && o.ContextIn == "" {
				p.ContextIn = ""
			}
			return reflect.DeepEqual(p, o)
		})
		require.GreaterOrEqual(t, i, 0, "%v is no operation of the history, or not at this place", o)
		next += i + 1
	}
	if !slices.ContainsFunc(History(part).Violations, func(w Violation) bool { return w.String() == v.String() }) {
		t.Fatalf("what is left does not show %v:\n%v", v, History(part))
	}
	if slices.Contains(rules(History(part)), Malformed) {
		t.Fatalf("report of the shrunk history: got %v, want no Malformed violation", History(part))
	}
	rest := shrinker{v: v, target: v.String(), original: map[string]bool{}, work: shrinkWork}
	for _, w := range History(ops).Violations {
		rest.original[w.String()] = true
	}
	for i, o := range part {
		require.GreaterOrEqual(t, len(rest.tryRemoveRange(part, i, i+1)), len(part), "%v could have been dropped for %v", o, v)
	}
}

// Dropping operations must not create a different violation. Here y replaced x, and only z is lost.
func TestShrinkPreservesTheViolation(t *testing.T) {
	ops := []Op{
		put(0, "a", "x", EmptyContext, "1"),
		put(10, "b", "z", EmptyContext, "2"),
		put(20, "a", "y", "1", "3"),
		final(with(get(30, "c", "3", "y"), func(o *Op) { o.Strict = false })),
	}
	r := History(ops)
	require.Len(t, r.Violations, 1)
	// x must stay because y was written with its context, and y must stay because the final read
	// returns it.
	assert.Len(t, Shrink(ops, r.Violations[0]), 4)
	other := r.Violations[0]
	other.Rule = Zombie
	assert.Len(t, Shrink(ops, other), len(ops), "a history without the violation must not shrink")
}
