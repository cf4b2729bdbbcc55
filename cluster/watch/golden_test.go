package watch

import (
	"testing"
	"time"

	"github.com/rondodb/rondo/internal/test/golden"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	golden.Check(t,
		golden.Constant("version", wireVersion),
		golden.Wire("request", pollRequest{hold: time.Second, buckets: []logPosition{
			{bucket: "b", logID: 1, next: 2, prefixes: prefixSet{"p", "q"}},
		}}),
		golden.Wire("response", pollResponse{more: true, heldFor: time.Millisecond, buckets: []bucketChanges{
			{complete: true, logID: 1, next: 3, keys: []string{"k", "l"}},
		}}),
	)
}
