package watch

import (
	"testing"
	"time"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/storage/record"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	// To cover every bit, the cursors also have combinations that no feed produces.
	resume := position{cluster: 11, subject: 1, logID: 2, region: 3, visited: []uint64{10}, epoch: 4, ringVersion: 5, revision: 6, departures: 7, lostFormerMembers: 8, maxLostLogs: 9, cursors: []cursor{
		{node: 1, generation: 2, stamp: 3, names: 4, state: stateRemoteMember, isStalled: true},
		{node: 4, stamp: 1, state: leftBit | remoteBit},
		{node: 5, isLost: true, isStalled: true},
	}}
	golden.Check(t,
		golden.Constant("version", wireVersion),
		golden.Wire("request", pollRequest{hold: time.Second, buckets: []logPosition{
			{bucket: "b", logID: 1, next: 2, prefixes: prefixSet{"p", "q"}},
		}}),
		golden.Wire("response", pollResponse{more: true, heldFor: time.Millisecond, buckets: []bucketChanges{
			{complete: true, logID: 1, next: 3, keys: []string{"k", "l"}},
		}}),
		golden.Wire("log query", logQuery{Bucket: "b", LogID: 1, Prefix: "p", After: 2, MaxBytes: 3}),
		golden.Wire("log page", logPage{From: 1, To: 3, More: true, Generation: 4, LastExpiry: 6, Changes: []record.Change{
			{Stamp: 2, Offset: 5, Names: []string{"k", "l"}},
		}}),
		golden.Exact("token", resume, []byte(resume.token()), func(b []byte) (position, error) { return parseToken(string(b)), nil }),
	)
}
