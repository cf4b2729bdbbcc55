package node

import (
	"encoding/json"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
)

// The reference model test uses few keys and fields, so that requests often collide. Many contain
// the bytes that tend to break framing, routing and encoding.
var (
	modelKeys = []string{"a/1", "a/2", "a/a/3", "b/line\nbreak", "b/\xff\xfe", `c"},{"delete":"a/1`}

	modelPrefixes = []string{"", "a/", "a/a", "b/"}

	// The long strings differ only at their end.
	modelStrings = []string{"x", "y\n", "\"\u2028", strings.Repeat("long", 80) + "1", strings.Repeat("long", 80) + "2"}

	modelFieldNames = []string{"n", "m", "$$schema", "a\nb", "$schema", ""}

	modelJSONTypes = []string{"application/json", "application/json", "application/json; charset=utf-8", "application/ld+json"}

	modelOtherValues = []modelValue{
		{data: "", contentType: "text/plain"},
		{data: "two\r\nlines", contentType: "text/plain"},
		{data: "\xff\x00\"", contentType: "application/octet-stream"},
		{data: "\xff", contentType: "text/plain"},
		{data: " 42\n", contentType: "application/json"},
		{data: strings.Repeat("[", 9990) + strings.Repeat("]", 9990), contentType: "application/json"},
	}
)

func pick[T any](random *rand.Rand, from ...T) T {
	return from[random.IntN(len(from))]
}

// randomValue returns the body of a PUT or PATCH.
func randomValue(random *rand.Rand, method string) modelValue {
	if method == http.MethodPut && random.IntN(5) == 0 {
		return pick(random, modelOtherValues...)
	}
	object := randomObject(random, method == http.MethodPatch, 2)
	if random.IntN(2) == 0 {
		object["tag"] = randomTag(random)
	}
	if random.IntN(2) == 0 {
		score := pick(random, -1, 1, 2, 10)
		object["score"] = score
		if method == http.MethodPatch {
			object["score"] = map[string]any{"$add": score}
		}
	}
	if random.IntN(2) == 0 {
		address := map[string]any{"city": randomCities(random)}
		object["address"] = pick[any](random, address, address, address, "none", nil)
	}
	data, err := json.MarshalIndent(object, "", "")
	if err != nil {
		panic(err)
	}
	lineBreak := pick(random, "", "", "\n", "\r\n", "\r")
	text := strings.ReplaceAll(string(data)+"\n", "\n", lineBreak)
	return modelValue{data: text, contentType: pick(random, modelJSONTypes...)}
}

// randomTag returns a string, an array or a set.
func randomTag(random *rand.Rand) any {
	array := []any{}
	set := map[string]any{}
	for range random.IntN(4) {
		member := pick(random, modelStrings...)
		array = append(array, member, pick[any](random, member, 2, "2", 2.5, 10, true, false, nil, []any{"x"}, map[string]any{"x": true}))
		set[member] = pick[any](random, true, true, true, true, false, nil, "true")
	}
	if random.IntN(16) == 0 { // too many index entries, whatever a stale replica has
		for i := range 1001 {
			array = append(array, i)
			set[strconv.Itoa(i)] = true
		}
	}
	return pick[any](random, pick(random, modelStrings...), array, set)
}

// randomCities returns a later field of the compound index, with any number of values.
func randomCities(random *rand.Rand) any {
	several := pick[any](random, []any{"x", 2, "null"}, []any{"", true, nil}, map[string]any{"x": true, "z": true, "2": false})
	none := pick[any](random, nil, []any{}, map[string]any{}, []any{nil, []any{"x"}})
	return pick[any](random, pick(random, modelStrings...), "x", "", several, several, several, none, none)
}

func randomObject(random *rand.Rand, isPatch bool, depth int) map[string]any {
	object := map[string]any{}
	for range random.IntN(3) {
		name := pick(random, modelFieldNames[:2+random.IntN(len(modelFieldNames)-1)]...)
		switch choice := random.IntN(10); {
		case choice < 4 && isPatch:
			amount := random.IntN(19) - 9
			addition := map[string]any{"$add": amount}
			if choice == 0 && amount%2 == 0 {
				addition["$min"] = -2
				addition["$max"] = 4
			}
			object[name] = addition
		case choice < 6 && depth > 0:
			object[name] = randomObject(random, isPatch, depth-1)
		default:
			object[name] = pick[any](random, nil, nil, 1, 2, 1.5, "closed", []any{nil, "\n"})
		}
	}
	return object
}
