package replica

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// recoveringStore is a store that counts in no read quorum.
type recoveringStore struct{ Local }

func (recoveringStore) CountsInReadQuorum(ring.ReplicaGroup) bool { return false }

// formerOwner is the membership of a node that owns nothing in its current ring.
type formerOwner struct {
	request.Membership
	layout *ring.Layout
}

func (m formerOwner) Layout() *ring.Layout { return m.layout }
func (m formerOwner) Self() ring.NodeID    { return "00000000000000000000000000000002" }

// A replica that has handed off a partition refuses a version of a register only after it has merged it.
func TestRefusalOfAMergedRegisterMayBeApplied(t *testing.T) {
	owner := ring.Member{ID: "00000000000000000000000000000001", Name: "n1", Weight: 1}
	layout, err := ring.NewLayout("test", 16, []ring.Member{owner})
	require.NoError(t, err)
	r := New(Config{
		Backlog:    func() admission.Backlog { return 0 },
		Store:      &Store{Local: recoveringStore{}},
		Membership: formerOwner{layout: layout},
	})
	object := vclock.Object{Siblings: []vclock.Sibling{{Dot: vclock.Dot{Actor: vclock.Register}}}}

	_, err = r.translateMergeResult(layout.Version()-1, object, ring.ReplicaGroup{N: 1}, false, nil)

	require.Error(t, err)
	assert.Equal(t, layout.Version(), message.NewerRingVersion(err), "ring version in the refusal")
	assert.False(t, message.NotApplied(err), "whether %q claims that nothing was applied", err)
}
