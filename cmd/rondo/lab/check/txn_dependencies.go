package check

import (
	"fmt"
	"slices"
	"strings"
)

// checkDependencies checks a key set from which no value is ever removed, in the manner of Elle
// (Kingsbury and Alvaro, 2020). Each read of such a key shows exactly which writes preceded it, so the
// committed operations are strictly serializable if and only if their dependencies have no cycle.
// The time is quadratic in the number of operations, however many outcomes are unknown. Failed
// conditions are not checked.
func (t *txnHistory) checkDependencies() {
	visited := make([]bool, len(t.ops))
	for i := range t.ops {
		if visited[i] {
			continue
		}
		if cycle := t.findCycle([]int{i}, visited); cycle != nil {
			t.reportCycle(t.shortenCycle(cycle))
			return
		}
	}
}

// dependency is the reason why one operation must precede another, as it appears between their names.
type dependency string

const (
	independent dependency = ""
	realTime    dependency = "ended before the start of"
	writeRead   dependency = "is visible to"
	readWrite   dependency = "misses a write of"
)

// dependency returns why operation i must precede operation j.
func (t *txnHistory) dependency(i, j int) dependency {
	if i == j || !t.committed[i] || !t.committed[j] {
		return independent
	}
	first := &t.ops[i]
	second := &t.ops[j]
	if first.Outcome == OK && first.Return < second.Invoke {
		return realTime
	}
	for _, a := range first.Steps {
		for _, b := range second.Steps {
			switch {
			case a.Key != b.Key:
			case a.isWrite() && second.observes(b) && slices.Contains(b.Values, first.Value):
				return writeRead
			case b.isWrite() && first.observes(a) && !slices.Contains(a.Values, second.Value):
				return readWrite
			}
		}
	}
	return independent
}

// findCycle continues a depth-first search from the end of a path. It returns nil if it finds no cycle.
func (t *txnHistory) findCycle(path []int, visited []bool) []int {
	last := path[len(path)-1]
	visited[last] = true
	if !t.committed[last] {
		return nil
	}
	for start, earlier := range slices.Backward(path) {
		if t.dependency(last, earlier) != independent {
			return path[start:]
		}
	}
	for next := range t.ops {
		if visited[next] || t.dependency(last, next) == independent {
			continue
		}
		if cycle := t.findCycle(append(path, next), visited); cycle != nil {
			return cycle
		}
	}
	return nil
}

// shortenCycle leaves out the operations that a direct dependency skips.
func (t *txnHistory) shortenCycle(cycle []int) []int {
	short := []int{cycle[0]}
	for at := 0; at < len(cycle)-1; {
		next := len(cycle) - 1
		for t.dependency(cycle[at], cycle[next]) == independent {
			next--
		}
		short = append(short, cycle[next])
		at = next
	}
	return short
}

func (t *txnHistory) reportCycle(cycle []int) {
	var reasons []string
	for at, i := range cycle {
		j := cycle[(at+1)%len(cycle)]
		reasons = append(reasons, fmt.Sprintf("#%d %s #%d", t.ops[i].ID, t.dependency(i, j), t.ops[j].ID))
	}
	t.addViolation(Serializable, strings.Join(reasons, ", and "), cycle...)
}
