package node

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestRegisterFaults is TestSimulation for linearizable keys and transactions alone. Its runs are short, and their
// faults follow each other closely. Fsyncs take time, so that a power loss can fall between a vote and its fsync.
// Clients choose a node for each request, so most writes are forwarded.
func TestRegisterFaults(t *testing.T) {
	first, count := seedRange(1)
	var mu sync.Mutex
	seen := eventCounts{}
	t.Cleanup(func() {
		t.Logf("%d seeds met: %v", count, seen)
		if count >= 10 && !t.Failed() {
			assert.Greater(t, seen["transactions, ok"], int(count)*20, "the histories are too short to show anything")
			assert.Greater(t, seen["operations on registers, ok"], int(count)*20, "the histories are too short to show anything")
		}
	})
	for seed := first; seed < first+count; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			script := registerPlan(seed)
			r := runScript(t, seed, script)
			if r.failure() != "" {
				require.Fail(t, explain(t, seed, script, r))
			}
			t.Logf("%v of virtual time; %v", r.virtual.Round(time.Second), r.result.Report)
			mu.Lock()
			defer mu.Unlock()
			seen.add(r.seen)
		})
	}
}

// registerPlan is simPlan for TestRegisterFaults. Any 10 consecutive seeds have every shape of cluster.
func registerPlan(seed uint64) []string {
	p := &regionPlanner{}
	p.random = rand.New(rand.NewPCG(seed, 97))
	p.longestFault = 2 * time.Second
	options := impatienceOf(seed)
	switch shape := seed % 10; {
	case shape < 5:
		p.startRing(3, 0)
	case shape < 7:
		p.startRing(3, 1)
	case shape == 7:
		p.startRing(4+p.random.IntN(2), 0)
	default:
		options += p.startTwoRegions(shape == 8)
	}
	if len(p.regions) == 0 { // so that clients that are stuck on a faulty node soon use the others
		options += pick(p.random, " timeout=300ms", " timeout=700ms", "")
	}
	p.add("slow-disk all %v", pick(p.random, time.Millisecond, 3*time.Millisecond, 10*time.Millisecond))
	p.add("load clients=4 txns=5 pace=%dms keys=%d seed=%d work=linearizable%s", 25+p.random.IntN(40), 1+p.random.IntN(3), seed, options)
	p.add("wait 500ms")

	for i := range 3 + p.random.IntN(2) {
		switch {
		case i == 1 && p.changes:
			p.change()
		case i == 1 && p.story == rolesChange:
			p.add("region promote us &")
		}
		switch n := p.random.IntN(10); {
		case n < 5:
			p.voterFault()
		case n < 7 && len(p.regions) > 0:
			p.regionFault()
		default:
			p.fault()
		}
		p.add("wait %v", p.span(100*time.Millisecond, 1500*time.Millisecond))
	}
	p.add("wait 1s")
	p.add("finish")
	return p.lines
}

// startRing starts a cluster without regions. Its ring will change, unless it has only three nodes in all.
func (p *planner) startRing(members, spare int) {
	p.first = members
	p.nodes = members + spare
	p.changes = p.nodes > 3
	for i := range members {
		p.in = append(p.in, fmt.Sprint("n", i+1))
	}
	p.add("cluster %d spare=%d", members, spare)
}

// startTwoRegions returns the options of the load. If the second region is a read replica, it will be promoted.
func (p *regionPlanner) startTwoRegions(hasReplica bool) (options string) {
	p.regions = []string{"eu", "us"}
	p.first = 6
	p.nodes = 6
	p.add("regions eu=3 us=3")
	if !hasReplica {
		return ""
	}
	p.story = rolesChange
	p.add("region set us replica")
	p.add("settled")
	return " replicas=eu,us"
}

// voterFault adds a fault of the disks that must hold an acknowledged write. Each node leads some keys, and
// forwards the writes of the others.
func (p *planner) voterFault() {
	order := p.random.Perm(p.first)
	var names []string
	for _, i := range order {
		names = append(names, fmt.Sprint("n", i+1))
	}
	one := names[0]
	others := strings.Join(names[1:], " ")
	delay := p.span(20*time.Millisecond, 400*time.Millisecond)
	switch p.random.IntN(6) {
	case 0: // the others forget what they have not synced, and must go on without the only fast disk
		p.add("slow-disk %s %v for 1s", others, delay)
		p.add("wait %v", p.span(300*time.Millisecond, time.Second))
		p.add("isolate %s for 3s", one)
		p.add("blackout %s", others)
		p.add("wait 2s")
	case 1: // a write has the vote of only one other node, which then loses its power
		p.add("slow-disk %s %v for 1s", one, delay)
		p.add("mute %s for 1s", names[1])
		p.add("wait %v", p.span(300*time.Millisecond, time.Second))
		p.add("crash %s for 2s", names[2])
		p.add("blackout %s", one)
		p.add("wait 1s")
	case 2:
		p.add("slow-disk %s %v for %v", one, delay, p.faultDuration())
		p.add("cut %s for %v", p.twoNodes(), p.faultDuration())
	case 3:
		p.add("hang-disk %s for %v", one, p.faultDuration())
	case 4:
		p.add("fail-disk %s for %v", one, p.faultDuration())
	default:
		p.add("eio %s for %v", one, p.faultDuration())
		p.add("cut %s for %v", p.twoNodes(), p.faultDuration())
	}
}
