package gc

import (
	"testing"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	groups := []ring.ReplicaGroup{{Partition: 3, N: 3}, {Partition: 9, N: 1}}
	golden.Check(t,
		golden.Constant("kind ask", KindAsk),
		golden.Constant("kind close", KindClose),
		golden.Constant("kind commit", KindCommit),
		golden.Constant("kind collect", KindCollect),
		golden.WireInto("ask", request{kind: KindAsk, groups: groups, collected: []uint64{1, 300}}, request{kind: KindAsk}),
		golden.WireInto("close", request{kind: KindClose, cutoff: 9, session: 7, groups: groups}, request{kind: KindClose}),
		golden.WireInto("commit", request{kind: KindCommit, cutoff: 9, session: 7, groups: groups}, request{kind: KindCommit}),
		golden.WireInto("collect", request{kind: KindCollect, cutoff: 9, groups: groups}, request{kind: KindCollect}),
		golden.WireInto("response", response{session: 7, now: 8, groups: []groupResponse{
			{timestamps: storage.Timestamps{Closed: 300, Stable: 2, Collected: 1, Incomplete: true}},
			{rejection: "no"},
		}}, newResponse(2)),
	)
}
