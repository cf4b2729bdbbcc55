package ring

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// regionMembers returns members of a region, with the numbers from first on.
func regionMembers(region string, first, count int, readReplica bool) (members []Member) {
	for i := first; i < first+count; i++ {
		members = append(members, Member{
			ID: NodeID(fmt.Sprintf("%032x", i)), Name: fmt.Sprint("n", i), Weight: 1,
			Region: region, Zone: fmt.Sprint("z", i%2), ReadReplica: readReplica,
		})
	}
	return members
}

// checkRegions checks that every partition has n distinct owners in each region, and that the layout
// survives encoding.
func checkRegions(l *Layout) error {
	for p := range l.Partitions() {
		for n := 1; n <= MaxReplicas; n++ {
			owners := l.Owners(p, n)
			if distinct := slices.Compact(slices.Sorted(slices.Values(owners))); len(distinct) != len(owners) {
				return fmt.Errorf("partition %d, n=%d: owners %v", p, n, owners)
			}
			for _, r := range l.Regions() {
				if got := len(l.FilterByRegion(owners, r.Name)); got != min(n, r.Members) {
					return fmt.Errorf("partition %d, n=%d: %d owners in %+v", p, n, got, r)
				}
			}
		}
		if !l.IsVoter(l.PreferenceList(p)[0]) {
			return fmt.Errorf("partition %d: the first owner is in a read replica", p)
		}
	}
	decoded, err := Decode(l.Encode())
	if err != nil {
		return err
	}
	if !slices.EqualFunc(decoded.preference, l.preference, slices.Equal) || !slices.Equal(decoded.Voters(), l.Voters()) {
		return fmt.Errorf("ring %d has other owners or voters after decoding", l.Version())
	}
	return nil
}

func TestEachRegionIsPlacedOnItsOwn(t *testing.T) {
	for _, sizes := range [][]int{{3, 3}, {4, 4}, {3, 5}, {3, 3, 3}, {1, 9}} {
		var regions [][]Member
		for i, size := range sizes {
			regions = append(regions, regionMembers(fmt.Sprint("r", i), 100*(i+1), size, false))
		}
		l := mustFirst(t, 64, slices.Concat(regions...))
		assert.NoError(t, checkRegions(l), "%v", sizes)
		for _, members := range regions {
			alone := mustFirst(t, 64, members)
			for p := range l.Partitions() {
				if got := l.FilterByRegion(l.PreferenceList(p), members[0].Region); !slices.Equal(got, alone.PreferenceList(p)) {
					t.Fatalf("%v: partition %d has %v, and %v without the other regions", sizes, p, got, alone.PreferenceList(p))
				}
			}
		}
	}
}

func TestRandomChangesOfRegions(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		names := []string{"ap", "eu", "us"}
		draw := func() (members []Member) {
			primary := rapid.IntRange(0, 2).Draw(t, "primary")
			for i, name := range names {
				size := rapid.IntRange(0, 5).Draw(t, name)
				if i == primary {
					size = max(size, 1)
				}
				readReplica := i != primary && rapid.Bool().Draw(t, "read replica")
				members = append(members, regionMembers(name, 100*(i+1), size, readReplica)...)
			}
			return members
		}
		l, err := NewLayout("c", 8, draw())
		require.NoError(t, err)
		for range 2 {
			transferring, err := l.BeginChange(draw(), nil)
			require.NoError(t, err)
			next := transferring.TargetLayout()
			for _, step := range []*Layout{transferring, next} {
				require.NoError(t, checkRegions(step))
			}
			for _, before := range l.Regions() {
				if after, _ := FindRegion(next.Regions(), before.Name); after.Members != before.Members {
					continue
				}
				for p := range l.Partitions() {
					if moved := transferring.FilterByRegion(transferring.NewOwners(p, 3), before.Name); len(moved) > 0 {
						t.Fatalf("unchanged region %s: new owners of partition %d: got %v, want none",
							before.Name, p, moved)
					}
				}
			}
			l = next
		}
	})
}

func TestInvalidRegions(t *testing.T) {
	eu := regionMembers("eu", 1, 2, false)
	for want, members := range map[string][]Member{
		"at least one primary": regionMembers("eu", 1, 2, true),
		"different roles":      slices.Concat(eu, regionMembers("eu", 3, 1, true)),
		"at most 3":            slices.Concat(eu, regionMembers("a", 3, 1, false), regionMembers("b", 4, 1, false), regionMembers("c", 5, 1, false)),
		"changes its region":   regionMembers("us", 1, 2, false),
	} {
		_, err := mustFirst(t, 4, eu).BeginChange(members, nil)
		assert.ErrorContains(t, err, want)
	}
}
