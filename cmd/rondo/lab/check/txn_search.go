package check

import (
	"fmt"
	"math"
	"slices"
	"sort"

	"github.com/anishathalye/porcupine"
)

// maxTxnEvidence limits the operations that are shown if a key set has no serial order.
const maxTxnEvidence = 20

// searchSerialOrder checks any key set with Porcupine. Transactions are strictly serializable if they
// are linearizable as operations on one object that holds all the keys. The time is exponential in the
// number of concurrent operations, which include all earlier ones with an unknown outcome.
func (t *txnHistory) searchSerialOrder() {
	switch t.searchUntil(math.MaxInt64) {
	case porcupine.Unknown:
		t.report.Undecided++
	case porcupine.Illegal:
		t.reportFirstUnexplained()
	}
}

// searchUntil checks the history as it was known at a time.
func (t *txnHistory) searchUntil(end int64) porcupine.CheckResult {
	var history []porcupine.Operation
	for _, o := range t.ops {
		if o.Invoke > end || o.Outcome == Fail && !o.Refused {
			continue
		}
		if o.Outcome == Unknown || o.Return > end {
			if o.isReadOnly() {
				continue
			}
			o.Outcome = Unknown
			o.Return = math.MaxInt64
		}
		history = append(history, porcupine.Operation{Input: &o, Call: o.Invoke, Return: o.Return})
	}

	steps := 0
	model := porcupine.Model{
		Init:  func() any { return make([]string, len(t.keyIndex)) },
		Equal: func(a, b any) bool { return slices.Equal(a.([]string), b.([]string)) },
		Step: func(state, input, _ any) (bool, any) {
			steps++
			if steps > maxSteps {
				return false, state
			}
			next, ok := t.apply(state.([]string), input.(*Op))
			return ok, next
		},
	}
	switch {
	case porcupine.CheckOperations(model, history):
		return porcupine.Ok
	case steps > maxSteps:
		return porcupine.Unknown
	}
	return porcupine.Illegal
}

// apply is the sequential specification. A state has the joined values of each key. ok is false if the
// operation's result contradicts the state.
func (t *txnHistory) apply(state []string, o *Op) (next []string, ok bool) {
	for _, s := range o.Steps {
		if o.observes(s) && joinValues(s.Values) != state[t.keyIndex[s.Key]] {
			return state, o.Outcome != OK
		}
	}
	if o.Refused {
		return state, false // all its conditions hold
	}
	next = slices.Clone(state)
	for _, s := range o.Steps {
		values := &next[t.keyIndex[s.Key]]
		switch s.Kind {
		case Put:
			*values = o.Value
		case Add:
			*values = joinValues(append(splitValues(*values), o.Value))
		case Delete:
			*values = ""
		}
	}
	return next, true
}

// reportFirstUnexplained reports the first response that leaves no serial order, with the operations
// that began last before it.
func (t *txnHistory) reportFirstUnexplained() {
	var served []int
	for i, o := range t.ops {
		if o.WasServed() {
			served = append(served, i)
		}
	}
	sort.Slice(served, func(a, b int) bool { return t.ops[served[a]].Return < t.ops[served[b]].Return })
	first := served[sort.Search(len(served)-1, func(n int) bool {
		return t.searchUntil(t.ops[served[n]].Return) == porcupine.Illegal
	})]

	evidence := []int{first}
	for i, o := range slices.Backward(t.ops) {
		matters := o.WasServed() || o.Outcome == Unknown && o.isWrite()
		if matters && o.Invoke <= t.ops[first].Return && len(evidence) < maxTxnEvidence {
			evidence = append(evidence, i)
		}
	}
	t.addViolation(Serializable, fmt.Sprintf("no order of the operations explains the response to #%d", t.ops[first].ID), evidence...)
}
