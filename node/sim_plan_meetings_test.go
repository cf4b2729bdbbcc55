package node

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/cluster/jobs"
)

// This file has the incidents of TestOperations in which the cluster meets a node that brings
// something along: another ring, deleted values, or a bad provisioning file.

// addMeeting ends a plan with one of these incidents.
func (p *operationsPlanner) addMeeting() {
	incidents := []func(){p.runAloneFirst, p.provisionBadEntries}
	if len(p.regions) == 1 {
		incidents = append(incidents, p.restoreBesideLeftovers, p.restoreBesideLeftovers, p.restoreBesideLeftovers)
	}
	if len(p.removable()) > 0 {
		incidents = append(incidents, p.deleteDuringRemoval)
	}
	pick(p.random, incidents...)()
}

// runAloneFirst reinstalls a machine, whose node starts before it is configured. Unless a client writes
// to it meanwhile, it must join without the operator's help.
func (p *operationsPlanner) runAloneFirst() {
	// The operator takes the ring of n1 for the cluster's if the versions are equal.
	node := pick(p.random, allExcept(p.membersOf(p.regions...), "n1")...)
	p.separate(node)
	if p.oneIn(2) {
		p.add("provision %s valid", node)
	}
	p.add("start-alone %s", node)
	p.add("wait 2s")
	if p.oneIn(2) {
		p.round(node, "one", "quorum")
	}
	p.add("%s %s", pick(p.random, "drain", "crash"), node)
	p.add("audit")
}

// restoreBesideLeftovers rebuilds the cluster on its founders from a backup. Each of the other members
// starts with its old disk before, during or after the restore.
func (p *operationsPlanner) restoreBesideLeftovers() {
	p.lines = slices.Insert(p.lines, 0, "backup-location")
	if p.first == 3 {
		// With a fourth spare node, the leftovers are a majority.
		deploy := slices.IndexFunc(p.lines, func(line string) bool { return strings.HasPrefix(line, "deploy ") })
		p.lines[deploy] += "," + p.spareRegion
		p.nodes++
	}
	if added := p.newNodes(); len(added) > 0 {
		p.add("start %s", strings.Join(added, " "))
		p.add("audit")
	}
	p.add("back-up")
	p.add("found-again")

	leftovers := p.membersOf(p.regions...)[p.first:]
	before := p.random.IntN(len(leftovers) + 1)
	during := before + p.random.IntN(len(leftovers)-before+1)
	for _, node := range leftovers[:before] {
		p.add("start %s", node)
		p.add("wait %v", p.span(time.Second, 5*time.Second))
	}
	p.add("restore-backup %s", strings.Join(leftovers[before:during], " "))
	p.add("start %s", strings.Join(leftovers, " "))
	p.add("wait 15s")
	p.round("n1", "quorum", "all")
	p.add("wipe %s for 1s", strings.Join(leftovers, " "))
	p.add("audit")
}

// deleteDuringRemoval deletes fully replicated keys while one of their owners is removed.
func (p *operationsPlanner) deleteDuringRemoval() {
	member := pick(p.random, p.membersOf(p.removable()...)...)
	other := pick(p.random, allExcept(p.membersOf(p.regions...), member)...)
	// Wait for the rounds of garbage collection that earlier deletes cause.
	p.add("wait 10s")
	p.add("puts %s gone 12 v w=all dw=1", pick(p.random, member, other)) // dw=1 omits the majority mark
	p.add("wait 20s")
	p.separate(member)
	p.round(member, "one")
	p.add("%s %s", pick(p.random, "crash", "power", "drain"), member)
	p.add("heal")
	if !p.autoRemove {
		p.add("wait 15s")
		p.add("remove %s", member)
	}
	p.add("until-removed %s", member)
	p.add("deletes %s gone 12", other)
	p.add("wait 15s")
	p.add("audit")
	p.add("check-not-recovered gone")
}

// provisionBadEntries restarts one or all nodes with a file of which only a part can be applied.
func (p *operationsPlanner) provisionBadEntries() {
	all := p.membersOf(p.regions...)
	node := pick(p.random, all...)
	p.add("provision %s valid", node)
	p.add("drain %s", node)
	p.add("audit")
	for _, restarted := range pick(p.random, all, []string{node}) {
		p.add("provision %s bad", restarted)
		p.add("%s %s for 1s", pick(p.random, "drain", "crash"), restarted)
	}
	p.add("wait %v", p.span(time.Second, 3*time.Second))
	p.traffic(all)
	p.add("audit")
	p.add("check-provisioning %s", node)
}

// provisioningFiles are the files of the command "provision". The bad one follows the valid one.
var provisioningFiles = map[string]string{
	"valid": `
buckets:
  sessions: {ttl: 1h}
users:
  shop: {password_file: shop, grants: [write sessions]}
`,
	"bad": `
buckets:
  orders: {consistency: strong}
  pages: {resolve: lww}
users:
  shop: {password_file: shop, grants: [write sessions]}
  api: {password_file: shop, grants: [write sessions]}
  guest: {password_file: missing, grants: [read pages]}
  intern: {password_file: intern, grants: [read pages]}
`,
}

// meetingCommand returns one of these script commands, or nil:
//
//	start-alone n4           start the node with an empty disk, this time without --join and --founders
//	provision n4 valid|bad   give the node a provisioning file, from its next start on
//	check-provisioning n4    check the outcome of the bad file
//	check-not-recovered key  check that no key with this prefix is in the scripts' recovery bucket
//	backup-location          give a backup location to nodes started from now on
//	back-up                  take a backup
//	found-again              stop all nodes, and found a new cluster on the wiped founders
//	restore-backup [n4 …]    restore the latest backup, and start these nodes meanwhile
func (s *simulation) meetingCommand(name string, args []string) func() error {
	switch name {
	case "start-alone":
		return s.onHost(args[0], s.startAlone)
	case "provision":
		return s.onHost(args[0], func(h *simHost) error { return s.writeProvisioning(h, provisioningFiles[args[1]]) })
	case "check-provisioning":
		return func() error { return s.checkProvisioning(args[0]) }
	case "check-not-recovered":
		return func() error {
			s.countEvent("rejoins after deletes")
			return s.insist("retained", 0, func() string {
				return s.missingFromResponse("n1", http.MethodGet, "kv/script~recovered?prefix="+args[0], `"keys":[]`)
			})
		}
	case "backup-location":
		return func() error {
			location := newSimLocation()
			s.configureJobs = func(c *jobs.Config) { c.Store = location }
			return nil
		}
	case "back-up":
		return func() error { return s.completeJob("backups") }
	case "found-again":
		return s.foundAgain
	case "restore-backup":
		return func() error {
			if len(args) > 0 {
				s.after(5*locationLatency, func() error { return s.startNodes(args) })
			}
			return s.completeJob("backups/latest/restore")
		}
	}
	return nil
}

// onHost returns a command that modifies a machine while it holds s.busy.
func (s *simulation) onHost(name string, modify func(*simHost) error) func() error {
	return func() error {
		h, err := s.host(name)
		if err != nil {
			return err
		}
		s.withClusterLocked(func() { err = modify(h) })
		return err
	}
}

func (s *simulation) startAlone(h *simHost) error {
	s.crash(h, false)
	s.wipeHost(h)
	h.joinless = true
	err := s.boot(h)
	h.joinless = false
	if l := layoutOf(h); l != nil && s.deployment != nil {
		s.deployment.otherRings = append(s.deployment.otherRings, l.ClusterID())
	}
	return err
}

// foundAgain makes a new ring of the founders the established cluster.
func (s *simulation) foundAgain() error {
	s.countEvent("clusters founded again")
	var err error
	s.withClusterLocked(func() {
		err = errors.Join(s.eachHost("crash", []string{"all"}, 0), s.eachHost("wipe", s.founders, 0), s.awaitReady(time.Minute))
		if err != nil {
			return
		}
		s.deployment.otherRings = append(s.deployment.otherRings, s.deployment.clusterID)
		s.deployment.clusterID = s.newestRing().ClusterID()
	})
	return err
}

func (s *simulation) completeJob(path string) error {
	return s.insist("job failed", 0, func() string {
		return s.missingFromResponse("n1", http.MethodPost, path+"?wait=60s", `"state":"succeeded"`)
	})
}

func (s *simulation) checkProvisioning(node string) error {
	s.countEvent("bad provisioning entries")
	return s.insist("provisioning", 10*time.Second, func() string {
		return cmp.Or(
			s.missingFromResponse(node, http.MethodPut, "kv/orders/k", "could not be provisioned"),
			s.missingFromResponse("n1", http.MethodGet, "cluster/health", "bucket orders", "user api", "user guest"),
			s.missingFromResponse("n1", http.MethodGet, "buckets/pages", "lww"),
			s.missingFromResponse("n1", http.MethodGet, "users", "intern"),
		)
	})
}

// missingFromResponse sends an empty request, and returns "" if the response has all the texts.
func (s *simulation) missingFromResponse(node, method, path string, texts ...string) string {
	h, err := s.host(node)
	if err != nil {
		return err.Error()
	}
	request := ringRequest{method: method, path: "/v1/" + path, first: h}
	if method != http.MethodGet {
		request.body = map[string]any{}
	}
	status, body := s.call(request)
	for _, text := range texts {
		if !strings.Contains(string(body), text) {
			return fmt.Sprintf("%s %s is answered with %d %.1000s, want %s", method, path, status, body, text)
		}
	}
	return ""
}
