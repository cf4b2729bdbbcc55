package document

import (
	"fmt"
	"math"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/storage/vclock"
)

func adding(delta int64) string { return fmt.Sprintf(`{"n":{"$add":%d}}`, delta) }

func TestConcurrentAdditionsExceed64BitsExactly(t *testing.T) {
	for _, test := range []struct {
		start, step int64
		total, back string
	}{
		{math.MaxInt64 - 10, 8, "9223372036854775813", "9223372036854775805"},
		{math.MinInt64 + 10, -8, "-9223372036854775814", "-9223372036854775806"},
		{0, math.MaxInt64, "18446744073709551614", "9223372036854775807"},
	} {
		a := writer{1, new(uint64)}
		b := writer{2, a.clock}
		base := a.patch(t, Document{}, adding(test.start))
		d := Join(a.patch(t, base, adding(test.step)), b.patch(t, base, adding(test.step)))
		shows(t, "merged", d, `{"n":`+test.total+`}`)

		indexed, err := PossibleValues(vclock.Object{Siblings: []vclock.Sibling{{Value: d.Encode()}}}, [][]string{{"n"}})
		require.NoError(t, err)
		assert.Equal(t, test.total, string(indexed[0][0]))
		assert.ErrorIs(t, d.Patch(a.next(d), []byte(adding(test.step))), ErrNotNumber)
		shows(t, "back within the limits", a.patch(t, d, adding(-test.step)), `{"n":`+test.back+`}`)
		shows(t, "assigned", a.patch(t, d, `{"n":5}`), `{"n":5}`)
	}
}

// The additions of one actor may exceed 64 bits, although the counter never does.
func TestOpposingAdditionsDoNotOverflow(t *testing.T) {
	up := writer{1, new(uint64)}
	down := writer{2, up.clock}
	const step = 3 << 61
	var d Document
	for range 5 {
		d = up.patch(t, d, adding(step))
		shows(t, "up", d, fmt.Sprintf(`{"n":%d}`, step))
		d = down.patch(t, d, adding(-step))
		shows(t, "down", d, `{"n":0}`)
	}
}

// In directory format 11, an actor that adds 5e18 twice has one sum, which has wrapped around.
func TestStoredSumThatHasWrappedKeepsItsTotal(t *testing.T) {
	up := writer{1, new(uint64)}
	down := writer{2, up.clock}
	d := up.patch(t, up.patch(t, Document{}, adding(1)), adding(1))
	d = down.patch(t, d, adding(-5e18))
	d.root.children["n"].sums[0].total = 10e18
	shows(t, "stored", d, `{"n":5000000000000000000}`)

	d = up.patch(t, d, adding(4e18))
	shows(t, "increased", d, `{"n":9000000000000000000}`)
	assert.ErrorIs(t, d.Patch(up.next(d), []byte(adding(1e18))), ErrNotNumber)
}
