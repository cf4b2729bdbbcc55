package ring

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestDiffOfLeave(t *testing.T) {
	members := testMembers(1, 4, 1, 1)
	old := mustFirst(t, 64, members)
	next := mustNext(t, old, members[1:])
	for _, m := range Diff(old, next, 3) {
		if got, want := m.Lost, []NodeID{members[0].ID}; !slices.Equal(got, want) {
			t.Errorf("partition %d: lost by %v, want %v", m.Partition, got, want)
		}
		require.Len(t, m.Gained, 1, "new owners of partition %d: %v", m.Partition, m.Gained)
		assert.False(t, old.Owns(m.Gained[0], m.Partition, 3), "new owners of partition %d: %v", m.Partition, m.Gained)
	}
	if got, want := len(Diff(old, next, 3)), slots(old, 3)[members[0].ID]; got != want {
		t.Errorf("%d partitions move, want %d", got, want)
	}
}

func TestDiffOfEqualOwners(t *testing.T) {
	l := mustFirst(t, 64, testMembers(1, 3, 1, 1))
	if got := Diff(l, l, 3); got != nil {
		t.Errorf("got %v, want nothing", got)
	}
	again := mustNext(t, l, l.Members())
	again.preference = slices.Clone(again.preference)
	again.preference[5] = slices.Clone(again.preference[5])
	slices.Reverse(again.preference[5])
	if got := Diff(l, again, 3); got != nil {
		t.Errorf("another order of the same owners: got %v, want nothing", got)
	}
	got := Diff(l, again, 1)
	require.Len(t, got, 1, "another first owner")
	assert.Equal(t, 5, got[0].Partition, "another first owner")
}

// Without a layout before, or with another number of partitions, everything is gained.
func TestDiffOfNothing(t *testing.T) {
	members := testMembers(1, 4, 1, 1)
	l := mustFirst(t, 16, members)
	for _, old := range []*Layout{nil, mustFirst(t, 32, members)} {
		moves := Diff(old, l, 2)
		if got, want := len(moves), 16; got != want {
			t.Fatalf("%d moves, want %d", got, want)
		}
		for p, m := range moves {
			assert.Equal(t, p, m.Partition)
			assert.Equal(t, l.Owners(p, 2), m.Gained, "partition %d", p)
			assert.Nil(t, m.Lost, "partition %d", p)
		}
	}
}

// Old owners without the lost and with the gained ones are the new owners.
func TestDiffLeadsFromOldToNew(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		old := drawLayout(t)
		members := append(slices.Clone(old.Members()[1:]),
			Member{ID: "ffffffffffffffffffffffffffffffff", Name: "newcomer", Zone: "z0", Weight: 1})
		next, err := old.WithMembers(members)
		require.NoError(t, err)
		n := rapid.IntRange(1, 7).Draw(t, "n")
		moves := Diff(old, next, n)
		for p := range old.Partitions() {
			owners := slices.Clone(old.Owners(p, n))
			if len(moves) > 0 && moves[0].Partition == p {
				owners = append(without(owners, moves[0].Lost), moves[0].Gained...)
				moves = moves[1:]
			}
			want := slices.Clone(next.Owners(p, n))
			slices.Sort(owners)
			slices.Sort(want)
			if !slices.Equal(owners, want) {
				t.Fatalf("partition %d: got %v, want %v", p, owners, want)
			}
		}
		if len(moves) > 0 {
			t.Fatalf("moves left: got %v, want none", moves)
		}
	})
}

// Move is one partition whose owners change.
type Move struct {
	Partition    int
	Gained, Lost []NodeID // in preference order of the new and of the old layout
}

// Diff lists the partitions whose first n owners are not the same members in two layouts of one
// cluster, by partition. A change of their order alone is none. Where old is nil, or has another
// number of partitions, everything is gained.
func Diff(old, new *Layout, n int) []Move {
	var moves []Move
	for p := range new.partitions {
		m := Move{Partition: p}
		var before []NodeID
		if old != nil && old.partitions == new.partitions {
			before = old.Owners(p, n)
		}
		after := new.Owners(p, n)
		m.Gained = without(after, before)
		m.Lost = without(before, after)
		if len(m.Gained)+len(m.Lost) > 0 {
			moves = append(moves, m)
		}
	}
	return moves
}
