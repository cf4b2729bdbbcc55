package antientropy

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

// During a ring change, an owner that has lost its data postpones offers until it has synced with the
// surviving owners. It must not wait for its recovery, which may need the end of the change.
func TestRecoveringOwnerPostponesOffers(t *testing.T) {
	for name, test := range map[string]struct{ senderLeaves, ownerIsLost, majorityIsEmpty bool }{
		"the sender stays":    {},
		"the sender leaves":   {senderLeaves: true},
		"an owner is lost":    {senderLeaves: true, ownerIsLost: true},
		"a majority is empty": {senderLeaves: true, majorityIsEmpty: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes, _ := newCluster(t, 16, 5, 4, nil)
				emptied, second, third, sender, spare := nodes[0], nodes[1], nodes[2], nodes[3], nodes[4]
				stable := sender.Layout()
				key := testKey(0)
				for i := 1; isOwner(stable, sender.groupOf(stable, key), sender.id); i++ {
					key = testKey(i)
				}
				objects := []message.Object{{Key: key, Data: sender.write(key, "v")}}

				members := []*testNode{emptied, second, spare}
				var lost []ring.NodeID
				if test.ownerIsLost {
					lost = append(lost, third.id)
				} else {
					members = append(members, third)
				}
				if !test.senderLeaves {
					members = append(members, sender)
				}
				layout := start(t, stable, lost, members...)
				adopt(t, layout, nodes...)
				emptied.lose(t)
				if test.majorityIsEmpty {
					third.lose(t)
				}
				offer := func() (failure string) {
					failures, err := sender.offerHints(t.Context(), layout, emptied.id, objects)
					require.NoError(t, err)
					return failures[0]
				}

				assert.Contains(t, offer(), "must first sync")
				if !test.ownerIsLost {
					mustExchange(t, emptied, third)
					assert.Contains(t, offer(), "must first sync", "after a sync with one of two owners")
				}
				mustExchange(t, emptied, second)
				require.NoError(t, emptied.recovery.finish())
				assert.Empty(t, offer())
			})
		})
	}
}
