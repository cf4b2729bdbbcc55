package node

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/race"
)

// ownerlessWrites is the event of an acknowledged write whose receipt has only fallback replicas.
const ownerlessWrites = "writes without an owner"

// splitsInRingChange is the event of a network partition that begins while the ring is not stable.
const splitsInRingChange = "network partitions during a ring change"

// TestFallbacks checks the history of sloppy writes during network partitions that leave some nodes
// without any owner of a key. The partitions of TestSimulation are too short for that, or its clusters
// too small.
func TestFallbacks(t *testing.T) {
	race.SkipSlow(t)
	first, count := seedRange(2)
	var mu sync.Mutex
	seen := eventCounts{}
	t.Run("seeds", func(t *testing.T) {
		for seed := first; seed < first+count; seed++ {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				t.Parallel()
				script := fallbackPlan(seed)
				r := runScript(t, seed, script)
				if r.failure() != "" {
					t.Error(explain(t, seed, script, r))
				}
				t.Logf("%d %s", r.seen[ownerlessWrites], ownerlessWrites)
				mu.Lock()
				defer mu.Unlock()
				seen.add(r.seen)
			})
		}
	})
	t.Logf("met: %v", seen)
	if count >= 10 && !t.Failed() {
		assert.NotZero(t, seen[ownerlessWrites], ownerlessWrites)
		assert.NotZero(t, seen["objects collected"], "objects collected")
		assert.NotZero(t, seen[splitsInRingChange], splitsInRingChange)
	}
}

// fallbackPlanner generates the plans of TestFallbacks. They give no write a cause to end in a recovery
// bucket: no dead member is removed, no disk is rolled back, and no new or empty node has a wrong clock.
type fallbackPlanner struct {
	planner
	minority, majority []string // the sides of the network partition
	spare              string   // a node that joins, or ""
}

// fallbackPlan cuts the same nodes off twice, so that they write keys again that they have handed off.
func fallbackPlan(seed uint64) []string {
	p := &fallbackPlanner{}
	p.random = rand.New(rand.NewPCG(seed, 46))
	replicas := pick(p.random, 2, 3) // with two, more keys have no owner on a side
	p.first = replicas + pick(p.random, 3, 3, 4)
	for _, i := range p.random.Perm(p.first) {
		p.in = append(p.in, fmt.Sprint("n", i+1))
	}
	p.minority = p.in[:(p.first-1)/2]
	p.majority = p.in[len(p.minority):]

	if seed%4 == 0 {
		p.add("set cluster-time=off")
	}
	if seed%5 == 0 {
		p.add("set hint-limit=%d", 2000+p.random.IntN(5000))
	}
	if seed%6 == 3 {
		p.add("cluster %d spare=1", p.first)
		p.spare = fmt.Sprint("n", p.first+1)
	} else {
		p.add("cluster %d", p.first)
	}
	// All workloads but set also write keys that they cannot read.
	work := "set,registers,deletes,blind,sessions" + pick(p.random, "", "", ",counters", ",expiring ttl=3s skew=1ms")
	p.add("load n=%d clients=6 pace=150ms keys=5 seed=%d sloppy=90 quiet work=%s%s", replicas, seed, work, impatienceOf(seed))
	p.add("wait %v", p.span(2*time.Second, 6*time.Second))

	changeAt := p.random.IntN(2)
	for outage := range 2 {
		if outage == changeAt && seed%3 != 1 {
			p.add("reconnected")
			p.beginRingChange()
		}
		p.split()
		p.add("wait %v", p.span(8*time.Second, 12*time.Second)) // until the owners count as down
		if seed%2 == 0 {                                        // only odd seeds have new or empty nodes
			p.setClocks()
		}
		p.add("wait %v", p.span(6*time.Second, 10*time.Second))
		if outage == 1 || p.random.IntN(2) == 0 {
			p.breakFallbacks()
		}
		if outage == changeAt && seed%8 == 7 { // the other fallback replica has the writes too
			p.add("lose %s for 1s", pick(p.random, p.minority...))
		}
		p.add("wait %v", p.span(4*time.Second, 8*time.Second))
		p.add("heal")
		p.add("wait %v", p.span(4*time.Second, 10*time.Second))
	}
	p.add("finish")
	p.add("check-nothing-recovered")
	return p.lines
}

// setClocks gives a wrong time to one member, or to the whole minority, which then cannot notice it.
func (p *fallbackPlanner) setClocks() {
	offset := pick(p.random, -time.Hour, -time.Minute, -5*time.Second, 5*time.Second, time.Hour)
	for _, name := range pick(p.random, p.minority, p.minority, p.minority[:1], p.majority[:1]) {
		p.add("clock %s %v", name, offset)
	}
}

// beginRingChange begins a change that the next network partition interrupts. During the partition, it
// would be refused.
func (p *fallbackPlanner) beginRingChange() {
	phase := pick(p.random, "transferring", "joint")
	switch {
	case p.spare != "":
		p.add("start %s", p.spare) // it joins automatically
	case p.random.IntN(2) == 0:
		p.add("leave %s &", p.member())
	default:
		p.add("set %s weight=%d &", p.member(), 2+p.random.IntN(2))
	}
	p.add("until %s", phase)
}

// split cuts the minority off. Sometimes the majority falls apart too.
func (p *fallbackPlanner) split() {
	others := slices.Clone(p.majority)
	if p.spare != "" {
		others = append(others, p.spare)
	}
	if len(others) >= 4 && p.random.IntN(2) == 0 {
		others = slices.Insert(others, 2, "/")
	}
	p.add("split %s / %s", strings.Join(p.minority, " "), strings.Join(others, " "))
}

// breakFallbacks stops one or all nodes of the minority. Some return only after the partition has ended.
func (p *fallbackPlanner) breakFallbacks() {
	names := pick(p.random, pick(p.random, p.minority...), strings.Join(p.minority, " "))
	lasts := p.span(100*time.Millisecond, pick(p.random, time.Second, time.Second, 15*time.Second))
	p.add("%s %s for %v", pick(p.random, "crash", "crash", "power", "power", "drain", "pause"), names, lasts)
}

// checkNothingRecovered checks that the recovery buckets of the load are empty. The history does not show
// a write there if a later one may have replaced it.
func (s *simulation) checkNothingRecovered() error {
	if out := s.await("delivered", s.hints); out != "within a minute" {
		return fmt.Errorf("hints delivered: %s", out)
	}
	for _, bucket := range []string{"verify", "verify-counters"} {
		if wrong := s.missingFromResponse("n1", http.MethodGet, "kv/"+bucket+api.RecoveredSuffix, `"keys":[]`); wrong != "" {
			s.problem("recovered without cause: %s", wrong)
		}
	}
	return nil
}
