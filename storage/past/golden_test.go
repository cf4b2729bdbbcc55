package past

import (
	"testing"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	dot := vclock.Dot{Actor: 1, Counter: 2}
	state := vclock.Object{
		Clock:    vclock.Clock{}.With(dot),
		Siblings: []vclock.Sibling{{Dot: dot, Time: 3, ContentType: vclock.TypeJSON, Value: []byte("1")}},
	}
	id := ID{Kind: Replaced, Dot: dot, Time: 3, Until: 4}
	name := Name("a\x00b", id)
	items := []Item{
		{ID: id, Restored: true, State: vclock.AppendObject(nil, state)},
		{ID: ID{Kind: More, Time: 2}},
		{ID: ID{Kind: Head, Dot: dot}},
	}
	decodeReply := func(encoded []byte) ([]Item, error) {
		reply, err := vclock.DecodeObject(encoded)
		if err != nil {
			return nil, err
		}
		return itemsOf(reply)
	}
	golden.Check(t,
		golden.Constant("bucket prefix", ring.HistoryBucketPrefix),
		golden.Bytes("name of a replaced state", []byte(name)),
		golden.Bytes("name of a final state", []byte(Name("k", id.AsFinal(5)))),
		golden.Bytes("name of a creation", []byte(Name("k", ID{Kind: Created, Until: 4}))),
		golden.Bytes("name of an erasure", []byte(ErasureName("k"))),
		golden.Constant("token of an entry", ring.NewKey(ring.HistoryBucketPrefix+"b#1", name).Token),
		golden.Constant("expiry of an erasure", ErasureExpiry(1)),
		golden.Bytes("entry", vclock.AppendObject(nil, NewEntry(state, 4))),
		golden.Constant("view", View{History: "~history.b#1", At: 2, Count: 3, ChangedSince: 1}.BucketID()),
		golden.Exact("reply", items, vclock.AppendObject(nil, NewReply(items)), decodeReply),
	)
}
