package gc

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// countingStore has a number of tombstones in each of the first partitions.
type countingStore struct {
	idleStore
	counts []int64
}

func (s countingStore) TombstoneStats() (stats []storage.TombstoneStat) {
	for partition, count := range s.counts {
		stats = append(stats, storage.TombstoneStat{ReplicaGroup: ring.ReplicaGroup{Partition: partition, N: 3}, Count: count})
	}
	return stats
}

func TestStatusMarksCappedCounts(t *testing.T) {
	layout, owners := threeOwners(t)
	c := collector(owners[0], layout)
	c.config.Store = countingStore{counts: []int64{63, 1}}
	assert.False(t, c.Status().AtLeast)
	c.config.Store = countingStore{counts: []int64{64, 1}}
	assert.True(t, c.Status().AtLeast)
}
