package topology

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// everyGroup is all groups of so many partitions.
func everyGroup(partitions int) []ring.ReplicaGroup {
	var out []ring.ReplicaGroup
	for p := range partitions {
		for n := 1; n <= ring.MaxReplicas; n++ {
			out = append(out, ring.ReplicaGroup{Partition: p, N: n})
		}
	}
	return out
}

// hear makes all live members except one report that they are not recovering.
func (s *planner) hear(who int, without []ring.ReplicaGroup) {
	s.recovering = map[ring.NodeID]recoveringGroups{}
	for _, id := range s.liveMembers() {
		s.recovering[id] = newRecoveringGroups(nil, s.layout.Partitions())
	}
	s.recovering[testID(who)] = newRecoveringGroups(without, s.layout.Partitions())
}

// A recovering owner counts as dead in partitions that have a lost owner. Elsewhere it counts only
// if no other node has its data.
func TestPlanCountsRecoveringOwners(t *testing.T) {
	for name, test := range map[string]struct {
		replicas  []int
		node      func(int, *Node)
		change    api.RingChange
		unreached bool
		want      string // "" = it is not refused
	}{
		"one dead":                   {[]int{3}, dead(2), api.RingChange{Remove: []string{"n2"}}, false, "which are dead or have lost data (n3): acknowledged writes may exist only there; start n2, or"},
		"one dead, one silent":       {[]int{3}, dead(2), api.RingChange{Remove: []string{"n2"}}, true, "or have lost data (n3, which does not respond)"},
		"one dead, accepted":         {[]int{3}, dead(2), api.RingChange{Remove: []string{"n2"}, AcceptLoss: true}, false, ""},
		"nobody dead":                {[]int{3}, nil, api.RingChange{Remove: []string{"n1"}}, false, ""},
		"itself":                     {[]int{3}, nil, api.RingChange{Remove: []string{"n3"}}, false, ""},
		"an only owner":              {[]int{1, 3}, nil, api.RingChange{Remove: []string{"n3"}}, false, "(n=1) would be copied from their only owners, which have lost data (n3)"},
		"an only owner, accepted":    {[]int{1, 3}, nil, api.RingChange{Remove: []string{"n3"}, AcceptLoss: true}, false, ""},
		"an only owner that is kept": {[]int{1, 3}, nil, api.RingChange{Set: map[string]api.RingSetting{"n3": {Weight: ptr(2)}}}, false, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := testSituation(t, 32, 5, 5, test.node)
			s.usedReplicaCounts = test.replicas
			s.hear(3, everyGroup(32))
			if test.unreached {
				delete(s.recovering, testID(3))
			}
			p, _, err := s.planChange(test.change)
			require.NoError(t, err)
			got := strings.Join(p.Refused, "; ")
			if test.want == "" {
				assert.Empty(t, got)
			} else {
				assert.Contains(t, got, test.want)
			}
		})
	}
}

// A node joins automatically even if a sole owner has lost data, unless it would receive that data.
func TestOnlyMovingPartitionsAreAtRisk(t *testing.T) {
	join := api.RingChange{Add: []string{"n5"}}
	s := testSituation(t, 32, 4, 5, nil)
	s.usedReplicaCounts = []int{1, 3}
	_, next, err := s.planChange(join)
	require.NoError(t, err)
	moves, stays := 0, 0
	for p := range 32 {
		owner, moved := next.Owners(p, 1)[0], len(next.NewOwners(p, 1)) > 0
		s.hear(int(owner[31]-'0'), []ring.ReplicaGroup{{Partition: p, N: 1}})
		plan, _, err := s.planChange(join)
		require.NoError(t, err)
		assert.Equal(t, moved, len(plan.Refused) > 0, "partition %d: whether the plan is refused: %q", p, plan.Refused)
		if moved {
			moves++
		} else {
			stays++
		}
	}
	assert.NotZero(t, moves, "partitions that move")
	assert.NotZero(t, stays, "partitions that stay")
}

// A bucket with n=1 may have its only key on the dead node, so that no other node reports data with
// that n.
func TestPlanChecksEveryReplicaCount(t *testing.T) {
	for _, asked := range []bool{false, true} {
		s := testSituation(t, 32, 4, 4, dead(3))
		if asked {
			s.usedReplicaCounts = []int{1, 3}
		}
		p, _, err := s.planChange(api.RingChange{Remove: []string{"n3"}})
		require.NoError(t, err)
		if got := strings.Contains(strings.Join(p.Refused, "; "), "(n=1) would lose more than half"); got != asked {
			t.Errorf("refused because of n=1: got %t, want %t; reasons: %q", got, asked, p.Refused)
		}
	}
}

// Members are asked for what they cast no votes, and one that is cut off may have lost all of it.
func TestMembersReportRecoveringGroups(t *testing.T) {
	noFaults(t, inWorld(t, 1, 5, 5, func(t *testing.T, w *world) {
		remove := api.RingChange{Remove: []string{"n1"}}
		refused := func(want string) {
			t.Helper()
			err := w.change(2, remove)
			assert.Equal(t, Conflict, codeOf(err))
			assert.ErrorContains(t, err, want)
		}
		w.settle()
		w.host(1).kill()
		w.settle()
		w.split([]int{2, 3, 5}, []int{4})
		refused("n4, which does not respond")
		w.split()
		w.with(func() {
			w.host(3).unsynced = slices.DeleteFunc(everyGroup(16), func(c ring.ReplicaGroup) bool {
				return c.N != 3
			})
		})
		time.Sleep(time.Second)
		refused("lost data (n3)")
		remove.AcceptLoss = true
		require.NoError(t, w.change(2, remove))
		w.ends("n2 n3 n4 n5")
	}))
}

func TestRemovalOfASloppyQuorumNeedsConsent(t *testing.T) {
	const warning = "bucket carts uses sloppy quorums"
	for name, test := range map[string]struct {
		sloppy  bool
		level   request.Level
		dead    int
		refused bool
	}{
		"two of two":   {true, request.Quorum, 2, true},
		"one of two":   {true, request.Quorum, 1, false},
		"two of three": {true, 3, 2, false},
		"one of one":   {true, 1, 1, false},
		"strict":       {false, request.Quorum, 2, false},
	} {
		t.Run(name, func(t *testing.T) {
			// Members of one zone share no partition.
			s := testSituation(t, 32, 9, 9, func(i int, n *Node) {
				n.Zone = []string{"a", "b", "c"}[i%3]
				dead([]int{3, 6}[:test.dead]...)(i, n)
			})
			s.buckets = map[string]request.Bucket{"carts": {N: 3, W: test.level, DW: test.level, Sloppy: test.sloppy}}
			change := api.RingChange{Remove: []string{"n3", "n6"}[:test.dead]}
			p, _, err := s.planChange(change)
			require.NoError(t, err)
			assert.Equal(t, test.refused, len(p.Refused) > 0, p.Refused)
			assert.Contains(t, riskText(p), "sloppy=true")

			change.AcceptLoss = true
			p, _, err = s.planChange(change)
			require.NoError(t, err)
			assert.Empty(t, p.Refused)
			assert.Equal(t, test.refused, strings.Contains(riskText(p), warning), p.Risk)
		})
	}
}
