package ring

import (
	"errors"
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func must(t testing.TB) func(*Layout, error) *Layout {
	return func(l *Layout, err error) *Layout {
		t.Helper()
		require.NoError(t, err)
		return l
	}
}

// A change goes from Stable by way of Transferring and Joint to Stable, each a version of its own, and
// its owners come with the last one.
func TestChangeStepByStep(t *testing.T) {
	members := testMembers(1, 4, 2, 1)
	a := mustFirst(t, 32, members[:3])
	transferring := must(t)(a.BeginChange(members[1:], []NodeID{members[0].ID}))
	joint := must(t)(transferring.AdvancePhase())
	b := must(t)(joint.AdvancePhase())
	for i, step := range []struct {
		l          *Layout
		phase      Phase
		minVersion uint64
		lost       int
		members    []Member
	}{
		{a, Stable, 0, 0, members[:3]},
		{transferring, Transferring, 0, 1, members[:3]},
		{joint, Joint, 0, 1, members[:3]},
		{b, Stable, 3, 0, members[1:]},
	} {
		assert.Equal(t, uint64(i+1), step.l.Version(), "step %d", i)
		assert.Equal(t, step.phase, step.l.Phase(), "step %d", i)
		assert.Equal(t, step.minVersion, step.l.MinVersion(), "step %d", i)
		require.Len(t, step.l.LostMembers(), step.lost, "step %d", i)
		assert.Len(t, step.l.Members(), len(step.members), "step %d", i)
		for _, m := range step.members {
			if !step.l.IsMember(m.ID) {
				t.Errorf("step %d: %s has no vote", i, m.Name)
			}
		}
	}
	next := must(t)(a.WithMembers(members[1:]))
	for p := range a.Partitions() {
		if !slices.Equal(b.PreferenceList(p), next.PreferenceList(p)) {
			t.Fatalf("partition %d: %v after the change, want %v", p, b.PreferenceList(p), next.PreferenceList(p))
		}
		require.Equal(t, a.PreferenceList(p), transferring.PreferenceList(p), "partition %d", p)
		require.Equal(t, a.PreferenceList(p), joint.PreferenceList(p), "partition %d", p)
	}
	for _, l := range []*Layout{transferring, joint} {
		after := l.TargetLayout()
		require.NotNil(t, after, "the target of %v", l.Phase())
		assert.Equal(t, Stable, after.Phase(), "the target of %v", l.Phase())
		assert.Equal(t, b.Members(), after.Members(), "the target of %v", l.Phase())
		assert.False(t, l.WillBeMember(members[0].ID), "%v: the leaving node stays", l.Phase())
		assert.True(t, l.WillBeMember(members[3].ID), "%v: the joining node stays", l.Phase())
		assert.False(t, l.IsMember(members[3].ID), "%v: the joining node is a member", l.Phase())
		assert.Len(t, l.AllMembers(), 4, l.Phase())
		m, ok := l.Member(members[3].ID)
		assert.True(t, ok, "%v: the joining member", l.Phase())
		assert.Equal(t, members[3], m, "%v: the joining member", l.Phase())
	}
	assert.Equal(t, b.Encode(), joint.TargetLayout().Encode(), "the target must be the result of the last phase")
	assert.Nil(t, a.TargetLayout())
	assert.Nil(t, b.TargetLayout())
	assert.Nil(t, a.OwnersAfterChange(0, 3))
	assert.Nil(t, a.NewOwners(0, 3))
}

// Cancel and Renew go back, with the same owners and the same minimum version, in a new version.
func TestRenewAndCancel(t *testing.T) {
	members := testMembers(2, 5, 1, 1)
	a := mustFirst(t, 16, members[:3])
	// so that there is a minimum version
	past := must(t)(must(t)(must(t)(a.BeginChange(members[:4], nil)).AdvancePhase()).AdvancePhase())
	transferring := must(t)(past.BeginChange(members, nil))
	joint := must(t)(transferring.AdvancePhase())
	back := must(t)(joint.BumpVersion())
	assert.Equal(t, Transferring, back.Phase())
	assert.Equal(t, joint.Version()+1, back.Version())
	assert.Equal(t, past.MinVersion(), back.MinVersion())
	assert.Equal(t, transferring.AllMembers(), back.AllMembers())
	for _, l := range []*Layout{transferring, joint, back} {
		c := must(t)(l.CancelChange())
		assert.Equal(t, Stable, c.Phase(), l.Phase())
		assert.Equal(t, l.Version()+1, c.Version(), l.Phase())
		assert.Equal(t, past.MinVersion(), c.MinVersion(), l.Phase())
		assert.Equal(t, past.Members(), c.Members(), l.Phase())
		assert.Len(t, c.AllMembers(), 4, l.Phase())
		for p := range c.Partitions() {
			require.Equal(t, past.PreferenceList(p), c.PreferenceList(p), "partition %d", p)
		}
	}
	end := must(t)(must(t)(back.AdvancePhase()).AdvancePhase())
	if got, want := end.MinVersion(), end.Version()-1; got != want {
		t.Errorf("barrier %d, want that of the last joint version, %d", got, want)
	}
}

// A change is replaced by another one: the owners do not change yet, the lost members are specified
// again, and a node that joins in both keeps most of its pending partitions.
func TestBeginWithinAChange(t *testing.T) {
	members := testMembers(4, 5, 1, 1)
	a := mustFirst(t, 64, members[:3])
	transferring := must(t)(must(t)(a.BeginChange(members[1:], []NodeID{members[0].ID})).AcceptLoss())
	for _, l := range []*Layout{transferring, must(t)(transferring.AdvancePhase())} {
		c := must(t)(l.BeginChange(members[:4], nil)) // the first one is back, and the last one is gone
		assert.Equal(t, Transferring, c.Phase(), l.Phase())
		assert.Equal(t, l.Version()+1, c.Version(), l.Phase())
		assert.Equal(t, l.MinVersion(), c.MinVersion(), l.Phase())
		assert.Empty(t, c.LostMembers(), l.Phase())
		assert.False(t, c.AcceptsLoss(), l.Phase())
		assert.Equal(t, a.Members(), c.Members(), l.Phase())
		assert.Len(t, c.AllMembers(), 4, l.Phase())
		goesOn, gains := 0, 0
		for p := range c.Partitions() {
			require.Equal(t, a.PreferenceList(p), c.PreferenceList(p), "partition %d", p)
			if slices.Contains(c.NewOwners(p, 2), members[3].ID) {
				gains++
				if slices.Contains(l.NewOwners(p, 2), members[3].ID) {
					goesOn++
				}
			}
		}
		assert.NotZero(t, gains, "%v: partitions that the new node gains", l.Phase())
		assert.GreaterOrEqual(t, 3*goesOn, 2*gains, "%v: only %d of %d transfers continue", l.Phase(), goesOn, gains)
	}
}

// Renew changes the version and nothing else.
func TestRenew(t *testing.T) {
	members := testMembers(5, 4, 2, 1)
	a := mustFirst(t, 16, members[:3])
	changed := must(t)(must(t)(must(t)(a.BeginChange(members, nil)).AdvancePhase()).AdvancePhase())
	transferring := must(t)(changed.BeginChange(members[1:], []NodeID{members[0].ID}))
	for _, l := range []*Layout{a, changed, transferring} {
		r := must(t)(l.BumpVersion())
		assert.Equal(t, l.Version()+1, r.Version(), l.Phase())
		assert.Equal(t, l.MinVersion(), r.MinVersion(), l.Phase())
		assert.Equal(t, l.Phase(), r.Phase(), l.Phase())
		assert.Equal(t, l.AllMembers(), r.AllMembers(), l.Phase())
		assert.Equal(t, l.LostMembers(), r.LostMembers(), l.Phase())
		for p := range l.Partitions() {
			require.Equal(t, l.PreferenceList(p), r.PreferenceList(p), "partition %d", p)
			require.Equal(t, l.OwnersAfterChange(p, 3), r.OwnersAfterChange(p, 3), "partition %d", p)
		}
		assert.Equal(t, r.Encode(), must(t)(Decode(r.Encode())).Encode())
	}
}

// That a loss is accepted holds from step to step of one change, in the encoding too, and not for
// the next one.
func TestAcceptLoss(t *testing.T) {
	members := testMembers(7, 4, 2, 1)
	a := mustFirst(t, 16, members[:3])
	plain := must(t)(a.BeginChange(members[1:], []NodeID{members[0].ID}))
	transferring := must(t)(plain.AcceptLoss())
	assert.False(t, plain.AcceptsLoss(), "the original layout accepts the loss")
	assert.Equal(t, plain.Version(), transferring.Version())
	assert.NotEqual(t, plain.Encode(), transferring.Encode())
	joint := must(t)(transferring.AdvancePhase())
	for name, l := range map[string]*Layout{
		"transferring": transferring, "renewed": must(t)(transferring.BumpVersion()), "joint": joint,
		"back": must(t)(joint.BumpVersion()), "decoded": must(t)(Decode(joint.Encode())),
	} {
		if !l.AcceptsLoss() {
			t.Errorf("%s: forgotten", name)
		}
	}
	for name, l := range map[string]*Layout{
		"over": must(t)(joint.AdvancePhase()), "cancelled": must(t)(joint.CancelChange()),
	} {
		assert.False(t, l.AcceptsLoss(), "%s: accepts a loss", name)
		assert.False(t, must(t)(l.BeginChange(members[:2], nil)).AcceptsLoss(), "%s: the next change accepts a loss", name)
	}
	_, err := a.AcceptLoss()
	assert.ErrorIs(t, err, ErrStable, "without a change")
}

func TestMayLoseData(t *testing.T) {
	for _, test := range []struct {
		owners, lost, without int
		want                  bool
	}{
		{1, 0, 0, false},
		{1, 0, 1, true},
		{1, 1, 0, true},
		{2, 0, 2, false},
		{2, 1, 0, false},
		{2, 1, 1, true}, // both have acknowledged
		{3, 0, 3, false},
		{3, 1, 0, false},
		{3, 1, 1, true},
		{3, 2, 0, true},
		{5, 1, 1, false},
		{5, 2, 0, false},
		{5, 1, 2, true},
		{5, 3, 0, true},
	} {
		assert.Equal(t, test.want, MayLoseData(test.owners, test.lost, test.without), "%+v", test)
	}
}

func TestChangeRefuses(t *testing.T) {
	members := testMembers(3, 4, 1, 1)
	a := mustFirst(t, 16, members[:3])
	twins := slices.Clone(members)
	twins[3].Name = members[0].Name
	last := *a
	last.version = math.MaxUint64
	for name, test := range map[string]struct {
		do   func() (*Layout, error)
		want error // nil = any
	}{
		"begin without members":        {func() (*Layout, error) { return a.BeginChange(nil, nil) }, nil},
		"begin with two of a name":     {func() (*Layout, error) { return a.BeginChange(twins, nil) }, nil},
		"lost stays":                   {func() (*Layout, error) { return a.BeginChange(members[:3], []NodeID{members[0].ID}) }, nil},
		"lost was no member":           {func() (*Layout, error) { return a.BeginChange(members[:3], []NodeID{members[3].ID}) }, nil},
		"begin after the last version": {func() (*Layout, error) { return last.BeginChange(members, nil) }, nil},
		"advance without a change":     {a.AdvancePhase, ErrStable},
		"cancel without a change":      {a.CancelChange, ErrStable},
	} {
		if got, err := test.do(); err == nil {
			t.Errorf("%s: got ring %d", name, got.Version())
		} else if test.want != nil && !errors.Is(err, test.want) {
			t.Errorf("%s: %v, want %v", name, err, test.want)
		}
	}
	// Lost members are kept in order and once.
	l := must(t)(a.BeginChange(members[2:], []NodeID{members[1].ID, members[0].ID, members[1].ID}))
	got := l.LostMembers()
	require.Len(t, got, 2)
	assert.Less(t, got[0], got[1], "lost members must be sorted")
}

// drawChange draws a layout in any phase, with a past.
func drawChange(t *rapid.T) *Layout {
	members := testMembers(rapid.Uint64().Draw(t, "seed"), rapid.IntRange(2, 12).Draw(t, "members"), rapid.IntRange(1, 4).Draw(t, "zones"), 5)
	some := func(what string) []Member {
		from := rapid.IntRange(0, len(members)-1).Draw(t, what+" from")
		return members[from : from+rapid.IntRange(1, len(members)-from).Draw(t, what)]
	}
	l, err := NewLayout(rapid.StringN(1, 16, MaxName).Draw(t, "cluster"), 1<<rapid.IntRange(0, 6).Draw(t, "partition bits"), some("first"))
	for range rapid.IntRange(0, 8).Draw(t, "steps") {
		require.NoError(t, err)
		switch step := rapid.IntRange(0, 5).Draw(t, "step"); {
		case l.Phase() == Stable || step == 2:
			to := some("next")
			var lost []NodeID
			for _, m := range l.Members() {
				if !slices.ContainsFunc(to, func(n Member) bool { return n.ID == m.ID }) &&
					rapid.Bool().Draw(t, "lost") {
					lost = append(lost, m.ID)
				}
			}
			l, err = l.BeginChange(to, lost)
			if err == nil && rapid.Bool().Draw(t, "loss accepted") {
				l, err = l.AcceptLoss()
			}
		case step == 0:
			l, err = l.CancelChange()
		case step == 1 && l.Phase() == Joint:
			l, err = l.BumpVersion()
		default:
			l, err = l.AdvancePhase()
		}
	}
	require.NoError(t, err)
	return l
}

// What the parts of a change mean, for each other.
func TestChangeInvariants(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := drawChange(t)
		after := l.TargetLayout()
		require.Equal(t, l.Phase() != Stable, after != nil, "%v: has a target layout", l.Phase())
		require.Less(t, l.MinVersion(), l.Version())
		if len(l.PreferenceList(0)) != len(l.Members()) {
			t.Fatalf("%d in the preference list, %d members", len(l.PreferenceList(0)), len(l.Members()))
		}
		for p := range l.Partitions() {
			for n := 1; n <= tableDepth; n++ {
				owners, pending, gains, holders := l.Owners(p, n), l.OwnersAfterChange(p, n),
					l.NewOwners(p, n),
					l.AllOwners(p, n)
				if after == nil {
					requireOwners(t, nil, pending, p, n)
				} else {
					requireOwners(t, after.Owners(p, n), pending, p, n)
				}
				requireOwners(t, without(pending, owners), gains, p, n)
				requireOwners(t, slices.Concat(owners, gains), holders, p, n)
				for _, m := range l.AllMembers() {
					if got, want := l.OwnsOrWillOwn(m.ID, p, n),
						slices.Contains(holders, m.ID); got != want {
						t.Fatalf("partition %d, n=%d: OwnsOrWillOwn(%s): got %v, want %v", p, n, m.Name, got, want)
					}
				}
				for _, id := range owners {
					if !l.IsMember(id) {
						t.Fatalf("partition %d, n=%d: the owner %s has no vote", p, n, id)
					}
				}
				for _, id := range pending {
					if !l.WillBeMember(id) {
						t.Fatalf("partition %d, n=%d: the owner to be %s does not stay", p, n, id)
					}
				}
			}
		}
		for _, m := range l.AllMembers() {
			if !l.IsMember(m.ID) && !l.WillBeMember(m.ID) {
				t.Fatalf("%s is neither of the old nor of the new members", m.Name)
			}
		}
		for _, id := range l.LostMembers() {
			require.True(t, l.IsMember(id), "lost node %s is a member", id)
			require.False(t, l.WillBeMember(id), "lost node %s stays", id)
		}
		if !slices.IsSortedFunc(l.AllMembers(), func(a, b Member) int { return slices.Compare([]byte(a.ID), []byte(b.ID)) }) {
			t.Fatal("everyone is not in order")
		}
	})
}

// requireOwners compares two lists of n owners of a partition. Unlike require.Equal, it treats nil as
// empty, and is cheap enough for every partition of every generated layout.
func requireOwners(t fataler, want, got []NodeID, partition, n int) {
	if !slices.Equal(want, got) {
		t.Helper()
		t.Fatalf("partition %d, n=%d: got %v, want %v", partition, n, got, want)
	}
}

func TestIsLosslessSince(t *testing.T) {
	members := testMembers(1, 5, 1, 1)
	first := mustFirst(t, 16, members)
	removeLast := func(l *Layout, acceptLoss bool) (uncounted, counted *Layout) {
		last := len(l.Members()) - 1
		change := must(t)(l.BeginChange(l.Members()[:last], []NodeID{l.Members()[last].ID}))
		if acceptLoss {
			change = must(t)(change.AcceptLoss())
		}
		joint := must(t)(change.AdvancePhase())
		uncounted = must(t)(joint.AdvancePhase())
		return uncounted, uncounted.WithDeparturesSince(joint)
	}

	uncounted, lossy := removeLast(first, true)
	_, later := removeLast(lossy, false)
	_, laterThanUncounted := removeLast(uncounted, false)
	assert.False(t, lossy.IsLosslessSince(first))
	assert.False(t, later.IsLosslessSince(first))
	assert.True(t, later.IsLosslessSince(lossy))
	assert.False(t, uncounted.IsLosslessSince(first))
	assert.False(t, laterThanUncounted.IsLosslessSince(first))
}
