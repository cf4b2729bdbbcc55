package peer

import (
	"testing"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	greeting := hello{
		versions: versionRange{min: 1, max: 2}, class: classLarge, session: 5, cluster: "c", from: "a", to: "b",
		identity: "i", refusal: "r", starts: []uint64{7, 6}, seen: 8, duplicate: true,
	}
	request := frame{
		header:  header{op: OpWrite, flags: flagSync, id: 0x0102030405060708, timeout: 1_500_000, ringVersion: 9},
		payload: []byte("payload"),
	}
	key := ring.NewKey("bücket", "name")
	movedKey := key.InPartition(5, 256)
	readKey := func(b []byte) (ring.Key, error) {
		key, _, err := parseKey(b)
		return key, err
	}
	read := message.ReadResult{Object: []byte("object"), Digest: 1, StableTimestamp: 2, Time: 3, Freshness: message.Restarted}
	dirtyDigest := message.ReadResult{Digest: 1, Dirty: true}
	sizeOnly := message.ReadResult{Size: 1 << 20}
	failure := wireError{outcome: 4, notApplied: true, newerRing: 3, text: "why"}

	golden.Check(t,
		golden.Exact("hello", greeting, appendHello(nil, greeting), parseHello),
		golden.Exact("frame", request, sealFrame(append(beginFrame(nil, request.header), request.payload...), 0), parseFrame),
		golden.Exact("key", key, appendKey(nil, key), readKey),
		golden.Exact("moved key", movedKey, appendKey(nil, movedKey), readKey),
		golden.Exact("read response", read, encodeReadReply(read), parseReadReply),
		golden.Exact("dirty digest", dirtyDigest, encodeReadReply(dirtyDigest), parseReadReply),
		golden.Exact("size instead of the object", sizeOnly, encodeReadReply(sizeOnly), parseReadReply),
		golden.Constant("flag if-small", flagIfSmall),
		golden.Constant("flag limit", flagLimit),
		golden.Exact("error", failure, appendWireError(nil, failure), parseWireError),
		golden.Constant("outcomes", outcomes[:6]),
		golden.Constant("flag reply", flagReply),
		golden.Constant("flag error", flagError),
		golden.Constant("flag digest-only", flagDigestOnly),
		golden.Constant("flag sync", flagSync),
		golden.Constant("flag repair", flagRepair),
		golden.Constant("op none", OpNone),
		golden.Constant("op read", OpRead),
		golden.Constant("op write", OpWrite),
		golden.Constant("op coordinate", OpCoordinate),
		golden.Constant("op list", OpList),
		golden.Constant("op prepare", OpPrepare),
		golden.Constant("op ping", OpPing),
		golden.Constant("op refuse", OpRefuse),
		golden.Constant("op repair", OpRepair),
		golden.Constant("op fallback", OpFallback),
		golden.Constant("op control", OpControl),
		golden.Constant("op write-batch", OpWriteBatch),
		golden.Constant("op read-batch", OpReadBatch),
		golden.Constant("op changes", OpChanges),
		golden.Constant("op forwarded-batch", OpForwardedBatch),
		golden.Constant("op lock", OpLock),
		golden.Constant("op finish-txn", OpFinishTxn),
		golden.Constant("op lease", OpLease),
		golden.Constant("op part", OpPart),
		golden.Constant("flag multipart", flagMultipart),
		golden.Constant("outcome 6", outcomes[codeIncomplete]),
		golden.Wire("multipart", Multipart{Wait: 5, Parts: []Part{
			{Data: []byte("own")},
			{Data: []byte("copied"), ID: PartID{1, 2}, CopyTo: []ring.NodeID{"a", "b"}},
			{ID: PartID{3, 4}, Awaited: true},
		}}),
		golden.Wire("part", partCopy{id: PartID{1, 2}, data: []byte("copied")}),
	)
}
