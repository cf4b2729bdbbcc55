package topology

import (
	"testing"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/ring"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	sizes := []GroupSize{{ReplicaGroup: ring.ReplicaGroup{Partition: 15, N: 3}, Objects: 1, Bytes: 300}}
	recovering := newRecoveringGroups([]ring.ReplicaGroup{{Partition: 3, N: 1}, {Partition: 15, N: 7}}, 16)
	golden.Check(t,
		golden.Constant("Paxos registers", []string{ringRegister, failoverRegister}),
		golden.Exact("sizes", sizes, appendSizes(nil, sizes), func(b []byte) ([]GroupSize, error) { return readSizes(b, 16) }),
		golden.Exact("recovering groups", recovering, appendRecovering(nil, 9, recovering), func(b []byte) (recoveringGroups, error) {
			return readRecovering(b, threeMembers(t, 16))
		}),
		golden.JSON("progress request", progressRequest{Epoch: 1, AllAcked: 2}),
		golden.JSON("progress report", progressReport{
			Ring: 1, Revision: 2, Epoch: 3, SinceS: 4, Refused: "why", FreeSpace: 5, DiskSize: 6, AutoRemoveS: 7,
			Progress:          Progress{Acked: 1, Synced: 2, Reached: 3, Retired: 4},
			TransferStatus:    TransferStatus{Ring: 1, Groups: 2, Left: 3, Bytes: 4, Rate: 5, Leftovers: 6, Kept: 7, Error: "error"},
			AbsentS:           map[ring.NodeID]float64{"n": 8},
			FailoverSurvivors: []string{"us"}, FailoverChange: "change", FailoverHash: 9, WasInRing: true, OutOfService: true, FencedBy: 10,
		}),
		golden.JSON("stop risks request", stopRisksRequest{Node: "n"}),
		golden.JSON("stop risks", stopRisksResponse{Risks: []string{"risk"}}),
		golden.JSON("revisions", knownRevisions{Revision: 1, MayHaveLostVotes: true, Pending: 2}),
		golden.JSON("bucket keys request", bucketKeysRequest{Revision: 1, Bucket: "b"}),
		golden.JSON("bucket sizes", map[string]LocalBucketSize{"b": {Keys: 1}}),
		golden.JSON("removal notice", removalNotice{Nodes: []ring.NodeID{"m", "n"}, RemainingS: 1, BlockedBy: "why", Responding: []ring.NodeID{"n"}}),
		golden.JSON("revision ID", revisionID{Epoch: 1, Revision: 2}),
		golden.JSON("chosen hash", chosenHash{Known: true, Hash: 3}),
		golden.Constant("name of the vote record", voteRecordName),
		golden.JSON("stored vote recovery", voteRecoveryRecord{MayHaveLostVotes: true, Loss: "loss", AbstainThrough: 1, PromisesFrom: 2}),
	)
}
