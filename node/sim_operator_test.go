package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/ring"
)

// deployment is what the simulated operator knows about a cluster. simulation.busy guards it.
type deployment struct {
	regionalSeeds bool                 // --join lists only the node's own region and the founders
	clusterID     string               // of the established cluster
	epoch         ring.Epoch           // of the last forced failover that has finished
	removed       map[ring.NodeID]bool // members that were given up as dead since the last audit
	usedRings     map[string]bool      // second rings to which clients have sent writes
	otherRings    []string             // rings that the operator has replaced, or started alone
}

// errViolation ends a script after a problem that makes its remaining steps meaningless.
var errViolation = errors.New("stopped at a violation")

// deploy is the command "regions" with a choice of seeds. From then on, it checks every node's ring.
func (s *simulation) deploy(args []string) error {
	if len(args) < 2 || args[0] != "join=all" && args[0] != "join=region" {
		return errors.New("deploy needs join=all or join=region, and regions")
	}
	s.partitions = 8 // background repair takes most of a run's CPU time
	s.repair.held = new(atomic.Bool)
	s.deployment = &deployment{
		regionalSeeds: args[0] == "join=region",
		removed:       map[ring.NodeID]bool{},
		usedRings:     map[string]bool{},
	}
	if err := s.regions(args[1:]); err != nil {
		return err
	}
	s.deployment.clusterID = s.newestRing().ClusterID()

	ctx, cancel := context.WithCancel(context.Background())
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for ctx.Err() == nil {
			s.withClusterLocked(s.checkRings)
			time.Sleep(100 * time.Millisecond)
		}
	})
	s.onClose = append(s.onClose, cancel, watcher.Wait)
	return nil
}

// isSeedOf reports whether a machine is in the --join of h.
func (s *simulation) isSeedOf(h, seed *simHost) bool {
	if seed.hasLostDisk() {
		return false
	}
	if s.deployment == nil || !s.deployment.regionalSeeds {
		return true
	}
	return seed.region == h.region || slices.Contains(s.founders, seed.name)
}

// layoutOf returns a node's ring, or nil if it is down or has none.
func layoutOf(h *simHost) *ring.Layout {
	n := h.running()
	if n == nil {
		return nil
	}
	return n.members.Layout()
}

// inSecondRing reports whether a node has a ring other than that of the established cluster.
func (s *simulation) inSecondRing(h *simHost) bool {
	l := layoutOf(h)
	return l != nil && l.ClusterID() != s.deployment.clusterID
}

// checkRings checks that only the founders form a ring, and that the established cluster never
// stops for another one. It also records removals. The caller holds s.busy.
func (s *simulation) checkRings() {
	for _, h := range s.hosts {
		n := h.running()
		if n == nil || n.members.Layout() == nil || len(s.problems) > 0 {
			continue
		}
		l := n.members.Layout()
		h.id = n.members.Self() // it changes when a node forgets a second ring
		if l.ClusterID() != s.deployment.clusterID {
			s.checkFounders(l)
			continue
		}
		if _, reason := n.members.SupersededBy(); reason != "" {
			s.problem("stopped: %s of the established cluster says: %s", h.name, reason)
		}
		for _, id := range l.LostMembers() {
			s.deployment.removed[id] = true
		}
	}
}

func (s *simulation) checkFounders(l *ring.Layout) {
	if slices.Contains(s.deployment.otherRings, l.ClusterID()) {
		return
	}
	for _, founder := range s.founders {
		if !slices.ContainsFunc(l.Members(), func(m ring.Member) bool { return m.Name == founder }) {
			s.problem("founded: %v have formed a ring without the founder %s", s.namesOf(l.Members()), founder)
			return
		}
	}
}

// insist calls step once a second until it returns "". If that takes longer than limit, it reports
// the last result as a violation of a rule.
func (s *simulation) insist(rule string, limit time.Duration, step func() string) error {
	for deadline := time.Now().Add(limit); ; time.Sleep(time.Second) {
		wrong := step()
		violated := false
		s.withClusterLocked(func() {
			if wrong != "" && time.Now().After(deadline) {
				s.problem("%s: after %v, %s", rule, limit, wrong)
			}
			violated = len(s.problems) > 0
		})
		if violated {
			return errViolation
		}
		if wrong == "" {
			return nil
		}
	}
}

// locked returns a function that calls inspect while no fault can start or end.
func (s *simulation) locked(inspect func() string) func() string {
	return func() (result string) {
		s.withClusterLocked(func() { result = inspect() })
		return result
	}
}

// awaitRemoval waits until a node is no longer a member. It gives up silently, because there are
// many good reasons to refuse a removal.
func (s *simulation) awaitRemoval(args []string) error {
	h, err := s.host(strings.Join(args, " "))
	if err != nil {
		return err
	}
	for deadline := time.Now().Add(40 * time.Second); time.Now().Before(deadline); time.Sleep(time.Second) {
		removed := false
		s.withClusterLocked(func() { removed = s.outside(h) })
		if removed {
			s.countEvent("members removed")
			return nil
		}
	}
	s.countEvent("members not removed")
	return nil
}

// takeOver forces a failover to a region in spite of faults: it repeats the command on each of the
// region's nodes in turn. Once the failover has begun, it must finish without further help.
func (s *simulation) takeOver(args []string) error {
	region := strings.Join(args, " ")
	var hosts []*simHost
	var before ring.Epoch
	s.withClusterLocked(func() {
		hosts = s.inRegion(region)
		before = s.deployment.epoch
	})
	if len(hosts) == 0 {
		return fmt.Errorf("there is no region %q", region)
	}

	attempts := 0
	err := s.insist("failover refused", settleTime, func() string {
		var l *ring.Layout
		s.withClusterLocked(func() { l = s.newestRing() })
		if l != nil && l.Epoch() != before {
			return ""
		}
		attempts++
		answer, err := s.runRingCommand("region", []string{"promote", region, "force", "via", hosts[attempts%len(hosts)].name})
		if err != nil {
			return err.Error()
		}
		return "the answer is " + answer
	})
	if err != nil {
		return err
	}
	s.countEvent("forced failovers")
	s.repair.held.Store(false)
	return s.awaitNewEpoch()
}

// awaitNewEpoch waits until a forced failover or a rebuild has finished.
func (s *simulation) awaitNewEpoch() error {
	return s.insist("failover stuck", settleTime, s.locked(func() string {
		if wrong := s.whyNoNewEpoch(); wrong != "" {
			return wrong
		}
		l := s.newestRing()
		if l.IsForcedFailover() {
			return s.describeRing(l)
		}
		s.deployment.epoch = l.Epoch()
		return ""
	}))
}

// audit ends all faults, does what the guides ask of an operator until every machine is a member
// again, and checks the ledger. The script may continue afterwards.
func (s *simulation) audit() error {
	s.end()
	s.ended = make(chan struct{})
	s.logEvent("audit")
	s.repair.held.Store(false)
	var err error
	s.withClusterLocked(func() { err = s.endFaults() })
	if err != nil {
		return err
	}
	if err := s.resolveSecondRing(); err != nil {
		return err
	}
	if err := s.insist("not restored", 2*settleTime, s.restoreMembers); err != nil {
		return err
	}
	if err := s.insist("diverged", time.Minute, s.locked(s.replicaDifference)); err != nil {
		return err
	}
	if err := s.auditLedger(); err != nil {
		return err
	}
	s.withClusterLocked(func() { clear(s.deployment.removed) })
	return nil
}

// resolveSecondRing checks that a second ring reports the conflict once it can reach the established
// cluster, which keeps serving. A single node must stop. The operator wipes the ring's nodes again, unless
// it has stopped and is empty.
func (s *simulation) resolveSecondRing() error {
	var second []*simHost
	var established *simHost
	used := false
	s.withClusterLocked(func() {
		second = slices.DeleteFunc(s.up(), func(h *simHost) bool { return !s.inSecondRing(h) })
		established = s.nodeForRequest(nil)
		used = len(second) > 0 && s.deployment.usedRings[layoutOf(second[0]).ClusterID()]
	})
	if len(second) == 0 {
		return nil
	}
	s.countEvent("second rings")
	for _, h := range second {
		err := s.insist("second ring serves", time.Minute, func() string {
			serves := s.stillServes(h)
			if serves == "" || len(second) == 1 {
				return serves
			}
			return s.missingFromResponse(h.name, http.MethodGet, "cluster/health", "to give up a ring")
		})
		if err != nil {
			return err
		}
		used = used || s.stillServes(h) != ""
	}
	err := s.insist("stopped", time.Minute, func() string { return s.unexpectedAnswer("put "+established.name+" k v", "ok") })
	if err != nil || !used {
		return err
	}
	s.withClusterLocked(func() { err = s.wipeSecondRing() })
	return err
}

// wipeSecondRing wipes the nodes of a second ring, and the empty nodes, which may be about to adopt
// it. The caller holds s.busy.
func (s *simulation) wipeSecondRing() error {
	for _, h := range s.up() {
		if layoutOf(h) != nil && !s.inSecondRing(h) {
			continue
		}
		s.logEvent("wipe %s", h.name)
		if err := s.oneHost("wipe", h, time.Second); err != nil {
			return err
		}
	}
	return nil
}

// stillServes describes what a node of a second ring still does for clients, or returns "".
func (s *simulation) stillServes(h *simHost) string {
	if !s.inSecondRing(h) {
		return ""
	}
	if ready, _ := h.node.Ready(); ready {
		return h.name + " is ready"
	}
	if wrong := s.unexpectedAnswer("get "+h.name+" k r=one", "503"); wrong != "" {
		return wrong
	}
	return s.unexpectedAnswer("put "+h.name+" k v w=one", "503")
}

// unexpectedAnswer runs a command, and returns "" if its output begins with want.
func (s *simulation) unexpectedAnswer(command, want string) string {
	answer, err := s.run(command)
	if err != nil {
		return err.Error()
	}
	if !strings.HasPrefix(answer, want) {
		return fmt.Sprintf("%q is answered with %s, want %s", command, answer, want)
	}
	return ""
}

// restoreMembers takes one step towards a settled ring of all machines, and returns what is still
// missing.
func (s *simulation) restoreMembers() string {
	if command := s.locked(s.nextOperatorCommand)(); command != "" {
		answer, err := s.run(command)
		if err != nil {
			return err.Error()
		}
		return fmt.Sprintf("%q is still needed, and is answered with %q", command, answer)
	}
	return s.locked(func() string {
		if wrong := cmp.Or(s.whyNotConverged(), s.unsettled(nil), s.unsynced()); wrong != "" {
			return wrong
		}
		for _, h := range s.present() {
			if ready, why := h.node.Ready(); !ready || s.outside(h) {
				return h.name + " is not a ready member: " + why
			}
		}
		return ""
	})()
}

// nextOperatorCommand returns a command for something that the cluster does not do automatically, or
// "". The caller holds s.busy.
func (s *simulation) nextOperatorCommand() string {
	l := s.newestRing()
	for _, h := range s.hosts {
		if n := h.running(); n != nil && n.members.Fenced() {
			if h.hasLostDisk() {
				s.countEvent("lost nodes fenced")
				return "abandon " + h.name
			}
			s.countEvent("fenced nodes wiped")
			return "wipe " + h.name
		}
	}
	if s.whyNotConverged() != "" || l.Phase() != ring.Stable {
		return ""
	}
	for _, h := range s.present() {
		if _, exists := ring.FindRegion(l.Regions(), h.region); !exists {
			return "region add " + h.region + " replica"
		}
		_, advice := h.node.Ready()
		mustRejoin := slices.ContainsFunc(l.AutoRemovedMembers(), func(m ring.AutoRemoved) bool { return m.ID == h.id && !m.AutoJoined })
		if strings.Contains(advice, "rondo ring add "+h.name) && !mustRejoin {
			return "join " + h.name
		}
	}
	return ""
}
