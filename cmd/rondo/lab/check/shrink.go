package check

import (
	"cmp"
	"slices"
	"strings"
)

// shrinkWork limits the work of Shrink: the number of operations that it checks in all its
// attempts.
const shrinkWork = 2_000_000

// Shrink returns a short part of a history that still reproduces v, a violation that History found in
// ops. The part has only operations on v.Key, in order of invocation. It includes the puts of all
// values in the evidence, and the sources of all contexts that its writes sent. Reads outside the
// evidence lose their contexts, so that the sources of these can go. Do not check anything else by
// this part: without their explanation, other operations may appear to violate rules.
//
// No single operation can be removed from the result, unless the history is so long that Shrink
// stopped early: its work is limited to some seconds. The same arguments give the same result. If
// ops do not reproduce v, Shrink returns all operations on v.Key.
func Shrink(ops []Op, v Violation) []Op {
	if v.Rule == Linearizable || slices.ContainsFunc(v.Ops, func(o Op) bool { return len(o.Steps) > 0 }) {
		return v.Ops // these are few already
	}
	s := shrinker{v: v, target: v.String(), original: map[string]bool{}, work: shrinkWork}
	var part []Op
	for _, o := range ops {
		if o.Key != v.Key {
			continue
		}
		if o.Kind == Read && !s.isEvidence(o) {
			o.ContextIn = ""
		}
		part = append(part, o)
	}
	slices.SortStableFunc(part, func(a, b Op) int { return cmp.Compare(a.Invoke, b.Invoke) })
	for _, w := range History(part).Violations {
		s.original[w.String()] = true
	}
	if !s.original[s.target] {
		return part
	}
	for size := max(1, len(part)/2); size > 0; {
		before := len(part)
		// from the last to the first, because later operations depend on earlier ones
		for to := len(part); to > 0; to -= size {
			part = s.tryRemoveRange(part, max(0, to-size), min(to, len(part)))
		}
		if size > 1 || len(part) == before {
			size /= 2
		}
	}
	return part
}

// shrinker is the state of Shrink for the violation to keep.
type shrinker struct {
	v        Violation
	target   string          // text of the violation, which is unique
	original map[string]bool // all violations of the complete history
	work     int             // number of operations that may still be checked
}

func (s *shrinker) isEvidence(o Op) bool {
	return slices.ContainsFunc(s.v.Ops, func(e Op) bool {
		return e.ID == o.ID && e.Invoke == o.Invoke && e.Client == o.Client
	})
}

// tryRemoveRange returns ops without those from one index to another, except for the evidence, if
// the rest still reproduces the violation. Otherwise it returns ops.
func (s *shrinker) tryRemoveRange(ops []Op, from, to int) []Op {
	part := slices.Clone(ops[:from])
	for _, o := range ops[from:to] {
		if s.isEvidence(o) {
			part = append(part, o)
		}
	}
	part = append(part, ops[to:]...)
	s.work -= len(part)
	if len(part) == len(ops) || s.work < 0 || !s.reproducesViolation(part) {
		return ops
	}
	return part
}

// reproducesViolation reports whether a part of the history still reproduces the violation, is
// valid, and includes the puts of the values in the evidence. Elements of sets do not matter: each
// has a put, and none of these says anything about the violation.
func (s *shrinker) reproducesViolation(ops []Op) bool {
	found := false
	for _, w := range History(ops).Violations {
		switch is := w.String(); {
		case is == s.target:
			found = true
		case s.original[is]:
		case w.Rule == Malformed,
			w.Rule == Phantom && s.isEvidence(w.Ops[0]) && !strings.HasPrefix(w.Detail, "element "):
			return false
		}
	}
	return found
}
