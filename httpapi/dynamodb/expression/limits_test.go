package expression

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
)

func unlimited(int64) error { return nil }

func TestUpdateCannotRepeatALargeValue(t *testing.T) {
	old := stored(t, `{"l":["`+strings.Repeat("x", item.MaxSize/2)+`"]}`)
	var copies []string
	for i := range 10 {
		copies = append(copies, fmt.Sprintf("a%d = l", i))
	}
	nested := "a = " + strings.Repeat("list_append(l,if_not_exists(x,", 10) + "l" + strings.Repeat("))", 10)
	for _, actions := range []string{strings.Join(copies, ","), nested} {
		update, err := ParseUpdate("SET "+actions, &Placeholders{})
		require.NoError(t, err)
		_, err = update.Apply(old, unlimited)
		wantError(t, actions, err, "exceeded the maximum allowed size")
	}
}

// Each repetition would search the same large attribute again.
func TestLegacyFilterCannotRepeatAnAttribute(t *testing.T) {
	const filter = `{"a":{"ComparisonOperator":"NULL"},"a":{"ComparisonOperator":"NULL"}}`
	r := item.NewReader(filter)
	ReadComparisons(&r, "ScanFilter")
	wantError(t, filter, r.Finish(), "twice")
}
