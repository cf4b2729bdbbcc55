package check

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Step is what a transaction does to one key. A key holds a set of values, which is empty if the key
// does not exist. A Put replaces them with the transaction's Value, and an Add adds that to them.
type Step struct {
	Key  string `json:"key"`
	Kind Kind   `json:"kind"` // Read, Put, Add or Delete
	// Conditional means that the transaction may only commit if the key holds exactly Values.
	Conditional bool `json:"conditional,omitempty"`
	// Values are the condition, or otherwise the result of a Read, in any order.
	Values []string `json:"values,omitempty"`
	// Amount is what a Put or an Add contributes to the key's balance. The amounts of a transaction
	// add up to zero.
	Amount int `json:"amount,omitempty"`
	// Balance is the balance that a Read without a condition returned.
	Balance int `json:"balance,omitempty"`
}

func (s Step) isWrite() bool { return s.Kind != Read }

func (s Step) writesValue() bool { return s.Kind == Put || s.Kind == Add }

func (s Step) removesValues() bool { return s.Kind == Put || s.Kind == Delete }

// hasResult reports whether the Values and Balance of one of o's steps come from the response.
func (o *Op) hasResult(s Step) bool { return o.Outcome == OK && s.Kind == Read && !s.Conditional }

// observes reports whether the key of a step held exactly its Values when o took effect, if it did.
func (o *Op) observes(s Step) bool { return s.Conditional || o.hasResult(s) }

// describeSteps returns the steps of a transaction on one line.
func (o *Op) describeSteps() string {
	var parts []string
	for _, s := range o.Steps {
		part := fmt.Sprintf("%s %s", s.Kind, strings.TrimPrefix(s.Key, o.Key))
		if s.Amount != 0 {
			part += fmt.Sprintf(" %+d", s.Amount)
		}
		if s.Conditional {
			part += " if"
		}
		if o.observes(s) {
			part += fmt.Sprintf(" %q", s.Values)
		}
		if s.Balance != 0 {
			part += fmt.Sprintf(" balance %d", s.Balance)
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, "; ")
}

// validateSteps validates an operation on a key set.
func (o *Op) validateSteps() error {
	if len(o.Steps) == 0 {
		return errors.New("either all operations on a key have steps, or none")
	}
	kind := Read
	total := 0
	keys := map[string]bool{}
	for _, s := range o.Steps {
		switch {
		case !slices.Contains([]Kind{Read, Put, Add, Delete}, s.Kind):
			return fmt.Errorf("a step has the kind %q", s.Kind)
		case keys[s.Key]:
			return fmt.Errorf("two steps have the key %q", s.Key)
		case s.isWrite() && o.Value == "":
			return errors.New("a transaction that writes needs a value")
		case s.isWrite():
			kind = Txn
		}
		keys[s.Key] = true
		total += s.Amount
	}
	if o.Kind != kind {
		return fmt.Errorf("these steps need the kind %q", kind)
	}
	if total != 0 {
		return fmt.Errorf("the amounts add up to %d instead of 0", total)
	}
	return nil
}

// txnHistory is the state of the check for one key set.
type txnHistory struct {
	*keyHistory
	keyIndex map[string]int // numbers the keys from 0
	// committed holds, by index in ops, whether an operation certainly took effect: it succeeded, or a
	// read returned its value.
	committed []bool
}

// checkTransactions checks the history of a key set.
func (h *keyHistory) checkTransactions() {
	before := len(h.report.Violations)
	t := txnHistory{keyHistory: h, keyIndex: map[string]int{}, committed: make([]bool, len(h.ops))}
	onlyGrows := true
	for i, o := range h.ops {
		if err := o.validateSteps(); err != nil {
			h.addViolation(Malformed, err.Error(), i)
			return
		}
		for _, s := range o.Steps {
			if _, known := t.keyIndex[s.Key]; !known {
				t.keyIndex[s.Key] = len(t.keyIndex)
			}
			onlyGrows = onlyGrows && !s.removesValues()
		}
	}
	t.countChecked()

	for i, o := range h.ops {
		if o.Outcome == OK {
			t.committed[i] = true
			t.checkResults(i)
		}
	}
	switch {
	case len(h.report.Violations) > before: // no order can explain a wrong value
	case onlyGrows:
		t.checkDependencies()
	default:
		t.searchSerialOrder()
	}
}

// countChecked adds the key set to the counts of the report.
func (t *txnHistory) countChecked() {
	t.report.Keys += len(t.keyIndex) - 1 // the set itself was counted as a key
	finals := map[string]bool{}
	for _, o := range t.ops {
		if o.Outcome != OK {
			continue
		}
		if o.Final {
			for _, s := range o.Steps {
				finals[s.Key] = true
			}
			continue
		}
		if o.Kind == Read {
			t.report.StrictReads++
		}
		if len(o.Steps) > 1 {
			t.report.Transactions++
		}
	}
	t.report.Finals += len(finals)
}

// checkResults checks what successful operation i has seen, regardless of the order of operations.
func (t *txnHistory) checkResults(i int) {
	o := &t.ops[i]
	total := 0
	keysRead := 0
	for _, s := range o.Steps {
		if !o.observes(s) {
			continue
		}
		balance, ok := t.traceValues(i, s)
		if !ok {
			return
		}
		if !o.hasResult(s) {
			continue
		}
		if s.Balance != balance {
			t.addViolation(Balance, fmt.Sprintf("%q has the balance %d, but its transfers add up to %d", s.Key, s.Balance, balance), i)
			return
		}
		total += s.Balance
		keysRead++
	}
	if keysRead == len(t.keyIndex) && total != 0 {
		t.addViolation(Balance, fmt.Sprintf("the balances of all accounts add up to %d instead of 0", total), i)
	}
}

// traceValues marks the writers of the values in a step of operation i as committed, and returns the
// sum of their amounts. ok is false if it has reported a value that cannot be there.
func (t *txnHistory) traceValues(i int, read Step) (balance int, ok bool) {
	for j, value := range read.Values {
		writer, write, found := t.writerOf(read.Key, value)
		switch {
		case !found || writer == i:
			t.addViolation(Phantom, fmt.Sprintf("%q holds %q, which no other operation wrote to it", read.Key, value), i)
			return 0, false
		case t.ops[writer].Outcome == Fail:
			t.addViolation(Rejected, fmt.Sprintf("%q holds %q, which was reported as not applied", read.Key, value), writer, i)
			return 0, false
		case slices.Contains(read.Values[:j], value):
			t.addViolation(Duplicate, fmt.Sprintf("%q was applied to %q twice", value, read.Key), writer, i)
			return 0, false
		}
		t.committed[writer] = true
		balance += write.Amount
	}
	return balance, true
}

// writerOf returns the index of the operation that writes a value to a key, and its step.
func (t *txnHistory) writerOf(key, value string) (writer int, write Step, found bool) {
	n, known := t.byValue[value]
	if !known {
		return 0, Step{}, false
	}
	for _, s := range t.ops[t.writes[n]].Steps {
		if s.Key == key && s.writesValue() {
			return t.writes[n], s, true
		}
	}
	return 0, Step{}, false
}
