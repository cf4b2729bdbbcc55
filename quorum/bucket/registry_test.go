package bucket

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// A node has seen a change of settings that a forced failover then loses. The next change gets the same
// settings version, and must not be mistaken for the lost one.
func TestSettingsAfterForcedFailover(t *testing.T) {
	must := func(layout *ring.Layout, err error) *ring.Layout {
		t.Helper()
		require.NoError(t, err)
		return layout
	}
	withN := func(n int) []byte {
		settings := request.DefaultBucket
		settings.N = n
		return Encode(map[string]Entry{"b": {Settings: settings}})
	}
	members := []ring.Member{
		{ID: ring.NodeID(strings.Repeat("a", 32)), Name: "eu1", Region: "eu", Weight: 1},
		{ID: ring.NodeID(strings.Repeat("b", 32)), Name: "us1", Region: "us", Weight: 1},
	}
	fork := must(ring.NewLayout("c", 4, members))
	lost := must(fork.WithBucketSettings(withN(5)))
	failover := must(fork.ForceFailover(members[1:], 1))
	next := must(failover.WithBucketSettings(withN(1)))

	var r Registry
	for _, layout := range []*ring.Layout{fork, lost, failover, next} {
		require.NoError(t, r.PrepareLayout(layout))
	}
	if entry, _ := r.EntryAt(next, "b"); entry.Settings.N != 1 {
		t.Errorf("n is %d, but the survivors have agreed on 1", entry.Settings.N)
	}
}
