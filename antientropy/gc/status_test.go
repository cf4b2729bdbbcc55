package gc

import (
	"testing"
	"testing/synctest"
	"time"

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

// memberWithDeadPeer is a fake Membership in which one node may be dead.
type memberWithDeadPeer struct {
	member
	dead ring.NodeID
}

func (m *memberWithDeadPeer) Alive(id ring.NodeID) bool { return id != m.dead }

func TestLongestBlockage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		layout, owners := threeOwners(t)
		members := &memberWithDeadPeer{member: member{owners[0], layout}, dead: owners[1]}
		c := collector(owners[0], layout)
		c.config.Membership = members
		anHourAfterRounds := func(failedPartitions ...int) time.Duration {
			reasons := map[ring.ReplicaGroup]blocker{}
			for _, partition := range failedPartitions {
				reasons[ring.ReplicaGroup{Partition: partition, N: 3}] = blocker{reason: "hints"}
			}
			c.recordBlockers(reasons)
			time.Sleep(time.Hour)
			return c.LongestBlockage()
		}

		c.config.Store = countingStore{}
		assert.Zero(t, anHourAfterRounds(), "nothing to collect")
		c.config.Store = countingStore{counts: []int64{1, 1}}
		assert.Equal(t, time.Hour, anHourAfterRounds())
		assert.Equal(t, 2*time.Hour, anHourAfterRounds())

		members.dead = ""
		assert.Zero(t, c.LongestBlockage(), "the member has returned")
		assert.Equal(t, time.Hour, anHourAfterRounds(0), "the outage does not count")
		assert.Equal(t, 2*time.Hour, anHourAfterRounds(0))
		assert.Equal(t, time.Hour, anHourAfterRounds(1), "another group")
		assert.Zero(t, anHourAfterRounds())
	})
}
