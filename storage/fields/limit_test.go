package fields

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/storage/vclock"
)

// numbers returns a JSON array of the numbers in [first, end).
func numbers(first, end int) string {
	var elements []string
	for i := first; i < end; i++ {
		elements = append(elements, fmt.Sprint(i))
	}
	return "[" + strings.Join(elements, ",") + "]"
}

func checkWrite(indexes string, before, after vclock.Object) error {
	write := Write{Key: "key", Before: before, After: after}
	_, err := write.Check(indexes)
	return err
}

func TestCheckWrite(t *testing.T) {
	type siblings = []string
	value := func(first, end int, b string) string { return `{"a":` + numbers(first, end) + `,"b":` + b + `}` }
	text := func(length int) string { return `"` + strings.Repeat("x", length) + `"` }
	oversized := siblings{value(0, 1500, "1")}
	merged := siblings{value(0, 1000, "1"), value(1000, 2000, "1"), value(2000, 3000, "1")}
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
		"new long text":                  {before: oversized, after: siblings{value(0, 1500, text(300))}, refused: true},
		"member exchanged":               {before: oversized, after: siblings{value(1, 1501, "1")}},
		"member added":                   {before: oversized, after: siblings{value(0, 1501, "1")}, refused: true},
		"sibling added":                  {before: oversized, after: siblings{oversized[0], value(0, 1500, "2")}, refused: true},
		"siblings merged":                {before: siblings{value(0, 800, "1"), value(800, 1500, "2")}, after: oversized},
		"large merge made one version":   {before: merged, after: siblings{value(0, 3000, "1")}, refused: true},
		"large merge rewritten in part":  {before: merged, after: siblings{merged[0], merged[1], value(0, 1000, "2")}, refused: true},
		"unindexed with a new sibling":   {before: unindexed, after: siblings{unindexed[0], value(0, 2, "1")}, refused: true},
		"long array grown":               {before: siblings{value(0, 10_010, "1")}, after: siblings{value(0, 10_011, "1")}, refused: true},
		"unindexed and shrunk":           {before: unindexed, after: siblings{value(0, 199, numbers(0, 200))}},
		"unindexed and grown":            {before: unindexed, after: siblings{value(0, 200, numbers(0, 201))}, refused: true},
	} {
		err := checkWrite("c\na,b", jsonObject(test.before...), jsonObject(test.after...))
		if test.refused {
			assert.ErrorContains(t, err, "1000 entries or 256 KiB in the index a,b", name)
		} else {
			assert.NoError(t, err, name)
		}
	}
}

func TestLargeSetInADocumentOnlyLosesMembers(t *testing.T) {
	set := `{"a":{"` + strings.ReplaceAll(numberedIndexes(2500), "\n", `":true,"`) + `":true}}`
	before := patchReplica(t, vclock.Object{}, 1, 1, 0, set)
	for patch, wantAllowed := range map[string]bool{
		`{"b":1}`:                     true,
		`{"a":{"0":null,"1":false}}`:  true,
		`{"a":{"0":null,"new":true}}`: false,
		set:                           false, // these members would survive a concurrent replacement
	} {
		write := Write{Key: "key", Body: []byte(patch), Before: before, After: patchReplica(t, before, 1, 2, 0, patch)}
		_, err := write.Check("a")
		assert.Equal(t, wantAllowed, err == nil, "%.40s: %v", patch, err)
	}
}

func TestCheckReturnsTheSizeOfTheEntries(t *testing.T) {
	write := Write{Key: "key", After: jsonObject(`{"a":["x","long",3],"b":[true,12]}`)}
	got, err := write.Check("a,b")
	require.NoError(t, err)
	assert.Equal(t, len(strings.Join(entryValues(write.After, "a,b"), "key")+"key"), got)
}
