package gc

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/rpctest"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// member is a fake Membership with a fixed layout.
type member struct {
	id     ring.NodeID
	layout *ring.Layout
}

func (m *member) Self() ring.NodeID      { return m.id }
func (m *member) Layout() *ring.Layout   { return m.layout }
func (m *member) Alive(ring.NodeID) bool { return true }

// idleStore is an empty store. Methods that it does not override panic.
type idleStore struct{ Store }

func (idleStore) RecoveringGroups() []ring.ReplicaGroup           { return nil }
func (idleStore) Timestamps(ring.ReplicaGroup) storage.Timestamps { return storage.Timestamps{} }

func id(digit string) ring.NodeID { return ring.NodeID(strings.Repeat(digit, 32)) }

func threeOwners(t *testing.T) (stable *ring.Layout, owners []ring.NodeID) {
	t.Helper()
	stable, err := ring.NewLayout("test", 16, []ring.Member{
		{ID: id("a"), Name: "a", Weight: 1}, {ID: id("b"), Name: "b", Weight: 1}, {ID: id("c"), Name: "c", Weight: 1},
	})
	require.NoError(t, err)
	return stable, stable.Owners(0, 3)
}

func collector(id ring.NodeID, l *ring.Layout) *Collector {
	return New(Config{
		Store: idleStore{}, Membership: &member{id, l}, RecoveryLock: new(sync.Mutex), Now: time.Now,
		RPC:      rpc.NewMux(id, nil),
		NodeName: func(id ring.NodeID) string { return string(id) },
	})
}

// Only the first owner of a group may begin a round.
func TestOnlyFirstOwnerMayCoordinate(t *testing.T) {
	stable, owners := threeOwners(t)
	m := request{kind: rpc.GCClose, cutoff: 1, groups: []ring.ReplicaGroup{{N: 3}}}
	a := collector(owners[1], stable).applyRoundStep(stable, owners[2], m)
	assert.Contains(t, a.groups[0].rejection, "which is not the first owner")
}

// No node takes part in a round during a ring change, regardless of who started it.
func TestRequestsAreRejectedDuringRingChange(t *testing.T) {
	stable, owners := threeOwners(t)
	filling, err := stable.BeginChange(stable.Members()[:2], nil)
	require.NoError(t, err)
	joint, err := filling.AdvancePhase()
	require.NoError(t, err)
	for _, l := range []*ring.Layout{filling, joint} {
		c := collector(owners[1], l)
		for _, kind := range steps {
			m := request{
				kind: kind, session: c.session, groups: []ring.ReplicaGroup{{N: 3}},
				collected: []uint64{0},
			}
			for of, want := range map[*ring.Layout]string{
				l: "a ring change is in progress", stable: "the ring changed during the round",
			} {
				if got := c.applyRoundStep(of, owners[0], m).groups[0].rejection; !strings.Contains(got, want) {
					t.Errorf("%v: message %d: got %q, want %q", l.Phase(), kind, got, want)
				}
			}
		}
	}
}

func TestAskNeedsATimestampForEachGroup(t *testing.T) {
	stable, owners := threeOwners(t)
	ask := rpctest.Request(rpc.GCAsk, &request{groups: []ring.ReplicaGroup{{N: 3}}})
	_, err := collector(owners[1], stable).config.RPC.Serve(t.Context(), owners[0], stable.Version(), ask)
	assert.ErrorIs(t, err, message.ErrMalformed)
}
