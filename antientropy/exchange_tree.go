package antientropy

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// nodeRef identifies an inner tree node whose hash differs from the peer's.
type nodeRef struct {
	groupIndex int // index into exchange.groups
	level      int // 0 is the root
	node       int // index within the level
}

// leafRef identifies a leaf whose hash differs from the peer's.
type leafRef struct {
	groupIndex int // index into exchange.groups
	leaf       int // numbered across the whole ring
}

// compareRoots sends the root hashes of all groups to the peer, and queues the roots that differ. If
// discoverGroups is true, it also adds the shared groups that only the peer has data for.
func (x *exchange) compareRoots(discoverGroups bool) error {
	request := x.newRootsRequest(discoverGroups)
	response, err := callPeer(x, rootsMethod, request)
	if err != nil {
		return err
	}

	var peerCollected []groupRoot
	for i, local := range request.groups {
		if collected := response.collected[i]; collected > 0 {
			peerCollected = append(peerCollected, groupRoot{group: local.group, collected: collected})
		}
		x.finishOrQueueRoot(i, rootComparison{
			differs:        response.differ.has(i),
			peerUnverified: response.unverified.has(i),
			peerRecovering: response.recovering.has(i),
		})
	}

	for _, extra := range response.extraGroups {
		if extra.group.Partition >= request.end || !bothOwn(x.layout, extra.group, x.self, x.peer) {
			return fmt.Errorf("compare roots: %w: unrequested replica group", message.ErrMalformed)
		}
		peerCollected = append(peerCollected, extra)
		groupIndex := len(x.groups)
		x.groups = append(x.groups, groupProgress{groupResult: groupResult{ReplicaGroup: extra.group}})
		x.progress.Total++
		x.finishOrQueueRoot(groupIndex, rootComparison{
			differs:        x.localRoot(groupIndex) != extra.root,
			peerUnverified: extra.unverified,
			peerRecovering: extra.recovering,
		})
	}

	if x.role == roleFormerOwner {
		return nil
	}
	return x.recovery.detectRollback(x.peer, peerCollected)
}

// newRootsRequest returns a request with the local root hashes and timestamps of x.groups.
func (x *exchange) newRootsRequest(discoverGroups bool) rootsRequest {
	var request rootsRequest
	if discoverGroups {
		request.end = x.layout.Partitions()
	}

	for i := range x.groups {
		group := x.groups[i].ReplicaGroup
		root := x.localRoot(i)
		var timestamps storage.Timestamps
		if x.role != roleFormerOwner { // a former owner's timestamps are irrelevant to the owners
			timestamps = x.config.Store.Timestamps(group)
		}
		request.groups = append(request.groups, groupRoot{
			group:     group,
			root:      root,
			collected: timestamps.Collected,
			stable:    timestamps.Stable,
		})
	}
	return request
}

// localRoot returns the root of a group's local tree.
func (x *exchange) localRoot(groupIndex int) uint64 {
	root, verified := x.readRoot(x.groups[groupIndex].ReplicaGroup)
	if !verified {
		x.failUnverified(groupIndex, x.self)
	}
	return root
}

// loadTree builds the local tree of a group in x.loader.
func (x *exchange) loadTree(groupIndex int) error {
	verified, err := x.loader.load(x.groups[groupIndex].ReplicaGroup)
	if err != nil {
		return err
	}
	if !verified {
		x.failUnverified(groupIndex, x.self)
	}
	return nil
}

// failUnverified records that a node's tree of a group may not match its objects. Differences are
// still repaired, but equal hashes prove nothing, so the group cannot count as equal.
func (x *exchange) failUnverified(groupIndex int, node ring.NodeID) {
	x.failGroup(groupIndex, "the Merkle tree of %s is being rebuilt", x.config.NodeName(node))
}

// rootComparison is the result of comparing the root of one group with the peer's.
type rootComparison struct {
	differs        bool
	peerUnverified bool // see rootsResponse.unverified
	peerRecovering bool // see rootsResponse.recovering
}

// finishOrQueueRoot either finishes a group, or queues its root for compareNodes.
func (x *exchange) finishOrQueueRoot(groupIndex int, root rootComparison) {
	x.groups[groupIndex].rootCompared = true
	if root.peerUnverified {
		x.failUnverified(groupIndex, x.peer)
	}

	// A recovering peer pulls what it lacks in its own exchanges. Pushing it as well would transfer
	// everything twice.
	peerWillPull := root.peerRecovering && root.differs && !x.groups[groupIndex].needsRecovery
	if peerWillPull {
		x.failGroup(groupIndex, "%s is recovering, and fetches the missing data itself", x.config.NodeName(x.peer))
	}
	if !root.differs || peerWillPull {
		x.progress.Partitions++
		return
	}

	x.progress.Different++
	x.addPending(groupIndex)
	x.nodes = append(x.nodes, nodeRef{groupIndex: groupIndex})
}

// shuffleRoots puts the differing groups in a random order. After an outage, several exchanges repair the same
// node at once. In the same order, they would all read the same leaves, instead of dividing them.
func (x *exchange) shuffleRoots() {
	for i := len(x.nodes) - 1; i > 0; i-- {
		j := x.random(int64(i) + 1)
		x.nodes[i], x.nodes[j] = x.nodes[j], x.nodes[i]
	}
}

// reasonPostponed is the groupResult.Error of a differing group that is left to a later exchange.
const reasonPostponed = "postponed"

// postponeExcessGroups limits how many differing groups one transfer handles, so that a ring change
// completes groups at a steady rate. A transfer compares many more roots than that, because most
// groups are already equal, or empty because no bucket uses their replica count. Groups that have lost
// an owner go first.
func (x *exchange) postponeExcessGroups() {
	priorityOf := func(root nodeRef) pacing.Priority {
		return syncPriority(x.layout, x.groups[root.groupIndex].ReplicaGroup, x.self)
	}
	slices.SortStableFunc(x.nodes, func(a, b nodeRef) int { return cmp.Compare(priorityOf(b), priorityOf(a)) })

	limit := max(groupsPerTransfer, len(x.groups)/groupsPerTransfer)
	keep := min(limit, len(x.nodes))
	for _, root := range x.nodes[keep:] {
		x.failGroup(root.groupIndex, reasonPostponed)
	}
	x.nodes = x.nodes[:keep]
}

// compareNodes sends the child hashes of as many queued inner nodes as fit in one request, and queues
// the children that differ.
func (x *exchange) compareNodes() error {
	request, parents, err := x.newNodesRequest()
	if err != nil {
		return err
	}
	response, err := callPeer(x, nodesMethod, request)
	if err != nil {
		return err
	}

	// x.nodes and x.leaves are stacks. Pushing in reverse pops the leaves in ascending order, which
	// is the cheapest order to read them in.
	for i, parent := range slices.Backward(parents) {
		if response.unverified.has(i) {
			x.failUnverified(parent.groupIndex, x.peer)
		}
		for child := range slices.Backward(request.nodes[i].children) {
			if response.differ[i].has(child) {
				x.queueChild(parent, child)
			}
		}
		x.finishPending(parent.groupIndex)
	}
	return nil
}

// newNodesRequest pops inner nodes from the stack until a request is full. It returns the request,
// and the nodes in the same order.
func (x *exchange) newNodesRequest() (request nodesRequest, parents []nodeRef, err error) {
	bytesLeft := maxNodesRequestBytes
	loadedGroup := -1 // index of the group whose tree is in x.loader
	for len(x.nodes) > 0 && bytesLeft > 0 {
		parent := x.nodes[len(x.nodes)-1]
		x.nodes = x.nodes[:len(x.nodes)-1]
		if parent.groupIndex != loadedGroup {
			if err := x.loadTree(parent.groupIndex); err != nil {
				return nodesRequest{}, nil, err
			}
			loadedGroup = parent.groupIndex
		}

		children := slices.Clone(x.loader.tree.children(parent.level, parent.node))
		request.nodes = append(request.nodes, innerNode{
			group:    x.groups[parent.groupIndex].ReplicaGroup,
			level:    parent.level,
			node:     parent.node,
			children: children,
		})
		parents = append(parents, parent)
		bytesLeft -= 8*len(children) + innerNodeOverhead
	}
	return request, parents, nil
}

// queueChild queues a differing child of an inner node, which is either another inner node or a leaf.
func (x *exchange) queueChild(parent nodeRef, child int) {
	x.addPending(parent.groupIndex)
	shape := x.loader.shape
	level := parent.level + 1
	node := parent.node<<shape.fanoutBits[parent.level] + child
	if level < shape.innerLevels() {
		x.nodes = append(x.nodes, nodeRef{groupIndex: parent.groupIndex, level: level, node: node})
		return
	}

	leavesPerPartition := ring.Leaves / x.layout.Partitions()
	firstLeaf := x.groups[parent.groupIndex].Partition * leavesPerPartition
	x.leaves = append(x.leaves, leafRef{groupIndex: parent.groupIndex, leaf: firstLeaf + node})
}
