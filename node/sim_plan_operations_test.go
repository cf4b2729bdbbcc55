package node

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rondodb/rondo/internal/test/race"
)

// TestOperations simulates the incidents in which a cluster or its operator gives something up:
// members are removed and return, regions are lost and rebuilt, and empty nodes start during a network
// partition. The ledger checks the data, and checkRings the rings.
func TestOperations(t *testing.T) {
	race.SkipSlow(t)
	first, count := seedRange(2)
	var mu sync.Mutex
	seen := eventCounts{}
	t.Cleanup(func() {
		t.Logf("met: %v", seen)
		for _, kind := range requiredOperations {
			if count >= 100 && seen[kind] == 0 {
				t.Errorf("occurrences of %q: got 0, want at least 1", kind)
			}
		}
	})
	for seed := first; seed < first+count; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			script := operationsPlan(seed)
			r := runScript(t, seed, script)
			mu.Lock()
			seen.add(r.seen)
			mu.Unlock()
			if r.failure() != "" {
				t.Fatal(explain(t, seed, script, r))
			}
			if r.seen["acknowledged writes"] == 0 {
				t.Error("no write was acknowledged")
			}
		})
	}
}

// requiredOperations are the events that a long run of TestOperations must cover.
var requiredOperations = []string{
	"starts without --join", "clusters founded again", "rejoins after deletes", "bad provisioning entries",
	"runs with an automatic removal", "members removed", "values in a recovery bucket", "objects collected",
	"forced failovers", "participants broken at a step", "fenced nodes wiped", "second rings",
	"rebuilds", "lost nodes fenced",
}

// operationsPlanner writes the script of a seed of TestOperations. Each incident ends with an audit,
// after which all machines that were ever started are members.
type operationsPlanner struct {
	planner
	regions     []string
	primaries   []string
	members     map[string][]string // by region
	spareRegion string              // of the nodes that are not started yet
	rounds      int                 // the number of the last round of writes
}

// operationsPlan is simPlan for TestOperations. The planted bugs named operations-* each run one seed,
// so a change to the plans may require other seeds there.
func operationsPlan(seed uint64) []string {
	p := &operationsPlanner{members: map[string][]string{}}
	p.random = rand.New(rand.NewPCG(seed, 96))
	p.rounds = 100 * p.random.IntN(100)
	p.deploy()
	p.add("ledger siblings n=%d", pick(p.random, 2, 3, 3))
	p.add("ledger lww n=%d", pick(p.random, 2, 3, 3))
	p.add("ledger linearizable n=3")
	if p.oneIn(4) {
		p.add("ledger %s n=4", pick(p.random, "siblings", "lww"))
	}
	p.add("wait 2s")
	p.round("n1", "quorum")

	for range pick(p.random, 1, 2, 2) {
		incidents := []func(){p.startEmptyNodes}
		if len(p.removable()) > 0 {
			incidents = append(incidents, p.loseMember, p.loseMember, p.loseMember)
		}
		if len(p.regions) > 1 {
			incidents = append(incidents, p.losePrimary, p.losePrimary, p.losePrimary)
		}
		pick(p.random, incidents...)()
	}
	if p.oneIn(2) {
		p.loseMajority()
	} else {
		p.addMeeting()
	}
	return p.lines
}

func (p *operationsPlanner) oneIn(n int) bool { return p.random.IntN(n) == 0 }

// deploy starts the cluster. Either all regions found it, or the first one does and the others are
// added.
func (p *operationsPlanner) deploy() {
	p.regions = []string{"eu", "us", "ap"}[:pick(p.random, 1, 1, 2, 2, 2, 2, 2, 2, 2, 3)]
	founding := pick(p.random, 1, 1, len(p.regions))
	line := "deploy join=" + pick(p.random, "all", "region")
	var later []string
	for i, region := range p.regions {
		size := pick(p.random, 3, 4)
		if len(p.regions) == 1 {
			size = pick(p.random, 3, 4, 4, 5)
		}
		for range size {
			p.first++
			p.members[region] = append(p.members[region], fmt.Sprint("n", p.first))
		}
		if i < founding {
			line += fmt.Sprintf(" %s=%d", region, size)
		} else {
			later = append(later, slices.Repeat([]string{region}, size)...)
		}
	}
	spare := 4 - len(p.regions)
	p.nodes = p.first + spare
	p.spareRegion = pick(p.random, p.regions...)
	later = append(later, slices.Repeat([]string{p.spareRegion}, spare)...)

	p.autoRemove = !p.oneIn(4)
	if p.autoRemove {
		p.add("set auto-remove=10s")
	}
	p.add("%s spare=%s", line, strings.Join(later, ","))
	p.primaries = slices.Clone(p.regions[:founding])
	for _, region := range p.regions[founding:] {
		role := pick(p.random, "primary", "replica")
		if role == "primary" {
			p.primaries = append(p.primaries, region)
		}
		p.add("start %s", strings.Join(p.members[region], " "))
		p.add("wait 3s")
		p.add("must region add %s %s", region, role)
		p.add("audit")
	}
}

// membersOf lists the members of some regions.
func (p *operationsPlanner) membersOf(regions ...string) (names []string) {
	for _, region := range regions {
		names = append(names, p.members[region]...)
	}
	return names
}

// removable lists the regions that can do without one of their members.
func (p *operationsPlanner) removable() []string {
	return slices.DeleteFunc(slices.Clone(p.regions), func(region string) bool { return len(p.members[region]) <= 3 })
}

func allExcept(names []string, except ...string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(except, name) })
}

// round adds a round of writes through a node, at one of the levels.
func (p *operationsPlanner) round(node string, levels ...string) {
	p.rounds++
	p.add("round %d %s %s", p.rounds, node, pick(p.random, levels...))
}

// traffic adds a round of writes through one of the nodes, at any level.
func (p *operationsPlanner) traffic(nodes []string) {
	p.round(pick(p.random, nodes...), "one", "local", "local", "quorum", "quorum", "each", "all")
}

// separate cuts some nodes off from all others. Clients still reach them.
func (p *operationsPlanner) separate(nodes ...string) {
	p.add("split %s / %s", strings.Join(allExcept(p.membersOf(p.regions...), nodes...), " "), strings.Join(nodes, " "))
}

// disturb adds a short fault of one of the nodes.
func (p *operationsPlanner) disturb(nodes []string) {
	fault := pick(p.random, "crash", "crash", "power", "drain", "pause", "isolate", "mute", "closed")
	p.add("%s %s for %v", fault, pick(p.random, nodes...), p.span(time.Second, 8*time.Second))
}

// disturbNextChange may add a fault of one of the nodes at a step of the next ring change.
func (p *operationsPlanner) disturbNextChange(nodes []string) {
	if p.oneIn(2) {
		return
	}
	step := pick(p.random, "decided", "adopted", "joint", "acked", "synced", "stable")
	fault := pick(p.random, "crash", "power", "pause", "isolate")
	p.add("stop-at %s %s %s for %v", step, pick(p.random, nodes...), fault, p.span(time.Second, 8*time.Second))
}

// newNodes returns the nodes that have not been started yet, and counts them as members.
func (p *operationsPlanner) newNodes() []string {
	names := p.unstartedNodes(p.nodes)
	p.members[p.spareRegion] = append(p.members[p.spareRegion], names...)
	return names
}

// loseMember has a member accept writes that some or all of the other owners miss. It then stays
// away until it is removed, and returns after the data has changed.
func (p *operationsPlanner) loseMember() {
	member := pick(p.random, p.membersOf(p.removable()...)...)
	others := allExcept(p.membersOf(p.regions...), member)
	levels := []string{"one"}
	switch {
	case len(p.regions) > 1 && p.oneIn(2):
		p.add("cut-region %s", pick(p.random, p.regions...))
		levels = append(levels, "local", "local")
	case p.oneIn(5):
		p.disturb(others)
		levels = append(levels, "local", "quorum")
	default:
		p.separate(member)
	}
	p.add("wait %v", p.span(time.Second, 15*time.Second))
	for range 1 + p.random.IntN(2) {
		p.round(member, levels...)
	}

	fault := pick(p.random, "crash", "power", "drain", "pause", "isolate")
	p.add("%s %s", fault, member)
	p.add("heal")
	if fault == "pause" || fault == "isolate" { // heal has ended it
		p.add("%s %s", fault, member)
	}
	p.traffic(others)
	if !p.autoRemove {
		p.add("wait 15s")
		p.add("remove %s", member)
	}
	p.add("until-removed %s", member)
	for range 1 + p.random.IntN(2) {
		p.traffic(others)
	}
	p.add("wait %v", p.span(time.Second, 15*time.Second)) // usually long enough to collect tombstones
	if p.first+p.started < p.nodes && p.oneIn(4) {
		p.add("start %s", strings.Join(p.newNodes(), " "))
		p.add("wait %v", p.span(time.Second, 15*time.Second))
	}

	p.disturbNextChange(p.membersOf(p.regions...))
	p.add("heal")
	p.add("start %s", member)
	if p.oneIn(2) {
		p.traffic(p.membersOf(p.regions...))
	}
	p.add("wait %v", p.span(time.Second, 8*time.Second))
	p.add("audit")
}

// losePrimary loses a primary region, which may be the only one, while replicas differ and other
// nodes fail. Another region takes over, and the lost one is rebuilt.
func (p *operationsPlanner) losePrimary() {
	lost := pick(p.random, p.primaries...)
	remaining := allExcept(p.regions, lost)
	successor := pick(p.random, remaining...)
	survivors := p.membersOf(remaining...)
	all := p.membersOf(p.regions...)
	if !p.oneIn(3) {
		p.add("backlog")
	}
	for range p.random.IntN(4) {
		p.disturb(pick(p.random, all, survivors))
		p.traffic(all)
		p.add("wait %v", p.span(time.Second, 8*time.Second))
	}
	if p.oneIn(5) {
		p.add("set %s weight=2 &", pick(p.random, all...))
	}
	p.traffic(all)

	p.add("cut-region %s", lost)
	p.round(pick(p.random, p.members[lost]...), "one", "local")
	if !p.oneIn(3) {
		p.add("power %s", lost)
	}
	if p.oneIn(5) {
		p.add("power %s", pick(p.random, survivors...))
	}
	p.add("wait 8s")
	p.traffic(survivors)
	p.disturbNextChange(survivors)
	p.add("take-over %s", successor)
	p.primaries = append(allExcept(p.primaries, lost, successor), successor)
	p.traffic(survivors)
	p.traffic(all)
	p.failBack(lost)
}

// failBack brings a lost region back with its old disks or with empty ones, before or after its
// link. Some clients still use it.
func (p *operationsPlanner) failBack(region string) {
	if p.oneIn(3) {
		p.add("heal")
	}
	if p.oneIn(3) {
		p.add("start %s", strings.Join(p.members[region], " "))
	} else {
		p.add("wipe %s for 1s", region)
		p.add("wait %v", p.span(2*time.Second, 10*time.Second))
	}
	if !p.oneIn(4) {
		p.traffic(p.members[region])
	}
	p.add("audit")
	if p.oneIn(2) {
		return
	}
	if p.oneIn(2) {
		p.add("must region promote %s", region)
		p.primaries = []string{region}
	} else {
		p.add("must region set %s primary", region)
		p.primaries = append(p.primaries, region)
	}
	p.traffic(p.membersOf(p.regions...))
	p.add("audit")
}

// startEmptyNodes starts new nodes, a member with a new disk, or both, where they cannot reach the
// cluster.
func (p *operationsPlanner) startEmptyNodes() {
	old := p.membersOf(p.regions...)
	empty := p.newNodes()
	wiped := ""
	if len(empty) == 0 || p.oneIn(2) {
		wiped = pick(p.random, "n1", pick(p.random, old...))
		empty = append(empty, wiped)
	}
	p.separate(empty...)
	if wiped != "" {
		p.add("wipe %s", wiped)
	}
	p.add("start %s", strings.Join(empty, " "))
	p.add("wait %v", p.span(3*time.Second, 25*time.Second))
	p.traffic(empty)
	p.traffic(old)
	p.add("audit")
}
