package topology

import (
	"context"
	"math"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// LocalBucketSize is what one node holds of a bucket.
type LocalBucketSize struct {
	Keys    int64           `json:"keys"`
	History api.HistorySize `json:"history,omitzero"` // no bucket has one while nodes of 8e6c0a85 are members
}

// BucketSizes estimates the size of each bucket that has keys, and of each history that is not empty, from what the
// live members hold. It needs no quorum, so buckets may be missing: see quorum.Coordinator.BucketNames.
func (m *Manager) BucketSizes(ctx context.Context) (map[string]api.BucketSize, map[string]api.HistorySize) {
	v := m.snapshotView()
	buckets := map[string]api.BucketSize{}
	histories := map[string]api.HistorySize{}
	if v.layout == nil {
		return buckets, histories
	}

	var targets []ring.NodeID
	for _, n := range v.nodes {
		if v.inLayout(n.ID) && n.Alive {
			targets = append(targets, n.ID)
		}
	}
	responses := bucketSizesMethod.CallAll(ctx, m.config.RPC, targets, struct{}{})
	sums := map[string]LocalBucketSize{}
	for _, sizes := range responses {
		for name, size := range sizes {
			sum := sums[name]
			sum.Keys += size.Keys
			sum.History.Versions += size.History.Versions
			sum.History.Bytes += size.History.Bytes
			sums[name] = sum
		}
	}

	// Divide by how often each key was counted, assuming that the nodes that did not respond hold as
	// much as the others.
	members := v.layout.AllMembers()
	for name, sum := range sums {
		_, settings := m.config.Buckets.Resolve(name)
		timesCounted := float64(replicaCount(members, settings.N)*len(responses)) / float64(len(members))
		once := func(total int64) int64 { return max(1, int64(math.Round(float64(total)/timesCounted))) }
		if sum.Keys > 0 {
			buckets[name] = api.BucketSize{Keys: once(sum.Keys)}
		}
		if sum.History.Bytes > 0 {
			histories[name] = api.HistorySize{Versions: once(sum.History.Versions), Bytes: once(sum.History.Bytes)}
		}
	}
	return buckets, histories
}

// replicaCount returns how many of the members hold a key that has n replicas in each region.
func replicaCount(members []ring.Member, n int) (replicas int) {
	inRegion := map[string]int{}
	for _, m := range members {
		inRegion[m.Region]++
		if inRegion[m.Region] <= n {
			replicas++
		}
	}
	return replicas
}
