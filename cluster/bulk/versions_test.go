package bulk

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestSameDocument(t *testing.T) {
	document := []byte(`{"a":[1,2],"b":{"c":null}}`)
	for other, want := range map[string]bool{
		` {"b": {"\u0063": null}, "a": [1, 2]}`: true,
		`{"a":[2,1],"b":{"c":null}}`:            false,
		`{"a":[1,"2"],"b":{"c":null}}`:          false,
		`{"b":[1,2],"a":{"c":null}}`:            false,
		`{"a":[1,2],"b":{},"c":null}`:           false,
		`{"a":[1,2],"b":{"c":null}`:             false,
	} {
		assert.Equal(t, want, sameDocument(document, []byte(other)), other)
	}
}
