package jsontext

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

// syntaxSamples together use every rule of the grammar.
var syntaxSamples = []string{
	``, `0`, `-12.50e+10`, `1E-2`, ` true `, `false`, "\tnull\r\n", `"é\"\\\/\b\f\n\r\t\u09aF"`,
	`[]`, `[ ]`, `{}`, `{ }`, `[1, [2,"x"] ,{}]`, `{"a":1, "b" : {"c":[null]} }`,
}

func isValid(text []byte) bool {
	_, rest, ok := CutValue(text)
	return ok && len(rest) == 0
}

func checkAgreesWithStandardLibrary(t *testing.T, text []byte) {
	t.Helper()
	if got, want := isValid(text), json.Valid(text); got != want {
		t.Fatalf("isValid(%q) = %v, but json.Valid says %v", text, got, want)
	}
}

// TestJSONSyntaxAfterEveryEdit truncates each sample, and deletes, replaces and inserts every byte at
// every position.
func TestJSONSyntaxAfterEveryEdit(t *testing.T) {
	for _, sample := range syntaxSamples {
		text := []byte(sample)
		for i := range len(text) + 1 {
			before := text[:i]
			after := text[min(i+1, len(text)):]
			checkAgreesWithStandardLibrary(t, before)
			checkAgreesWithStandardLibrary(t, slices.Concat(before, after))
			for c := range 256 {
				checkAgreesWithStandardLibrary(t, slices.Concat(before, []byte{byte(c)}, after))
				checkAgreesWithStandardLibrary(t, slices.Concat(before, []byte{byte(c)}, text[i:]))
			}
		}
	}
}

func TestValueLength(t *testing.T) {
	const maxDepth = 2
	for _, test := range []struct {
		text   string
		length int
		err    error
	}{
		{``, 0, ErrSyntax},
		{`[1,]`, 0, ErrSyntax},
		{`12,3`, 2, nil},
		{` {"a":"}"} ,"b":1}`, 11, nil},
		{`[[],["["]]]`, 10, nil},
		{`[[[]]]`, 0, ErrDepth},
		{`{"a":[1,{}]}`, 0, ErrDepth},
	} {
		length, err := ValueLength([]byte(test.text), maxDepth)
		assert.Equal(t, test.length, length, test.text)
		assert.ErrorIs(t, err, test.err, test.text)
	}
}

// Callers validate with encoding/json, and then rely on CutValue to accept the same text.
func TestMaxDepthIsThatOfTheStandardLibrary(t *testing.T) {
	for _, depth := range []int{MaxDepth, MaxDepth + 1} {
		text := []byte(strings.Repeat("[", depth) + strings.Repeat("]", depth))
		assert.Equal(t, json.Valid(text), isValid(text), "depth %d", depth)
	}
}

func FuzzJSONSyntax(f *testing.F) {
	for _, sample := range syntaxSamples {
		f.Add([]byte(sample))
	}
	f.Fuzz(checkAgreesWithStandardLibrary)
}

func BenchmarkJSONSyntax(b *testing.B) {
	texts := map[string]string{
		"strings": `{` + strings.Repeat(`"field":"`+strings.Repeat("x", 100)+`",`, 10) + `"n":1}`,
		"mixed":   `[` + strings.Repeat(`{"id":12345,"tags":["a","b"],"ok":true,"price":9.5},`, 20) + `null]`,
	}
	checks := map[string]func([]byte) bool{"rondo": isValid, "standard": json.Valid}
	for textName, text := range texts {
		for checkName, check := range checks {
			b.Run(textName+"/"+checkName, func(b *testing.B) {
				encoded := []byte(text)
				b.SetBytes(int64(len(encoded)))
				for b.Loop() {
					check(encoded)
				}
			})
		}
	}
}
