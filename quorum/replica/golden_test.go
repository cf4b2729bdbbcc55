package replica

import (
	"testing"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/fields"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	key := ring.NewKey("bucket", "name")
	promise := register.Promise{Ballot: 1, Nonce: 2, Leader: "n"}
	object, _ := vclock.Object{}.Put(1, vclock.Clock{}, vclock.Sibling{Time: 2, ContentType: "t", Value: []byte("v")})
	refusal := &message.Refusal{Text: "why", Kind: "stale", NewerRing: 3}
	read := message.ReadResult{Object: []byte("object"), Digest: 1, StableTimestamp: 2, Time: 3, Dirty: true, Freshness: message.Restarted}
	position := Position{Partition: 3, Name: "name"}
	page := &PageQuery{Span: Span{From: "a", To: "z", Reverse: true}, WithDigests: true, WithObjects: true}
	filter := &PageQuery{WithDigests: true, Filter: &FilterQuery{Text: "{}", Partitions: []int{3, 9}}}
	buckets := &PageQuery{BucketsOnly: true}
	subsectors := &PageQuery{SummaryOnly: true, BySubsector: true}
	summary := &PageQuery{SummaryOnly: true}
	search := &PageQuery{Search: &SearchQuery{Index: "a,b", Ranges: []fields.Range{{From: "x", To: "y"}}, WithMembers: true}}

	golden.Check(t,
		golden.Wire("prepare request", PrepareRequest{Promise: promise, Key: key, KnownDigest: 3}),
		golden.Wire("prepare request with a limit", PrepareRequest{Promise: promise, Key: key, Limit: 1 << 20}),
		golden.Wire("prepare response with a size", PrepareResponse{Promise: promise, Size: 1 << 20}),
		golden.Wire("prepare response", PrepareResponse{Promise: promise, Object: object}),
		golden.Wire("prepare response for a known version", PrepareResponse{Promise: promise, IsKnown: true}),
		golden.Wire("write batch request", WriteBatchRequest{Sync: true, Objects: []message.Object{{Key: key, Data: []byte("object")}}}),
		golden.Wire("write batch response", WriteBatchResponse{Results: []BatchWriteResult{
			{More: true},
			{Err: refusal},
			{Err: &message.Refusal{Text: "disk", Kind: "error", MayBeApplied: true}},
		}}),
		golden.Wire("read batch request", ReadBatchRequest{Bucket: "bucket", Keys: []BatchKey{
			{Key: key, WithObject: true},
			{Key: key.InPartition(5, 256)},
		}}),
		golden.Wire("read batch request with a limit", ReadBatchRequest{Bucket: "bucket", MaxBytes: 7, Keys: []BatchKey{{Key: key}, {Key: key}}}),
		golden.Wire("read batch response", ReadBatchResponse{Results: []BatchReadResult{
			{ReadResult: read, HasObject: true},
			{ReadResult: message.ReadResult{Digest: 4}},
			{ReadResult: message.ReadResult{Size: 5}, Err: refusal},
		}}),
		golden.Wire("fallback request", FallbackRequest{Key: key, Owner: "n", Sync: true, Object: []byte("object")}),
		golden.Wire("fallback request for a small object", FallbackRequest{Key: key, Object: []byte{}, Limit: message.SmallObject}),
		golden.Wire("fallback request with a limit", FallbackRequest{Key: key, Object: []byte{}, Limit: 1 << 20}),
		golden.Wire("fallback response", FallbackResponse{RingVersion: 1, Digest: 2, Object: []byte("object")}),

		golden.Wire("position", position),
		golden.Wire("listing request", ScanRequest{Bucket: "b", Prefix: "p", After: position, Limit: 1, MaxScanned: 2, MaxBytes: 4, Partitions: []int{3, 9}}),
		golden.Wire("listing response", ScanResponse{
			Reached:    position,
			Entries:    []ScanEntry{{Position: position, State: vclock.Live, Size: 5}, {Position: Position{Partition: 9, Name: "a"}, State: vclock.Mixed}},
			Abstained:  []int{4, 6},
			CatchingUp: []PartitionFreshness{{Partition: 3, Freshness: message.Disconnected}, {Partition: 9, Freshness: message.Restarted}},
		}),
		golden.Wire("range request", ScanRequest{Bucket: "b", Page: page}),
		golden.Wire("range request for digests", ScanRequest{Bucket: "b", Page: &PageQuery{WithDigests: true}}),
		golden.Wire("range request for names in reverse", ScanRequest{Bucket: "b", Page: &PageQuery{Span: Span{Reverse: true}}}),
		golden.WireInto("range response", ScanResponse{Done: true, Page: page, Entries: []ScanEntry{
			{Position: position, State: vclock.Live, Dirty: true, Digest: 7, Object: []byte("object")},
		}}, ScanResponse{Page: page}),
		golden.Wire("listing request with a filter", ScanRequest{Bucket: "b", Page: filter}),
		golden.WireInto("listing response with a filter", ScanResponse{Done: true, Page: filter, Entries: []ScanEntry{
			{Position: position, State: vclock.Live, RuledOut: true, Digest: 7, Size: 5, Object: []byte{}},
		}}, ScanResponse{Page: filter}),
		golden.Wire("listing request by sector", ScanRequest{Bucket: "b", Page: &PageQuery{BySector: true, Sectors: []int{3, 65535}}}),
		golden.Wire("listing request by subsector", ScanRequest{Bucket: "b", Page: &PageQuery{BySector: true, Sectors: []int{3}, BySubsector: true, Subsectors: []api.Subsector{3<<16 + 1}}}),
		golden.WireInto("summary response by subsector", ScanResponse{Done: true, Page: subsectors, Summary: Summary{
			Ready: true, Epoch: 1, Subsectors: []SubsectorSummary{{SubsectorDigest: api.SubsectorDigest{Subsector: 3, Digest: 4}, Objects: 5}},
		}}, ScanResponse{Page: subsectors}),
		golden.Wire("buckets request", ScanRequest{Page: buckets}),
		golden.WireInto("buckets response", ScanResponse{Done: true, Page: buckets, Buckets: []string{"b"}, SettingsVersion: 2}, ScanResponse{Page: buckets}),
		golden.Wire("summary request", ScanRequest{Bucket: "b", Page: summary}),
		golden.WireInto("summary response", ScanResponse{Done: true, Page: summary, Summary: Summary{
			Ready: true, Epoch: 1, Source: 2, Sectors: []api.SectorDigest{{Sector: 3, Changes: 4, Digest: 5}},
		}}, ScanResponse{Page: summary}),
		golden.Wire("search request", ScanRequest{Bucket: "b", Page: search}),
		golden.WireInto("search response", ScanResponse{Building: true, ExcessOversizedKey: "k", Page: search, Entries: []ScanEntry{
			{Position: position, State: vclock.Live, ValueSize: 2},
		}}, ScanResponse{Page: search}),
	)
}
