package api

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

func checkAgreesWithStandardLibrary(t *testing.T, text []byte) {
	t.Helper()
	if got, want := hasJSONSyntax(text), json.Valid(text); got != want {
		t.Fatalf("hasJSONSyntax(%q) = %v, but json.Valid says %v", text, got, want)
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

func TestJSONValueLength(t *testing.T) {
	nested := func(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }
	for text, want := range map[string]int{
		``:                         0,
		`[1,]`:                     0,
		`12,3`:                     2,
		` {"a":"}"} ,"b":1}`:       11,
		nested(MaxJSONDepth) + "]": 2 * MaxJSONDepth,
		nested(MaxJSONDepth + 1):   0,
	} {
		got, ok := JSONValueLength([]byte(text))
		assert.Equal(t, want, got, "%.30q", text)
		assert.Equal(t, want > 0, ok, "%.30q", text)
	}
}

func FuzzJSONSyntax(f *testing.F) {
	for _, sample := range syntaxSamples {
		f.Add([]byte(sample))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if !exceedsMaxDepth(text) {
			checkAgreesWithStandardLibrary(t, text)
		}
	})
}

func BenchmarkJSONSyntax(b *testing.B) {
	texts := map[string]string{
		"strings": `{` + strings.Repeat(`"field":"`+strings.Repeat("x", 100)+`",`, 10) + `"n":1}`,
		"mixed":   `[` + strings.Repeat(`{"id":12345,"tags":["a","b"],"ok":true,"price":9.5},`, 20) + `null]`,
	}
	checks := map[string]func([]byte) bool{"rondo": hasJSONSyntax, "standard": json.Valid}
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
