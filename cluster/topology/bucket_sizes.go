package topology

import (
	"context"
	"math"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// BucketSizes estimates how many keys and bytes each bucket has, from what the live members hold.
// complete is false if a bucket with default settings may be missing, because all its owners may be
// among the nodes that did not respond.
func (m *Manager) BucketSizes(ctx context.Context) (out map[string]api.BucketSize, complete bool) {
	v := m.snapshotView()
	out = map[string]api.BucketSize{}
	if v.layout == nil {
		return out, false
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
			sum := out[name]
			out[name] = api.BucketSize{Keys: sum.Keys + size.Keys, Bytes: sum.Bytes + size.Bytes}
		}
	}

	// Divide by how often each key was counted, assuming that the nodes that did not respond hold as
	// much as the others.
	members := v.layout.AllMembers()
	for name, sum := range out {
		_, settings := m.config.Buckets.Resolve(name)
		timesCounted := float64(replicaCount(members, settings.N)*len(responses)) / float64(len(members))
		out[name] = api.BucketSize{
			Keys:  max(1, int64(math.Round(float64(sum.Keys)/timesCounted))),
			Bytes: int64(float64(sum.Bytes) / timesCounted),
		}
	}
	return out, coversEveryBucket(v.layout, func(id ring.NodeID) bool {
		_, responded := responses[id]
		return responded
	})
}

// coversEveryBucket reports whether the nodes that responded include, in each primary region, an
// owner of every key with the default n. A bucket with only local writes may be unknown to other
// regions.
func coversEveryBucket(l *ring.Layout, responded func(ring.NodeID) bool) bool {
	missing := map[string]int{} // by region
	for _, m := range l.Members() {
		if !responded(m.ID) {
			missing[m.Region]++
		}
	}
	for _, r := range l.Regions() {
		if !r.ReadReplica && missing[r.Name] >= min(r.Members, api.DefaultBucket.N) {
			return false
		}
	}
	return true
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
