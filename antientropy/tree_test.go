package antientropy

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/ring"
)

func TestShapes(t *testing.T) {
	for bits := range ring.LeafBits + 1 {
		s := treeShapeFor(1 << bits)
		if got, want := s.nodeCount(s.innerLevels()), 1<<bits; got != want {
			t.Errorf("%d bits: %d leaves, want %d", bits, got, want)
		}
		got, want := s.innerLevels(), (bits+maxFanoutBits-1)/maxFanoutBits
		assert.Equal(t, want, got, "%d bits", bits)
		assert.LessOrEqual(t, got, maxLevels, "%d bits", bits)
		for _, fanout := range s.fanoutBits {
			assert.Positive(t, fanout, "%d bits: %v", bits, s.fanoutBits)
			assert.LessOrEqual(t, fanout, uint8(maxFanoutBits), "%d bits: %v", bits, s.fanoutBits)
			assert.LessOrEqual(t, fanout, slices.Min(s.fanoutBits)+1, "%d bits: %v", bits, s.fanoutBits)
		}
	}
	if got, want := treeShapeFor(1024).fanoutBits, []uint8{5, 5}; !slices.Equal(got, want) {
		t.Errorf("256 partitions: got %v, want %v", got, want)
	}
}

// Exactly the ancestors of differing leaves differ, and an empty subtree has the hash 0 at every
// level.
func TestTreeShowsWhereLeavesDiffer(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		bits := rapid.IntRange(2, 12).Draw(t, "bits")
		s := treeShapeFor(1 << bits)
		leaf := rapid.OneOf(rapid.Just(uint64(0)), rapid.Uint64Range(1, 3))
		a := rapid.SliceOfN(leaf, 1<<bits, 1<<bits).Draw(t, "leaves")
		b := slices.Clone(a)
		for range rapid.IntRange(0, 5).Draw(t, "changes") {
			b[rapid.IntRange(0, len(b)-1).Draw(t, "at")] = leaf.Draw(t, "leaf")
		}
		var x, y merkleTree
		y.build(s, a) // reusing buffers does not affect the result
		x.build(s, a)
		y.build(s, b)
		for level := 1; level <= s.innerLevels(); level++ {
			width := len(a) / s.nodeCount(level)
			for n := range s.nodeCount(level) {
				under, other := a[n*width:(n+1)*width], b[n*width:(n+1)*width]
				if got, want := x.hashes[level][n] == y.hashes[level][n], slices.Equal(under, other); got != want {
					t.Fatalf("level %d node %d: equal %v, want %v", level, n, got, want)
				}
				if got, want := x.hashes[level][n] == 0, slices.Max(under) == 0; got != want {
					t.Fatalf("level %d node %d: empty %v, want %v", level, n, got, want)
				}
			}
		}
		for level := 1; level < s.innerLevels(); level++ {
			for n := range s.nodeCount(level) {
				require.Equal(t, x.hashes[level][n], hashNode(x.children(level, n)), "level %d node %d is not the hash of its children", level, n)
			}
		}
	})
}

func randomLeaves(n int) []uint64 {
	r := rand.New(rand.NewPCG(1, 2))
	leaves := make([]uint64, n)
	for i := range leaves {
		leaves[i] = r.Uint64()
	}
	return leaves
}

func BenchmarkBuildTree(b *testing.B) {
	leaves := randomLeaves(1024)
	s := treeShapeFor(len(leaves))
	var t merkleTree
	b.ReportAllocs()
	b.SetBytes(int64(8 * len(leaves)))
	for b.Loop() {
		t.build(s, leaves)
	}
}
