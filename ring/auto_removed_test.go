package ring

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The removed members survive encoding and every step of a change. Cancelling a removal forgets it,
// and so does cancelling the return of the removed member.
func TestAutoRemovedMembers(t *testing.T) {
	var members []Member
	for i := range 4 {
		members = append(members, Member{ID: NodeID(fmt.Sprintf("%032x", i+1)), Name: fmt.Sprint("n", i+1), Region: "eu", Zone: "a", Weight: 2})
	}
	removed := []AutoRemoved{{Member: members[3], Vacant: true}}
	decoded := func(l *Layout, err error) *Layout {
		t.Helper()
		require.NoError(t, err)
		l, err = Decode(l.Encode())
		require.NoError(t, err)
		return l
	}
	check := func(when string, l *Layout, want []AutoRemoved) {
		t.Helper()
		if got := l.AutoRemovedMembers(); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", when, got, want)
		}
	}

	removing := decoded(decoded(NewLayout("c", 8, members)).BeginChange(members[:3], []NodeID{members[3].ID}))
	_, err := removing.WithAutoRemoved([]AutoRemoved{{Member: members[0]}})
	assert.Error(t, err, "a member that stays is recorded as removed")
	removing = decoded(removing.WithAutoRemoved(removed))
	check("during the removal", removing, nil)
	check("removal cancelled", decoded(removing.CancelChange()), nil)
	stable := decoded(decoded(removing.AdvancePhase()).AdvancePhase())
	check("after the removal", stable, removed)
	check("renewed", decoded(stable.BumpVersion()), removed)

	rejoining := decoded(stable.BeginChange(members, nil))
	check("during the return", rejoining, removed)
	check("after the return", rejoining.TargetLayout(), nil)
	check("return cancelled", decoded(rejoining.CancelChange()), nil)
}
