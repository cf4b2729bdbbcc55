package antientropy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// invalidRequest returns an error that wraps message.ErrMalformed.
func invalidRequest(reason string) error {
	return fmt.Errorf("%w: %s", message.ErrMalformed, reason)
}

// groupsToCompare returns, sorted, the groups in the partitions [first, end) that both this node and
// the peer own, except those that this node has no reason to compare: groups that are empty, have
// never been garbage collected, and are serving.
func (r *Repairer) groupsToCompare(layout *ring.Layout, peer ring.NodeID, first, end int) []ring.ReplicaGroup {
	groups := append(r.config.Store.Groups(), r.config.Store.RecoveringGroups()...)
	for group := range groupsInPartitions(first, end) {
		if r.config.Store.Timestamps(group).Collected > 0 {
			groups = append(groups, group)
		}
	}
	groups = slices.DeleteFunc(groups, func(group ring.ReplicaGroup) bool {
		return group.Partition < first || group.Partition >= end || !bothOwn(layout, group, r.self, peer)
	})
	return sortUnique(groups)
}

// handleRoots compares the initiator's root hashes with the local ones. It also compares garbage
// collection timestamps, so that either node can detect that it was rolled back.
func (r *Repairer) handleRoots(ctx context.Context, from ring.NodeID, layout *ring.Layout, request rootsRequest) (rootsResponse, error) {
	if request.end > layout.Partitions() || request.first > request.end {
		return rootsResponse{}, invalidRequest("partitions out of range")
	}
	response := newRootsResponse(len(request.groups))
	recovering := toSet(r.config.Store.RecoveringGroups())

	var peerCollected []groupRoot
	isHandover := false
	for i, remote := range request.groups {
		access := initiatorAccess(layout, remote.group, r.self, from)
		if access == accessNone {
			return rootsResponse{}, invalidRequest(notSharedReason(remote.group))
		}
		if access == accessHandover {
			isHandover = true
		}

		root, verified := r.readRoot(remote.group)
		if root != remote.root {
			response.differ.set(i)
		}
		if !verified {
			response.unverified.set(i)
		}
		if recovering[remote.group] && access == accessFull {
			response.recovering.set(i)
		}

		if collected := r.config.Store.Timestamps(remote.group).Collected; collected > remote.stable {
			response.collected[i] = collected
		}
		if remote.collected > 0 && access == accessFull {
			peerCollected = append(peerCollected, remote)
		}
	}

	response.extraGroups = r.rootsOmittedByPeer(layout, from, &request, recovering)
	if err := r.recovery.detectRollback(from, peerCollected); err != nil {
		return rootsResponse{}, err
	}
	if isHandover {
		// The initiator will evict the groups that are equal, so they must be durable here.
		return response, r.fsync(ctx)
	}
	return response, nil
}

// rootsOmittedByPeer returns the roots of the groups that this node wants to compare in the request's
// partition range, but that the request omits.
func (r *Repairer) rootsOmittedByPeer(layout *ring.Layout, from ring.NodeID, request *rootsRequest, recovering map[ring.ReplicaGroup]bool) []groupRoot {
	if request.end == 0 {
		return nil
	}
	requested := make(map[ring.ReplicaGroup]bool, len(request.groups))
	for _, remote := range request.groups {
		requested[remote.group] = true
	}

	var extra []groupRoot
	for _, group := range r.groupsToCompare(layout, from, request.first, request.end) {
		if requested[group] {
			continue
		}
		root, verified := r.readRoot(group)
		extra = append(extra, groupRoot{
			group:      group,
			root:       root,
			collected:  r.config.Store.Timestamps(group).Collected,
			unverified: !verified,
			recovering: recovering[group],
		})
	}
	return extra
}

// handleNodes compares the child hashes of the initiator's inner nodes with the local ones.
func (r *Repairer) handleNodes(_ context.Context, from ring.NodeID, layout *ring.Layout, request nodesRequest) (nodesResponse, error) {
	response := newNodesResponse(request.nodes)
	loader := r.newTreeLoader(layout)
	shape := loader.shape

	var loadedGroup ring.ReplicaGroup // the zero value matches no valid group, because N is at least 1
	verified := false
	for i, remote := range request.nodes {
		if initiatorAccess(layout, remote.group, r.self, from) == accessNone {
			return nodesResponse{}, invalidRequest(notSharedReason(remote.group))
		}
		exists := remote.level < shape.innerLevels() && remote.node < shape.nodeCount(remote.level)
		if !exists || len(remote.children) != 1<<shape.fanoutBits[remote.level] {
			return nodesResponse{}, invalidRequest("no such tree node")
		}

		if remote.group != loadedGroup {
			var err error
			verified, err = loader.load(remote.group)
			if err != nil {
				return nodesResponse{}, err
			}
			loadedGroup = remote.group
		}
		if !verified {
			response.unverified.set(i)
		}
		for child, hash := range loader.tree.children(remote.level, remote.node) {
			if hash != remote.children[child] {
				response.differ[i].set(child)
			}
		}
	}
	return response, nil
}

// handleLists compares the initiator's object digests with the local objects, until the response
// budget is used up.
func (r *Repairer) handleLists(ctx context.Context, from ring.NodeID, layout *ring.Layout, request listsRequest) (listsResponse, error) {
	isHandover := request.budget == 0
	differ := leafDiffer{
		store:       r.config.Store,
		bytesLeft:   request.budget,
		sendObjects: !isHandover,
	}
	leavesPerPartition := ring.Leaves / layout.Partitions()
	response := listsResponse{requested: request.items}
	priority := pacing.Rebalancing
	for _, item := range request.items {
		priority = max(priority, syncPriority(layout, item.group, from))
	}
	task := r.config.Throttle.Begin(priority)

	for remaining := request.items; len(remaining) > 0; {
		batch := nextLeafBatch(remaining)
		remaining = remaining[len(batch):]
		for _, item := range batch {
			access := initiatorAccess(layout, item.group, r.self, from)
			allowed := access == accessFull || access == accessHandover && isHandover
			if !allowed || item.leaf/leavesPerPartition != item.group.Partition {
				return listsResponse{}, invalidRequest(fmt.Sprintf("leaf %d: %s", item.leaf, notSharedReason(item.group)))
			}
		}

		diffs := differ.diff(batch)
		if err := task.Yield(ctx); err != nil {
			return listsResponse{}, err
		}
		if slices.ContainsFunc(diffs, func(diff itemDiff) bool { return diff.damaged }) {
			r.scrub.requestEarlyScrub(batch[0].group.Partition)
		}
		response.items = append(response.items, diffs...)
		if diffs[len(diffs)-1].partial {
			break
		}
	}

	if isHandover {
		// The initiator will evict the objects that this node already has, so they must be durable.
		return response, r.fsync(ctx)
	}
	return response, nil
}

// maxLeavesPerSnapshot limits how many leaves are read from one snapshot. Writes to all of them are
// blocked while the snapshot is taken.
const maxLeavesPerSnapshot = 64

// nextLeafBatch returns the longest prefix of items that one ReadLeaves call can serve: leaves of the
// same group in ascending order. items must not be empty.
func nextLeafBatch(items []listItem) []listItem {
	limit := min(len(items), maxLeavesPerSnapshot)
	n := 1
	for n < limit && items[n].group == items[0].group && items[n].leaf > items[n-1].leaf {
		n++
	}
	return items[:n]
}

// leafDiffer computes the differences for one lists response.
type leafDiffer struct {
	store       Trees
	sendObjects bool // if false, only report which objects this node wants
	bytesLeft   int  // remaining budget for objects
	sentAny     bool // the first object is sent even if it exceeds the budget
}

// diff compares a batch from nextLeafBatch with the local objects. Objects that share a token are
// sent together or not at all. If the budget runs out within a leaf, that leaf is marked partial and
// is the last one in the result. Whether it is damaged is then determined by the next request.
func (d *leafDiffer) diff(items []listItem) []itemDiff {
	diffs := make([]itemDiff, len(items))
	leaves := make([]int, len(items))
	// unmatched holds, for each item, the initiator's digests not yet found locally, with their indexes.
	unmatched := make([]map[objectDigest]int, len(items))
	for i, item := range items {
		leaves[i] = item.leaf
		unmatched[i] = make(map[objectDigest]int, len(item.digests))
		for index, digest := range item.digests {
			unmatched[i][digest] = index
		}
	}

	previousItem := -1
	var previousToken uint64
	compareObject := func(i int, key ring.Key, object storage.ScannedObject, digest uint64) bool {
		if key.Token < items[i].from || key.Token > items[i].to {
			return true // keep reading: the leaf hash can only be verified after a complete read
		}
		sharesToken := i == previousItem && key.Token == previousToken
		previousItem = i
		previousToken = key.Token

		local := objectDigest{token: key.Token, digest: digest}
		if _, identical := unmatched[i][local]; identical {
			delete(unmatched[i], local)
			return true
		}
		if !d.sendObjects {
			return true
		}

		size := objectSize(key, nil) + object.Size + objectOverhead
		if size > d.bytesLeft && d.sentAny && !sharesToken {
			diffs[i].partial = true
			diffs[i].resume = key.Token
			diffs = diffs[:i+1]
			return false
		}
		encoded, ok := object.Load()
		if !ok {
			return true // the leaf is not intact
		}
		d.bytesLeft -= size
		d.sentAny = true
		diffs[i].objects = append(diffs[i].objects, message.Object{Key: key, Data: slices.Clone(encoded)})
		return true
	}
	intact, err := d.store.ReadLeaves(items[0].group, leaves, compareObject)

	for i := range diffs {
		diff := &diffs[i]
		diff.damaged = !diff.partial && (i >= len(intact) || !intact[i])
		if diff.damaged && err != nil {
			diff.readError = err.Error()
		}
		for digest, index := range unmatched[i] {
			if !diff.partial || digest.token < diff.resume {
				diff.wanted = append(diff.wanted, index)
			}
		}
		slices.Sort(diff.wanted)
	}
	return diffs
}

// handlePush merges the initiator's objects, and removes those that the initiator has proved to be
// garbage collected. Merged objects are on disk before the response is sent.
func (r *Repairer) handlePush(ctx context.Context, from ring.NodeID, layout *ring.Layout, request pushRequest) (pushResponse, error) {
	groupOf := func(entry pushEntry) ring.ReplicaGroup {
		return ring.ReplicaGroup{Partition: layout.Partition(entry.key.Token), N: entry.n}
	}
	checkAccess := func(entry pushEntry, required peerAccess) error {
		group := groupOf(entry)
		if initiatorAccess(layout, group, r.self, from) < required {
			return errors.New(notSharedReason(group))
		}
		return nil
	}
	response := newPushResponse(&request)
	priority := pacing.Rebalancing
	for _, entry := range request.objects {
		priority = max(priority, syncPriority(layout, groupOf(entry), from))
	}
	task := r.config.Throttle.Begin(priority)

	mergedAny := false
	for i, entry := range request.objects {
		if err := task.YieldForWrite(ctx, 1, len(entry.object)); err != nil {
			return pushResponse{}, err
		}
		if err := checkAccess(entry, accessHandover); err != nil {
			response.fail(&response.objects[i], err)
			continue
		}
		err := r.config.Store.Merge(entry.key, entry.object)
		switch {
		case err == nil:
			mergedAny = true
		case message.IsCollected(err):
			r.counters.alreadyCollected.Add(1)
			response.objects[i] = pushCollected
		default:
			response.fail(&response.objects[i], err)
		}
	}

	for i, entry := range request.forget {
		if err := checkAccess(entry, accessFull); err != nil {
			response.fail(&response.forget[i], err)
			continue
		}
		removed, err := r.config.Store.RemoveIfUnchanged(entry.key, entry.digest)
		switch {
		case err != nil:
			response.fail(&response.forget[i], err)
		case !removed:
			response.forget[i] = pushChanged
		}
	}

	if mergedAny {
		return response, r.fsync(ctx)
	}
	return response, nil
}

// handleTimestamps returns the garbage collection timestamps of groups that this node owns.
//
// The initiator cannot miss an update. Taking recovery.mu waits for any garbage collection request in
// progress. Later rounds include the initiator, and no rounds run during a ring change.
func (r *Repairer) handleTimestamps(_ context.Context, from ring.NodeID, layout *ring.Layout, request timestampsRequest) (timestampsResponse, error) {
	r.recovery.mu.Lock()
	defer r.recovery.mu.Unlock()

	response := newTimestampsResponse(len(request.groups))
	recovering := toSet(r.config.Store.RecoveringGroups())
	for i, group := range request.groups {
		if !isOwnerOrPending(layout, group, from) || !isOwner(layout, group, r.self) {
			return timestampsResponse{}, invalidRequest(notSharedReason(group))
		}
		response.timestamps[i] = r.config.Store.Timestamps(group)
		if recovering[group] {
			response.recovering.set(i)
		}
	}
	response.restored = r.config.Store.IsRestoredOrLossAccepted()
	return response, nil
}
