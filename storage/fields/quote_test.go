package fields

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestSyntaxOfOtherDatabasesIsRefused(t *testing.T) {
	for index, want := range map[string]string{
		"tags[]":       `write tags instead of tags[]; if the field really has this name, write ."tags[]"`,
		"$.t":          `write t instead of $.t; if the field really has this name, write ."$"."t"`,
		"t,-n":         "reverse=true queries it in descending order: write n instead of -n",
		"t,n DESC":     "write n instead",
		"$.a.tags[*]":  "write a.tags instead",
		"tags.*":       "write tags instead",
		"items[0].sku": "an array of their own, and index that; if the field",
	} {
		assert.ErrorContains(t, CheckQuotes(index), want)
	}
	for _, index := range []string{"e-mail", "$id", "@type", "desc", "a.-b", `."$.t"`, `."price [EUR] "`, `."tags[]",."-n"`} {
		assert.NoError(t, CheckQuotes(index))
		assert.NoError(t, ValidateDefinitions(Unquote(index)))
	}
}

func TestEveryStoredIndexCanBeWritten(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		text := rapid.StringOfN(rapid.RuneFrom([]rune(`a- []$*."\`)), 1, 7, -1).Draw(t, "text")
		for _, stored := range []string{text, PathOf(text)} {
			if checkPath(stored) != nil {
				continue
			}
			written := Quote(stored)
			require.NoError(t, CheckQuotes(written))
			require.Equal(t, stored, Unquote(written))
			require.Equal(t, stored, Unquote(stored))
			require.Equal(t, written, Quote(written))
		}
	})
}
