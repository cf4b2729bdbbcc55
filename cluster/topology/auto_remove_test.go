package topology

import (
	"fmt"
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

const testAutoRemove = time.Minute

// inRemovingWorld is inWorld with hosts that remove members after testAutoRemove.
func inRemovingWorld(t *testing.T, members, nodes int, test func(t *testing.T, w *world)) {
	noFaults(t, inWorld(t, 1, members, nodes, func(t *testing.T, w *world) {
		for i := 1; i <= nodes; i++ {
			w.with(func() { w.host(i).diskSize = 1 << 30 })
			w.restartWithAutoRemove(i, testAutoRemove)
		}
		w.settle()
		test(t, w)
	}))
}

func (w *world) restartWithAutoRemove(i int, after time.Duration) {
	w.host(i).kill()
	w.with(func() { w.host(i).autoRemove = after })
	w.host(i).start(false)
}

// announces waits until a host's announcement contains a text.
func (w *world) announces(i int, want string) {
	w.t.Helper()
	w.until(30*time.Second, "the announcement "+want, func() bool {
		removal := w.manager(i).AutoRemoval()
		return removal != nil && strings.Contains(removal.Message, want)
	})
}

// staysUnchanged checks that the ring keeps its version for some time.
func (w *world) staysUnchanged(d time.Duration) {
	w.t.Helper()
	version := w.newest().Version()
	time.Sleep(d)
	if l := w.newest(); l.Version() != version {
		w.t.Fatalf("got %s, want ring %d unchanged", describeLayout(l), version)
	}
}

// The restart of the member that plans the removal neither hastens nor delays it.
func TestRemovalIsOnTime(t *testing.T) {
	inRemovingWorld(t, 6, 6, func(t *testing.T, w *world) {
		w.host(6).kill()
		w.announces(3, "n6 will be removed in 5")
		w.staysUnchanged(30 * time.Second)
		w.restartWithAutoRemove(1, testAutoRemove)
		w.staysUnchanged(15 * time.Second)
		w.until(25*time.Second, "the removal begins", func() bool { return w.newest().Version() > 1 })
		w.ends("n1 n2 n3 n4 n5")
		assert.Nil(t, w.manager(3).AutoRemoval(), "after the removal")
	})
}

func TestFlappingMemberIsNotRemoved(t *testing.T) {
	inRemovingWorld(t, 4, 4, func(t *testing.T, w *world) {
		for range 3 {
			w.host(4).kill()
			w.staysUnchanged(testAutoRemove * 3 / 4)
			w.host(4).start(false)
			w.staysUnchanged(3 * time.Second)
		}
	})
}

// One member can turn automatic removal off or delay it, for planned downtime.
func TestMostCautiousSettingApplies(t *testing.T) {
	inRemovingWorld(t, 5, 5, func(t *testing.T, w *world) {
		w.restartWithAutoRemove(3, -1)
		w.host(5).kill()
		w.announces(2, "n5 will not be removed automatically: --auto-remove (RONDO_AUTO_REMOVE) is off on n3.")
		w.staysUnchanged(2 * testAutoRemove)
		w.restartWithAutoRemove(3, time.Hour)
		w.announces(2, "n5 will be removed in 58 min unless it returns.")
	})
}

func TestCancelledRemovalWaitsAgain(t *testing.T) {
	inRemovingWorld(t, 5, 5, func(t *testing.T, w *world) {
		w.with(func() { w.host(2).noFill = true })
		w.host(5).kill()
		w.until(2*testAutoRemove, "the removal begins", func() bool { return w.newest().Version() > 1 })
		w.settle()
		_, err := w.manager(1).CancelChange(t.Context())
		require.NoError(t, err)
		w.staysUnchanged(testAutoRemove * 3 / 4)
	})
}

// Members that die one after another are removed only until the limit, unless nodes take their place
// or an operator has changed the ring.
func TestShrinkingIsBounded(t *testing.T) {
	inRemovingWorld(t, 7, 8, func(t *testing.T, w *world) {
		w.host(7).kill()
		w.ends("n1 n2 n3 n4 n5 n6")
		w.joins(8)
		w.ends("n1 n2 n3 n4 n5 n6 n8")
		w.host(6).kill()
		w.ends("n1 n2 n3 n4 n5 n8")
		w.host(5).kill()
		w.announces(1, "n5 will not be removed automatically: the cluster has already removed n6, and shrinks by at most 1 member")
		w.staysUnchanged(2 * testAutoRemove)
		require.NoError(t, w.change(1, api.RingChange{Remove: []string{"n5"}}))
		w.ends("n1 n2 n3 n4 n8")
		w.host(4).kill()
		w.ends("n1 n2 n3 n8")
	})
}

func TestRecoveringOwnerPreventsRemoval(t *testing.T) {
	inRemovingWorld(t, 4, 4, func(t *testing.T, w *world) {
		w.with(func() { w.host(2).unsynced = everyGroup(16) })
		w.host(4).kill()
		w.announces(1, "which are dead or have lost data (n2)")
		w.staysUnchanged(2 * testAutoRemove)
		w.with(func() { w.host(2).unsynced = nil })
		w.ends("n1 n2 n3")
	})
}

// A change whose joining node and one member die is freed from both.
func TestBlockedChangeIsFreedFromAllDeadNodes(t *testing.T) {
	inRemovingWorld(t, 5, 6, func(t *testing.T, w *world) {
		w.with(func() { w.host(6).noFill = true })
		require.NoError(t, w.change(1, api.RingChange{Add: []string{"n6"}}))
		w.settle()
		w.host(5).kill()
		w.host(6).kill()
		w.ends("n1 n2 n3 n4")
	})
}

func TestOutagesAreRecognized(t *testing.T) {
	for name, test := range map[string]struct {
		members, zones, regions int
		dead                    []int
		want                    string
	}{
		"one of few":         {4, 0, 1, []int{4}, ""},
		"two of few":         {12, 0, 1, []int{3, 4}, "2 of 12 members are down at once, and the limit is 1"},
		"two of many":        {30, 3, 1, []int{3, 6}, ""},
		"half of a zone":     {6, 3, 1, []int{3}, ""},
		"small zone":         {30, 15, 1, []int{2, 17}, "2 of 2 members of zone z2 are down"},
		"no majority":        {4, 0, 1, []int{3, 4}, "half or more of the members are down"},
		"region of one":      {3, 0, 3, []int{2}, "half or more of the members in region r2 are down"},
		"one in each region": {8, 0, 2, []int{2, 3}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := testSituation(t, 16, test.members, test.members, func(i int, n *Node) {
				dead(test.dead...)(i, n)
				n.Region = fmt.Sprint("r", i%test.regions)
				if test.zones > 0 {
					n.Zone = fmt.Sprint("z", i%test.zones)
				}
			})
			got := s.describeOutage(s.awaitedDeadNodes())
			if test.want == "" {
				assert.Empty(t, got)
			} else {
				assert.Contains(t, got, test.want)
			}
		})
	}
}

func TestRemovalKeepsTheZoneSpread(t *testing.T) {
	for zones, reduced := range map[string]bool{ // one letter for each member; the last one is removed
		"aabbc": true, "aabbcc": false, "abcd": false, "aaaa": false, "aaab": true, "aaaabbbbcccc": false,
	} {
		s := testSituation(t, 64, len(zones), len(zones), func(i int, n *Node) {
			dead(len(zones))(i, n)
			n.Zone = zones[i-1 : i]
		})
		_, next, err := s.planChange(api.RingChange{Remove: []string{fmt.Sprint("n", len(zones))}})
		require.NoError(t, err)
		loss := describeZoneLoss(next, nil)
		assert.Equal(t, reduced, loss != "", "whether zones %s report a loss: %q", zones, loss)
	}
}

func TestTimeUntilRemoval(t *testing.T) {
	const alive = -1
	for name, test := range map[string]struct {
		absentS  []float64 // n5, as n1 to n4 have seen it
		want     time.Duration
		obstacle string
	}{
		"all agree":             {[]float64{60, 60, 60, 60}, 0, ""},
		"one has restarted":     {[]float64{0, 60, 60, 60}, 0, ""},
		"a minority is certain": {[]float64{9999, 9999, 20, 10}, 40 * time.Second, ""},
		"one reaches it":        {[]float64{60, 60, 60, alive}, 0, "n4 can still reach n5: check the network"},
		"one does not respond":  {[]float64{60, 60, 60}, 0, "n4 does not respond, and a ring change needs every member"},
	} {
		reports := map[ring.NodeID]progressReport{}
		for i, seconds := range test.absentS {
			rep := progressReport{AutoRemoveS: 60}
			if seconds != alive {
				rep.AbsentS = map[ring.NodeID]float64{testID(5): seconds}
			}
			reports[testID(i+1)] = rep
		}
		s := testSituation(t, 16, 5, 5, dead(5))
		got, obstacle := s.timeUntilRemoval(s.awaitedDeadNodes(), reports)
		assert.Equal(t, test.want, got, name)
		assert.Equal(t, test.obstacle, obstacle, name)
	}
}

// A process that was paused has not observed the dead member in that time.
func TestPauseDoesNotCountAsAbsence(t *testing.T) {
	s := testSituation(t, 16, 5, 5, dead(5))
	r := &autoRemover{
		deadTimes: map[ring.NodeID]time.Duration{testID(5): 0},
		trackedAt: time.Now().Add(-time.Hour),
	}
	r.trackDeadTimes(s.view, s.awaitedDeadNodes())
	got := r.deadTimes[testID(5)]
	assert.Equal(t, maxDeadTimeStep, got, "absent for %v after a pause", got)
}

// A removed member rejoins with its weight and zone, but only after it has handed off its old data.
func TestRemovedMemberRejoinsAfterItsHandoff(t *testing.T) {
	s := testSituation(t, 16, 4, 4, func(i int, n *Node) {
		dead(4)(i, n)
		n.Weight = i
	})
	s.automatic = true
	_, removing, err := s.planChange(api.RingChange{Remove: []string{"n4"}})
	require.NoError(t, err)
	removed := removing.TargetLayout()
	s.view = newView(testID(1), removed, []Node{testNode(1), testNode(2), testNode(3), testNode(4)}, Progress{})

	for retired, want := range map[uint64]string{
		1:                 "n4 rejoins once it has handed off the data from before its removal",
		removed.Version(): "",
	} {
		s.probeReports = map[ring.NodeID]progressReport{testID(4): {Progress: Progress{Retired: retired}}}
		p, next, err := s.planChange(api.RingChange{Add: []string{string(testID(4))}})
		require.NoError(t, err)
		if got := strings.Join(p.Refused, "; "); got != want {
			t.Errorf("cleaned up under ring %d: refused %q, want %q", retired, got, want)
		}
		m, _ := next.Member(testID(4))
		assert.Equal(t, 4, m.Weight)
		assert.False(t, m.AutoJoined)
		assert.Empty(t, next.TargetLayout().AutoRemovedMembers())
	}
}

// A member that responds on its replica port is alive, whatever gossip says. A short interruption
// must not be enough to remove it.
func TestResponseRestartsThePeriod(t *testing.T) {
	inRemovingWorld(t, 4, 4, func(t *testing.T, w *world) {
		w.with(func() { w.host(4).unheard = true })
		w.announces(2, "responds")
		w.staysUnchanged(testAutoRemove)
		w.host(4).kill()
		w.staysUnchanged(testAutoRemove * 3 / 4)
		w.ends("n1 n2 n3")
	})
}

// An operator who has read that a member will not be removed gets a warning when that changes.
func TestOverdueRemovalIsAnnouncedFirst(t *testing.T) {
	inRemovingWorld(t, 4, 4, func(t *testing.T, w *world) {
		w.host(4).kill()
		w.announces(3, "n4 will be removed in ")
		w.with(func() { w.host(2).diskSize = 0 })
		w.announces(3, "the free disk space of n2 is unknown")
		w.staysUnchanged(testAutoRemove)
		w.with(func() { w.host(2).diskSize = 1 << 30 })
		w.announces(3, "n4 will be removed in ")
		w.staysUnchanged(testAutoRemove / 20)
		w.ends("n1 n2 n3")
	})
}

// The countdown of an earlier absence is not shown for the next one.
func TestReturnWithdrawsTheAnnouncement(t *testing.T) {
	inRemovingWorld(t, 4, 4, func(t *testing.T, w *world) {
		w.host(4).kill()
		w.announces(2, "n4 will be removed in ")
		w.host(4).start(false)
		time.Sleep(3 * time.Second)
		w.host(4).kill()
		time.Sleep(forgotten + time.Second)
		assert.Nil(t, w.manager(2).AutoRemoval(), "before the first review")
	})
}

// Only a node that makes the cluster larger fills a vacancy.
func TestVacanciesFollowTheClusterSize(t *testing.T) {
	type step struct {
		change    api.RingChange
		dead      []int
		completes bool // otherwise the next step supersedes it
	}
	remove := func(names ...string) api.RingChange { return api.RingChange{Remove: names} }
	add := func(names ...string) api.RingChange { return api.RingChange{Add: names} }
	replace := api.RingChange{Replace: []api.Replacement{{Old: "n5", New: "n7"}}}
	for name, test := range map[string]struct {
		steps []step // after the removal of n6
		want  int
	}{
		"a node joins":                 {[]step{{add("n7"), []int{6}, true}}, 0},
		"another member is replaced":   {[]step{{replace, []int{5, 6}, true}}, 1},
		"the joining node dies":        {[]step{{add("n7"), []int{6}, false}, {remove("n7"), []int{6, 7}, true}}, 1},
		"the rejoining member dies":    {[]step{{add("n6"), nil, false}, {remove("n6"), []int{6}, true}}, 1},
		"an earlier member fills in":   {[]step{{add("n7"), []int{6}, true}, {remove("n5"), []int{5, 6}, true}, {add("n6"), []int{5}, true}}, 0},
		"a second member is also dead": {[]step{{remove("n5"), []int{5, 6}, true}}, 2},
	} {
		s := testSituation(t, 16, 6, 7, dead(6))
		s.automatic = true
		layout := s.layout
		for _, step := range append([]step{{remove("n6"), []int{6}, true}}, test.steps...) {
			var nodes []Node
			for i := 1; i <= 7; i++ {
				n := testNode(i)
				dead(step.dead...)(i, &n)
				nodes = append(nodes, n)
			}
			s.view = newView(testID(1), layout, nodes, Progress{})
			_, next, err := s.planChange(step.change)
			require.NoError(t, err, name)
			layout = next
			if step.completes {
				layout = next.TargetLayout()
			}
		}
		got := 0
		for _, removed := range layout.AutoRemovedMembers() {
			if removed.Vacant {
				got++
			}
		}
		if got != test.want {
			t.Errorf("%s: %d vacancies, want %d", name, got, test.want)
		}
	}
}

// The rule for every ring change allows all of these removals, because a majority of the owners remains.
func TestWeakWritesPreventRemoval(t *testing.T) {
	for name, test := range map[string]struct {
		n, acks    int
		dead       []int
		recovering bool // n1 has lost its data
		blocked    bool
	}{
		"one of one":          {3, 1, []int{6}, false, true},
		"no disk":             {3, 0, []int{6}, false, true},
		"one of two":          {5, 2, []int{6}, false, false},
		"two of two":          {5, 2, []int{5, 6}, false, true},
		"dead and recovering": {5, 2, []int{6}, true, true},
		"two of three":        {6, 3, []int{5, 6}, false, false},
	} {
		s := testSituation(t, 16, 6, 6, dead(test.dead...))
		s.recovering = map[ring.NodeID]recoveringGroups{}
		for _, id := range s.liveMembers() {
			s.recovering[id] = make(recoveringGroups, 16)
		}
		if test.recovering {
			s.recovering[testID(1)] = slices.Repeat(recoveringGroups{0xff}, 16)
		}
		got := s.describeWeakBucket([]weakBucket{{Name: "b", N: test.n, Acks: test.acks}}, s.awaitedDeadNodes())
		assert.Equal(t, test.blocked, got != "", "%s: whether the removal is blocked: %q", name, got)
	}
}

func TestWeakBuckets(t *testing.T) {
	weak := weakBuckets(map[string]request.Bucket{
		"default":  request.DefaultBucket,
		"dw=0":     {N: 3, W: request.Quorum, DW: request.None},
		"dw=1":     {N: 3, W: request.Quorum, DW: 1},
		"w=1,dw=0": {N: 3, W: 1, DW: request.None},
	})
	assert.Equal(t, []weakBucket{{Name: "dw=1", N: 3, Acks: 1}, {Name: "w=1,dw=0", N: 3, Acks: 1}}, weak)
}

// The last of three members cannot be removed, but that does not concern the node that replaces it.
func TestReplacementIsNotAdvisedToAddANode(t *testing.T) {
	inRemovingWorld(t, 3, 4, func(t *testing.T, w *world) {
		w.host(3).kill()
		w.with(func() { w.host(4).node.Name = "n3" })
		w.announces(1, "2 members would stay, and there are buckets with n=3.")
		w.joins(4)
		w.announces(1, "is due for automatic replacement")
		w.announces(4, "is due for automatic replacement")
		if why := w.manager(4).NotJoinedReason(); !strings.HasSuffix(why, "once that has been dead for 1m0s") {
			t.Errorf("got %q, want only the time to wait", why)
		}
	})
}

func TestLogAnnouncesAReplacement(t *testing.T) {
	inRemovingWorld(t, 3, 4, func(t *testing.T, w *world) {
		w.host(3).kill()
		w.with(func() { w.host(4).node.Name = "n3" })
		w.joins(4)
		w.announces(1, "is due for automatic replacement")

		var log string
		w.with(func() { log = w.log.String() })
		assert.Contains(t, log, "dead members will be replaced automatically")
		assert.NotContains(t, log, "will not be removed automatically")
	})
}

// The notice stays the same when the new node appears, but what the log has said is no longer true.
func TestLogAnnouncesALateReplacement(t *testing.T) {
	inRemovingWorld(t, 3, 4, func(t *testing.T, w *world) {
		w.host(3).kill()
		w.with(func() { w.host(4).node.Name = "n3" })
		w.announces(1, "2 members would stay, and there are buckets with n=3.")
		w.joins(4)
		w.announces(1, "is due for automatic replacement")
		time.Sleep(maxReviewInterval)

		var log string
		w.with(func() { log = w.log.String() })
		assert.Contains(t, log, "dead members will be replaced automatically")
	})
}

func TestLogRetractsAReplacement(t *testing.T) {
	inRemovingWorld(t, 3, 4, func(t *testing.T, w *world) {
		w.host(3).kill()
		w.with(func() { w.host(4).node.Name = "n3" })
		w.joins(4)
		w.announces(1, "is due for automatic replacement")
		w.host(4).kill()
		time.Sleep(2 * maxReviewInterval)

		var log string
		w.with(func() { log = w.log.String() })
		_, later, _ := strings.Cut(log, "dead members will be replaced automatically")
		assert.Contains(t, later, "dead members will not be removed automatically")
	})
}
