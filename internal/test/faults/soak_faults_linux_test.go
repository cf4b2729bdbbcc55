//go:build system

package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/inspect"
	"github.com/rondodb/rondo/internal/test/poll"
)

// ringChange is the ring change of a round of TestSoak.
type ringChange string

const (
	noChange ringChange = ""
	join     ringChange = "join"
	leave    ringChange = "leave"
	replace  ringChange = "replace"
)

// soakRingChanges repeat in this order, so that all parts of a long run are alike.
var soakRingChanges = []ringChange{join, leave, replace, noChange}

// soakFault is a kind of fault. inject starts it, and returns its victims and how to end it.
type soakFault struct {
	name   string
	inject func(s *soak) (victims []*proc.Process, end func())
}

// soakFaults repeat in this order, one at a time.
var soakFaults = []soakFault{
	{"kill", func(s *soak) ([]*proc.Process, func()) {
		p := s.pickRestartable()
		s.check(p.Kill())
		return []*proc.Process{p}, func() { s.check(p.Start()) }
	}},
	{"partition", func(s *soak) ([]*proc.Process, func()) {
		nodes := shuffled(s.running)
		minority := 1 + rand.IntN(2)
		s.net.cut(nodes[:minority], nodes[minority:])
		return nodes[:minority], s.net.heal
	}},
	{"pause", func(s *soak) ([]*proc.Process, func()) {
		p := shuffled(s.running)[0]
		s.check(p.Pause())
		return []*proc.Process{p}, func() { s.check(p.Resume()) }
	}},
	{"drain", func(s *soak) ([]*proc.Process, func()) {
		p := s.pickRestartable()
		s.check(p.Stop(soakPatience))
		return []*proc.Process{p}, func() { s.check(p.Start()) }
	}},
	{"one-way partition", func(s *soak) ([]*proc.Process, func()) {
		nodes := shuffled(s.running)
		s.net.mute(nodes[:1], nodes[1:])
		return nodes[:1], s.net.heal
	}},
}

func shuffled(nodes []*proc.Process) []*proc.Process {
	nodes = slices.Clone(nodes)
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return nodes
}

// pickRestartable returns a random running node other than the steady ones.
func (s *soak) pickRestartable() *proc.Process {
	return shuffled(s.running[len(s.steady):])[0]
}

// sleepBetween sleeps for a random time in a range.
func (s *soak) sleepBetween(shortest, longest time.Duration) {
	s.sleep(shortest + rand.N(longest-shortest))
}

// disturb makes a ring change, and meanwhile injects faults for about the given time. When it returns,
// the change is complete and all nodes are healthy, unless the test has failed.
func (s *soak) disturb(change ringChange, length time.Duration) {
	end := time.Now().Add(length)
	s.sleep(2 * time.Second) // so that there are writes before the first fault

	request, owners := s.prepareRingChange(change)
	nodes := s.adminAPIs(s.running)
	var started, finished atomic.Bool
	completed := make(chan bool, 1)
	if change == noChange {
		completed <- true
	} else {
		defer background(s.t.Context(), func(ctx context.Context) {
			completed <- s.changeRing(ctx, change, request, nodes, owners, &started)
			finished.Store(true)
		})()
		// A change is refused while a member is dead, so the first fault waits for it.
		for !started.Load() && !finished.Load() {
			s.sleep(pollTick)
		}
	}

	for first := true; first || time.Now().Before(end); first = false {
		s.sleepBetween(0, 3*time.Second)
		if started.Load() && !finished.Load() {
			s.counts.add("faults during a ring change", 1)
		}
		s.injectNextFault()
		s.sleepBetween(2*time.Second, 5*time.Second)
	}
	if !<-completed {
		s.ringStuck = true
	}
}

// injectNextFault injects a fault, ends it, and waits until the cluster is healthy.
func (s *soak) injectNextFault() {
	fault := soakFaults[s.faultsInjected%len(soakFaults)]
	s.faultsInjected++
	s.restartCrashedNodes()

	// Some faults end before gossip notices them, and others after the node was declared dead.
	length := time.Second + rand.N(11*time.Second)
	victims, end := fault.inject(s)
	s.logf("  %s of %v for %.1f s", fault.name, nodeNames(victims), length.Seconds())
	s.sleep(length)
	end()
	s.counts.add("fault: "+fault.name, 1)
	s.awaitHealthy()
}

func nodeNames(nodes []*proc.Process) []string { return (&cluster{nodes: nodes}).names() }

// restartCrashedNodes fails the test if a node has ended without a fault, and starts it again.
func (s *soak) restartCrashedNodes() {
	for _, p := range s.running {
		if p.Running() {
			continue
		}
		s.failf("%s has ended unexpectedly; its last output:\n%s", p.Name, p.LogTail(60))
		s.must(p.Start())
	}
}

// awaitHealthy waits until all running nodes see each other alive.
func (s *soak) awaitHealthy() {
	s.eventually("all nodes see each other alive", func(ctx context.Context) error {
		s.restartCrashedNodes()
		for _, p := range s.running {
			seen, err := inspect.Ask(ctx, s.adminAPI(p), admin.Cluster)
			if err != nil {
				return err
			}
			for _, other := range s.running {
				isAlive := func(m api.Member) bool { return m.ID == s.ids[other] && m.Health == "alive" }
				if !slices.ContainsFunc(seen.Members, isAlive) {
					return fmt.Errorf("%s does not see %s alive", p.Name, other.Name)
				}
			}
		}
		return nil
	})
}

// startEmpty starts a stopped node with an empty data directory, which gives it a new ID.
func (s *soak) startEmpty(p *proc.Process) {
	s.must(os.RemoveAll(p.Data))
	s.must(p.Start())
	s.learnID(p)
}

// learnID records the ID of a node. Names are ambiguous, because new nodes reuse them.
func (s *soak) learnID(p *proc.Process) {
	s.until(soakPatience, func(ctx context.Context) error {
		status, err := inspect.Ask(ctx, s.adminAPI(p), admin.NodeStatus)
		if err != nil {
			return err
		}
		s.ids[p] = status.ID
		return nil
	})
}

// prepareRingChange returns the request for a change, and the names of the members after it. For a
// replacement, it first kills the node and starts an empty one.
func (s *soak) prepareRingChange(change ringChange) (request api.RingChange, owners []string) {
	owners = nodeNames(s.running)
	switch change {
	case join:
		request.Add = []string{s.ids[s.spare]}
	case leave:
		request.Remove = []string{s.ids[s.spare]}
		owners = nodeNames(s.others(s.spare))
	case replace:
		old := s.ids[s.replaced]
		s.logf("  %s is killed, and loses its data", s.replaced.Name)
		s.check(s.replaced.Kill())
		s.startEmpty(s.replaced)
		request.Replace = []api.Replacement{{Old: old, New: s.ids[s.replaced]}}
	}
	return request, owners
}

// changeRing starts a ring change, sets started, and waits until the nodes have settled on the new
// owners. It reports whether they have.
func (s *soak) changeRing(ctx context.Context, change ringChange, request api.RingChange, nodes []inspect.Node, owners []string, started *atomic.Bool) bool {
	began := time.Now()
	var before uint64
	err := poll.WaitContext(ctx, soakPatience, time.Second, func(ctx context.Context) error {
		ring, err := inspect.Ask(ctx, nodes[0], admin.Ring)
		if err != nil {
			return err
		}
		if before != 0 && ring.Ring > before {
			return nil // an earlier request with an unknown outcome has taken effect
		}
		before = ring.Ring
		_, err = nodes[0].Change(ctx, request)
		return err
	})
	if err != nil {
		s.failf("start the ring change %q: %v", change, err)
		return false
	}
	started.Store(true)
	s.logf("  ring change %q has started", change)

	// The faults of the round may hold up the change.
	err = poll.WaitContext(ctx, soakRoundTime+soakPatience, time.Second, func(ctx context.Context) error {
		ring, err := inspect.Settled(ctx, nodes, owners...)
		if err == nil && ring.MinVersion <= before {
			return fmt.Errorf("ring %d still has the owners of ring %d", ring.Ring, before)
		}
		return err
	})
	if err != nil {
		s.failf("complete the ring change %q: %v", change, err)
		return false
	}
	s.counts.add("ring change: "+string(change), 1)
	s.logf("  ring change %q is complete after %.0f s", change, time.Since(began).Seconds())
	return true
}
