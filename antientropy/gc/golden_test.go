package gc

import (
	"testing"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	groups := []ring.ReplicaGroup{{Partition: 3, N: 3}, {Partition: 9, N: 1}}
	golden.Check(t,
		golden.WireInto("ask", request{kind: rpc.GCAsk, groups: groups, collected: []uint64{1, 300}}, request{kind: rpc.GCAsk}),
		golden.WireInto("close", request{kind: rpc.GCClose, cutoff: 9, session: 7, groups: groups}, request{kind: rpc.GCClose}),
		golden.WireInto("commit", request{kind: rpc.GCCommit, cutoff: 9, session: 7, groups: groups}, request{kind: rpc.GCCommit}),
		golden.WireInto("collect", request{kind: rpc.GCCollect, cutoff: 9, groups: groups}, request{kind: rpc.GCCollect}),
		golden.WireInto("response", response{session: 7, now: 8, hintsClosed: 6, groups: []groupResponse{
			{timestamps: storage.Timestamps{Closed: 300, Stable: 2, Collected: 1}},
			{rejection: "no"},
		}}, newResponse(2)),
	)
}
