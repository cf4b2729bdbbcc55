package topology

import (
	"context"
	"math"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// BucketSizes estimates how many keys each bucket has, from what the live members hold.
// It needs no quorum, so buckets may be missing: see quorum.Coordinator.BucketNames.
func (m *Manager) BucketSizes(ctx context.Context) map[string]api.BucketSize {
	v := m.snapshotView()
	out := map[string]api.BucketSize{}
	if v.layout == nil {
		return out
	}

	var targets []ring.NodeID
	for _, n := range v.nodes {
		if v.inLayout(n.ID) && n.Alive {
			targets = append(targets, n.ID)
		}
	}
	responses := bucketSizesMethod.CallAll(ctx, m.config.RPC, targets, struct{}{})
	for _, sizes := range responses {
		for name, size := range sizes {
			out[name] = api.BucketSize{Keys: out[name].Keys + size.Keys}
		}
	}

	// Divide by how often each key was counted, assuming that the nodes that did not respond hold as
	// much as the others.
	members := v.layout.AllMembers()
	for name, sum := range out {
		_, settings := m.config.Buckets.Resolve(name)
		timesCounted := float64(replicaCount(members, settings.N)*len(responses)) / float64(len(members))
		out[name] = api.BucketSize{Keys: max(1, int64(math.Round(float64(sum.Keys)/timesCounted)))}
	}
	return out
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
