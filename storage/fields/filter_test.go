package fields

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/storage/vclock"
)

const product = `{"name":"tea","price":9.50,"id":9007199254740993,"code":"5","sold":false,"note":null,"$ref":1,"a.b":2,
	"sizes":[1,20,"x",[3]],"tags":{"hot":true,"old":false},"shop":{"city":"Paris","floor":{"n":2}}}`

func siblingsOf(values ...string) (object vclock.Object) {
	for _, value := range values {
		object.Siblings = append(object.Siblings, vclock.Sibling{ContentType: vclock.TypeJSON, Value: []byte(value)})
	}
	return object
}

func matches(t *testing.T, text string, object vclock.Object) bool {
	filter, err := ParseFilter([]byte(text))
	require.NoError(t, err, text)
	return filter.Matches(t.Context(), object)
}

func TestFilterOperators(t *testing.T) {
	for text, want := range map[string]bool{
		`{}`:                                     true,
		` { "name" : "tea" , "price" : 95e-1 } `: true,
		`{"name":"tea","price":9}`:               false,
		`{"id":9007199254740993}`:                true,
		`{"id":9007199254740992}`:                false,
		`{"code":5}`:                             false,
		`{"code":{"$gt":1}}`:                     false,
		`{"price":{"$lt":"a"}}`:                  false,
		`{"price":{"$lt":9.5}}`:                  false,
		`{"price":{"$lte":9.5,"$gte":9.5}}`:      true,
		`{"price":{"$gt":9.5}}`:                  false,
		`{"name":{"$gt":"te","$lt":"teb"}}`:      true,
		`{"sold":{"$eq":false}}`:                 true,
		`{"sizes":20}`:                           true,
		`{"sizes":3}`:                            false,
		`{"sizes":{"$gt":1,"$lt":20}}`:           false,
		`{"sizes":{"$gt":1,"$lt":21}}`:           true,
		`{"sizes":{"$ne":20}}`:                   false,
		`{"sizes":{"$in":[7,"x"]}}`:              true,
		`{"sizes":{"$in":[]}}`:                   false,
		`{"tags":"hot"}`:                         true,
		`{"tags":"old"}`:                         false,
		`{"none":{"$ne":1,"$exists":false}}`:     true,
		`{"note":{"$exists":true}}`:              true,
		`{"shop.floor.n":2}`:                     true,
		`{".\"$ref\"":1,".\"a.b\"":2}`:           true,
		`{"$or":[{"name":"x"},{"sold":false}]}`:  true,
		`{"$or":[{"name":"x"},{"sold":true}]}`:   false,
	} {
		assert.Equal(t, want, matches(t, text, siblingsOf(product)), text)
	}
}

func TestFilterNeedsOneSiblingThatMatchesInFull(t *testing.T) {
	object := siblingsOf(`{"a":1,"b":1}`, `{"a":2,"b":2}`)
	object.Siblings = append(object.Siblings, vclock.Sibling{Tombstone: true})
	assert.True(t, matches(t, `{"a":2,"b":2}`, object))
	assert.False(t, matches(t, `{"a":1,"b":2}`, object))
	assert.False(t, matches(t, `{"a":{"$exists":false}}`, object), "a tombstone is not a value")

	object.Siblings[0].ContentType = "text/plain"
	assert.False(t, matches(t, `{"a":1}`, object))
	assert.True(t, matches(t, `{"a":{"$exists":false}}`, object))
}

func TestFilterGivesUpOnMembersWhenItsContextEnds(t *testing.T) {
	filter, err := ParseFilter([]byte(`{"sizes":20}`))
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	assert.True(t, filter.Matches(ctx, siblingsOf(product)))
	cancel()
	assert.False(t, filter.Matches(ctx, siblingsOf(product)))
}

var badFilters = map[string]string{
	`[1]`:                         `a filter is a JSON object`,
	`{"a":null}`:                  `"a": cannot compare with null`,
	`{"a":[1]}`:                   `$in takes several values`,
	`{"a":1e99999999999}`:         `"a": cannot compare`,
	`{"a":{}}`:                    `"a": the object has no operator`,
	`{"a":{"b":1}}`:               `"a": "b": unknown operator`,
	`{"a":{"$lt":true}}`:          `"a": "$lt": cannot compare with true`,
	`{"a":{"$ne":1,"$ne":2}}`:     `"a": "$ne" is given twice`,
	`{"a":{"$in":1}}`:             `"a": "$in": use an array`,
	`{"a":{"$exists":1}}`:         `"a": "$exists": use true or false`,
	`{"$and":[]}`:                 `"$and": only $or`,
	`{"$or":[]}`:                  `"$or": use an array of one or more`,
	`{"$or":{"a":1}}`:             `"$or": use an array of one or more`,
	`{"$or":[{},{"b":{"$x":1}}]}`: `"$or": element 2: "b": "$x": unknown operator`,
	`{"a..b":1}`:                  `"a..b": a field name is empty`,
	`{"tags[]":1}`:                `name the array itself`,

	`{"a":"` + strings.Repeat("x", maxFilterBytes) + `"}`:          "at most 4096 bytes",
	`{"` + strings.Repeat("a.", maxListedNames) + `a":1}`:          "at most 64 names",
	strings.Repeat(`{"$or":[`, 5) + "{}" + strings.Repeat("]}", 5): "at most 4 deep",
}

func TestFilterErrorsPointAtTheMistake(t *testing.T) {
	for text, want := range badFilters {
		_, err := ParseFilter([]byte(text))
		assert.ErrorContains(t, err, want, text)
	}
}

// An accepted filter means the same without white space, and as the only alternative of $or.
func FuzzParseFilter(f *testing.F) {
	for text := range badFilters {
		f.Add(text)
	}
	f.Add(`{"sizes": {"$gt": 1, "$ne": 3, "$in": [20, "x"]}, "$or": [{"shop.city": "Paris"}, {"x": {"$exists": true}}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		filter, err := ParseFilter([]byte(text))
		if err != nil {
			return
		}
		compact, err := json.Marshal(map[string][]json.RawMessage{"$or": {json.RawMessage(text)}})
		require.NoError(t, err)
		wrapped, err := ParseFilter(compact)
		if err != nil {
			require.ErrorContains(t, err, "at most")
			return
		}
		assert.Equal(t, filter.Matches(t.Context(), siblingsOf(product)), wrapped.Matches(t.Context(), siblingsOf(product)))
	})
}

func TestSelection(t *testing.T) {
	selected := func(paths, value string) (object string) {
		selection, err := ParseSelection(paths)
		require.NoError(t, err, paths)
		selection.Write(&siblingsOf(value).Siblings[0], func(part []byte) { object += string(part) })
		return object
	}
	for paths, want := range map[string]string{
		"price,id,note":                `{"id":9007199254740993,"note":null,"price":9.50}`,
		"none,name.x,shop.none":        `{}`,
		"shop.floor.n":                 `{"shop":{"floor":{"n":2}}}`,
		"sold,shop.floor.n,shop.city":  `{"shop":{"city":"Paris","floor":{"n":2}},"sold":false}`,
		`tags.hot,shop.city,."a.b"`:    `{"a.b":2,"shop":{"city":"Paris"},"tags":{"hot":true}}`,
		"sizes,$ref,tags.hot,tags.old": `{"$ref":1,"sizes":[1,20,"x",[3]],"tags":{"hot":true,"old":false}}`,
	} {
		assert.Equal(t, want, selected(paths, product), paths)
	}
	assert.Equal(t, "{}", selected("a", `[{"a":1}]`))

	assert.Equal(t, `{"*":1,"-a":2,"b":{"c*":3}}`, selected(`."*",."-a",."b"."c*"`, `{"*":1,"-a":2,"b":{"c*":3,"d":4}}`))
}

func TestSelectionErrors(t *testing.T) {
	for paths, want := range map[string]string{
		"a,a":      "already selected",
		`a,."a"`:   "already selected",
		"a.b,a-,a": "already selected",
		"a,":       "is empty",
		"a, b":     "white space",
		"*":        `values are whole; if the field really has this name, write ."*"`,
		"b.c*":     `write ."b"."c*"`,
		"a.*":      "no wildcards",
		"a,-b":     `"-b": a field cannot be excluded`,
		"a[0]":     "name the array itself",
		`{"a":1}`:  "consists of names and dots",
		"$.a":      "top-level field",
		"a:desc":   "no direction",
	} {
		_, err := ParseSelection(paths)
		require.ErrorContains(t, err, want, paths)
		assert.NotContains(t, err.Error(), "index", paths)
	}
}
