package topology

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

func testID(i int) ring.NodeID { return ring.NodeID(fmt.Sprintf("%032x", i)) }

// testNode is node i, n1 and so on, alive and up to date.
func testNode(i int) Node {
	return Node{ID: testID(i), Name: fmt.Sprintf("n%d", i), Weight: 1, Alive: true}
}

func memberOf(n Node) ring.Member {
	return ring.Member{ID: n.ID, Name: n.Name, Region: n.Region, Zone: n.Zone, Weight: max(n.Weight, 1)}
}

// fatal is what helpers need of a test.
type fatal interface {
	Helper()
	Fatal(args ...any)
}

// testSituation has members n1 to n<members>, and fresh nodes up to n<nodes>. Each group (n=3)
// holds 1000 bytes in 10 objects.
func testSituation(t fatal, partitions, members, nodes int, change func(i int, n *Node)) *planner {
	t.Helper()
	s := &planner{maxReplicaCount: 3, usedReplicaCounts: []int{3}, sizes: map[ring.NodeID][]GroupSize{}}
	var all []Node
	var in []ring.Member
	for i := 1; i <= nodes; i++ {
		n := testNode(i)
		if change != nil {
			change(i, &n)
		}
		all = append(all, n)
		if i <= members {
			in = append(in, memberOf(n))
		}
	}
	l, err := ring.NewLayout("c", partitions, in)
	if err != nil {
		t.Fatal(err)
	}
	s.view = newView(testID(1), l, all, Progress{})
	for _, m := range in {
		if !s.node(m.ID).Alive {
			continue
		}
		s.sizes[m.ID] = []GroupSize{}
		for p := range partitions {
			if l.Owns(m.ID, p, 3) {
				s.sizes[m.ID] = append(s.sizes[m.ID], GroupSize{
					ReplicaGroup: ring.ReplicaGroup{Partition: p, N: 3}, Objects: 10, Bytes: 1000,
				})
			}
		}
	}
	return s
}

func dead(which ...int) func(int, *Node) {
	return func(i int, n *Node) {
		if slices.Contains(which, i) {
			n.Alive, n.DeadFor = false, time.Hour
		}
	}
}

func ptr[T any](v T) *T { return &v }

// A member that has just died, and is not known to be dead yet, is not removed as one that hands
// over what it holds: that would never end.
func TestPlanWithAnUnresponsiveMember(t *testing.T) {
	s := testSituation(t, 64, 5, 5, nil)
	delete(s.sizes, testID(5))
	for node, refused := range map[string]bool{"n5": true, "n4": false} {
		p, _, err := s.planChange(api.RingChange{Remove: []string{node}})
		require.NoError(t, err)
		got := strings.Contains(strings.Join(p.Refused, ";"), "n5 has to hand off")
		assert.Equal(t, refused, got, "remove %s", node)
		assert.LessOrEqual(t, len(p.Refused), 1, "remove %s", node)
	}
}

func TestPlanOfAJoin(t *testing.T) {
	s := testSituation(t, 64, 3, 4, nil)
	p, next, err := s.planChange(api.RingChange{Add: []string{"n4"}})
	require.NoError(t, err)
	assert.Equal(t, uint64(1), p.Ring)
	assert.Equal(t, 64, p.Partitions)
	assert.Empty(t, p.Refused)
	assert.Empty(t, p.Unknown)
	assert.Equal(t, 48, p.Moves)
	assert.Equal(t, 48, p.MinimumMoves)
	assert.Equal(t, int64(48_000), p.Bytes)
	assert.Equal(t, int64(480), p.Objects)
	assert.Equal(t, float64(1), p.Balance.Before)
	assert.Equal(t, float64(1), p.Balance.After)
	sends, receives := int64(0), int64(0)
	for _, n := range p.Nodes {
		sends += n.SendsBytes
		receives += n.ReceivesBytes
		want := api.PlanNode{
			Name: n.Name, ID: n.ID, State: "stays", Weight: 1, PartitionsBefore: 64,
			PartitionsAfter: 48,
			SendsBytes:      n.SendsBytes, BytesBefore: 64_000, BytesAfter: 48_000,
		}
		if n.Name == "n4" {
			want = api.PlanNode{
				Name: "n4", ID: n.ID, State: "joins", Weight: 1, PartitionsAfter: 48,
				ReceivesBytes: 48_000,
				BytesAfter:    48_000,
			}
		}
		if n != want {
			t.Errorf("got %+v, want %+v", n, want)
		}
	}
	assert.Equal(t, p.Bytes, sends)
	assert.Equal(t, p.Bytes, receives)
	assert.Len(t, p.Nodes, 4)
	if want := []api.PlanZone{
		{NodesBefore: 3, NodesAfter: 4, PartitionsBefore: 192, PartitionsAfter: 192},
	}; !slices.Equal(p.Zones, want) {
		t.Errorf("zones %+v, want %+v", p.Zones, want)
	}
	assert.Contains(t, p.Redundancy, "keeps all its replicas throughout", "redundancy")
	assert.Contains(t, riskText(p), "none known", "redundancy")
	assert.Equal(t, uint64(2), next.Version())
	assert.Equal(t, ring.Transferring, next.Phase())
	assert.Empty(t, next.LostMembers())
}

func TestPlanOfReplacingADeadNode(t *testing.T) {
	s := testSituation(t, 64, 5, 6, func(i int, n *Node) {
		dead(5)(i, n)
		n.Zone = []string{"a", "b", "c"}[i%3]
		switch i {
		case 5:
			n.Weight = 2
		case 6:
			n.Name, n.Zone, n.Weight = "n5", "", 7 // the same machine, with its disk wiped
		}
	})
	p, next, err := s.planChange(api.RingChange{Replace: []api.Replacement{{Old: "n5", New: "n5"}}})
	require.NoError(t, err)
	require.Empty(t, p.Refused)
	assert.Equal(t, []ring.NodeID{testID(5)}, next.LostMembers())
	m, _ := next.Member(testID(6))
	assert.Equal(t, 2, m.Weight, "the new member inherits the weight")
	assert.Equal(t, "c", m.Zone, "a new member without a zone inherits the zone")
	owned := p.Nodes[4].PartitionsBefore
	for _, n := range p.Nodes {
		switch ring.NodeID(n.ID) {
		case testID(5):
			assert.Equal(t, "lost", n.State, "the dead one")
			assert.Zero(t, n.SendsBytes, "the dead one")
		case testID(6):
			assert.Equal(t, "joins", n.State, "the new one")
			assert.Equal(t, owned, n.PartitionsAfter, "the new one")
		default:
			assert.Equal(t, "stays", n.State, "another one")
			assert.Equal(t, n.PartitionsAfter, n.PartitionsBefore, "another one")
		}
	}
	if want := fmt.Sprintf("until the change completes, %d partitions with 2 of 3 replicas live: another failure would stop quorum requests for them, but lose no write that a quorum acknowledged; replicas afterwards: 3", owned); p.Redundancy != want {
		t.Errorf("got  %s\nwant %s", p.Redundancy, want)
	}
	assert.Contains(t, riskText(p), "writes that only n5 may hold are lost", "risk")
	assert.Equal(t, []string{"n5"}, p.Unknown, "risk")
}

// Errors for changes that are invalid, or not possible in the current state.
func TestPlanRefuses(t *testing.T) {
	type given struct {
		members, nodes, replicas int
		node                     func(int, *Node)
	}
	plain := given{3, 5, 3, nil}
	for name, test := range map[string]struct {
		given  given
		change api.RingChange
		code   Code // "" = a plan with a refusal
		want   string
	}{
		"empty":            {plain, api.RingChange{}, Invalid, "change is empty"},
		"no name":          {plain, api.RingChange{Add: []string{""}}, Invalid, "empty node name"},
		"unknown":          {plain, api.RingChange{Remove: []string{"n9"}}, NotFound, `no node "n9"`},
		"dead newcomer":    {given{3, 4, 3, dead(4)}, api.RingChange{Add: []string{"n4"}}, NotFound, "n4 is not alive: start it first"},
		"added twice":      {plain, api.RingChange{Add: []string{"n4", "n4"}}, Invalid, "n4 is named twice"},
		"removed twice":    {given{5, 5, 3, nil}, api.RingChange{Remove: []string{"n1", string(testID(1))}}, Invalid, "is named twice"},
		"removed, added":   {plain, api.RingChange{Remove: []string{"n3"}, Add: []string{"n3"}}, Conflict, "n3 is already a member of ring 1"},
		"member added":     {plain, api.RingChange{Add: []string{"n1"}}, Conflict, "is already a member of ring 1"},
		"no member":        {plain, api.RingChange{Remove: []string{"n4"}}, Conflict, "n4 is not a member of ring 1"},
		"replaced by self": {plain, api.RingChange{Replace: []api.Replacement{{Old: "n1", New: "n1"}}}, Conflict, "is already a member of ring 1"},
		"nobody left":      {given{1, 1, 1, nil}, api.RingChange{Remove: []string{"n1"}}, Invalid, "would have no members"},
		"weight 0":         {plain, api.RingChange{Set: map[string]api.RingSetting{"n1": {Weight: ptr(0)}}}, Invalid, "invalid settings for n1: weight 0: want 1 to 1000"},
		"weight 1001":      {plain, api.RingChange{Set: map[string]api.RingSetting{"n1": {Weight: ptr(1001)}}}, Invalid, "weight 1001"},
		"long zone":        {plain, api.RingChange{Set: map[string]api.RingSetting{"n1": {Zone: ptr(strings.Repeat("z", 65))}}}, Invalid, "0 to 64 bytes"},
		"zone not text":    {plain, api.RingChange{Set: map[string]api.RingSetting{"n1": {Zone: ptr("\xff")}}}, Invalid, "UTF-8"},
		"set nothing":      {plain, api.RingChange{Set: map[string]api.RingSetting{"n1": {}}}, Invalid, "nothing to set for n1"},
		"set no member":    {plain, api.RingChange{Set: map[string]api.RingSetting{"n4": {Weight: ptr(2)}}}, Conflict, "n4 would not be a member"},
		"set a leaver":     {given{5, 5, 3, nil}, api.RingChange{Remove: []string{"n4"}, Set: map[string]api.RingSetting{"n4": {Weight: ptr(2)}}}, Conflict, "n4 would not be a member"},
		"two of a name, one alive: not ambiguous": {given{3, 5, 3, func(i int, n *Node) {
			if i > 3 {
				n.Name = "x"
			}
			dead(4)(i, n)
		}}, api.RingChange{Add: []string{"x"}, Remove: []string{"n9"}}, NotFound, "n9"},
		"two of a name": {
			given{3, 5, 3, func(i int, n *Node) {
				if i > 3 {
					n.Name = "x"
				}
			}},
			api.RingChange{Add: []string{"x"}},
			Invalid,
			`2 nodes are called "x": use the id instead`,
		},
		"name of a living member": {
			given{3, 4, 3, func(i int, n *Node) {
				if i == 4 {
					n.Name = "n2"
				}
			}},
			api.RingChange{Add: []string{string(testID(4))}},
			Conflict,
			`have the same name "n2"`,
		},
		"living member with a dead predecessor": {given{3, 4, 3, func(i int, n *Node) {
			dead(4)(i, n)
			if i == 4 {
				n.Name = "n2"
			}
		}}, api.RingChange{Add: []string{"n2"}}, Conflict, "n2 is already a member of ring 1"},
		"name of a dead member": {given{3, 4, 3, func(i int, n *Node) {
			dead(2)(i, n)
			if i == 4 {
				n.Name = "n2"
			}
		}}, api.RingChange{Add: []string{"n2"}}, Conflict, "replace it with"},
		"fresh twins": {
			given{3, 5, 3, func(i int, n *Node) {
				if i > 3 {
					n.Name = "x"
				}
			}},
			api.RingChange{Add: []string{string(testID(4)), string(testID(5))}},
			Conflict,
			`have the same name "x"`,
		},

		"changes nothing": {plain, api.RingChange{Set: map[string]api.RingSetting{"n1": {Weight: ptr(1), Zone: ptr("")}}}, "", "changes nothing"},
		"fewer than n":    {plain, api.RingChange{Remove: []string{"n3"}}, "", "2 members would stay, and there are buckets with n=3"},
		"fewer than 5":    {given{5, 5, 5, nil}, api.RingChange{Remove: []string{"n3"}}, "", "4 members would stay, and there are buckets with n=5"},
		"draining": {
			given{3, 4, 3, func(i int, n *Node) { n.Draining = i == 4 }},
			api.RingChange{Add: []string{"n4"}},
			"",
			"n4 is shutting down",
		},
		"adding a member": {
			given{3, 4, 3, nil},
			api.RingChange{
				Add: []string{"n3"},
				Set: map[string]api.RingSetting{"n1": {Weight: ptr(2)}},
			},
			Conflict,
			"already",
		},
		"most owners lost": {
			given{5, 7, 3, dead(2, 3)},
			api.RingChange{Replace: []api.Replacement{
				{Old: "n2", New: "n6"},
				{Old: "n3", New: "n7"},
			}},
			"",
			"would lose more than half of their owners, which are dead",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := testSituation(t, 32, test.given.members, test.given.nodes, test.given.node)
			s.maxReplicaCount, s.usedReplicaCounts = test.given.replicas, []int{test.given.replicas}
			p, _, err := s.planChange(test.change)
			if test.code == "" {
				require.NoError(t, err, "%v, %+v", err, p)
				require.NotEmpty(t, p.Refused, "%v, %+v", err, p)
				assert.Contains(t, strings.Join(p.Refused, "; "), test.want, "%v, %+v", err, p)
				return
			}
			var e *Error
			require.ErrorAs(t, err, &e)
			assert.Equal(t, test.code, e.Code)
			assert.ErrorContains(t, err, test.want)
		})
	}
}

// What looks like a refusal and is none.
func TestPlanAllows(t *testing.T) {
	for name, test := range map[string]struct {
		members, nodes, replicas int
		node                     func(int, *Node)
		change                   api.RingChange
	}{
		"fewer members than n, and no fewer than before": {2, 3, 3, nil, api.RingChange{Replace: []api.Replacement{{Old: "n2", New: "n3"}}}},
		"one dead of two owners":                         {2, 3, 2, dead(2), api.RingChange{Replace: []api.Replacement{{Old: "n2", New: "n3"}}}},
		"loss that is accepted":                          {5, 7, 3, dead(2, 3), api.RingChange{Replace: []api.Replacement{{Old: "n2", New: "n6"}, {Old: "n3", New: "n7"}}, AcceptLoss: true}},
		"a weight for who is added":                      {3, 4, 3, nil, api.RingChange{Add: []string{"n4"}, Set: map[string]api.RingSetting{"n4": {Weight: ptr(5)}}}},
		"by ids":                                         {4, 5, 3, nil, api.RingChange{Add: []string{string(testID(5))}, Remove: []string{string(testID(1))}}},
		"another zone":                                   {3, 3, 3, nil, api.RingChange{Set: map[string]api.RingSetting{"n1": {Zone: ptr("b")}}}},
	} {
		t.Run(name, func(t *testing.T) {
			s := testSituation(t, 32, test.members, test.nodes, test.node)
			s.maxReplicaCount, s.usedReplicaCounts = test.replicas, []int{test.replicas}
			p, next, err := s.planChange(test.change)
			require.NoError(t, err)
			require.Empty(t, p.Refused)
			if w, ok := test.change.Set["n4"]; ok {
				m, _ := next.Member(testID(4))
				assert.Equal(t, *w.Weight, m.Weight, "added as %+v", m)
			}
		})
	}
}

// A removed node that is alive is not lost: it hands over first.
func TestPlanDrainsLiveMembers(t *testing.T) {
	s := testSituation(t, 32, 5, 5, dead(4))
	p, next, err := s.planChange(api.RingChange{Remove: []string{"n4", "n5"}})
	require.NoError(t, err)
	if got := next.LostMembers(); !slices.Equal(got, []ring.NodeID{testID(4)}) {
		t.Errorf("lost %v, want n4 alone", got)
	}
	assert.Equal(t, "lost", p.Nodes[3].State)
	assert.Equal(t, "leaves", p.Nodes[4].State)
}

// Whatever is changed: what is moved is near the least that the shares allow, sums fit, and zones
// add up.
func TestPlanMovesLittle(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		members := rapid.IntRange(3, 12).Draw(t, "members")
		fresh := rapid.IntRange(0, 3).Draw(t, "fresh")
		zones := rapid.IntRange(1, 3).Draw(t, "zones")
		s := testSituation(t, 128, members, members+fresh, func(i int, n *Node) {
			n.Zone = fmt.Sprintf("z%d", i%zones)
			n.Weight = rapid.IntRange(1, 3).Draw(t, "weight")
		})
		var c api.RingChange
		for i := members + 1; i <= members+fresh; i++ {
			c.Add = append(c.Add, fmt.Sprintf("n%d", i))
		}
		remove := rapid.IntRange(0, min(2, members+fresh-3)).Draw(t, "remove")
		if fresh > 0 {
			remove = 0
		}
		for i := 1; i <= remove; i++ {
			c.Remove = append(c.Remove, fmt.Sprintf("n%d", i))
		}
		if fresh+remove == 0 {
			return
		}
		p, next, err := s.planChange(c)
		require.NoError(t, err)
		require.Empty(t, p.Refused)
		require.GreaterOrEqual(t, p.Moves, p.MinimumMoves, "%d moves, at least %d", p.Moves, p.MinimumMoves)
		require.Equal(t, int64(p.Moves)*1000, p.Bytes)
		require.Equal(t, int64(p.Moves)*10, p.Objects)
		var sends, receives, before, after int64
		for _, n := range p.Nodes {
			sends, receives, before, after = sends+n.SendsBytes, receives+n.ReceivesBytes, before+
				n.BytesBefore, after+n.BytesAfter
		}
		require.Equal(t, p.Bytes, sends)
		require.Equal(t, p.Bytes, receives)
		require.Equal(t, int64(128*3*1000), before)
		require.Equal(t, before, after)
		nodes := 0
		for _, z := range p.Zones {
			nodes += z.NodesAfter
		}
		require.Equal(t, len(next.TargetLayout().Members()), nodes, "%d nodes in zones, %d members", nodes, len(next.TargetLayout().Members()))
		if zones == 1 && float64(p.Moves) > 1.3*float64(p.MinimumMoves)+1 {
			t.Fatalf("moves: got %d, want at most 1.3 times the minimum of %d, plus 1", p.Moves, p.MinimumMoves)
		}
	})
}

// A node with too small a disk would block the change forever. It does not join automatically, and
// an operator is warned.
func TestPlanForASmallDisk(t *testing.T) {
	for _, room := range []int64{0, 1000, 1 << 20} {
		s := testSituation(t, 16, 3, 4, nil)
		s.probeReports = map[ring.NodeID]progressReport{testID(4): {FreeSpace: room}}
		for _, autoJoined := range []bool{false, true} {
			s.automatic = autoJoined
			p, _, err := s.planChange(api.RingChange{Add: []string{"n4"}})
			require.NoError(t, err)
			short := room == 1000
			if short {
				assert.Regexp(t, "^n4 has 0 MiB free", riskText(p), "room for %d bytes, autoJoined %v", room, autoJoined)
			} else {
				assert.NotRegexp(t, "^n4 has 0 MiB free", riskText(p), "room for %d bytes, autoJoined %v", room, autoJoined)
			}
			if short && autoJoined {
				assert.NotEmpty(t, p.Refused, "room for %d bytes, autoJoined %v", room, autoJoined)
			} else {
				assert.Empty(t, p.Refused, "room for %d bytes, autoJoined %v", room, autoJoined)
			}
		}
	}
}

func TestPlanWarnsOfPartialTransactions(t *testing.T) {
	const warning = "part of a transaction"
	risk := func(usesTransactions bool, remove ...string) string {
		s := testSituation(t, 32, 5, 5, dead(2, 3))
		s.usesTransactions = usesTransactions
		p, _, err := s.planChange(api.RingChange{Remove: remove, AcceptLoss: true})
		require.NoError(t, err)
		return riskText(p)
	}
	assert.Contains(t, risk(true, "n2", "n3"), warning)
	assert.NotContains(t, risk(false, "n2", "n3"), warning)
	assert.NotContains(t, risk(true, "n2"), warning, "nothing is lost")
}

func riskText(p *api.RingPlan) string { return strings.Join(p.Risk, "; ") }
