package ring

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestForcedFailover(t *testing.T) {
	eu := regionMembers("eu", 1, 3, false)
	before := mustFirst(t, 8, slices.Concat(eu, regionMembers("us", 4, 3, true)))
	us := regionMembers("us", 4, 3, false)
	forced, err := before.ForceFailover(us, 7)
	require.NoError(t, err)
	assert.Len(t, forced.LostMembers(), 3)
	assert.True(t, forced.AcceptsLoss(), "accepts loss")
	assert.True(t, forced.StayingOwnersMustSync(), "staying owners must sync")
	assert.EqualValues(t, 1, forced.Epoch().Failovers())
	_, err = forced.CancelChange()
	assert.ErrorIs(t, err, ErrForced, "cancel")

	// A survivor dies, and the failover goes on without it.
	repaired, err := forced.BeginChange(us[:2], append([]NodeID{us[2].ID}, forced.LostMembers()...))
	require.NoError(t, err)
	for l, voters := range map[*Layout]int{forced: 3, repaired: 2, repaired.TargetLayout(): 2} {
		decoded, err := Decode(l.Encode())
		require.NoError(t, err)
		assert.Len(t, decoded.Voters(), voters, "ring %d", l.Version())
		assert.False(t, decoded.IsVoter(eu[0].ID), "ring %d", l.Version())
		assert.Equal(t, forced.Epoch(), decoded.Epoch(), "ring %d", l.Version())
		assert.Equal(t, l.Phase() != Stable, decoded.IsForcedFailover(), "%v: forced", l.Phase())
		assert.Equal(t, l.Phase() != Stable, decoded.AcceptsLoss(), "%v: accepts loss", l.Phase())
	}
}

// failoverModel is a cluster of which only the layouts exist. Operators force failovers in any
// region with any view of which nodes are alive, while the old epochs continue, and messages arrive
// in any order or never.
type failoverModel struct {
	ids     []NodeID
	layouts map[NodeID]*Layout
	fenced  map[NodeID]Epoch
	sent    []*Layout         // every layout that any node has had
	newest  map[Epoch]*Layout // the last one that was decided in each epoch
	// survivors has, for each epoch but the first, the members that its failover keeps.
	survivors map[Epoch][]Member
}

func newFailoverModel(first *Layout) *failoverModel {
	m := &failoverModel{
		layouts: map[NodeID]*Layout{}, fenced: map[NodeID]Epoch{}, sent: []*Layout{first},
		newest: map[Epoch]*Layout{0: first}, survivors: map[Epoch][]Member{},
	}
	for _, member := range first.Members() {
		m.ids = append(m.ids, member.ID)
		m.layouts[member.ID] = first
	}
	return m
}

func (m *failoverModel) isFenced(id NodeID) bool { return m.fenced[id] > m.layouts[id].Epoch() }

func (m *failoverModel) hear(t *rapid.T, id NodeID, l *Layout) {
	own := m.layouts[id]
	switch own.DecideSuccession(l, id) {
	case Fence:
		m.fenced[id] = max(m.fenced[id], l.Epoch())
	case Adopt:
		if l.Version() < own.Version() {
			t.Fatalf("%s goes from ring %d back to ring %d", id, own.Version(), l.Version())
		}
		isSurvivor := slices.ContainsFunc(m.survivors[l.Epoch()], func(s Member) bool { return s.ID == id })
		if l.Epoch() != own.Epoch() && !isSurvivor {
			t.Fatalf("epoch of %s, which is not a survivor: got %x, want %x", id, l.Epoch(), own.Epoch())
		}
		m.layouts[id] = l
	}
}

// decide makes a layout the newest of its epoch, known to one node.
func (m *failoverModel) decide(t *rapid.T, id NodeID, l *Layout, err error) {
	require.NoError(t, err)
	m.newest[l.Epoch()] = l
	m.sent = append(m.sent, l)
	m.hear(t, id, l)
}

// force plans a failover that keeps some regions. It is adopted later, if at all, because its
// proposer is slow.
func (m *failoverModel) force(t *rapid.T) {
	id := rapid.SampledFrom(m.ids).Draw(t, "asked")
	base := m.layouts[id]
	if m.isFenced(id) || !base.IsMember(id) {
		return
	}
	kept := map[string]bool{base.RegionOf(id): true, rapid.SampledFrom(base.Regions()).Draw(t, "also kept").Name: true}
	var survivors []Member
	for _, member := range base.Members() {
		if !kept[member.Region] {
			continue
		}
		if m.layouts[member.ID] != base {
			return // the plan is refused
		}
		member.ReadReplica = member.ReadReplica && member.Region != base.RegionOf(id)
		survivors = append(survivors, member)
	}
	order := uint64(rapid.IntRange(0, 3).Draw(t, "order")<<16 + len(m.sent))
	forced, err := base.ForceFailover(survivors, order)
	require.NoError(t, err)
	m.survivors[forced.Epoch()] = survivors
	m.newest[forced.Epoch()] = forced
	m.sent = append(m.sent, forced)
}

// step takes the next step of an epoch: that of its change once all survivors have the layout, and
// otherwise a new version by a majority of its voters.
func (m *failoverModel) step(t *rapid.T) {
	id := rapid.SampledFrom(m.ids).Draw(t, "proposer")
	l := m.layouts[id]
	if l != m.newest[l.Epoch()] {
		return
	}
	votes := 0
	everyone := true
	for _, member := range l.Members() {
		has := m.layouts[member.ID] == l
		everyone = everyone && (has || !l.IsSurvivingMember(member.ID))
		if has && l.IsVoter(member.ID) && !m.isFenced(member.ID) {
			votes++
		}
	}
	switch {
	case 2*votes <= len(l.Voters()):
	case l.Phase() != Stable && everyone:
		next, err := l.AdvancePhase()
		m.decide(t, id, next, err)
	default:
		next, err := l.BumpVersion()
		m.decide(t, id, next, err)
	}
}

// spread delivers a recent layout to some nodes.
func (m *failoverModel) spread(t *rapid.T) {
	recent := m.sent[max(0, len(m.sent)-3):]
	l := rapid.SampledFrom(recent).Draw(t, "layout")
	for _, id := range m.ids {
		if rapid.IntRange(0, 3).Draw(t, "arrives") > 0 {
			m.hear(t, id, l)
		}
	}
}

// check verifies that no two failovers from one epoch have completed with a survivor in common, and
// that no version of an epoch is valid in one that follows it.
func (m *failoverModel) check(t *rapid.T) {
	completedWith := map[Epoch]map[NodeID]Epoch{} // by parent epoch
	for _, epoch := range slices.Sorted(maps.Keys(m.survivors)) {
		l := m.newest[epoch]
		if l.Phase() != Stable {
			continue
		}
		if old := m.newest[l.ParentEpoch()]; old.Version() >= l.MinVersion() {
			t.Fatalf("minimum version of epoch %x: got %d, want more than version %d of epoch %x",
				epoch, l.MinVersion(), old.Version(), old.Epoch())
		}
		if completedWith[l.ParentEpoch()] == nil {
			completedWith[l.ParentEpoch()] = map[NodeID]Epoch{}
		}
		for _, member := range l.Members() {
			if other, twice := completedWith[l.ParentEpoch()][member.ID]; twice {
				t.Fatalf("the failovers to epochs %x and %x have both completed with %s", epoch, other, member.Name)
			}
			completedWith[l.ParentEpoch()][member.ID] = epoch
		}
	}
}

// Whatever operators and the network do, a node is never part of two clusters, and once all nodes
// have exchanged layouts, those that accept writes are in one epoch.
func TestFailoverModel(t *testing.T) {
	members := slices.Concat(regionMembers("ap", 1, 2, true), regionMembers("eu", 3, 2, false), regionMembers("us", 5, 2, true))
	first := mustFirst(t, 1, members)
	rapid.Check(t, func(t *rapid.T) {
		m := newFailoverModel(first)
		actions := []func(*rapid.T){m.force, m.step, m.step, m.spread, m.spread, m.spread}
		for range 100 {
			actions[rapid.IntRange(0, len(actions)-1).Draw(t, "action")](t)
			m.check(t)
		}
		for range 2 { // a node may enter an epoch in the first round, and learn of the next in the second
			for _, from := range m.ids {
				for _, to := range m.ids {
					m.hear(t, to, m.layouts[from])
				}
			}
		}
		writing := map[Epoch]bool{}
		for _, id := range m.ids {
			if !m.isFenced(id) {
				writing[m.layouts[id].Epoch()] = true
			}
		}
		if len(writing) > 1 {
			t.Fatalf("epochs that accept writes: got %x, want at most one", slices.Sorted(maps.Keys(writing)))
		}
	})
}
