package gossip

import (
	"testing"
	"time"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/ring"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	const node = ring.NodeID("0123456789abcdef0123456789abcdef")
	meta := nodeMeta{
		Flags: flagWantsToJoin, Weight: 2, FoundersHash: 3, SupersededBy: 10, Partitions: 256, LayoutVersion: 4, LayoutHash: 5, SettingsVersion: 6,
		NewNodesHash: 7, Process: 8, Epoch: 9, Protocol: 1, Name: "n", Region: "r", Zone: "z", HTTPAddr: "h:1", PeerAddr: "p:2",
		Version: "v", ClusterID: "c", Secret: "abcd", Security: 0x84,
	}
	stamp := &layoutStamp{node: node, process: 2, position: layoutPosition{epoch: 3, revision: 4}, hash: 5}
	readStamp := func(b []byte) (*layoutStamp, error) {
		if !isStamp(b) {
			return nil, errMeta
		}
		return decodeStamp(b), nil
	}
	golden.Check(t,
		golden.Exact("node metadata", meta, meta.appendEncoded(nil, 1), decodeMeta),
		golden.Constant("flag draining", flagDraining),
		golden.Constant("flag accepted", flagAccepted),
		golden.Constant("flag wants-to-join", flagWantsToJoin),
		golden.Constant("flag has-data", flagHasData),
		golden.Constant("flag out-of-service", flagOutOfService),
		golden.Constant("flag disk-failed", flagDiskFailed),
		golden.Constant("flag disk-suspect", flagDiskSuspect),
		golden.Exact("layout notice", stamp, stamp.encode(stampNotice), readStamp),
		golden.Exact("layout query", stamp, stamp.encode(stampQuery), readStamp),
		golden.JSON("ring summary", ringSummary{
			Ring: 1, Founding: ring.Founding{Time: time.Unix(2, 0).UTC(), Founders: []string{"f"}}, Node: "n", Addr: "g:3",
			Live: []string{"n"}, Missing: []string{"f"}, HasMajority: true, HasData: true, OutOfService: true, SeeksCluster: true,
		}),
		golden.Bytes("echo request", encodeEcho(echoRequest, node)),
		golden.Bytes("echo response", encodeEcho(echoResponse, node)),
		golden.JSON("ID claim", idClaim{ID: node, Process: 1, Echo: 2, Uptime: 3, Addr: "g:3"}),
		golden.JSON("ID claim of a copy", idClaim{ID: node, CopyID: 4}),

		golden.JSON("formation accept", formRequest{Proposer: node, Ballot: 1, Layout: []byte("layout")}),
		golden.JSON("formation query", formRequest{Proposer: node, Ballot: 1}),
		golden.JSON("formation accepted", formResponse{Reply: replyAccepted}),
		golden.JSON("formation rejected", formResponse{Reply: replyRejected}),
		golden.JSON("formation formed", formResponse{Reply: replyFormed, Layout: []byte("layout")}),

		golden.Constant("record layout", metaLayout),
		golden.Constant("record fenced", metaFenced),
		golden.Constant("record superseded", metaSuperseded),
		golden.Constant("record formation", metaForm),
		golden.Constant("record peers", metaPeers),
		golden.Constant("record address", metaAddr),
		golden.Constant("record history", metaHistory),
		golden.Constant("stored membership history", []string{historyNames[lostData], historyNames[wasJoining], historyNames[wasMember]}),
		golden.JSON("stored formation", formState{
			LastBallot: 1,
			Accepted:   &proposal{Proposer: node, Ballot: 2, Ring: "c", Members: []ring.NodeID{node}, Layout: []byte("layout")},
			Rejected:   map[ring.NodeID]uint64{node: 3},
		}),
		golden.JSON("stored peer", peerRecord{
			ID: node, Gossip: "g:3", LastSeen: 4, LongLived: true,
			nodeMeta: nodeMeta{Weight: 2, Epoch: 9, Name: "n", Region: "r", Zone: "z", HTTPAddr: "h:1", PeerAddr: "p:2", Version: "v", ClusterID: "c"},
		}),
	)
}
