package fields

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/vclock"
)

func jsonObject(values ...string) (object vclock.Object) {
	for _, value := range values {
		object.Siblings = append(object.Siblings, vclock.Sibling{ContentType: vclock.TypeJSON, Value: []byte(value)})
	}
	return object
}

func entryValues(object vclock.Object, index string) []string {
	values := EntryValues("key", object, []Index{{Fields: index}})[0]
	slices.Sort(values)
	return slices.Compact(values)
}

func encodeAll(values ...string) (encoded []string) {
	for _, value := range values {
		b, _ := appendJSON(nil, json.RawMessage(value))
		encoded = append(encoded, string(b))
	}
	return encoded
}

func TestMembers(t *testing.T) {
	for field, want := range map[string][]string{
		`[]`:                               nil,
		`[ ]`:                              nil,
		`[null,["x"],{"x":true}]`:          nil,
		`{"x":false,"y":1,"z":{"x":true}}`: nil,
		`{"x":true,"x":false}`:             nil,
		`[ "x" , 5, "x", 5.0, true ]`:      {`true`, `5`, `"x"`},
		`{"\u0078": true ,"5":true}`:       {`"5"`, `"x"`},
	} {
		object := jsonObject(`{"b":1,"a": ` + field + `}`)
		assert.Equal(t, encodeAll(want...), entryValues(object, "a"), field)
		assert.Len(t, entryValues(object, "a,b"), len(want), "%s as the first field", field)
		assert.Len(t, entryValues(object, "b,a"), max(1, len(want)), "%s as a later field", field)
		assert.Empty(t, EntryValues("key", object, []Index{{Fields: "b,a", Sparse: true}})[0], "%s in a sparse index", field)
	}
}

func TestEntriesOfOneKeyAreLimited(t *testing.T) {
	withMembers := func(count int) vclock.Object {
		return jsonObject(`{"a":[` + strings.ReplaceAll(numberedIndexes(count), "\n", ",") + `]}`)
	}
	unindexed := []string{OversizedRange.From, UnindexedRange.From}
	assert.Len(t, entryValues(withMembers(MaxEntries), "a"), MaxEntries)
	assert.Contains(t, entryValues(withMembers(MaxEntries+1), "a"), OversizedRange.From)
	assert.Len(t, entryValues(withMembers(MaxStoredEntries), "a"), MaxStoredEntries+1)
	assert.Equal(t, unindexed, entryValues(withMembers(MaxStoredEntries+1), "a"))
	assert.Equal(t, unindexed, EntryValues(strings.Repeat("k", 1024), withMembers(3000), []Index{{Fields: "a"}})[0], "with a long key")
}

// patchReplica applies a patch to one replica of a document, as a write with w=1 does.
func patchReplica(t require.TestingT, object vclock.Object, actor vclock.Actor, now, expiry uint64, patch string) vclock.Object {
	d, oldExpiry, err := document.JoinAt(object, now)
	require.NoError(t, err)
	if oldExpiry != 0 && oldExpiry <= now {
		d.Expire(now)
	}
	dot := vclock.Dot{Actor: actor, Counter: object.Clock.NextCounter(actor)}
	if err := d.Patch(document.Version{Dot: dot, Time: now}, []byte(patch)); err != nil {
		if !errors.Is(err, document.ErrNotSet) {
			require.ErrorIs(t, err, document.ErrNotNumber)
		}
		return object
	}
	d.Seen = object.Clock.With(dot)
	object, _ = object.Put(actor, object.Clock, vclock.Sibling{Time: now, Expiry: expiry, ContentType: vclock.TypeDocument, Value: d.Encode()})
	return object
}

func TestCounterHasOneEntry(t *testing.T) {
	start := patchReplica(t, vclock.Object{}, 1, 1, 0, `{"a":100}`)
	left := patchReplica(t, start, 1, 2, 0, `{"a":{"$add":1}}`)
	right := patchReplica(t, start, 2, 3, 0, `{"a":{"$add":2}}`)
	assert.Equal(t, encodeAll("101"), entryValues(left, "a"))
	assert.Equal(t, encodeAll("103"), entryValues(vclock.MergeObjects(left, right), "a"))
}

// Whatever readers see in a document at any time has an entry. Without counters, it already has one on
// either replica before the two are merged.
func TestDocumentHasEntriesForWhatReadersSee(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		changes := []string{`null`, `5`, `7`, `"x"`, `["y",5]`, `{"x":true}`, `{"z":true,"n":1}`, `{"x":false}`, `{"z":null}`}
		hasCounters := rapid.Bool().Draw(t, "counters")
		if hasCounters {
			changes = append(changes, slices.Repeat([]string{`{"$add":1}`, `{"$add":10}`}, 8)...)
		}
		patches := []string{`{}`, `{"a":null}`, `{"a":"hides b"}`}
		for _, change := range changes {
			patches = append(patches, fmt.Sprintf(`{"a":{"b":%s}}`, change))
		}

		var replicas [3]vclock.Object
		for now := uint64(10); now < 40; now++ {
			i := rapid.IntRange(0, 2).Draw(t, "replica")
			expiry := rapid.SampledFrom([]uint64{0, now + 1, now + 5}).Draw(t, "expiry")
			replicas[i] = patchReplica(t, replicas[i], vclock.Actor(i+1), now, expiry, rapid.SampledFrom(patches).Draw(t, "patch"))
			other := replicas[rapid.IntRange(0, 2).Draw(t, "other")]
			merged := vclock.MergeObjects(replicas[i], other)
			before := slices.Concat(entryValues(replicas[i], "a.b"), entryValues(other, "a.b"))

			for _, readAt := range []uint64{now - 3, now, now + 3} {
				d, _, err := document.JoinAt(merged, readAt)
				require.NoError(t, err)
				shown := string(d.AppendJSON(nil))
				for _, value := range entryValues(jsonObject(shown), "a.b") {
					require.Contains(t, entryValues(merged, "a.b"), value, shown)
					if !hasCounters {
						require.Contains(t, before, value, "%s before the merge", shown)
					}
				}
			}
			if rapid.Bool().Draw(t, "repair") {
				replicas[i] = merged
			}
		}
	})
}
