package fields

import (
	"encoding/json"
	"slices"

	"github.com/rondodb/rondo/storage/vclock"
)

// Filter selects keys by the fields of their values. It is safe for concurrent use.
type Filter struct {
	paths     []string // of all fields that the condition looks at
	condition condition
}

// condition reports whether one result of selectFields matches a part of a filter.
type condition func(doc map[string]json.RawMessage) bool

// Matches reports whether one of the values of an object, as readers see it, meets the whole filter. A value
// that is not a JSON object has no fields. It may wait for memory; see document.Reserve.
func (f *Filter) Matches(object vclock.Object) bool {
	for i := range object.Siblings {
		sibling := &object.Siblings[i]
		if !sibling.Tombstone && f.matchesValue(sibling) {
			return true
		}
	}
	return false
}

func (f *Filter) matchesValue(sibling *vclock.Sibling) bool {
	doc := fieldsOf(sibling, f.paths)
	release := reserveForMembers([]map[string]json.RawMessage{doc})
	defer release()
	return f.condition(doc)
}

func allOf(conditions []condition) condition {
	return func(doc map[string]json.RawMessage) bool {
		return !slices.ContainsFunc(conditions, func(holds condition) bool { return !holds(doc) })
	}
}

func anyOf(conditions []condition) condition {
	return func(doc map[string]json.RawMessage) bool {
		return slices.ContainsFunc(conditions, func(holds condition) bool { return holds(doc) })
	}
}

func not(holds condition) condition {
	return func(doc map[string]json.RawMessage) bool { return !holds(doc) }
}

// exists returns the condition that a field is present, even if it is null.
func exists(path string) condition {
	return func(doc map[string]json.RawMessage) bool { return len(doc[path]) > 0 }
}

// hasValue returns the condition that the value of a field, or one of its members, passes all tests. They get
// the encoding that it would have in an index.
func hasValue(path string, tests ...func(encoded string) bool) condition {
	passes := func(encoded string) bool {
		return !slices.ContainsFunc(tests, func(test func(string) bool) bool { return !test(encoded) })
	}
	return func(doc map[string]json.RawMessage) bool {
		return slices.ContainsFunc(encodeField(doc[path], 0, passes), passes)
	}
}
