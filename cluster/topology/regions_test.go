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
	"github.com/rondodb/rondo/ring"
)

// regionSituation has n1 to n3 in eu, n4 to n6 in us, and new nodes n7 to n9 in ap.
func regionSituation(t *testing.T, usRole api.RegionRole, deadNodes ...int) *planner {
	t.Helper()
	s := testSituation(t, 16, 6, 9, func(i int, n *Node) {
		n.Region = []string{"eu", "us", "ap"}[(i-1)/3]
		dead(deadNodes...)(i, n)
	})
	members := slices.Clone(s.layout.Members())
	for i, m := range members {
		members[i].ReadReplica = m.Region == "us" && usRole == api.RoleReplica
	}
	l, err := ring.NewLayout("c", 16, members)
	require.NoError(t, err)
	s.layout = l
	return s
}

func TestPlansOfRegions(t *testing.T) {
	type regions = map[string]api.RegionChange
	const primary, replica = api.RolePrimary, api.RoleReplica
	for name, c := range map[string]struct {
		us     api.RegionRole
		dead   []int
		change api.RingChange
		want   string // in the error or the refusals, or else the regions after the change
	}{
		"add":                         {primary, nil, api.RingChange{Regions: regions{"ap": {Add: true}}}, "[{ap false 3} {eu false 3} {us false 3}]"},
		"add a read replica":          {primary, nil, api.RingChange{Regions: regions{"ap": {Add: true, Role: replica}}}, "[{eu false 3} {us false 3} {ap true 3}]"},
		"add without nodes":           {primary, nil, api.RingChange{Regions: regions{"sa": {Add: true}}}, "no new node is running in region sa"},
		"add again":                   {primary, nil, api.RingChange{Regions: regions{"us": {Add: true}}}, "exists already"},
		"add one node of it":          {primary, nil, api.RingChange{Add: []string{"n7"}}, "rondo region add ap"},
		"replace across regions":      {primary, []int{4}, api.RingChange{Replace: []api.Replacement{{Old: "n4", New: "n7"}}}, "start it with --region us"},
		"remove":                      {primary, nil, api.RingChange{Regions: regions{"eu": {Remove: true}}}, "[{us false 3}]"},
		"remove the only primary":     {replica, nil, api.RingChange{Regions: regions{"eu": {Remove: true}}}, "no primary region would be left"},
		"remove a dead primary":       {primary, []int{4, 5, 6}, api.RingChange{Regions: regions{"us": {Remove: true}}}, "a majority of the 6 members has to agree"},
		"remove a failing primary":    {primary, []int{4, 5}, api.RingChange{Regions: regions{"us": {Remove: true}}}, "accept the loss"},
		"remove a dead replica":       {replica, []int{4, 5, 6}, api.RingChange{Regions: regions{"us": {Remove: true}}}, "[{eu false 3}]"},
		"shrink below n":              {primary, nil, api.RingChange{Remove: []string{"n4"}}, "2 members would stay in region us"},
		"two of three owners":         {primary, []int{4, 5}, api.RingChange{Remove: []string{"n4", "n5"}}, "more than half of their owners in a primary region"},
		"set a role":                  {replica, nil, api.RingChange{Regions: regions{"us": {Role: primary}}}, "[{eu false 3} {us false 3}]"},
		"set the same role":           {replica, nil, api.RingChange{Regions: regions{"us": {Role: replica}}}, "changes nothing"},
		"unknown role":                {replica, nil, api.RingChange{Regions: regions{"us": {Role: "leader"}}}, "use primary or replica"},
		"remove with a role":          {replica, nil, api.RingChange{Regions: regions{"us": {Remove: true, Role: replica}}}, "either add it"},
		"promote":                     {replica, nil, api.RingChange{Promote: "us"}, "[{us false 3} {eu true 3}]"},
		"promote and remove":          {replica, nil, api.RingChange{Promote: "us", Regions: regions{"eu": {Remove: true}}}, "[{us false 3}]"},
		"promote an unknown one":      {replica, nil, api.RingChange{Promote: "ap"}, "the cluster has eu and us"},
		"add while a replica is gone": {replica, []int{4, 5, 6}, api.RingChange{Regions: regions{"ap": {Add: true}}}, `{"regions":{"us":{"remove":true}}} (rondo region remove us)`},
		"add while a primary is gone": {primary, []int{4, 5, 6}, api.RingChange{Regions: regions{"ap": {Add: true}}}, `{"promote":"eu","force":true,"dry_run":true} (rondo region promote eu --force)`},
		"promote beside the dead":     {replica, []int{2}, api.RingChange{Promote: "us"}, "n2 is dead"},
	} {
		p, next, err := regionSituation(t, c.us, c.dead...).planChange(c.change)
		got := fmt.Sprint(err)
		if err == nil {
			got = strings.Join(p.Refused, "; ")
		}
		if got == "" {
			got = fmt.Sprint(next.PendingRegions())
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestPlanNamesBucketsThatBecomeSlow(t *testing.T) {
	for role, named := range map[api.RegionRole]bool{api.RolePrimary: true, api.RoleReplica: false} {
		s := regionSituation(t, api.RoleReplica)
		s.crossRegionBuckets = []string{"carts", "locks"}
		p, _, err := s.planChange(api.RingChange{Regions: map[string]api.RegionChange{"ap": {Add: true, Role: role}}})
		require.NoError(t, err)
		if named {
			assert.Contains(t, riskText(p), "carts and locks", "a new %s region", role)
		} else {
			assert.NotContains(t, riskText(p), "carts and locks", "a new %s region", role)
		}
	}
}

// Four of six owners would be left, but local requests need two of three.
func TestSafeToStopCountsInEachRegion(t *testing.T) {
	s := &stopPlanner{planner: *regionSituation(t, api.RolePrimary, 4)}
	reasons := s.describeQuorumRisks(testID(5))
	require.Len(t, reasons, 1, "n5")
	assert.Contains(t, reasons[0], "1 of 3 owners in region us", "n5")
	assert.Empty(t, s.describeQuorumRisks(testID(2)), "risks of stopping n2")
}

func TestSurvivorsOfAForcedFailover(t *testing.T) {
	for name, c := range map[string]struct {
		dead []int
		want string
	}{
		"the region is gone":     {[]int{1, 2, 3}, "n4 n5 n6"},
		"its minority is alive":  {[]int{1, 2}, "n4 n5 n6"},
		"a survivor is dead too": {[]int{1, 2, 3, 6}, "n4 n5"},
		"its majority is alive":  {[]int{1}, "no region is down"},
		"no majority to promote": {[]int{1, 2, 3, 5, 6}, "a majority of the members of region us must respond"},
	} {
		s := regionSituation(t, api.RoleReplica, c.dead...)
		s.self = testID(4)
		s.probeReports = map[ring.NodeID]progressReport{}
		for i := 1; i <= 6; i++ {
			if !slices.Contains(c.dead, i) {
				s.probeReports[testID(i)] = progressReport{}
			}
		}
		f, err := s.chooseSurvivors("us")
		if err != nil {
			if !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: got %v, want %s", name, err, c.want)
			}
			continue
		}
		var primaries []string
		for _, m := range f.survivors {
			if !m.ReadReplica {
				primaries = append(primaries, m.Name)
			}
		}
		got := strings.Join(primaries, " ")
		assert.Equal(t, c.want, got, name)
		assert.Len(t, primaries, len(f.survivors), name)
	}
}

func TestNoFailoverForALostReadReplica(t *testing.T) {
	s := regionSituation(t, api.RoleReplica, 4, 5, 6)
	s.probeReports = map[ring.NodeID]progressReport{testID(1): {}, testID(2): {}, testID(3): {}}
	_, err := s.chooseSurvivors("eu")
	assert.ErrorContains(t, err, "rondo region remove us")
}

func TestRepeatedFailover(t *testing.T) {
	s := regionSituation(t, api.RolePrimary, 4, 5, 6)
	answer := progressReport{Revision: s.layout.Revision()}
	s.probeReports = map[ring.NodeID]progressReport{testID(1): answer, testID(2): answer, testID(3): answer}
	f, err := s.chooseSurvivors("eu")
	require.NoError(t, err)
	for keeps, obstacles := range map[string]int{"eu": 0, "us": 1} {
		answer.FailoverSurvivors = []string{keeps}
		s.probeReports[testID(2)] = answer
		reasons := s.failoverObstacles(f)
		assert.Len(t, reasons, obstacles, "after an interrupted failover that keeps %s: %q", keeps, reasons)
	}

	s.layout, err = f.firstLayout(time.Now())
	require.NoError(t, err)
	_, err = s.chooseSurvivors("eu")
	assert.ErrorContains(t, err, "already in progress")
}

func TestFailoverPlanNamesSurvivorsThatHaveLostData(t *testing.T) {
	s := regionSituation(t, api.RoleReplica, 1, 2, 3)
	s.self = testID(4)
	s.probeReports = map[ring.NodeID]progressReport{testID(4): {}, testID(5): {}, testID(6): {}}
	s.recovering = map[ring.NodeID]recoveringGroups{testID(4): {0}, testID(5): {1 << 3}}
	f, err := s.chooseSurvivors("us")
	require.NoError(t, err)
	next, err := f.firstLayout(time.Now())
	require.NoError(t, err)
	assert.Contains(t, strings.Join(s.describeFailoverRisk(next), "; "), "; n5 may have lost data")
}

func TestRemovingADeadReadReplicaLosesNoWrites(t *testing.T) {
	for role, want := range map[api.RegionRole]bool{api.RolePrimary: true, api.RoleReplica: false} {
		p, _, err := regionSituation(t, role, 4, 5, 6).planChange(api.RingChange{Regions: map[string]api.RegionChange{"us": {Remove: true}}})
		require.NoError(t, err)
		if want {
			assert.Contains(t, riskText(p), "may hold are lost", "a dead %s region", role)
		} else {
			assert.NotContains(t, riskText(p), "may hold are lost", "a dead %s region", role)
		}
	}
}

func TestAddingARegionAfterAFailoverNamesFencedNodes(t *testing.T) {
	s := regionSituation(t, api.RolePrimary, 4, 5, 6)
	add := api.RingChange{Regions: map[string]api.RegionChange{"sa": {Add: true}}}
	if _, _, err := s.planChange(add); strings.Contains(fmt.Sprint(err), "fenced") {
		t.Errorf("before a failover: got %v, want no mention of fenced nodes", err)
	}
	next, err := s.layout.ForceFailover(s.layout.Members()[:3], 1)
	require.NoError(t, err)
	s.layout = next
	_, _, refusal := s.planChange(add)
	assert.ErrorContains(t, refusal, "empty data directories", "after a failover")
}

// A change that waits for a dead node can be replaced, so it does not refuse the repetition itself.
func TestAddingARegionAgainNamesTheChangeUnderWay(t *testing.T) {
	s := regionSituation(t, api.RolePrimary)
	add := api.RingChange{Regions: map[string]api.RegionChange{"ap": {Add: true}}}
	_, next, err := s.planChange(add)
	require.NoError(t, err)
	s.layout = next
	_, _, refusal := s.planChange(add)
	assert.ErrorContains(t, refusal, "rondo ring status --watch")
}

func TestNodesOfANewRegionShareASentence(t *testing.T) {
	s := regionSituation(t, api.RolePrimary)
	for i := range s.nodes {
		s.nodes[i].WantsToJoin = true
	}
	got := new(Manager).joinObstacles(s.view)
	require.Len(t, got, 1)
	assert.Regexp(t, "^n7, n8 and n9 are not added: region ap is not part", got[0])
}
