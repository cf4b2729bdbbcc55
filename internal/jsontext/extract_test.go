package jsontext

import (
	"encoding/json"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// decodeAt follows a path with encoding/json.
func decodeAt(value []byte, names []string) []byte {
	for _, name := range names {
		var object map[string]json.RawMessage
		if json.Unmarshal(value, &object) != nil {
			return nil
		}
		value = object[name]
	}
	return value
}

func FuzzExtract(f *testing.F) {
	for _, text := range []string{
		` { "a" : { "b" : [ 1 ] , "c" : { "d" : null } } , "b" : "x" } `,
		`{"a":{"b":1,"c":{"d":2}},"a":{"c":3}}`,
		`{"a":{"b":1},"a":2}`,
		`{"\u0061":{"\u0062":1},"":2}`,
		`{"x":{"a":1},"a":[{"b":1}]}`,
		`[{"a":1}]`, `"a"`, `{}`, ``,
		`{"a":1} 2`, `{"a":{"b":1,}}`, `{"a":{"b"}}`, `{"a":1,"x":tru}`, `{"a`, `{"a":`,
	} {
		f.Add([]byte(text))
	}
	paths := [][]string{{"a", "b"}, {"a"}, {"b"}, {"a", "c", "d"}, {"a", "b"}, {""}}
	extractor := NewExtractor(paths)
	f.Fuzz(func(t *testing.T, text []byte) {
		values := extractor.Extract(text, MaxDepth)
		require.Equal(t, json.Valid(text), values != nil)
		if values == nil || !utf8.Valid(text) {
			return
		}
		for i, names := range paths {
			assert.Equal(t, string(decodeAt(text, names)), string(values[i]), names)
		}
	})
}

func TestExtractLimitsTheDepthOnAndOffItsPaths(t *testing.T) {
	extractor := NewExtractor([][]string{{"a", "a", "a"}})
	for _, text := range []string{`{"a":{"a":{"a":1}}}`, `{"a":{"b":[1]}}`} {
		assert.NotNil(t, extractor.Extract([]byte(text), 3), text)
		assert.Nil(t, extractor.Extract([]byte(text), 2), text)
	}
}
