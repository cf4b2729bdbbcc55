package ring

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// testMembers makes members n0, n1, … in zones z0, z1, …, with weights 1 to heaviest.
func testMembers(seed uint64, count, zones, heaviest int) []Member {
	r := rand.New(rand.NewPCG(seed, 0))
	var members []Member
	for i := range count {
		members = append(members, testMember(r, i, fmt.Sprintf("z%d", i%zones), 1+r.IntN(heaviest)))
	}
	return members
}

func mustFirst(t testing.TB, partitions int, members []Member) *Layout {
	t.Helper()
	l, err := NewLayout("c", partitions, members)
	require.NoError(t, err)
	return l
}

func mustNext(t testing.TB, l *Layout, members []Member) *Layout {
	t.Helper()
	next, err := l.WithMembers(members)
	require.NoError(t, err)
	return next
}

func TestAccessors(t *testing.T) {
	members := testMembers(1, 5, 2, 3)
	l, err := NewLayout("random identity", 64, members)
	require.NoError(t, err)
	assert.Equal(t, uint64(1), l.Version())
	assert.Equal(t, "random identity", l.ClusterID())
	assert.Equal(t, 64, l.Partitions())
	assert.Len(t, l.Members(), 5)
	if !slices.IsSortedFunc(l.Members(), func(a, b Member) int { return strings.Compare(string(a.ID), string(b.ID)) }) {
		t.Error("members are not sorted by id")
	}
	for _, want := range members {
		got, ok := l.Member(want.ID)
		require.True(t, ok, "member %s", want.Name)
		assert.Equal(t, want, got, "member %s", want.Name)
	}
	if got, ok := l.Member("nobody"); ok {
		t.Errorf("found %v for an id that is no member", got)
	}
	for p := range 64 {
		for n := 1; n <= 7; n++ {
			owners := l.Owners(p, n)
			if got, want := owners, l.PreferenceList(p)[:min(n, 5)]; !slices.Equal(got, want) {
				t.Fatalf("partition %d, n=%d: owners %v, want %v", p, n, got, want)
			}
			for _, m := range members {
				if got, want := l.Owns(m.ID, p, n), slices.Contains(owners, m.ID); got != want {
					t.Fatalf("partition %d, n=%d: %s owns it: %v, want %v", p, n, m.Name, got, want)
				}
			}
		}
	}
	next := mustNext(t, l, members[1:])
	assert.Equal(t, uint64(2), next.Version(), "next")
	assert.Equal(t, l.ClusterID(), next.ClusterID(), "next")
	assert.Equal(t, 64, next.Partitions(), "next")
	assert.Len(t, next.Members(), 4, "next")
}

// The caller's slice stays the caller's.
func TestMembersAreCopied(t *testing.T) {
	members := testMembers(1, 4, 1, 1)
	slices.Reverse(members)
	kept := slices.Clone(members)
	l := mustFirst(t, 16, members)
	assert.Equal(t, kept, members, "the argument must not be reordered")
	hash := l.Hash()
	members[0].Name = "changed"
	assert.Empty(t, Diff(l, mustNext(t, l, kept), 7), "a change of the argument reached the layout")
	assert.Equal(t, hash, l.Hash(), "a change of the argument reached the layout")
}

// Equal input gives equal layouts, in whatever order the members come.
func TestOrderOfMembersDoesNotMatter(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		seed := rapid.Uint64().Draw(t, "seed")
		members := testMembers(seed, rapid.IntRange(1, 15).Draw(t, "members"), rapid.IntRange(1, 4).Draw(t, "zones"), 5)
		shuffled := rapid.Permutation(members).Draw(t, "order")
		a, err := NewLayout("c", 32, members)
		require.NoError(t, err)
		b, err := NewLayout("c", 32, shuffled)
		require.NoError(t, err)
		require.Equal(t, a.Encode(), b.Encode(), "first layouts")
		joiner := testMember(rand.New(rand.NewPCG(seed, 9)), 99, "z1", 2)
		a, err = a.WithMembers(append(slices.Clone(members), joiner))
		require.NoError(t, err)
		b, err = b.WithMembers(append([]Member{joiner}, shuffled...))
		require.NoError(t, err)
		require.Equal(t, a.Encode(), b.Encode(), "next layouts")
	})
}

// The same members move no data, and the version still increases.
func TestNextWithTheSameMembers(t *testing.T) {
	for _, count := range []int{1, 2, 3, 12, 40} {
		l := mustFirst(t, 128, testMembers(3, count, 3, 4))
		next := mustNext(t, l, l.Members())
		for n := 1; n <= 7; n++ {
			if got := Diff(l, next, n); len(got) != 0 {
				t.Errorf("%d members, n=%d: %d partitions move, want none", count, n, len(got))
			}
		}
	}
}

func TestLimits(t *testing.T) {
	good := func() []Member { return testMembers(1, 3, 1, 1) }
	with := func(change func(m *Member)) []Member {
		members := good()
		change(&members[1])
		return members
	}
	tests := map[string]struct {
		cluster    string
		partitions int
		members    []Member
		want       string // in the error; "" = fine
	}{
		"fine":             {"c", 256, good(), ""},
		"one partition":    {"c", 1, good(), ""},
		"most partitions":  {"c", MaxPartitions, good(), ""},
		"no partitions":    {"c", 0, good(), "0 partitions"},
		"negative":         {"c", -4, good(), "-4 partitions"},
		"no power of two":  {"c", 100, good(), "power of two"},
		"many partitions":  {"c", 2 * MaxPartitions, good(), "131072 partitions"},
		"no cluster":       {"", 256, good(), "cluster identity"},
		"long cluster":     {strings.Repeat("c", 65), 256, good(), "cluster identity"},
		"no members":       {"c", 256, nil, "0 members"},
		"many members":     {"c", 1, testMembers(1, 1001, 1, 1), "1001 members"},
		"many slots":       {"c", 65536, testMembers(1, 65, 1, 1), "at most 64 members"},
		"short id":         {"c", 256, with(func(m *Member) { m.ID = m.ID[1:] }), "hexadecimal"},
		"upper-case id":    {"c", 256, with(func(m *Member) { m.ID = "A" + m.ID[1:] }), "hexadecimal"},
		"id twice":         {"c", 256, with(func(m *Member) { m.ID = good()[0].ID }), "duplicate id"},
		"no name":          {"c", 256, with(func(m *Member) { m.Name = "" }), "name"},
		"longest name":     {"c", 256, with(func(m *Member) { m.Name = strings.Repeat("n", 64) }), ""},
		"long name":        {"c", 256, with(func(m *Member) { m.Name = strings.Repeat("n", 65) }), "name"},
		"name not UTF-8":   {"c", 256, with(func(m *Member) { m.Name = "\xff" }), "UTF-8"},
		"name twice":       {"c", 256, with(func(m *Member) { m.Name = "n0" }), "same name"},
		"no zone":          {"c", 256, with(func(m *Member) { m.Zone = "" }), ""},
		"long zone":        {"c", 256, with(func(m *Member) { m.Zone = strings.Repeat("z", 65) }), "zone"},
		"no weight":        {"c", 256, with(func(m *Member) { m.Weight = 0 }), "weight 0"},
		"most weight":      {"c", 256, with(func(m *Member) { m.Weight = 1000 }), ""},
		"more than weight": {"c", 256, with(func(m *Member) { m.Weight = 1001 }), "weight 1001"},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			l, err := NewLayout(test.cluster, test.partitions, test.members)
			if test.want == "" {
				require.NoError(t, err)
				checkSpread(t, l)
				return
			}
			assert.ErrorContains(t, err, test.want)
			if base := mustFirst(t, 256, good()); test.partitions == 256 && test.cluster == "c" {
				_, err := base.WithMembers(test.members)
				assert.ErrorContains(t, err, test.want, "next")
			}
		})
	}
}

// The placement of three small clusters, pinned. Nodes of different builds and processors must
// agree on it, so a change here breaks clusters that are running.
func TestPlacementIsPinned(t *testing.T) {
	members := testMembers(42, 8, 3, 4)
	a := mustFirst(t, 16, members[:7])
	b := mustNext(t, a, members)
	c := mustNext(t, b, members[2:])
	got := fmt.Sprintf("%016x %016x %016x %016x", a.Hash(), b.Hash(), c.Hash(),
		Digest(fmt.Append(nil, a.preference, b.preference, c.preference)))
	if want := "af7b4da620e4180e a752c607a56bcf5c 1a74d5897d7f870e 19af31948b470f17"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestPreferenceDoesNotAllocate(t *testing.T) {
	l := mustFirst(t, 256, testMembers(1, 12, 3, 1))
	token := uint64(0)
	n := 0
	if got := testing.AllocsPerRun(100, func() {
		token += 0x9e3779b97f4a7c15
		p := l.Partition(token)
		n += len(l.PreferenceList(p)) + len(l.Owners(p, 3))
		if l.Owns(l.Members()[0].ID, p, 3) {
			n++
		}
	}); got != 0 {
		t.Errorf("%v allocations, want none", got)
	}
}

func BenchmarkPreference(b *testing.B) {
	l := mustFirst(b, 256, testMembers(1, 12, 3, 1))
	b.ReportAllocs()
	token := uint64(0)
	for b.Loop() {
		token += 0x9e3779b97f4a7c15
		if got := len(l.Owners(l.Partition(token), 3)); got != 3 {
			b.Fatalf("owners: got %d, want 3", got)
		}
	}
}

func BenchmarkNext(b *testing.B) {
	for _, count := range []int{3, 12, 100} {
		b.Run(fmt.Sprintf("%dmembers", count), func(b *testing.B) {
			members := testMembers(1, count+1, 3, 1)
			l := mustFirst(b, 256, members[:count])
			for b.Loop() {
				mustNext(b, l, members)
			}
		})
	}
}
