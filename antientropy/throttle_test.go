package antientropy

import (
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// timePerObject is how long a slowStore takes to read or merge an object.
const timePerObject = 50 * time.Microsecond

type slowStore struct{ Store }

func (s slowStore) ReadLeaves(group ring.ReplicaGroup, leaves []int, yield func(int, ring.Key, storage.ScannedObject, uint64) bool) ([]bool, error) {
	count := 0
	intact, err := s.Store.ReadLeaves(group, leaves, func(leafIndex int, key ring.Key, object storage.ScannedObject, digest uint64) bool {
		count++
		return yield(leafIndex, key, object, digest)
	})
	time.Sleep(time.Duration(count) * timePerObject)
	return intact, err
}

func (s slowStore) Merge(key ring.Key, object []byte) error {
	time.Sleep(timePerObject)
	return s.Store.Merge(key, object)
}

// However slow client requests are on both nodes, a transfer keeps half of its speed, and one that
// restores lost redundancy two thirds.
func TestTransfersKeepTheirShare(t *testing.T) {
	for _, test := range []struct {
		name         string
		wantSlowdown float64
		transfer     func(t *testing.T, nodes []*testNode)
	}{
		{"join", 2, func(t *testing.T, nodes []*testNode) {
			adopt(t, start(t, nodes[0].Layout(), nil, nodes...), nodes...)
			nodes[3].advanceAll(t.Context())
		}},
		{"replacement", 1.5, func(t *testing.T, nodes []*testNode) {
			lost := []ring.NodeID{nodes[2].id}
			adopt(t, start(t, nodes[0].Layout(), lost, nodes[0], nodes[1], nodes[3]), nodes...)
			nodes[3].advanceAll(t.Context())
		}},
		{"repair by pulling", 1.5, func(t *testing.T, nodes []*testNode) { mustExchange(t, nodes[1], nodes[0]) }},
		{"repair by pushing", 1.5, func(t *testing.T, nodes []*testNode) { mustExchange(t, nodes[0], nodes[1]) }},
	} {
		t.Run(test.name, func(t *testing.T) {
			timeAt := func(pressure float64) (took time.Duration) {
				synctest.Test(t, func(t *testing.T) {
					nodes, _ := newCluster(t, 4, 4, 3, func(c *Config) {
						c.Store = slowStore{c.Store}
						c.Throttle.Pressure = func() float64 { return pressure }
					})
					for i := range 1000 {
						nodes[0].write(testKey(i), "x")
					}
					began := time.Now()
					test.transfer(t, nodes)
					took = time.Since(began)
				})
				return took
			}
			usual := timeAt(1)
			require.NotZero(t, usual, "time of the transfer")
			assert.InDelta(t, test.wantSlowdown, float64(timeAt(100))/float64(usual), 0.15, "slowdown")
		})
	}
}

// If a ring change both removes a dead node and moves other data, the groups that lack a replica go first.
func TestGroupsWithLostOwnersAreTransferredFirst(t *testing.T) {
	nodes, _ := newCluster(t, 512, 7, 6, nil)
	source := nodes[0]
	dead := nodes[5]
	joining := nodes[6]
	members := membersOf(append(slices.Clone(nodes[:5]), joining)...)
	members[5].Weight = 10
	layout, err := source.Layout().BeginChange(members, []ring.NodeID{dead.id})
	require.NoError(t, err)
	adopt(t, layout, nodes...)

	var groups []ring.ReplicaGroup
	for i := range 3000 {
		key := testKey(i)
		group := ring.ReplicaGroup{Partition: layout.Partition(key.Token), N: 3}
		if isOwner(layout, group, source.id) && isGainingGroup(layout, group, joining.id) {
			source.write(key, "x")
			groups = append(groups, group)
		}
	}
	result, err := joining.exchangeWithPeer(t.Context(), source.id, rolePendingOwner, groups, nil)
	require.NoError(t, err)

	var degradedPostponed, healthyPostponed, healthyTransferred int
	for _, group := range result.Groups {
		isDegraded := isOwner(layout, group.ReplicaGroup, dead.id)
		switch {
		case isDegraded && !group.Equal:
			degradedPostponed++
		case !isDegraded && group.Equal:
			healthyTransferred++
		case !isDegraded:
			healthyPostponed++
		}
	}
	require.NotZero(t, healthyPostponed, "the test needs more groups than one exchange transfers")
	assert.Zero(t, min(degradedPostponed, healthyTransferred), "%d groups with all replicas went before %d with a lost one", healthyTransferred, degradedPostponed)
}

func TestRateFollowsANewLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, _ := newCluster(t, 16, 4, 3, nil)
		for i := range 3000 {
			writeTo(t, nodes, testKey(i), strings.Repeat("x", 1000), all)
		}
		joining := nodes[3]
		joining.SetTransferLimit(100_000)
		adopt(t, start(t, nodes[0].Layout(), nil, nodes...), nodes...)
		stop := run(t, joining)
		defer stop()

		time.Sleep(15 * time.Second)
		joining.SetTransferLimit(10_000)
		time.Sleep(10 * time.Second)
		assert.InEpsilon(t, 10_000, joining.TransferStatus().Rate, 0.2)
	})
}

// Owners that repair a node at the same time divide the work, instead of each sending everything.
func TestConcurrentExchangesDivideTheWork(t *testing.T) {
	effort.Require(t, effort.Full)
	synctest.Test(t, func(t *testing.T) {
		const objects = 30_000
		seed := uint64(0)
		nodes := newNodes(t, 256, 3, func(c *Config) {
			seed++
			c.Rand = rand.New(rand.NewPCG(seed, 0))
			c.Store = slowStore{c.Store}
		})
		for i := range objects {
			nodes[0].write(testKey(i), strings.Repeat("x", 500))
		}
		mustExchange(t, nodes[0], nodes[1])

		var read atomic.Int64
		var exchanges sync.WaitGroup
		for _, source := range nodes[:2] {
			exchanges.Go(func() {
				result, err := source.exchangeWithPeer(t.Context(), nodes[2].id, roleOwner, nil, nil)
				assert.NoError(t, err)
				read.Add(result.Read)
			})
		}
		exchanges.Wait()
		sameEverywhere(t, nodes...)
		assert.Less(t, read.Load(), int64(objects*3/2), "objects that both sources have read")
	})
}
