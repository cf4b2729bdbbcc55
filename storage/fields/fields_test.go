package fields

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/big"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/storage/vclock"
)

// scalars are JSON values that are hard to tell apart or to order.
var scalars = []string{
	`false`, `true`, `0`, `-0.0`, `1`, `1.0`, `10e-1`, `-1`, `2`, `10`, `9`, `0.5`, `0.05`, `-0.5`,
	`1e300`, `1e400`, `-1e400`, `1e-400`, `9007199254740993`, `9007199254740992`, `12`, `123`,
	`-12`, `-123`, `""`, `"a"`, `"ab"`, `"a\u0000"`, `"a\u0000b"`, `"a\u0001"`, `"b"`, `"5"`,
	`"10"`, `"é"`, `"true"`, `"2026-01-02"`,
}

func drawScalar(t *rapid.T) string {
	if rapid.IntRange(0, 3).Draw(t, "long") == 0 {
		n := rapid.IntRange(maxEntryValueLen-3, maxEntryValueLen+3).Draw(t, "length")
		return `"` + strings.Repeat("x", n) + rapid.SampledFrom([]string{"", "y", "z"}).
			Draw(t, "end") + `"`
	}
	return rapid.SampledFrom(scalars).Draw(t, "value")
}

// scalar is what a JSON value means.
type scalar struct {
	kind   int // in order
	number *big.Rat
	text   string
}

func meaning(value string) scalar {
	switch value[0] {
	case 'f':
		return scalar{kind: 0, text: "false"}
	case 't':
		return scalar{kind: 1, text: "true"}
	case '"':
		var text string
		if err := json.Unmarshal([]byte(value), &text); err != nil {
			panic(err)
		}
		return scalar{kind: 3, text: text}
	}
	n, ok := new(big.Rat).SetString(value)
	if !ok {
		panic(value)
	}
	return scalar{kind: 2, number: n}
}

func (s scalar) compare(o scalar) int {
	if s.kind == 2 && o.kind == 2 {
		return s.number.Cmp(o.number)
	}
	return cmp.Or(cmp.Compare(s.kind, o.kind), strings.Compare(s.text, o.text))
}

// reads reports whether a text of a question stands for the value.
func (s scalar) reads(text string) bool {
	if s.kind != 2 {
		return s.text == text
	}
	n, ok := new(big.Rat).SetString(text)
	return ok && isNumber(text) && s.number.Cmp(n) == 0
}

// within reports whether the value lies between two bounds.
func (s scalar) within(from, to string) bool {
	if from == "" && to == "" {
		return true
	}
	if s.kind == 3 {
		return s.text >= from && (to == "" || s.text < to)
	}
	if s.kind != 2 || from != "" && !isNumber(from) || to != "" && !isNumber(to) {
		return false
	}
	return (from == "" || s.number.Cmp(meaning(from).number) >= 0) &&
		(to == "" || s.number.Cmp(meaning(to).number) < 0)
}

// Encoded values are in the order of the values, and equal if these are.
func TestOrder(t *testing.T) {
	for _, a := range scalars {
		for _, b := range scalars {
			ea, ok1 := appendJSON(nil, json.RawMessage(a))
			eb, ok2 := appendJSON(nil, json.RawMessage(b))
			want := meaning(a).compare(meaning(b))
			require.True(t, ok1, "%s and %s", a, b)
			require.True(t, ok2, "%s and %s", a, b)
			assert.Equal(t, want, strings.Compare(string(ea), string(eb)), "%s and %s", a, b)
			if string(ea) != string(eb) && strings.HasPrefix(string(ea), string(eb)) {
				t.Errorf("encoding of %s: got %q, want it not to start with %q, the encoding of %s", a, ea, eb, b)
			}
		}
	}
}

// A question finds exactly the keys that a model finds, each at one entry, and that lies in the
// ranges that a store searches.
func TestQueriesFindWhatAModelFinds(t *testing.T) {
	text := func(t *rapid.T) string {
		if s := meaning(drawScalar(t)); s.kind != 2 {
			return s.text
		}
		return rapid.SampledFrom([]string{"1", "10", "-1", "0.5", "9007199254740993", "1e400"}).
			Draw(t, "number")
	}
	rapid.Check(t, func(t *rapid.T) {
		names := []string{"a", "b", "c"}[:rapid.IntRange(1, 3).Draw(t, "fields")]
		q := Query{By: strings.Join(names, ",")}
		for range rapid.IntRange(0, len(names)).Draw(t, "is") {
			q.Is = append(q.Is, text(t))
		}
		if len(q.Is) < len(names) && rapid.Bool().Draw(t, "bounds") {
			q.From, q.To = text(t), text(t)
		}
		ranges, err := q.Ranges()
		require.NoError(t, err)
		var o vclock.Object
		want := false
		for i := range rapid.IntRange(1, 3).Draw(t, "siblings") {
			matches, value := true, `{"z":[]`
			for j, name := range names {
				v := drawScalar(t)
				value += fmt.Sprintf(`,%q: %s `, name, v)
				if j < len(q.Is) {
					matches = matches && meaning(v).reads(q.Is[j])
				} else if j == len(q.Is) {
					matches = matches && meaning(v).within(q.From, q.To)
				}
			}
			o.Siblings = append(o.Siblings, vclock.Sibling{
				Dot: vclock.Dot{Actor: 1, Counter: uint64(i)}, ContentType: vclock.TypeJSON,
				Value: []byte(value + "}"),
			})
			want = want || matches
		}
		reverse := rapid.Bool().Draw(t, "reverse")
		search := Search{Index: Index{Fields: q.By}, Ranges: ranges, Reverse: reverse}
		entry := search.FirstEntry("key", o)
		found := entry != ""
		if found != want {
			t.Fatalf("%+v finds %s: %v, want %v", q, o.Siblings[0].Value, found, want)
		}
		in, last := 0, ""
		for _, r := range EntryRanges(ranges) {
			if r.From < last {
				t.Fatalf("%+v: range start: got %q, want at least %q (no overlap)", q, r.From, last)
			}
			last = r.To
			if r.From <= entry && entry < r.To {
				in++
			}
		}
		if found && in != 1 {
			t.Fatalf("%+v: entry %q is in %d ranges, want 1", q, entry, in)
		}
	})
}

func TestNoEntry(t *testing.T) {
	for _, value := range []string{
		``, `5`, `"a"`, `null`, `[{"a":1}]`, `{}`, `{"a":null}`, `{"a":[1]}`, `{"a":{"b":1}}`,
		`{"A":1}`, `{"a":1e9999999999}`, `{"a":1`,
	} {
		o := vclock.Object{Siblings: []vclock.Sibling{
			{ContentType: vclock.TypeJSON, Value: []byte(value)},
			{ContentType: vclock.TypeText, Value: []byte(`{"a":1}`)},
			{Value: []byte(`{"a":1}`)},
			{Tombstone: true},
		}}
		if got := EntryValues("key", o, []Index{{Fields: "a", Sparse: true}})[0]; len(got) != 0 {
			t.Errorf("index entries of %s: got %q, want none", value, got)
		}
	}
}

func TestNestedFields(t *testing.T) {
	paris := string(appendString(nil, "Paris"))
	for value, found := range map[string]bool{
		`{"a":{"b":{"c":"Paris"}}}`:                           true,
		"{ \"a\" :\n{\"x\":1, \"b\": {\"c\": \"Paris\" } } }": true,
		`{"a.b.c":"Paris"}`:                                   false,
		`{"a":[{"b":{"c":"Paris"}}]}`:                         false,
		`{"a":{"b":"Paris"}}`:                                 false,
		`{"a":{"b":{"c":"Paris"}},"a":1}`:                     false,
	} {
		o := vclock.Object{Siblings: []vclock.Sibling{
			{ContentType: "application/ld+json", Value: []byte(value)},
		}}
		got := entryValues(o, "a.b.c")
		if found {
			assert.Equal(t, []string{paris}, got, value)
		} else {
			assert.Empty(t, got, value)
		}
	}
}

func TestOrderOfLongValues(t *testing.T) {
	entry := func(length int, end, key string) string {
		e, _ := IndexEntry(string(appendString(nil, strings.Repeat("x", length)+end)), key)
		return e
	}
	assert.LessOrEqual(t, entry(3098, "a", "2"), entry(3098, "b", "1"), "the last byte within the limit does not decide")
	assert.GreaterOrEqual(t, entry(3099, "a", "2"), entry(3099, "b", "1"), "beyond the limit, the key does not decide")
}

// Each write to a bucket with an index does this, while it holds the key.
func TestManyMembersTakeLittleMemory(t *testing.T) {
	value := []byte(`{"a":1`)
	for i := range 100_000 {
		value = fmt.Appendf(value, `,"%x":1`, i)
	}
	o := vclock.Object{Siblings: []vclock.Sibling{
		{ContentType: vclock.TypeJSON, Value: append(value, '}')},
	}}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	found := entryValues(o, "a")
	runtime.ReadMemStats(&after)
	assert.Len(t, found, 1)
	assert.LessOrEqual(t, int(after.TotalAlloc-before.TotalAlloc), 4*len(value), "bytes allocated")
}

func TestCheck(t *testing.T) {
	for indexes, ok := range map[string]bool{
		"": true, "email": true, "customer,created": true, "a\nb\na,b": true, "e-mail": true,
		",": false, "a,": false, "a,a": false, "a\na": false, "a\n": false, "a\x00": false,
		"a,b,c,d,e,f,g,h": true, "a,b,c,d,e,f,g,h,i": false, strings.Repeat("a", 256): false, "\xff": false,
		"address.city": true, "first name": true, "city, since": false, "a ": false, "a. b": false,
		".a": false, "a.": false, "a..b": false,
		`."a.b",c`: true, `."a"`: false, `.""`: false, `."a,b"`: false, `."a.b".c`: false, `."a\x2cb"`: false,
		numberedIndexes(32): true, numberedIndexes(33): false,
	} {
		err := ValidateDefinitions(indexes)
		assert.Equal(t, ok, err == nil, "%q: %v", indexes, err)
	}
}

func numberedIndexes(count int) string {
	var indexes []string
	for i := range count {
		indexes = append(indexes, fmt.Sprint(i))
	}
	return strings.Join(indexes, "\n")
}

func TestEveryTopLevelFieldHasAPath(t *testing.T) {
	for name, want := range map[string]string{
		`"a\%`:                   `"a\%`, // stored definitions have such names without quotes
		"a.b":                    `."a.b"`,
		"a,\n":                   `."a\u002c\u000a"`,
		" é":                     `." é"`,
		`."\"`:                   `.".\"\\\""`,
		strings.Repeat(",", 255): `."` + strings.Repeat(`\u002c`, 255) + `"`,
	} {
		path := PathOf(name)
		if path != want {
			t.Errorf("PathOf(%q) = %s, want %s", name, path, want)
		}
		assert.NoError(t, ValidateDefinitions(path))
		value, err := json.Marshal(map[string]any{name: 1, "a": map[string]int{"b": 2}})
		require.NoError(t, err)
		if got := extractFields(siblingsOf(string(value)), Index{Fields: path})[0][path]; string(got) != "1" {
			t.Errorf("%s selects %s in %s, want 1", path, got, value)
		}
	}
}

func TestExpansionOfAQueryIsBounded(t *testing.T) {
	for digits, wantValid := range map[int]bool{256: true, 257: false} {
		query := Query{By: "a,b,c,d,e,f,g,h", Is: slices.Repeat([]string{strings.Repeat("1", digits)}, 8)}
		if _, err := query.Ranges(); (err == nil) != wantValid {
			t.Errorf("eight numbers of %d digits: got the error %v, want valid = %v", digits, err, wantValid)
		}
	}
}

// Queries derive an entry from the full value, and must arrive at the stored one.
func TestEntryValuesMatchTheFullValues(t *testing.T) {
	indexes := []string{"a", "a,b", "b,a", "a,missing", "a,c"}
	for _, length := range []int{0, 3092, 3097, 3098, 3099, 5000} {
		value := `{"a":"` + strings.Repeat("x", length) + `","b":-1.5,"c":null}`
		o := vclock.Object{Siblings: []vclock.Sibling{{ContentType: vclock.TypeJSON, Value: []byte(value)}}}
		for _, index := range indexes {
			search := searchFor(t, Query{By: index})
			assert.Equal(t, []string{search.FirstEntry("", o)}, entryValues(o, index), "index %s, %d bytes", index, length)
		}
	}
}
