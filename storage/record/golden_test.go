package record

import (
	"testing"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/past"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	key := ring.NewKey("bucket", "name")
	group := ring.ReplicaGroup{Partition: 258, N: 3}
	promise := register.Promise{Ballot: 1, Nonce: 2, Leader: "n"}
	listing := func(name string, entry ListingEntry) golden.Sample {
		return golden.Exact(name, entry, entry.Append(nil), ParseListingEntry)
	}
	padding := func(name string, dbKey []byte) golden.Sample { // no longer written, but still valid
		return golden.Exact(name, dbKey, dbKey, func(b []byte) ([]byte, error) { return b, Validate(b, make([]byte, 4096)) })
	}
	split := StoredObject{Digest: 1, Size: 300, Outline: []byte("outline"), Values: []ValueRef{{Sibling: 2, Size: 200, Hash: 3, ID: 4}}}
	golden.Check(t,
		golden.Constant("key space data", SpaceData),
		golden.Constant("key space listing", SpaceListing),
		golden.Constant("key space tree", SpaceTree),
		golden.Constant("key space gc", SpaceGCQueue),
		golden.Constant("key space fields", SpaceFields),
		golden.Constant("key space hint", SpaceHint),
		golden.Constant("key space caller", SpaceFormerCallerMetadata),
		golden.Constant("key space caller since format 13", SpaceCallerMetadata),
		golden.Constant("key space parts", SpaceParts),
		golden.Constant("size of a part", PartSize),
		golden.Bytes("part key", AppendPartKey(nil, AppendDataKey(nil, key), 1, 2)),
		golden.Bytes("key of the copy of a record", AppendPartKey(nil, AppendDataKey(nil, key), CopyID, 0)),
		golden.Exact("split object", split, AppendSplitObject(nil, split), ParseStoredObject),
		golden.Constant("key space metadata", SpaceMetadata),
		golden.Constant("metadata partitions", MetaPartitions),
		golden.Constant("metadata last-start", MetaLastStart),
		golden.Constant("metadata counter-floor", MetaCounterFloor),
		golden.Constant("metadata tree-generation", MetaTreeGeneration),
		golden.Constant("metadata recovering", MetaRecovering),
		golden.Constant("metadata recovering-masks", MetaRecoveringMasks),
		golden.Constant("metadata closed", MetaClosed),
		golden.Constant("metadata stable", MetaStable),
		golden.Constant("metadata hints closed", MetaHintsClosed),
		golden.Constant("metadata promise", MetaPromise),
		golden.Constant("metadata waiver", MetaWaiver),
		golden.Constant("metadata replica-count", MetaReplicaCount),
		golden.Constant("metadata regrouping", MetaRegrouping),
		golden.Constant("metadata had-keys", MetaHadKeys),
		golden.Constant("metadata divergent", MetaDivergent),
		golden.Constant("metadata field-index", MetaFieldIndex),
		golden.Constant("metadata log-generation", MetaLogGeneration),
		golden.Constant("metadata last-logged-expiry", MetaLastLoggedExpiry),
		golden.Constant("key space changes", SpaceChanges),
		golden.Constant("key space history", SpaceHistory),
		golden.Bytes("history key", AppendHistoryKey(nil, 258, "~history.bucket#1", past.Name("name", past.ID{Kind: past.Created, Until: 5}))),
		golden.Exact("history size", 300, HistorySize(300), ParseHistorySize),
		golden.Constant("key space sibling expiries", SpaceSiblingExpiries),
		golden.Constant("metadata sibling-expiries", MetaSiblingExpiries),
		golden.Bytes("sibling expiry key", SiblingExpiryKey(4, "bucket", "name")),
		golden.Wire("change", Change{Offset: 1, Names: []string{"k", "l"}}),
		golden.Bytes("change log parts", []byte{LogTrimMark, LogChanges, LogExpiries, LogBackfill}),
		padding("padding key of objects", AllLogsRange().Limit),
		padding("padding key of hints", []byte("g")),
		padding("padding key of caller metadata", []byte("l")),
		golden.Bytes("change log key", LogKey(1, LogExpiries, 2, "name")),
		golden.Exact("data key", key, AppendDataKey(nil, key), ParseDataKey),
		golden.Bytes("data value", AppendDigestAndObject(nil, []byte("object"))),
		golden.Bytes("listing key", AppendListingKey(nil, 258, "bucket", "name")),
		listing("permanent value", ListingEntry{State: vclock.Live}),
		listing("expiring value", ListingEntry{State: vclock.Live, FirstExpiry: 1, LastExpiry: 1}),
		listing("expiring siblings", ListingEntry{State: vclock.Live, FirstExpiry: 1, LastExpiry: 2}),
		listing("permanent and expiring siblings", ListingEntry{State: vclock.Live, FirstExpiry: 1}),
		listing("tombstone and expiring sibling", ListingEntry{State: vclock.Mixed, LastExpiry: 2}),
		golden.Bytes("leaf key", AppendLeafKey(nil, group, 4)),
		golden.Bytes("tree generation key", TreeGenerationKey(258)),
		golden.Bytes("GC entry without values", GCEntry(false)),
		golden.Bytes("GC key", AppendGCKey(nil, group, 4, "bucket", "name")),
		golden.Bytes("field key", AppendFieldKey(nil, 1, "entry")),
		golden.Bytes("field index key", FieldIndexKey(1)),
		golden.Bytes("hint key", AppendHintKey(nil, "n", key)),
		golden.Bytes("hint by reference", AppendHintHeader(nil, 1, 2, HintReference)),
		golden.Constant("kind of a legacy reference hint", hintLegacyReference),
		golden.Bytes("header of a hint with an object", AppendHintHeader(nil, 1, 2, HintWithObject)),
		golden.Bytes("divergent partition key", DivergentPartitionKey("n", 258)),
		golden.Bytes("recovering masks key", RecoveringMasksKey(1)),
		golden.Bytes("group metadata key", GroupMetadataKey(MetaPromise, group)),
		golden.Exact("promise", promise, EncodePromise(promise), ParsePromise),
	)
}
