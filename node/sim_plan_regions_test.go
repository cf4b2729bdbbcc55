package node

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/race"
)

// TestRegions is TestSimulation for clusters with regions. Whole regions are also cut off, slowed
// down, powered off, added, removed, promoted and lost.
func TestRegions(t *testing.T) {
	race.SkipSlow(t)
	first, count := seedRange(5)
	if count == 0 {
		effort.Require(t, effort.Full)
	}
	for seed := first; seed < first+count; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			script := regionPlan(seed)
			r := runScript(t, seed, script)
			if r.failure() != "" {
				t.Fatal(explain(t, seed, script, r))
			}
			if r.result.Report.Writes == 0 {
				t.Errorf("no write was acknowledged: %v", r.result.Report)
			}
			t.Logf("%v; met: %v", r.result.Report, r.seen)
		})
	}
}

// regionStory is the sequence of region changes in a seed, apart from faults.
type regionStory int

const (
	regionsStay regionStory = iota
	rolesChange
	regionsComeAndGo
	regionIsLost
	regionStories // how many there are
)

// regionPlanner writes the script of a seed with regions.
type regionPlanner struct {
	planner
	story    regionStory
	regions  []string // the regions of the first ring; the first one is primary
	replicas []string // those of them that begin as read replicas
	spare    []string // the region of each node that is started later
}

// regionPlan is simPlan for TestRegions. Any 12 consecutive seeds combine each cluster topology
// with each story.
func regionPlan(seed uint64) []string {
	p := &regionPlanner{story: regionStory(seed % uint64(regionStories))}
	p.random = rand.New(rand.NewPCG(seed, 98))
	if seed%5 != 0 { // most values of the load are too small for a distributor
		p.add("set distribute=all")
	}
	p.startCluster(seed % 3)
	p.startLoad(seed)
	if p.story == regionIsLost {
		p.loseRegion()
	} else {
		p.failDistributor(seed)
	}

	faults := 3 + p.random.IntN(4)
	diskFault := p.random.IntN(faults)
	for i := range faults {
		if i%2 == 0 {
			p.changeRegions()
		}
		switch {
		case i == diskFault && p.story <= rolesChange: // the other stories may already lose a disk
			p.disk()
		case p.random.IntN(2) == 0:
			p.regionFault()
		default:
			p.fault()
		}
		if p.random.IntN(4) > 0 {
			p.add("wait %v", p.span(200*time.Millisecond, 8*time.Second))
		}
	}
	p.add("wait %v", p.span(2*time.Second, 12*time.Second))
	p.add("finish")
	return p.lines
}

func (p *regionPlanner) startCluster(shape uint64) {
	p.regions = []string{"eu", "us"}
	switch shape {
	case 1:
		p.replicas = []string{"us"}
	case 2:
		p.regions = append(p.regions, "ap")
		p.replicas = pick(p.random, nil, []string{"ap"})
	}
	line := "regions"
	for _, region := range p.regions {
		size := 3
		if len(p.regions) == 2 {
			size = pick(p.random, 3, 3, 4)
		}
		p.first += size
		line += fmt.Sprintf(" %s=%d", region, size)
	}
	switch {
	case p.story == regionsComeAndGo && len(p.regions) == 2:
		p.spare = []string{"ap", "ap", "ap"}
	case p.story == regionsStay:
		p.spare = []string{p.region()}
	}
	if len(p.spare) > 0 {
		line += " spare=" + strings.Join(p.spare, ",")
	}
	p.nodes = p.first + len(p.spare)

	if p.random.IntN(3) == 0 {
		p.add("set hint-limit=%d", 500+p.random.IntN(5000))
	}
	p.add("%s", line)
	for _, region := range p.replicas {
		p.add("region set %s replica", region)
		p.add("settled")
	}
}

func (p *regionPlanner) startLoad(seed uint64) {
	options := pick(p.random, " r=local w=local", " r=local w=local", " r=each w=local", " r=local w=each", "")
	if p.story == regionIsLost { // these levels survive the loss of one of several primary regions
		options = pick(p.random, " r=each w=each", "")
	}
	replicas := p.replicas
	if p.story == rolesChange {
		replicas = p.regions
	}
	if p.story == regionsComeAndGo {
		replicas = append(slices.Clone(replicas), "ap")
	}
	if len(replicas) > 0 {
		options += " replicas=" + strings.Join(replicas, ",")
	}
	options += pick(p.random, "", "", " sloppy=50")
	options += pick(p.random, "", "", " ttl=3s skew=1ms")
	options += pick(p.random, "", " quiet", " quiet")
	options += pick(p.random, "", " sums")
	options += pick(p.random, "", "", " search")
	p.add("load clients=%d txns=3 pace=%dms keys=%d seed=%d%s", 4+p.random.IntN(5), 60+p.random.IntN(120), 2+p.random.IntN(4), seed, options+impatienceOf(seed))
	p.add("wait %v", p.span(3*time.Second, 5*time.Second))
}

func (p *regionPlanner) region() string { return pick(p.random, p.regions...) }

// failDistributor interrupts a node that distributes a share of the first region's writes, while the
// rest of the cluster is healthy.
func (p *regionPlanner) failDistributor(seed uint64) {
	faults := []string{"crash", "power", "pause", fmt.Sprint("cut n", p.first-1)}
	p.add("%s n%d for 2s", faults[seed/uint64(regionStories)%uint64(len(faults))], p.first)
	p.add("wait 3s")
}

func (p *regionPlanner) regionFault() {
	switch p.random.IntN(6) {
	case 0, 1:
		p.add("cut-region %s for %v", p.region(), p.faultDuration())
	case 2:
		p.add("mute-region %s for %v", p.region(), p.faultDuration())
	case 3, 4:
		p.add("slow-region %s %v for %v", p.region(), p.span(50*time.Millisecond, time.Second), p.faultDuration())
	default:
		p.add("%s %s for %v", pick(p.random, "crash", "power", "pause"), p.region(), p.faultDuration())
	}
}

// changeRegions requests a ring change. An active fault may cause it to be rejected.
func (p *regionPlanner) changeRegions() {
	if p.story == regionIsLost {
		return
	}
	if p.random.IntN(3) == 0 {
		p.add("stop-at %s %s %s for %v", p.step(), p.node(), pick(p.random, "crash", "power", "pause", "isolate"), p.faultDuration())
	}
	spare := p.unstartedNodes(len(p.spare))
	if len(spare) > 0 {
		p.add("start %s", strings.Join(spare, " "))
		p.add("wait 2s")
	}
	switch {
	case p.story == regionsStay:
		p.add("set n%d weight=%d &", 1+p.random.IntN(p.first), 1+p.random.IntN(3))
	case p.story == rolesChange && p.random.IntN(2) == 0:
		p.add("region promote %s &", p.region())
	case p.story == rolesChange:
		p.add("region set %s %s &", p.region(), pick(p.random, "primary", "replica"))
	case len(spare) > 0:
		p.regions = append(p.regions, "ap")
		p.add("region add ap %s &", pick(p.random, "primary", "replica"))
	default:
		p.add("region %s %s &", pick(p.random, "remove", "remove", "add"), p.region())
	}
	p.add("wait %v", p.span(10*time.Millisecond, 10*time.Second))
	if p.random.IntN(8) == 0 {
		p.add("cancel &")
	}
}

// loseRegion destroys a region that holds no acknowledged write exclusively. A read replica is then
// removed, and a primary needs a forced failover. No other fault precedes it, because the survivors
// together must have all acknowledged writes.
func (p *regionPlanner) loseRegion() {
	lost := p.region()
	if len(p.regions)-len(p.replicas) == 1 {
		lost = p.replicas[0]
	}
	p.regions = slices.DeleteFunc(p.regions, func(region string) bool { return region == lost })
	p.add("%s %s", pick(p.random, "cut-region", "power"), lost)
	p.add("wait 30s")
	if slices.Contains(p.replicas, lost) {
		p.add("must region remove %s via n1", lost)
	} else {
		p.add("failover %s", p.region())
	}
	p.add("wait %v", p.span(10*time.Millisecond, 3*time.Second))
	p.add("abandon %s", lost)
}
