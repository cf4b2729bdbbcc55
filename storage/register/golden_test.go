package register

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/storage/vclock"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	named, err := ParseID("client/019b3a5c-7e00-7a31-9c0e-5f0c81d2a417")
	require.NoError(t, err)
	lock := Lock{Txn: TxnID{N: 3, Slot: "s", Revision: 1}, Began: 2, Since: 3, Patience: 4, createdTombstone: true}
	write := TxnWrite{Version: vclock.Sibling{Time: 5, Expiry: 6, ContentType: "t", Value: []byte("v")}}
	write.reserved = [3]uint64{named.client, named.uuid[0], named.uuid[1]}
	golden.Check(t,
		golden.Wire("lock", lock),
		golden.Wire("unawaited lock", Lock{Txn: lock.Txn, Unawaited: true}),
		golden.Wire("release", Step{Lock: lock, Release: true, Write: &write}),
		golden.Constant("first ballot of a ring version", FirstBallot(5)),
		golden.Bytes("idempotency key of a named client", named.Append(nil)),
		golden.Wire("metadata", metadata{
			marks:         []ChangeMark{{ballot: 1, revision: 2}},
			evictedUpTo:   3,
			collectedUpTo: 4,
			requests:      []completedRequest{{ID: ID{client: 5, uuid: [2]uint64{6, 7}}, revision: 8, expiry: 9, value: []byte("1")}},
		}),
	)
}
