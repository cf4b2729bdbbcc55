package antientropy

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/ring"
)

// The estimate for a quarter of the partitions, as moved by a ring change, is within a few percent
// for any amount of data.
func TestEstimateGroupSizes(t *testing.T) {
	for _, test := range []struct {
		keys, partitions int
		size             func(i int) int
		within           float64
	}{
		{0, 256, nil, 0},
		{1, 256, func(int) int { return 100 }, 0},
		{1000, 256, func(i int) int { return i }, 0},
		{20_000, 256, func(i int) int { return 100 }, 0.04},
		{20_000, 16, func(i int) int { return i % 1000 }, 0.04},
		{200_000, 256, func(int) int { return 10 }, 0.04},
		{200_000, 4, func(int) int { return 10 }, 0.04},
		{400_000, 1 << 14, func(int) int { return 10 }, 0.04},
	} {
		if test.keys > 20_000 && !effort.AtLeast(effort.Full) {
			continue
		}
		nodes := newNodes(t, test.partitions, 1, nil)
		a := nodes[0]
		objects, bytes := make([]float64, 5), make([]float64, 5)
		for i := range test.keys {
			key := testKey(i)
			o := a.write(key, strings.Repeat("x", test.size(i)))
			for _, at := range []int{4, a.Layout().Partition(key.Token) % 4} {
				objects[at]++
				bytes[at] += float64(len(key.Bucket) + len(key.Name) + len(o))
			}
		}
		weights, err := a.EstimateGroupSizes(t.Context())
		require.NoError(t, err)
		gotObjects, gotBytes := make([]float64, 5), make([]float64, 5)
		for i, w := range weights {
			if i > 0 && weights[i-1].ReplicaGroup.Compare(w.ReplicaGroup) >= 0 {
				t.Fatalf("groups: got %v after %v, want ascending order", w.ReplicaGroup, weights[i-1].ReplicaGroup)
			}
			for _, at := range []int{4, w.ReplicaGroup.Partition % 4} {
				gotObjects[at] += float64(w.Objects)
				gotBytes[at] += float64(w.Bytes)
			}
		}
		for at := range 5 {
			off := max(math.Abs(gotObjects[at]-objects[at])/max(objects[at], 1), math.Abs(gotBytes[at]-bytes[at])/max(bytes[at], 1))
			if off > test.within {
				t.Errorf("%d keys in %d partitions, part %d: %.0f objects and %.0f bytes, want %.0f and %.0f: off by %.3f", test.keys, test.partitions, at, gotObjects[at],
					gotBytes[at], objects[at],
					bytes[at], off)
			}
		}
		read := a.store.Reads.Load()
		assert.LessOrEqual(t, read, int64(2*sampleObjects), "%d keys in %d partitions: %d objects were read", test.keys, test.partitions, read)
		leaves := a.store.LeafReads.Load()
		assert.LessOrEqual(t, leaves, int64(sampleLeaves), "%d keys in %d partitions: %d leaves were read", test.keys, test.partitions, leaves)
	}
}

func TestEstimateGroupSizesCancelAndDamage(t *testing.T) {
	a := newNodes(t, 16, 1, nil)[0]
	for i := range 1000 {
		a.write(testKey(i), "v")
	}
	a.store.Damaged[testKey(3)] = true
	sum := int64(0)
	weights, err := a.EstimateGroupSizes(t.Context())
	require.NoError(t, err)
	for _, w := range weights {
		sum += w.Objects
	}
	assert.InDelta(t, 1000, sum, 10, "estimated objects")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := a.EstimateGroupSizes(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
	got := a.sampleGroup(ring.ReplicaGroup{Partition: 1, N: 3}, []int{1 << 14}, 1, 8)
	assert.Equal(t, 1, got.ReplicaGroup.Partition)
	assert.Zero(t, got.Objects)
}

// The planner of a ring change waits five seconds for size estimates, which must be enough for a
// busy node with much data.
func TestEstimateGroupSizesIsFast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newNodes(t, 256, 1, func(c *Config) { c.Throttle.Pressure = func() float64 { return 100 } })[0]
		for i := range 20_000 {
			a.write(testKey(i), "v")
		}
		a.Repairer.config.Store = slowStore{a.Repairer.config.Store}
		began := time.Now()
		_, err := a.EstimateGroupSizes(t.Context())
		assert.NoError(t, err)
		assert.LessOrEqual(t, time.Since(began), 4*time.Second)
	})
}
