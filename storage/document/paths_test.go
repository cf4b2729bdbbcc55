package document

import "testing"

// A field that a newer value of its parent hides keeps its index entry, but no search shows it.
func TestHiddenFieldIsAssignedButNotConstant(t *testing.T) {
	assigned := func(time uint64, value string) []assignment {
		return []assignment{{Version: Version{Time: time}, value: []byte(value)}}
	}
	path := []string{"address", "city"}
	for _, c := range []struct{ address, want string }{{`{}`, `"Paris"`}, {`"unknown"`, ``}} {
		address := field{
			assignments: assigned(2, c.address),
			children:    map[string]field{"city": {assignments: assigned(1, `"Paris"`)}},
		}
		d := Document{root: field{assignments: assigned(1, `{}`), children: map[string]field{"address": address}}}
		if got := d.AssignedValueAt(path); string(got) != c.want {
			t.Errorf("%s: got %s, want %s", d.AppendJSON(nil), got, c.want)
		}
		if got := d.ConcurrentValuesAt(path); len(got) != 1 {
			t.Errorf("concurrent values in %s: got %s, want exactly one", d.AppendJSON(nil), got)
		}
	}
}
