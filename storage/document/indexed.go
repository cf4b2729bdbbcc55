package document

import (
	"encoding/json"
	"slices"
	"strconv"

	"github.com/rondodb/rondo/storage/vclock"
)

// PossibleValues returns, for each path, the values under which an index must list a stored document.
// They depend only on the object, and may repeat. The members of a set are returned as one array.
//
// They include what readers see in this object at any time. They also include assignments that are hidden
// or have lost a conflict, because a join with another replica may reveal them. Only the total of a
// counter can differ after such a join from the values of both replicas. Errors wrap ErrCorrupt.
func PossibleValues(object vclock.Object, paths [][]string) ([][]json.RawMessage, error) {
	values := make([][]json.RawMessage, len(paths))
	addTotals := func(d Document) {
		for i, path := range paths {
			if total, ok := d.root.descendant(path).visibleInteger(); ok {
				values[i] = append(values[i], total.appendDecimal(nil))
			}
		}
	}

	hasCounter := false
	for _, sibling := range object.Siblings {
		d, err := Decode(sibling.Value)
		if err != nil {
			return nil, err
		}
		all := d.allFields()
		for i, path := range paths {
			f := all.descendant(path)
			values[i] = f.appendAssignedValues(values[i])
			hasCounter = hasCounter || f.lastAdditionTime() != 0
		}
		if len(object.Siblings) == 1 { // the usual case needs no join
			addTotals(d)
			return values, nil
		}
	}
	if !hasCounter {
		return values, nil
	}

	for _, now := range timesOfChange(object) {
		joined, _, err := JoinAt(object, now)
		if err != nil {
			return nil, err
		}
		addTotals(joined)
	}
	return values, nil
}

// timesOfChange returns the start of each period in which the result of JoinAt is constant.
func timesOfChange(object vclock.Object) []uint64 {
	times := []uint64{0}
	for _, sibling := range object.HideOverruled().Siblings {
		times = append(times, sibling.Expiry)
	}
	slices.Sort(times)
	return slices.Compact(times)
}

// descendant returns the field at a path, even if a newer value of an enclosing field hides it.
func (f field) descendant(path []string) field {
	for _, name := range path {
		f = f.children[name]
	}
	return f
}

// visibleInteger is integerValue for a field that exists.
func (f field) visibleInteger() (n integer, ok bool) {
	n, ok = f.integerValue()
	return n, ok && f.exists()
}

// appendAssignedValues appends the concurrent values of a field, and the names of its children that may be
// true. It omits the initial value of a counter, under which every query would find the key in vain.
func (f field) appendAssignedValues(values []json.RawMessage) []json.RawMessage {
	isCounter := f.lastAdditionTime() != 0
	for _, assigned := range f.assignments {
		if !isCounter || !assigned.isInteger() {
			values = append(values, assigned.value)
		}
	}

	var members []byte
	for name, child := range f.children {
		if slices.ContainsFunc(child.assignments, func(a assignment) bool { return string(a.value) == "true" }) {
			members = appendName(append(members, ','), name)
		}
	}
	if members == nil {
		return values
	}
	members[0] = '['
	return append(values, append(members, ']'))
}

func (a assignment) isInteger() bool {
	_, err := strconv.ParseInt(string(a.value), 10, 64)
	return err == nil
}
