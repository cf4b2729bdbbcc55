package request

import (
	"testing"
	"time"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/storage/vclock"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	golden.Check(t,
		golden.Wire("siblings", Bucket{N: 5, R: 1, W: All, DW: None, Sloppy: true, TTL: time.Hour, Group: "/", Index: "a,b"}),
		golden.Wire("last write wins", Bucket{N: 3, R: LocalQuorum, W: EachQuorum, DW: 1, LWW: true}),
		golden.Wire("merge", Bucket{N: 3, R: Quorum, W: Quorum, DW: Quorum, Merge: true}),
		golden.Wire("table", Bucket{N: 3, R: Quorum, W: Quorum, DW: Quorum, Linearizable: true, Table: "{}"}),
		golden.Wire("restore", Restore{Revision: 1, Older: []vclock.Sibling{{Expiry: 2, ContentType: "t", Value: []byte("v")}}}),
	)
}
