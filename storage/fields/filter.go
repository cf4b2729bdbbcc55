package fields

import (
	"context"
	"slices"

	"github.com/rondodb/rondo/internal/jsontext"
	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/vclock"
)

// Filter selects keys by the fields of their values. It is safe for concurrent use.
type Filter struct {
	text      string
	extractor *jsontext.Extractor // of all fields that the condition looks at
	condition condition
}

// condition reports whether one result of selectFields matches a part of a filter. It knows paths by their positions.
type condition func(ctx context.Context, doc selected) bool

// String returns the text from which the filter was parsed.
func (f *Filter) String() string { return f.text }

// Matches reports whether one of the values of an object, as readers see it, meets the whole filter. A value
// that is not a JSON object has no fields. It may wait for memory; see document.Reserve. It gives up when ctx
// ends, and its result is then meaningless.
func (f *Filter) Matches(ctx context.Context, object vclock.Object) bool {
	for i := range object.Siblings {
		sibling := &object.Siblings[i]
		if !sibling.Tombstone && f.condition(ctx, selectFields(sibling, f.extractor)) {
			return true
		}
	}
	return false
}

func allOf(conditions []condition) condition {
	return func(ctx context.Context, doc selected) bool {
		return !slices.ContainsFunc(conditions, func(holds condition) bool { return !holds(ctx, doc) })
	}
}

func anyOf(conditions []condition) condition {
	return func(ctx context.Context, doc selected) bool {
		return slices.ContainsFunc(conditions, func(holds condition) bool { return holds(ctx, doc) })
	}
}

func not(holds condition) condition {
	return func(ctx context.Context, doc selected) bool { return !holds(ctx, doc) }
}

// exists returns the condition that a field is present, even if it is null.
func exists(path int) condition {
	return func(_ context.Context, doc selected) bool { return len(doc.at(path)) > 0 }
}

// hasValue returns the condition that the value of a field, or one of its members, passes all tests. They get
// the encoding that it would have in an index.
func hasValue(path int, tests ...func(encoded string) bool) condition {
	passes := func(encoded string) bool {
		return !slices.ContainsFunc(tests, func(test func(string) bool) bool { return !test(encoded) })
	}
	return func(ctx context.Context, doc selected) bool {
		value := doc.at(path)
		if hasMembers(value) {
			// Each condition makes its own pass over the members. Writes that need the memory get it in between.
			if ctx.Err() != nil {
				return false
			}
			release := document.Reserve(nil, value)
			defer release()
		}
		return slices.ContainsFunc(encodeField(value, 0, passes), passes)
	}
}
