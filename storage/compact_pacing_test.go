package storage

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb"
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

func TestCompactionsAreSlowOnlyIfNothingWaits(t *testing.T) {
	burst := func(x rawIndex) { require.NoError(x.t, x.PutMeta("burst", make([]byte, x.db.writeBuffer/2))) }
	for name, event := range map[string]func(rawIndex){
		"idle":            func(rawIndex) { time.Sleep(spaceCheckInterval) },
		"burst of writes": burst,
		"heavy writes": func(x rawIndex) {
			burst(x)
			time.Sleep(spaceCheckInterval)
		},
		"backlog": func(x rawIndex) {
			x.db.pacer.update(x.db.disk.JournalOffset(), 1000, &leveldb.DBStats{LevelTablesCounts: []int{10}})
		},
		"low space":         func(x rawIndex) { x.db.volume.level.Store(spaceLow) },
		"manual compaction": func(x rawIndex) { x.db.throttleWrites(0) },
	} {
		t.Run(name, func(t *testing.T) {
			withRawIndex(t, func(t *testing.T, index rawIndex) {
				index.write("+a")
				time.Sleep(spaceCheckInterval * 3 / 2)
				synctest.Wait()
				require.True(t, index.db.mayCompactSlowly(), "with moderate writes")
				event(index)
				assert.False(t, index.db.mayCompactSlowly())
			})
		})
	}
}
