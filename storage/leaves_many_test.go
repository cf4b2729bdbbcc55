package storage

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
)

// Reading many leaves at once gives the same results as reading each separately, for any selection
// and wherever yield stops.
func TestReadLeaves(t *testing.T) {
	s := filled(t, Config{Dir: t.TempDir()}, 2000)
	defer mustClose(t, s)
	type found struct {
		at     int
		key    ring.Key
		digest uint64
	}
	for _, c := range s.Trees().Groups() {
		first := c.Partition * s.groups.leavesPerGroup
		for _, every := range []int{1, 3, 50} {
			var leaves []int
			var want []found
			for leaf := first; leaf < first+s.groups.leavesPerGroup; leaf += every {
				sound, err := s.ReadLeaf(c, leaf, func(key ring.Key, _ []byte, digest uint64) bool {
					want = append(want, found{len(leaves), key, digest})
					return true
				})
				require.NoError(t, err, "leaf %d", leaf)
				require.True(t, sound, "leaf %d", leaf)
				leaves = append(leaves, leaf)
			}
			for _, most := range []int{len(want) + 1, len(want) / 2} {
				var got []found
				sound, err := s.Trees().ReadLeaves(c, leaves,
					func(at int, key ring.Key, _ ScannedObject, digest uint64) bool {
						got = append(got, found{at, key, digest})
						return len(got) < most
					})
				require.NoError(t, err, "%v, every %d", c, every)
				require.Len(t, got, min(max(most, 1), len(want)), "%v, every %d", c, every)
				require.Equal(t, want[:len(got)], got, "%v, every %d", c, every)
				ended := len(leaves)
				if most <= len(want) && len(got) > 0 {
					ended = got[len(got)-1].at
				}
				for at, ok := range sound {
					if ok {
						require.Less(t, at, ended, "%v, every %d: an unfinished leaf is reported as sound", c, every)
					}
					if most > len(want) {
						require.True(t, ok, "%v, every %d: leaf %d must be sound", c, every, at)
					}
				}
			}
		}
	}
	c := s.Trees().Groups()[0]
	first := c.Partition * s.groups.leavesPerGroup
	for _, bad := range [][]int{
		{first + 1, first}, {first, first}, {first, first + s.groups.leavesPerGroup}, {-1},
	} {
		if _, err := s.Trees().ReadLeaves(c, bad, nil); err == nil {
			t.Errorf("leaves %v were read", bad)
		}
	}
}
