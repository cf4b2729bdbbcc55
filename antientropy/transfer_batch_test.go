package antientropy

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/internal/test/effort"
)

// A node compares all gained groups in a few exchanges, regardless of the number of partitions.
// Only non-empty groups need more.
func TestTransferComparesManyPartitionsAtOnce(t *testing.T) {
	effort.Require(t, effort.Full)
	for objects, most := range map[int]uint64{0: 15, 2000: 30} {
		nodes, acked := newCluster(t, 512, 4, 3, nil)
		for i := range objects {
			writeTo(t, nodes, testKey(i), "x", all)
		}
		l := start(t, nodes[0].Layout(), nil, nodes...)
		adopt(t, l, nodes...)
		d := nodes[3]
		d.advanceAll(t.Context())
		l = step(t, l.AdvancePhase)
		adopt(t, l, nodes...)
		acked.Store(l.Version())
		d.advanceAll(t.Context())
		got := d.Status().Repair.Exchanges
		assert.Equal(t, l.Version(), d.Synced(), "%d objects", objects)
		assert.LessOrEqual(t, got, most, "%d objects", objects)
	}
}
