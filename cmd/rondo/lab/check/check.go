package check

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
)

// Rule names a guarantee that a history can violate.
type Rule string

// The rules. docs/verify.md describes them for readers of a failed run.
const (
	// an acknowledged put is neither among the final versions nor replaced
	Lost Rule = "lost"
	// a read returns a version together with one that replaced it, or is final although it was
	// replaced
	Stale Rule = "stale"
	// a version is final, or in a strict read, although an acknowledged delete covered it
	Zombie  Rule = "zombie"
	Phantom Rule = "phantom" // a read returns a value or element that no client wrote
	// a read returns a value or element whose write was reported as definitely not applied
	Rejected  Rule = "rejected"
	Duplicate Rule = "duplicate" // a read returns the same version twice
	// two final reads differ, or the digests of two replicas in final reads
	Diverged  Rule = "diverged"
	Quorum    Rule = "quorum"    // a strict read misses a strict write acknowledged before it
	Backwards Rule = "backwards" // a strict read misses what an earlier one included
	Session   Rule = "session"   // a read is older than its context or its session
	// an operation is OK with fewer acknowledgements, or fewer durable ones, than it requested
	Receipt   Rule = "receipt"
	Expired   Rule = "expired"   // a read returns an expired version
	Malformed Rule = "malformed" // the history itself is invalid

	// LostElement: an acknowledged add is missing from a final read that began later, from a strict
	// read that began later (if the add was strict), or from any read whose versions cover the add.
	//
	// This rule also demands something of the history. A put with a context must write its own
	// element and all elements read or written by the operation that returned that context. A put with
	// EmptyContext must write its own. Elements that may have been replaced by a delete, a put
	// without a context, or a put without an Element may be missing.
	LostElement Rule = "lost element"

	// Linearizable: the operations marked Linearizable have an order that explains all responses, in
	// which each takes effect at one moment between its beginning and its end.
	Linearizable Rule = "linearizable"

	// Serializable: the transactions on a key set have such an order too, so they are strictly
	// serializable.
	Serializable Rule = "serializable"
	// Balance: the balance of a key is the sum of the amounts that came with its values, and the
	// balances in a read of a whole key set add up to zero.
	Balance Rule = "balance"
)

// Violation is a violated rule, with the operations that prove it.
type Violation struct {
	Rule   Rule
	Key    string
	Detail string
	Ops    []Op // as few operations as prove it, in order of invocation
}

// String returns the violation, with one line per operation.
func (v Violation) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: key %q: %s", v.Rule, v.Key, v.Detail)
	for _, o := range v.Ops {
		b.WriteString("\n  " + o.String())
	}
	return b.String()
}

// Report is the result of checking a history. Its counts show how much was checked: a history
// without final or strict reads can violate few rules.
type Report struct {
	Ops, Keys    int
	Writes       int // acknowledged
	Unknown      int // writes with an unknown outcome
	StrictReads  int
	Finals       int // keys with a final read
	Receipts     int // OK operations that say how many replicas they requested
	Digests      int // final reads with a digest
	Elements     int // acknowledged adds to sets
	Transactions int // successful operations with several steps, other than final reads
	Undecided    int // keys whose linearizability check exceeded the step limit
	Violations   []Violation

	// PossibleLosses are violations of Session unless a disk has lost data, which a history does not record.
	// In each, a read lacks an unacknowledged version that only weak reads have returned, and none since.
	PossibleLosses []Violation
}

// String returns the report on one line, followed by the violations.
func (r Report) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d operations on %d keys: %d acknowledged writes, %d unknown, %d strict reads, %d keys with final reads, %d receipts, %d digests, %d elements: %d violations",
		r.Ops, r.Keys, r.Writes, r.Unknown, r.StrictReads, r.Finals, r.Receipts, r.Digests,
		r.Elements, len(r.Violations))
	for _, v := range r.Violations {
		b.WriteString("\n" + v.String())
	}
	return b.String()
}

// History checks a history. The operations may be in any order. Time and memory grow with the
// number of operations times the number of writes to one key, at one bit each. Besides a copy of
// ops, it needs memory for one key at a time.
func History(ops []Op) Report {
	r := Report{Ops: len(ops)}
	for _, h := range keyHistories(ops, &r) {
		h.checkAllRules()
	}
	return r
}

func (h *keyHistory) checkAllRules() {
	if slices.ContainsFunc(h.ops, func(o Op) bool { return len(o.Steps) > 0 }) {
		h.checkTransactions()
		return
	}
	if h.ops[0].Linearizable {
		h.checkLinearizable()
		return
	}
	h.replay()
	h.checkFinalReads()
}

// keyHistories yields the history of each key, in order of keys. The results go into r.
func keyHistories(ops []Op, r *Report) iter.Seq2[string, *keyHistory] {
	keys := map[string][]Op{}
	for _, o := range ops {
		keys[o.Key] = append(keys[o.Key], o)
	}
	r.Keys = len(keys)
	return func(yield func(string, *keyHistory) bool) {
		for _, key := range slices.Sorted(maps.Keys(keys)) {
			if !yield(key, newKeyHistory(keys[key], r)) {
				return
			}
		}
	}
}

// keyHistory is the state of the check for one key.
type keyHistory struct {
	report *Report
	key    string
	ops    []Op // in order of invocation
	// writes holds the indexes in ops of all writes. A write's position here is its number in a
	// writeSet.
	writes     []int
	number     []int                   // by index in ops: the number of that write
	byValue    map[string]int          // number of the put with this value
	byElement  map[string]int          // number of the put that adds this element
	byToken    map[string]tokenSources // by context: the operations that returned it
	replacedBy []bounds                // by write number: what it replaced; set when it is invoked
	// blindReplaced holds, by write number, what a blind write has replaced once it is
	// acknowledged.
	blindReplaced []writeSet
	covers        []bounds // by index in ops: what the response covers; set when it returns
	finals        []int    // indexes of the final reads

	lostElements writeSet // adds that are already reported
}

// newKeyHistory takes over ops, which must not be empty, and must all be about one key.
func newKeyHistory(ops []Op, r *Report) *keyHistory {
	h := &keyHistory{
		report:    r,
		key:       ops[0].Key,
		ops:       ops,
		number:    make([]int, len(ops)),
		byValue:   map[string]int{},
		byElement: map[string]int{},
		byToken:   map[string]tokenSources{},
		covers:    make([]bounds, len(ops)),
	}
	slices.SortStableFunc(h.ops, func(a, b Op) int { return cmp.Compare(a.Invoke, b.Invoke) })
	for i, o := range h.ops {
		if err := o.validate(); err != nil {
			h.addViolation(Malformed, err.Error(), i)
		}
		if o.Outcome == OK {
			h.checkReceipt(i)
		}
		if o.isWrite() {
			h.addWrite(i)
		}
	}
	h.replacedBy = make([]bounds, len(h.writes))
	h.blindReplaced = make([]writeSet, len(h.writes))
	return h
}

func (h *keyHistory) addWrite(i int) {
	o := h.ops[i]
	n := len(h.writes)
	h.number[i] = n
	h.writes = append(h.writes, i)
	switch o.Outcome {
	case OK:
		h.report.Writes++
		if o.Element != "" {
			h.report.Elements++
		}
	case Unknown:
		h.report.Unknown++
	}
	if o.Kind == Delete {
		return
	}
	if other, twice := h.byValue[o.Value]; twice {
		h.addViolation(Malformed, "two puts of one value cannot be told apart", h.writes[other], i)
	}
	h.byValue[o.Value] = n
	if o.Element == "" {
		return
	}
	if other, twice := h.byElement[o.Element]; twice {
		h.addViolation(Malformed, "two adds of one element cannot be told apart", h.writes[other], i)
	}
	h.byElement[o.Element] = n
}

// addViolation reports a violation, with the operations at these indexes as evidence.
func (h *keyHistory) addViolation(rule Rule, detail string, evidence ...int) {
	h.report.Violations = append(h.report.Violations, h.newViolation(rule, detail, evidence...))
}

func (h *keyHistory) newViolation(rule Rule, detail string, evidence ...int) Violation {
	slices.Sort(evidence)
	v := Violation{Rule: rule, Key: h.key, Detail: detail}
	for _, i := range slices.Compact(evidence) {
		v.Ops = append(v.Ops, h.ops[i])
	}
	return v
}

// writeName returns the name of a write for messages.
func (h *keyHistory) writeName(n int) string {
	o := h.ops[h.writes[n]]
	if o.Kind == Delete {
		return fmt.Sprintf("delete #%d", o.ID)
	}
	return fmt.Sprintf("%q", o.Value)
}
