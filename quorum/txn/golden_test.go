package txn

import (
	"testing"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	write := register.TxnWrite{Version: vclock.Sibling{Time: 2, Expiry: 3, ContentType: "t", Value: []byte("v")}}
	commit := record{attempt: 1, committed: true, writes: []keyWrite{{key: ring.NewKey("bucket", "name"), TxnWrite: write}}}
	golden.Check(t,
		golden.Exact("commit", commit, commit.encode(), decodeRecord),
		golden.Wire("token", tokenRecord{fingerprint: []byte("0123456789abcdef0123456789abcdef"), revision: 1}),
		golden.Constant("name of a token", (&Token{User: "u", Name: "n"}).Key(3).Name),
		golden.Constant("bucket of slots", bucket.TxnSlots(3)),
		golden.Constant("bucket of tokens", bucket.TxnTokens(3)),
	)
}
