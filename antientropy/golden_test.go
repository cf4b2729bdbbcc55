package antientropy

import (
	"testing"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	groups := []ring.ReplicaGroup{{Partition: 3, N: 3}, {Partition: 9, N: 1}}
	key := ring.NewKey("bucket", "name")
	object := []byte("object")

	roots := newRootsResponse(3)
	roots.differ.set(0)
	roots.unverified.set(1)
	roots.recovering.set(2)
	roots.collected[1] = 8
	roots.extraGroups = []groupRoot{
		{group: groups[0], root: 4, collected: 5, unverified: true},
		{group: groups[1], root: 6, recovering: true},
	}

	innerNodes := []innerNode{{group: groups[0], level: 1, node: 2, children: []uint64{0, 5, 0, 6}}}
	nodes := newNodesResponse(innerNodes)
	nodes.differ[0].set(3)
	nodes.unverified.set(0)

	first, last := ring.LeafTokens(5)
	wholeLeaf := listItem{group: groups[0], leaf: 5, from: first, to: last, digests: []objectDigest{{first, 1}, {last, 2}}}
	subrange := listItem{group: groups[1], leaf: 5, from: first + 1, to: last - 1}
	requested := []listItem{{to: key.Token, digests: make([]objectDigest, 4)}, wholeLeaf, wholeLeaf}
	lists := listsResponse{requested: requested, items: []itemDiff{
		{wanted: []int{1, 3}, objects: []message.Object{{Key: key, Data: object}}},
		{damaged: true, readError: "why"},
		{partial: true, resume: first + 2},
	}}

	push := pushRequest{
		objects: []pushEntry{{n: 3, key: key, object: object}, {n: 2, key: key, object: object}},
		forget:  []pushEntry{{n: 1, key: key, digest: 7}, {n: 7, key: key, digest: 8}},
	}
	pushed := pushResponse{objects: []pushOutcome{pushApplied, pushCollected}, forget: []pushOutcome{pushChanged, pushFailed}, firstError: "why"}
	offered := offerResponse{{}, {declined: true, unresolved: []vclock.Dot{{Actor: 3, Counter: 4}}}, {failure: "why"}}
	timestamps := timestampsResponse{timestamps: []storage.Timestamps{{Closed: 9, Collected: 8}, {Closed: 77}}, recovering: bitmap{2}, restored: true}

	golden.Check(t,
		golden.Constant("bits of the fanout of a tree", maxFanoutBits),
		golden.Wire("roots request", rootsRequest{first: 2, end: 16, groups: []groupRoot{
			{group: groups[0], root: 5, collected: 9, stable: 10},
			{group: groups[1], collected: 2},
		}}),
		golden.WireInto[rootsResponse]("roots response", roots, newRootsResponse(3)),
		golden.Wire("nodes request", nodesRequest{nodes: innerNodes}),
		golden.WireInto[nodesResponse]("nodes response", nodes, newNodesResponse(innerNodes)),
		golden.Wire("lists request", listsRequest{budget: 9, items: []listItem{wholeLeaf, subrange}}),
		golden.WireInto("lists response", lists, listsResponse{requested: requested}),
		golden.Wire("push request", push),
		golden.WireInto("push response", pushed, newPushResponse(&push)),
		golden.Wire("timestamps request", timestampsRequest{groups: groups}),
		golden.WireInto("timestamps response", timestamps, newTimestampsResponse(2)),
		golden.Wire("offer request", offerRequest{objects: []message.Object{{Key: key, Data: object}}}),
		golden.WireInto("offer response", offered, make(offerResponse, 3)),
		golden.Constant("name of the removal record", removalMetaName),
		golden.Wire("removal record", removalRecord{replicated: []replicatedGroup{{groups[0], 5}, {groups[1], 0}}}),
	)
}
