package fields

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

// numbers returns a JSON array of the numbers in [first, end).
func numbers(first, end int) string {
	var elements []string
	for i := first; i < end; i++ {
		elements = append(elements, fmt.Sprint(i))
	}
	return "[" + strings.Join(elements, ",") + "]"
}

func TestCheckWrite(t *testing.T) {
	type siblings = []string
	value := func(first, end int, b string) string { return `{"a":` + numbers(first, end) + `,"b":` + b + `}` }
	text := func(length int) string { return `"` + strings.Repeat("x", length) + `"` }
	oversized := siblings{value(0, 1500, "1")}
	unindexed := siblings{value(0, 200, numbers(0, 200))}
	for name, test := range map[string]struct {
		before  siblings
		after   siblings
		refused bool
	}{
		"at the limit":                   {after: siblings{value(0, 100, numbers(0, 10))}},
		"too many combinations":          {after: siblings{value(0, 91, numbers(0, 11))}, refused: true},
		"too many bytes":                 {after: siblings{value(0, 300, text(1000))}, refused: true},
		"siblings with the same members": {after: siblings{value(0, 600, "1"), value(0, 600, "1")}},
		"siblings with other members":    {after: siblings{value(0, 600, "1"), value(600, 1200, "1")}, refused: true},
		"unchanged":                      {before: oversized, after: oversized},
		"shrunk a little":                {before: oversized, after: siblings{value(1, 1500, "1")}},
		"replaced within the limit":      {before: oversized, after: siblings{value(2000, 3000, "1")}},
		"new status":                     {before: oversized, after: siblings{value(0, 1500, `"closed"`)}},
		"new long text":                  {before: oversized, after: siblings{value(0, 1500, text(100))}, refused: true},
		"member exchanged":               {before: oversized, after: siblings{value(2, 1501, "1")}, refused: true},
		"sibling added":                  {before: oversized, after: siblings{oversized[0], value(0, 1500, "2")}, refused: true},
		"siblings merged":                {before: siblings{value(0, 800, "1"), value(800, 1500, "2")}, after: oversized},
		"siblings multiplied":            {before: siblings{value(0, 900, "1"), value(0, 1, numbers(0, 900))}, after: siblings{value(0, 40, numbers(0, 40))}, refused: true},
		"unindexed and shrunk":           {before: unindexed, after: siblings{value(0, 199, numbers(0, 200))}},
		"unindexed and grown":            {before: unindexed, after: siblings{value(0, 200, numbers(0, 201))}, refused: true},
	} {
		err := CheckWrite("c\na,b", "key", jsonObject(test.before...), jsonObject(test.after...))
		if test.refused {
			assert.ErrorContains(t, err, "1000 entries or 256 KiB in the index a,b", name)
		} else {
			assert.NoError(t, err, name)
		}
	}
}
