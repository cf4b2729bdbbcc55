package call

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestMalformedJSONHasAPosition(t *testing.T) {
	for text, position := range map[string]string{
		"":                   "line 1, column 1 ",
		`{"a":“b”}`:          "line 1, column 6 ",
		"[\xff]":             "line 1, column 2 ",
		`[1,]`:               "line 1, column 4 ",
		"[\n{\"ü\":1} {}\n]": "line 2, column 9 ",
	} {
		assert.ErrorContains(t, CheckJSON([]byte(text)), position)
	}
}
