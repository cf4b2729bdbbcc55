package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// lostDiskPrefix begins the name of a machine that has the lost disk of another one. Its node has the
// name without the prefix, and is in nobody's --join.
const lostDiskPrefix = "old-"

func (h *simHost) hasLostDisk() bool { return strings.HasPrefix(h.name, lostDiskPrefix) }

// nodeName returns the --name of the machine's node.
func (h *simHost) nodeName() string { return strings.TrimPrefix(h.name, lostDiskPrefix) }

// swapDisk powers a machine off, and exchanges its disk with that of its "old-" machine, which is empty
// at first. The caller holds s.busy.
func (s *simulation) swapDisk(h *simHost) {
	old, err := s.host(lostDiskPrefix + h.name)
	if err != nil {
		old = s.add()
		old.name = lostDiskPrefix + h.name
		old.region = h.region
		s.applyLinkFaults()
	}
	s.crash(h, true)
	s.crash(old, true)
	old.absent = true
	h.id, old.id = old.id, h.id
	h.dir, old.dir = old.dir, h.dir
	h.disk, old.disk = old.disk, h.disk
}

// rebuild previews and requests a rebuild on each of the nodes in turn, until it begins. It releases the
// ledger from the keys whose loss the preview has announced.
func (s *simulation) rebuild(names []string) error {
	if len(names) == 0 {
		return errors.New("rebuild needs the nodes to ask")
	}
	attempts := 0
	var preview api.RingChangeResult
	err := s.insist("rebuild refused", settleTime, func() string {
		if s.locked(s.whyNoNewEpoch)() == "" {
			return ""
		}
		h, err := s.host(names[attempts%len(names)])
		if err != nil {
			return err.Error()
		}
		attempts++
		request := ringRequest{method: http.MethodPost, path: "/v1/cluster/ring", first: h}
		request.body = map[string]any{"rebuild": true, "dry_run": true}
		status, body := s.call(request)
		if status != http.StatusOK || json.Unmarshal(body, &preview) != nil || len(preview.Plan.Refused) > 0 {
			return "the preview is " + string(body)
		}
		s.withClusterLocked(func() { s.giveUpLostKeys(preview.Plan) })
		request.body = map[string]any{"rebuild": true, "accept_loss": true, "plan": preview.Plan.ID}
		if answer := s.sendRingRequest("rebuild", request); answer != "agreed" {
			return "the answer is " + answer
		}
		return ""
	})
	if err != nil {
		return err
	}
	s.countEvent("rebuilds")
	s.repair.held.Store(false)
	return nil
}

// whyNoNewEpoch returns "" if an epoch has begun since the last one that the operator saw finish. The
// caller holds s.busy.
func (s *simulation) whyNoNewEpoch() string {
	if l := s.newestRing(); l == nil || l.Epoch() == s.deployment.epoch {
		return "no running node knows of a new epoch"
	}
	return ""
}

// giveUpLostKeys releases the keys that lose all their owners by a plan, which must announce that. The
// caller holds s.busy.
func (s *simulation) giveUpLostKeys(plan api.RingPlan) {
	survives := func(id ring.NodeID) bool {
		return slices.ContainsFunc(plan.Nodes, func(n api.PlanNode) bool { return n.ID == string(id) && n.State == "stays" })
	}
	in := s.nodeForRequest(nil).running()
	l := in.Layout()
	for _, key := range s.ledger {
		id, settings := in.buckets.Resolve(key.bucket)
		partition := l.Partition(settings.PlaceKey(l, id, key.name).Token)
		if slices.ContainsFunc(l.Owners(partition, settings.N), survives) {
			continue
		}
		if !strings.Contains(riskText(plan), fmt.Sprintf("keys in buckets with n=%d", settings.N)) {
			s.problem("unannounced: %s/%s loses all its replicas, and the preview says: %s", key.bucket, key.name, plan.Risk)
		}
		for i := range key.writes {
			key.writes[i].audited = false
			key.writes[i].ackedBy = nil
		}
	}
}

// loseMajority loses the disks of half or more of the voters while replicas differ, and rebuilds the
// cluster. Some of the disks return on other machines, and clients write to them. It must be the last
// incident, because those machines remain in their regions.
func (p *operationsPlanner) loseMajority() {
	all := p.membersOf(p.regions...)
	voters := p.membersOf(p.primaries...)
	lost := allExcept(voters, pick(p.random, "n1", "n2", "n3")) // all founders together could form a second ring
	p.random.Shuffle(len(lost), func(i, j int) { lost[i], lost[j] = lost[j], lost[i] })
	lost = lost[:pick(p.random, (len(voters)+1)/2, len(voters)-1)]
	survivors := allExcept(all, lost...)
	var returning []string
	for _, name := range lost[:pick(p.random, 1, len(lost), len(lost))] {
		returning = append(returning, lostDiskPrefix+name)
	}

	if p.oneIn(2) {
		p.add("backlog")
	}
	p.traffic(all)
	if p.oneIn(3) {
		p.add("set %s weight=3", pick(p.random, all...))
	}
	p.separate(lost...)
	p.round(pick(p.random, lost...), "one", "quorum")
	p.add("swap-disk %s", strings.Join(lost, " "))
	p.add("heal")
	p.add("start %s", strings.Join(lost, " "))
	p.round(pick(p.random, survivors...), "one")

	returnsAt := pick(p.random, "before", "during", "after")
	if returnsAt == "before" || p.oneIn(2) {
		p.separate(returning...)
	}
	comeBack := func(at string) {
		if at != returnsAt {
			return
		}
		p.add("start %s", strings.Join(returning, " "))
		p.add("wait %v", p.span(time.Second, 12*time.Second))
		p.round(pick(p.random, returning...), "one", "quorum")
		if p.oneIn(2) {
			p.add("limit 1000000 via %s", returning[0]) // advances the old ring, if they are a majority
		}
	}
	comeBack("before")
	p.disturbNextChange(all)
	p.add("rebuild %s %s", pick(p.random, all...), pick(p.random, all...))
	comeBack("during")
	p.add("until-rebuilt")
	p.traffic(all)
	p.add("wait %v", p.span(time.Second, 15*time.Second)) // usually long enough to collect tombstones
	comeBack("after")
	p.add("heal")
	p.traffic(returning)
	p.add("audit")
}
