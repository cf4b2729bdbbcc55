package fields

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func searchFor(t require.TestingT, query Query) *Search {
	ranges, err := query.Ranges()
	require.NoError(t, err)
	return &Search{Index: Index{Fields: query.By}, Ranges: ranges}
}

func TestFieldWithoutValueSortsFirstAndMatchesNothing(t *testing.T) {
	for _, value := range []string{`{"a":1}`, `{"a":1,"b":null}`, `{"a":1,"b":[]}`, `{"a":1,"b":{}}`, `{"a":1,"b":[null]}`} {
		search := searchFor(t, Query{By: "a,b", Is: []string{"1"}})
		entry := search.FirstEntry("z", jsonObject(value))
		require.NotEmpty(t, entry, value)
		assert.Less(t, entry, search.FirstEntry("a", jsonObject(`{"a":1,"b":false}`)), value)

		for _, query := range []Query{
			{By: "a,b", Is: []string{"1", "null"}},
			{By: "a,b", Is: []string{"1", ""}},
			{By: "a,b", Is: []string{"1", string(rune(kindMissing))}},
			{By: "a,b", Is: []string{"1"}, To: "5"},
			{By: "a,b", Is: []string{"1"}, From: "\x00"},
			{By: "b,a"},
		} {
			assert.Empty(t, searchFor(t, query).FirstEntry("z", jsonObject(value)), "%+v on %s", query, value)
		}
	}
}

// A search of an object visits the same entries as a scan of the stored ones.
func TestSearchAgreesWithStoredEntries(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		field := func() string {
			scalar := rapid.OneOf(rapid.Just("1"), rapid.Just(`"a"`), rapid.Custom(drawScalar))
			return strings.Join(rapid.SliceOfN(scalar, 0, 3).Draw(t, "members"), ",")
		}
		value := func() string { return fmt.Sprintf(`{"a":[%s],"b":[%s],"c":[%s]}`, field(), field(), field()) }
		object := jsonObject(value(), value())
		search := searchFor(t, Query{
			By:   "a,b,c",
			Is:   rapid.SliceOfN(rapid.SampledFrom([]string{"1", "a"}), 0, 2).Draw(t, "is"),
			From: rapid.SampledFrom([]string{"", "1", "a"}).Draw(t, "from"),
			To:   rapid.SampledFrom([]string{"", "9", "b"}).Draw(t, "to"),
		})
		search.Reverse = rapid.Bool().Draw(t, "reverse")

		stored := slices.DeleteFunc(entryValues(object, "a,b,c"), func(v string) bool {
			return !slices.ContainsFunc(search.Ranges, func(r Range) bool { return r.From <= v && v < r.To })
		})
		if search.Reverse {
			slices.Reverse(stored)
		}
		for _, want := range stored {
			search.After = search.FirstEntry("key", object)
			require.Equal(t, want+"key", search.After)
		}
		require.Empty(t, search.FirstEntry("key", object), "after the last entry")
	})
}

func TestCombinationsAreNotEnumerated(t *testing.T) {
	const index = "a,b,c,d,e,f,g,h"
	object := jsonObject(fmt.Sprintf(`{"a":%[1]s,"b":%[1]s,"c":%[1]s,"d":%[1]s,"e":%[1]s,"f":%[1]s,"g":%[1]s,"h":%[1]s}`, numbers(0, 256)))
	assert.Equal(t, []string{OversizedRange.From, UnindexedRange.From}, entryValues(object, index))
	assert.Error(t, checkWrite(index, jsonObject(), object))
	assert.NoError(t, checkWrite(index, object, object))

	want := strings.Join(encodeAll("200", "7", "31", "0", "0", "0", "0", "0"), "") + "key"
	assert.Equal(t, want, searchFor(t, Query{By: index, Is: []string{"200", "7"}, From: "30.5"}).FirstEntry("key", object))
}
