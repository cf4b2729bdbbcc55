package storage

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Few pairs of replicas begin their third compaction of level 0 within half a memtable of each other.
func TestCompactionsAreStaggered(t *testing.T) {
	const pairs = 1000
	random := rand.New(rand.NewPCG(1, 1))
	for _, volume := range []int64{0, 1 << 30} {
		memtable := databaseOptions(defaultWriteBuffer, volume, minHandles).WriteBuffer
		thirdCompaction := func() int {
			options := databaseOptions(defaultWriteBuffer, volume, minHandles)
			staggerCompactions(options, random.IntN)
			require.LessOrEqual(t, options.WriteBuffer, memtable)
			return 3 * options.CompactionL0Trigger * options.WriteBuffer
		}
		together := 0
		for range pairs {
			first := thirdCompaction()
			second := thirdCompaction()
			if max(first-second, second-first) < memtable/2 {
				together++
			}
		}
		assert.Less(t, together, pairs/5, "volume of %d bytes", volume)
	}
}
