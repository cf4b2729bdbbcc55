package antientropy

import (
	"context"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/cluster/topology"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// Approximate limits on what EstimateGroupSizes reads in total.
const (
	sampleLeaves  = 2048
	sampleObjects = 20_000

	// minObjectsPerSample is the lowest limit on the objects that are read from one sampled group.
	minObjectsPerSample = 8
)

// sampleTotals sums up the sampled groups with one replica count.
type sampleTotals struct {
	leaves  float64 // non-empty leaves
	objects float64
	bytes   float64
}

// EstimateGroupSizes estimates the size of each non-empty group, and returns the sizes sorted by
// group. It samples leaves, which works because keys are spread uniformly over the ring.
//
// It reads at most about 20,000 objects. The result is exact if the node stores no more than that, in
// at most 2,048 leaves. Otherwise sums over many groups are accurate to a few percent. Groups that are
// completely unreadable are omitted. It fails only if ctx is canceled.
func (r *Repairer) EstimateGroupSizes(ctx context.Context) ([]topology.GroupSize, error) {
	groups := r.config.Store.Groups()
	leavesByGroup, totalLeaves := r.nonEmptyLeaves(groups)

	// If there are more groups than leaves to read, sample only every stride-th group.
	stride := max(1, ceilDiv(len(groups), sampleLeaves))
	sizes := make([]topology.GroupSize, len(groups))
	var totalsByReplicaCount [ring.MaxReplicas + 1]sampleTotals
	task := r.config.Throttle.Begin(pacing.Rebalancing) // plans and progress reports wait for it
	for i := 0; i < len(groups); i += stride {
		leaves := leavesByGroup[i]
		if len(leaves) > 0 {
			// Each group's share of the limits is proportional to its number of non-empty leaves.
			maxLeaves := max(1, len(leaves)*sampleLeaves/max(totalLeaves, sampleLeaves))
			maxObjects := max(minObjectsPerSample, sampleObjects*len(leaves)/totalLeaves)
			sizes[i] = r.sampleGroup(groups[i], leaves, maxLeaves, maxObjects)
		}
		if sizes[i].Objects > 0 {
			totals := &totalsByReplicaCount[groups[i].N]
			totals.leaves += float64(len(leaves))
			totals.objects += float64(sizes[i].Objects)
			totals.bytes += float64(sizes[i].Bytes)
		}
		if err := task.Yield(ctx); err != nil {
			return nil, fmt.Errorf("estimate group sizes: %w", err)
		}
	}

	// Extrapolate the skipped groups from the sampled ones with the same replica count.
	for i, group := range groups {
		totals := totalsByReplicaCount[group.N]
		if i%stride != 0 && totals.leaves > 0 {
			scale := float64(len(leavesByGroup[i])) / totals.leaves
			sizes[i] = scaledSize(group, totals.objects, totals.bytes, scale)
		}
	}
	return slices.DeleteFunc(sizes, func(size topology.GroupSize) bool { return size.Objects == 0 }), nil
}

// nonEmptyLeaves returns the non-empty leaves of each group, numbered across the whole ring, and
// their total number.
func (r *Repairer) nonEmptyLeaves(groups []ring.ReplicaGroup) (leavesByGroup [][]int, total int) {
	leavesByGroup = make([][]int, len(groups))
	var hashes []uint64
	for i, group := range groups {
		hashes = r.config.Store.Leaves(hashes[:0], group)
		firstLeaf := group.Partition * len(hashes)
		for offset, hash := range hashes {
			if hash != 0 {
				leavesByGroup[i] = append(leavesByGroup[i], firstLeaf+offset)
			}
		}
		total += len(leavesByGroup[i])
	}
	return leavesByGroup, total
}

// sampleGroup estimates the size of a group from up to maxLeaves of its non-empty leaves, stopping
// after about maxObjects objects. It reads adjacent leaves, which needs only one scan, and is as good
// as a random sample because tokens are hashes.
func (r *Repairer) sampleGroup(group ring.ReplicaGroup, leaves []int, maxLeaves, maxObjects int) topology.GroupSize {
	first := (len(leaves) - maxLeaves) / 2
	sample := leaves[first : first+maxLeaves]

	var (
		objects       int
		bytes         int
		previousToken uint64
		currentLeaf   int                    // index into sample
		leavesRead    = float64(len(sample)) // fractional if the scan stops within a leaf
	)
	countObject := func(leafIndex int, key ring.Key, object storage.ScannedObject, _ uint64) bool {
		currentLeaf = leafIndex
		if objects >= maxObjects && key.Token != previousToken {
			// Assume that the rest of this leaf has the same density.
			from, to := ring.LeafTokens(sample[leafIndex])
			leavesRead = float64(leafIndex) + float64(key.Token-from)/float64(to-from)
			return false
		}
		objects++
		bytes += objectSize(key, nil) + object.Size
		previousToken = key.Token
		return true
	}
	if _, err := r.config.Store.ReadLeaves(group, sample, countObject); err != nil {
		leavesRead = float64(currentLeaf + 1)
	}

	scale := float64(len(leaves)) / max(leavesRead, 1e-9)
	return scaledSize(group, float64(objects), float64(bytes), scale)
}

// scaledSize multiplies a sample by scale, and rounds the result.
func scaledSize(group ring.ReplicaGroup, objects, bytes, scale float64) topology.GroupSize {
	return topology.GroupSize{
		ReplicaGroup: group,
		Objects:      int64(objects*scale + 0.5),
		Bytes:        int64(bytes*scale + 0.5),
	}
}
