package topology

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// What a change waits for is reported in few sentences, root cause first.
func TestWaitReasons(t *testing.T) {
	s := testSituation(t, 64, 4, 4, nil)
	_, transferring, err := s.planChange(api.RingChange{Remove: []string{"n4"}})
	require.NoError(t, err)
	joint, err := transferring.AdvancePhase()
	require.NoError(t, err)
	_, joining, err := testSituation(t, 64, 3, 4, nil).planChange(api.RingChange{Add: []string{"n4"}})
	require.NoError(t, err)
	const away = "n4 is dead, and may have what no other owner has"
	for _, c := range []struct {
		layout  *ring.Layout
		change  func(i int, n *Node)
		trouble map[ring.NodeID]string
		want    string
	}{
		{transferring, nil, nil, "n1, n2 and n3: receiving new partitions; n4: handing off data held for other nodes"},
		{transferring, func(i int, n *Node) { n.Progress.Synced = uint64(i / 2 * 2) }, nil, "n1: receiving new partitions"},
		{transferring, func(i int, n *Node) { n.Ring = uint64(i / 2) }, nil, "n1, n2 and n3: waiting to receive ring 2; n4: handing off data held for other nodes"},
		{transferring, nil, map[ring.NodeID]string{testID(1): "full", testID(2): "full"}, "n1 and n2: stalled, full; n3: receiving new partitions; n4: handing off data held for other nodes"},
		// All others cannot go on because of the same node.
		{transferring, dead(4), map[ring.NodeID]string{testID(1): away, testID(2): away, testID(3): away}, "n4: dead; must be brought back, removed or replaced"},
		{transferring, dead(3, 4), nil, "n3 and n4: dead; must be brought back, or the change cancelled once a majority of the members is up"},
		{joining, dead(4), nil, "n4: dead; will be dropped from the change if it stays down"},
		{joint, nil, nil, "n1, n2, n3 and n4: draining requests from before ring 3"},
		{joint, func(i int, n *Node) { n.Progress.Acked = 3 }, nil, "n1, n2 and n3: final sync with the former owners; n4: handing off data held for other nodes"},
		{joint, func(i int, n *Node) { n.Progress = Progress{Acked: 3, Synced: 3}; n.Alive = i != 2 }, nil, ""},
	} {
		nodes := slices.Clone(s.nodes)
		for i := range nodes {
			nodes[i].Ring = c.layout.Version()
			if c.change != nil {
				c.change(i+1, &nodes[i])
			}
		}
		v := &view{self: testID(1), layout: c.layout, nodes: nodes}
		if got := strings.Join(newRoles(c.layout).waitReasons(v, c.trouble), "; "); got != c.want {
			t.Errorf("%v: got\n%s\nwant\n%s", c.layout.Phase(), got, c.want)
		}
	}
}
