package provision

import (
	"testing"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/ring"
)

// Other releases read and write this encoding; see package golden.
func TestGoldenSamples(t *testing.T) {
	files := version{
		Grants:    map[string][]string{"alice": {"read b"}},
		Passwords: map[string]string{"alice": "p2"},
		Buckets:   map[string]string{"b": digest([]byte{1})},
	}
	golden.Check(t,
		golden.JSON("ledger", ledger{
			Buckets: map[string]bucketRecord{"b": {Generation: 1, Done: true}},
			Users:   map[string][]string{"alice": {"read b"}},
		}),
		golden.JSON("edits", editRecord{
			versions: versions{
				Nodes:    map[ring.NodeID]string{"n1": files.digest()},
				ByDigest: map[string]version{files.digest(): files},
				Replaced: []string{"v1"},
			},
			Users: map[string]userRecord{"alice": {
				Owned: true, Listed: true, Latest: "p2",
				Passwords: []string{"p1", "p2"}, Revoked: []string{"p0"}, Withdrawn: []string{"read a"},
			}},
			Buckets: map[string][]byte{"b": {1}},
		}),
	)
}
