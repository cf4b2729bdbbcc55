package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	leveldb "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/internal/test/memnet"
	"github.com/rondodb/rondo/ring"
)

// run executes one script command and returns its output. Scenario files and seeded plans consist
// of the commands below. A fault with "for D" ends automatically after that time, and the script
// continues immediately. Nodes are named n1, n2, and so on. "all" means every node, and a region's
// name means its nodes.
//
//	cluster 3 [spare=2]               start three nodes; clients also know two spare nodes that
//	                                  start later
//	regions eu=3 us=3 [spare=eu,ap]   the same with regions, 80 ms apart: n1 to n3 are in eu. Spare
//	                                  nodes follow, each in the region named
//	secret                            give a cluster secret to nodes started from now on
//	rotate                            rotate the cluster secret in three steps
//	load clients=6 pace=50ms          clients begin to work; with sums, others add to documents;
//	                                  txns=3 adds three clients that run transactions;
//	                                  impatient=20 gives up 20 % of the requests early;
//	                                  "search" adds index queries; replicas=us names the
//	                                  regions that are read replicas at some time;
//	                                  n=2 sets the number of replicas
//	reindex n1                        remove the index, and add it again a few seconds later
//	wait 10s
//	crash n1 n2 [for 5s]              kill -9
//	power n1|all [for 5s]             power failure: unsynced data may be lost
//	blackout n1|all                   power failure and immediate restart; all unsynced data is lost
//	lose n1 [for 5s]                  delete the node's database, but keep its identity
//	rot n1 [table|journal|manifest]   flip a bit on the node's disk, by default in a table
//	snapshot n1                       take a snapshot of the node's disk
//	restore n1 [for 5s]               kill the node, and restart it from the snapshot
//	rollback n1 [for 5s]              the same, keeping the inodes, as in a volume rollback
//	revert n1 [for 5s]                rollback, even if some node cannot notice it
//	rsync n1 [for 5s]                 the same, leaving unchanged files in place
//	drain n1 [for 5s]                 a clean stop
//	start n1                          start a stopped or spare node; a spare also accepts zone=b
//	                                  weight=2
//	pause n1 [for 5s]                 SIGSTOP, as seen by other nodes
//	cut n1 n2 [for 5s]                block traffic in both directions
//	oneway n1 n2 [for 5s]             block traffic from n1 to n2
//	isolate n1 [for 5s]               block all traffic to and from n1, including that of clients
//	mute n1 [for 5s]                  block traffic from n1 to the other nodes
//	mtu n1 [for 5s]                   lose packets above 1400 bytes between n1 and the other nodes
//	split n1 / n2 n3 [for 5s]         partition the network into these groups
//	cut-region eu [for 5s]            block traffic between the region and the other regions
//	mute-region eu [for 5s]           block traffic from the region to the other regions
//	slow-region eu 200ms [for 5s]     delay traffic from the region to the other regions
//	abandon n1                        kill the node permanently; its disk never returns
//	swap-disk n1                      power off, and exchange the disk with that of the machine old-n1,
//	                                  which is empty at first
//	flap n1 n2 every 2s for 30s       cut and heal the link repeatedly
//	slow n1 500ms [for 5s]            delay everything that the node sends
//	lossy 30% [for 5s]                drop this share of all packets
//	double 30% [for 5s]               duplicate this share of all packets
//	reset n1 n2                       reset the connections between the nodes
//	clock n1 +1h [for 5s]             offset the node's wall clock
//	set cluster-time=off              nodes started from now on act on their own wall clocks
//	drift n1 +10% [for 5s]            make the node's wall clock run fast
//	full n1 [for 5s]                  fill the node's disk
//	eio n1                            the next fsync of a journal fails
//	hang-disk n1 [for 5s]             writes and fsyncs of a running node block; a crash or stop ends that
//	slow-disk n1 n2 50ms [for 5s]     fsyncs of journals take this much longer, also after a restart
//	fail-disk n1 [for 5s]             all fsyncs of a running node fail; a crash or stop ends that
//	resume-disk n1                    end hang-disk and fail-disk
//	unreadable n1 [for 5s]            reads of its tables fail
//	closed n1 [for 5s]                make the node's replica port unreachable
//	joinless n1                       its next starts are without --join and --founders
//	storm every 5s for 60s            each node in turn is killed and started
//	heal                              remove all network and clock faults, and resume all disks
//	wipe n1 [for 5s]                  kill the node, and start a new one with the same name
//	join n4 [n5 …] [via n1]           request a ring change from n1 or the first running node; print
//	                                  the response
//	remove n4 [accept-loss] [via n1]
//	leave n4                          like remove, but sent to the node itself
//	replace n3 n4 [via n1]
//	set n1 weight=2 zone=b [n2 …]     change the weight or zone of members
//	region add us [replica] [via n1]  also: remove us [accept-loss], set us primary|replica,
//	                                  promote us [force]
//	failover us                       send "region promote us force" to a node in us; it must
//	                                  succeed
//	cancel [via n1]                   cancel the current ring change
//	limit 100000|none                 set each node's transfer limit, in bytes per second
//	refused remove n4                 print why the change would be rejected
//	must remove n4                    request the change once it is possible; it must be agreed
//	together join n4 / leave n2       request both concurrently; print the responses in alphabetical
//	                                  order
//	ring [n1]                         version, phase and members as the node knows them
//	until transferring|joint|stable [n1]   wait until the node's ring reaches the phase
//	settled [n1 n2 n4]                wait until these are the members, and the change and its
//	                                  cleanup are complete
//	shares                            how many partitions each member owns
//	spread                            the smallest number of zones that a partition's owners span
//	leftovers                         the nodes that store data they do not own
//	stop-at joint n1 crash [for 5s]   inject the fault when a ring change reaches the step on n1;
//	                                  see ringSteps
//	put n1 key value [w=2 …]          print the response; also sloppy=true, ttl=5s,
//	                                  context=none|last
//	get n1 key [r=1 …] [recovered]
//	delete n1 key
//	puts n1 key 100 value             the same for key0 to key99, counting the responses; also gets,
//	                                  deletes
//	bucket n1 n=1                     change the settings of the scripts' bucket; also group=/
//	page n1 room/ [from=2 to=3 last=5] the keys of a group, in order, or the last ones first
//	settings n1                       change the settings of other buckets for a few seconds
//	recreate                          for a few seconds, drop another bucket and create it again
//	                                  while clients write to it
//	list n1                           count the keys in a listing, and the duplicates
//	never n1 key 100 value [r=1 …]    read key0 to key99, and count how often this value is returned
//	unexpected n1 key 100 value       read key0 to key99, and print the responses other than this
//	                                  value
//	set exchange=off hints=off …      also collection, verification, hint-limit=BYTES: for nodes
//	                                  that
//	                                  start from now on
//	set auto-remove=20s               nodes that start from now on remove members that stay dead
//	set distribute=all                nodes that start from now on use distributors for small writes too
//	owners key                        the key's owners, in order
//	hints                             the pending hints of each node
//	hints pause | resume              pause or resume hinted handoff
//	delivered                         wait until no hint is left
//	digests                           wait until all owners have equal Merkle trees, without reading
//	                                  keys
//	tombstones                        the nodes with uncollected tombstones
//	blockers                          the nodes that block garbage collection
//	collect                           wait until all tombstones are garbage collected
//	repair n1                         run full anti-entropy with all other owners now
//	votes n1                          whether the node's replicas count in read quorums
//	synced                            wait until the replicas of all nodes count in read quorums
//	members n1                        the members as n1 sees them; unreachable ones count as alive
//	reconnected                       wait up to a minute until all nodes see each other as alive
//	finish                            stop the load, remove all faults, and check the history
//	check-nothing-recovered           after finish: no write of the load may be in a recovery bucket
//	mirrors prepare|start [n=2]|check consumers of the change feed: before "cluster", and in place of
//	                                  "load" and "finish"
//
// The following commands need a cluster that was started with the first of them:
//
//	deploy join=all|region eu=3 …     like regions; --join has all nodes, or the region and founders
//	ledger lww n=2                    create a bucket for the ledger; also siblings, linearizable
//	round 7 n1 local                  overwrite or delete about half of the ledger's keys
//	backlog                           delay hints and anti-entropy until a take-over or an audit
//	until-removed n4                  wait for a limited time until the node is no longer a member
//	take-over us                      repeat a forced failover until it begins; it must finish
//	rebuild n1 n2                     ask these nodes for a rebuild until it begins
//	until-rebuilt                     the rebuild must finish
//	audit                             remove all faults, make all nodes members, and check the ledger
func (s *simulation) run(line string) (out string, err error) {
	words := strings.Fields(line)
	if len(words) == 0 {
		return "", errors.New("empty command")
	}
	name, args := words[0], words[1:]
	if s.mirrors != nil {
		s.mirrors.oracle.observeCommand(name, args)
	}
	if name == "set" && len(args) > 1 && !strings.Contains(args[0], "=") { // "set NODE ..." changes a member
		return s.runRingCommand(name, args)
	}
	if command := s.meetingCommand(name, args); command != nil {
		s.logEvent("%s", line)
		return "", command()
	}
	switch name { // commands that wait, and so must not hold s.busy
	case "wait":
		d, err := oneDuration(args)
		if err != nil {
			return "", err
		}
		time.Sleep(d)
		s.withClusterLocked(func() {}) // orders the caller's reads of the hosts after the faults that have ended
		return "", nil
	case "finish":
		return s.verdict()
	case "mirrors":
		return s.runMirrorCommand(args)
	case "check-nothing-recovered":
		return "", s.checkNothingRecovered()
	case "put", "get", "delete":
		return s.request(name, args)
	case "puts", "gets", "deletes":
		return s.requestEachKey(name, args)
	case "never", "unexpected":
		return s.never(name, args)
	case "bucket":
		return s.bucket(args)
	case "page":
		return s.page(args)
	case "settings":
		return s.settings(args)
	case "recreate":
		return "", s.recreate()
	case "reindex":
		return s.reindex(args)
	case "list":
		return s.list(args)
	case "members":
		return s.members(args)
	case "owners":
		return s.owners(args)
	case "hints":
		if len(args) == 1 && (args[0] == "pause" || args[0] == "resume") {
			s.pauseHints(args[0] == "pause")
			return "", nil
		}
		return cmp.Or(s.hints(), "none"), nil
	case "delivered":
		return s.await(name, s.hints), nil
	case "digests":
		return s.await(name, s.replicaDifference), nil
	case "tombstones":
		return cmp.Or(s.tombstones(), "none"), nil
	case "blockers":
		return cmp.Or(s.blockers(), "none"), nil
	case "collect":
		return s.await(name, s.tombstones), nil
	case "repair":
		return s.exchangeNow(args)
	case "votes":
		return s.votes(args)
	case "synced":
		return s.await(name, s.unsynced), nil
	case "join", "remove", "leave", "replace", "cancel", "limit", "refused", "region":
		return s.runRingCommand(name, args)
	case "failover":
		return "", s.failover(args)
	case "ledger":
		return "", s.addLedgerBucket(args)
	case "round":
		return "", s.writeRound(args)
	case "until-removed":
		return "", s.awaitRemoval(args)
	case "take-over":
		return "", s.takeOver(args)
	case "rebuild":
		return "", s.rebuild(args)
	case "until-rebuilt":
		return "", s.awaitNewEpoch()
	case "audit":
		return "", s.audit()
	case "must":
		return "", s.mustChange(args)
	case "together":
		return s.together(args)
	case "ring":
		s.withClusterLocked(func() { out, err = s.ringOf(args) })
		return out, err
	case "until":
		return s.untilPhase(args)
	case "settled":
		return s.settled(args)
	case "shares":
		s.withClusterLocked(func() { out, err = s.shares(args) })
		return out, err
	case "spread":
		s.withClusterLocked(func() { out, err = s.spread(args) })
		return out, err
	case "leftovers":
		s.withClusterLocked(func() { out = s.leftovers() })
		return cmp.Or(out, "none"), nil
	case "reconnected":
		began := time.Now()
		if err := s.awaitConverged(time.Minute); err != nil {
			return err.Error(), nil
		}
		s.logEvent("reconnected after %v", time.Since(began).Round(time.Millisecond))
		return "within a minute", nil
	}
	if name != "cluster" && name != "regions" && name != "load" {
		s.logEvent("%s", line)
	}
	s.busy <- struct{}{}
	defer func() { <-s.busy }()
	if name == "rot" {
		return s.rot(args)
	}
	return "", s.applyFault(name, args)
}

// applyFault runs one command that modifies the cluster. The caller holds s.busy.
func (s *simulation) applyFault(name string, args []string) error {
	args, every, lasts, err := parseTiming(args)
	if err != nil {
		return err
	}
	switch name {
	case "cluster":
		return s.cluster(args)
	case "regions":
		return s.regions(args)
	case "deploy":
		return s.deploy(args)
	case "backlog":
		s.repair.held.Store(true)
		return nil
	case "cut-region", "mute-region", "slow-region":
		return s.breakRegion(name, args, lasts)
	case "secret":
		return s.enableSecret()
	case "rotate":
		return s.rotate()
	case "load":
		return s.loadFrom(args)
	case "set":
		return s.set(args)
	case "start":
		return s.startNodes(args)
	case "stop-at":
		return s.stopAt(args, lasts)
	case "snapshot", "restore", "rollback", "revert", "rsync", "crash", "power", "blackout", "lose", "wipe",
		"drain", "pause", "full", "eio", "unreadable", "closed", "joinless", "isolate", "mute", "mtu", "abandon", "swap-disk",
		"hang-disk", "fail-disk", "resume-disk":
		return s.eachHost(name, args, lasts)
	case "cut", "oneway", "flap", "reset":
		return s.pair(name, args, every, lasts)
	case "split":
		return s.split(args, lasts)
	case "slow":
		return s.slow(args, lasts)
	case "slow-disk":
		return s.slowDisks(args, lasts)
	case "lossy", "double":
		return s.packets(name, args, lasts)
	case "clock", "drift":
		return s.setClock(name, args, lasts)
	case "storm":
		s.storm(every, lasts)
		return nil
	case "heal":
		s.healNetwork()
		for _, h := range s.hosts {
			s.fixClock(h)
			s.resume(h)
			h.resumeDisk()
		}
		return nil
	}
	return fmt.Errorf("unknown command %q", name)
}

// parseTiming strips "every D" and "for D" from the end of a command.
func parseTiming(words []string) (rest []string, every, lasts time.Duration, err error) {
	for len(words) >= 2 {
		which := words[len(words)-2]
		if which != "for" && which != "every" {
			break
		}
		d, err := time.ParseDuration(words[len(words)-1])
		if err != nil {
			return nil, 0, 0, err
		}
		if which == "for" {
			lasts = d
		} else {
			every = d
		}
		words = words[:len(words)-2]
	}
	return words, every, lasts, nil
}

func oneDuration(args []string) (time.Duration, error) {
	if len(args) != 1 {
		return 0, fmt.Errorf("want one duration, have %q", args)
	}
	return time.ParseDuration(args[0])
}

// after runs undo after d, unless all faults are healed first. If d is zero, it never runs undo.
func (s *simulation) after(d time.Duration, undo func() error) {
	if d <= 0 {
		return
	}
	s.timedFaults.Go(func() {
		select {
		case <-s.ended:
			return
		case <-time.After(d):
		}
		select {
		case <-s.ended:
			return
		case s.busy <- struct{}{}:
		}
		defer func() { <-s.busy }()
		if err := undo(); err != nil {
			s.problem("%v", err)
		}
	})
}

// namedHosts returns the machines of nodes, of regions, or of "all".
func (s *simulation) namedHosts(args []string) (hosts []*simHost, _ error) {
	for _, arg := range args {
		if arg == "all" {
			return s.present(), nil
		}
		if in := s.inRegion(arg); len(in) > 0 {
			hosts = append(hosts, in...)
			continue
		}
		h, err := s.host(arg)
		if err != nil {
			return nil, err
		}
		hosts = append(hosts, h)
	}
	return hosts, nil
}

func (s *simulation) eachHost(name string, args []string, lasts time.Duration) error {
	hosts, err := s.namedHosts(args)
	if err != nil {
		return err
	}
	if len(hosts) == 0 {
		return fmt.Errorf("%s needs a node", name)
	}
	if name == "power" || name == "blackout" { // all machines lose power simultaneously
		for _, h := range hosts {
			if h.node != nil {
				h.net.Crash(true)
			}
		}
	}
	// A start takes time, in which the remaining machines must not sync their disks.
	for _, h := range hosts {
		if name == "blackout" && h.node != nil {
			s.loseUnsyncedData(h, memdisk.Nothing)
		}
	}
	for _, h := range hosts {
		if err := s.oneHost(name, h, lasts); err != nil {
			return err
		}
	}
	return nil
}

func (s *simulation) oneHost(name string, h *simHost, lasts time.Duration) error {
	switch name {
	case "crash", "power":
		if h.node != nil {
			s.crash(h, name == "power")
			s.after(lasts, func() error { return s.boot(h) })
		}
	case "blackout":
		return s.boot(h)
	case "lose":
		if h.node != nil {
			s.crash(h, false)
			s.after(lasts, func() error { return s.boot(h) })
		}
		h.disk = memdisk.New()
		s.recordDataLoss()
	case "snapshot":
		return s.snapshot(h)
	case "restore", "rollback", "revert", "rsync":
		if h.node != nil {
			s.crash(h, false)
			s.after(lasts, func() error { return s.boot(h) })
		}
		return s.restore(h, name)
	case "drain":
		if h.node != nil {
			s.drain(h)
			s.after(lasts, func() error { return s.reopen(h) })
		}
	case "wipe":
		s.crash(h, false)
		s.wipeHost(h)
		if lasts <= 0 {
			return s.boot(h)
		}
		s.after(lasts, func() error { return s.boot(h) })
	case "swap-disk":
		s.swapDisk(h)
	case "abandon":
		s.crash(h, true)
		s.wipeHost(h)
		h.absent = true
	case "pause":
		s.pause(h)
		boot := h.boots
		s.after(lasts, func() error {
			if h.boots == boot && h.pauses > 0 {
				h.pauses--
				if h.pauses == 0 {
					s.network.Resume(h.ip)
				}
			}
			return nil
		})
	case "full":
		h.diskRejectsWrites = true
		h.disk.SetCapacity(h.disk.Used() + 4096)
		s.after(lasts, func() error { return s.healDisk(h) })
	case "eio":
		if h.node == nil {
			return nil
		}
		h.diskRejectsWrites = true
		h.disk.FailSync(leveldb.TypeJournal, 1)
		s.after(lasts, func() error { return s.healDisk(h) })
	case "hang-disk":
		h.disk.Hang()
		s.after(lasts, func() error { h.disk.Resume(); return nil })
	case "fail-disk":
		h.diskRejectsWrites = true
		h.failsSyncs.Store(true)
		s.after(lasts, func() error { h.failsSyncs.Store(false); return nil })
	case "resume-disk":
		h.resumeDisk()
	case "unreadable":
		h.unreadable.Add(1)
		s.after(lasts, func() error { h.unreadable.Add(-1); return s.healDisk(h) })
	case "closed":
		s.addFault(lasts, &linkFault{closes: h.ip + ":7071"})
		for _, other := range s.hosts {
			s.network.ResetConnections(h.ip, other.ip)
		}
	case "joinless":
		// Only a member can start without these flags. Other nodes would stay outside the ring, or
		// form their own cluster.
		n := h.running()
		h.joinless = n != nil && n.members.Layout() != nil && !s.outside(h)
	case "isolate":
		s.breakLinks(lasts, func(from, to string, r *memnet.Rule) {
			if from == h.name || to == h.name {
				r.Cut = true
			}
		})
	case "mtu":
		s.breakLinks(lasts, func(from, to string, r *memnet.Rule) {
			betweenNodes := from != "" && to != ""
			if betweenNodes && (from == h.name || to == h.name) {
				r.MTU = 1400
			}
		})
	case "mute":
		s.breakLinks(lasts, func(from, to string, r *memnet.Rule) {
			if from == h.name && to != "" {
				r.Cut = true
			}
		})
	}
	return nil
}

// rot flips a bit on one node's disk, and returns the kind of file.
func (s *simulation) rot(args []string) (string, error) {
	what := "table"
	if len(args) == 2 {
		what = args[1]
	}
	types := map[string]leveldb.FileType{
		"table": leveldb.TypeTable, "journal": leveldb.TypeJournal,
		"manifest": leveldb.TypeManifest,
	}[what]
	if len(args) < 1 || len(args) > 2 || types == 0 {
		return "", fmt.Errorf("rot %q: want a node, and table, journal or manifest", args)
	}
	h, err := s.host(args[0])
	if err != nil {
		return "", err
	}
	fd, bit, ok := h.disk.FlipBit(s.random, types)
	if !ok {
		return "there is no " + what, nil
	}
	s.recordDataLoss()
	s.logEvent("%s: bit %d of %v is flipped", h.name, bit, fd)
	return "a bit of a " + what, nil
}

// breakLinks adds a fault of the links.
func (s *simulation) breakLinks(lasts time.Duration, change func(from, to string, r *memnet.Rule)) {
	s.addFault(lasts, &linkFault{change: change})
}

// addFault adds a network fault.
func (s *simulation) addFault(lasts time.Duration, f *linkFault) {
	s.faults = append(s.faults, f)
	s.applyLinkFaults()
	s.after(lasts, func() error {
		s.faults = slices.DeleteFunc(s.faults, func(o *linkFault) bool { return o == f })
		s.applyLinkFaults()
		return nil
	})
}

func (s *simulation) pair(name string, args []string, every, lasts time.Duration) error {
	if len(args) != 2 {
		return fmt.Errorf("%s needs two nodes", name)
	}
	a, err := s.host(args[0])
	if err != nil {
		return err
	}
	b, err := s.host(args[1])
	if err != nil {
		return err
	}
	both := func(from, to string, r *memnet.Rule) {
		if from == a.name && to == b.name || from == b.name && to == a.name {
			r.Cut = true
		}
	}
	switch name {
	case "cut":
		s.breakLinks(lasts, both)
	case "oneway":
		s.breakLinks(lasts, func(from, to string, r *memnet.Rule) {
			if from == a.name && to == b.name {
				r.Cut = true
			}
		})
	case "reset":
		s.network.ResetConnections(a.ip, b.ip)
	case "flap":
		if every <= 0 || lasts <= 0 {
			return errors.New("flap needs every and for")
		}
		for at := time.Duration(0); at < lasts; at += 2 * every {
			s.at(at, func() error { s.breakLinks(every, both); return nil })
		}
	}
	return nil
}

// at runs do after d, or immediately if d is zero. The caller holds s.busy.
func (s *simulation) at(d time.Duration, do func() error) {
	if d > 0 {
		s.after(d, do)
		return
	}
	if err := do(); err != nil {
		s.problem("%v", err)
	}
}

func (s *simulation) split(args []string, lasts time.Duration) error {
	group, groups := 0, map[string]int{}
	for _, arg := range args {
		if arg == "/" {
			group++
			continue
		}
		if _, err := s.host(arg); err != nil {
			return err
		}
		groups[arg] = group
	}
	for _, h := range s.present() {
		if _, there := groups[h.name]; !there || group == 0 {
			return fmt.Errorf("split %q: want every node in one of the groups", args)
		}
	}
	if l := s.newestRing(); l != nil && l.Phase() != ring.Stable {
		s.countEvent(splitsInRingChange)
	}
	s.breakLinks(lasts, func(from, to string, r *memnet.Rule) {
		if from != "" && to != "" && groups[from] != groups[to] {
			r.Cut = true
		}
	})
	return nil
}

func (s *simulation) slow(args []string, lasts time.Duration) error {
	if len(args) != 2 {
		return errors.New("slow needs a node and a delay")
	}
	h, err := s.host(args[0])
	if err != nil {
		return err
	}
	d, err := time.ParseDuration(args[1])
	if err != nil {
		return err
	}
	s.breakLinks(lasts, func(from, to string, r *memnet.Rule) {
		if from == h.name { // only outgoing traffic, so once per round trip
			r.Delay += d
		}
	})
	return nil
}

func (s *simulation) slowDisks(args []string, lasts time.Duration) error {
	if len(args) < 2 {
		return errors.New("slow-disk needs nodes and a delay")
	}
	delay, err := time.ParseDuration(args[len(args)-1])
	if err != nil {
		return err
	}
	hosts, err := s.namedHosts(args[:len(args)-1])
	if err != nil {
		return err
	}
	for _, h := range hosts {
		h.syncDelay.Add(int64(delay))
		s.after(lasts, func() error { h.syncDelay.Add(-int64(delay)); return nil })
	}
	return nil
}

func percent(text string) (float64, error) {
	f, err := strconv.ParseFloat(strings.TrimSuffix(text, "%"), 64)
	return f / 100, err
}

func (s *simulation) packets(name string, args []string, lasts time.Duration) error {
	share, err := percent(strings.Join(args, " "))
	if err != nil {
		return err
	}
	s.breakLinks(lasts, func(_, _ string, r *memnet.Rule) {
		if name == "lossy" {
			r.Drop = max(r.Drop, share)
		} else {
			r.Duplicate = max(r.Duplicate, share)
		}
	})
	return nil
}

func (s *simulation) setClock(name string, args []string, lasts time.Duration) error {
	if len(args) != 2 {
		return fmt.Errorf("%s needs a node and by how much", name)
	}
	h, err := s.host(args[0])
	if err != nil {
		return err
	}
	if name == "drift" {
		rate, err := percent(args[1])
		if err != nil {
			return err
		}
		s.adjustClock(h, func(c *simClock) {
			c.rate.Store(int64(math.Round(rate * 1e6)))
			c.since.Store(time.Now().UnixNano())
		})
	} else {
		d, err := time.ParseDuration(args[1])
		if err != nil {
			return err
		}
		s.adjustClock(h, func(c *simClock) { c.ahead.Store(int64(d)) })
	}
	s.after(lasts, func() error { s.fixClock(h); return nil })
	return nil
}

// storm kills each node in turn and starts it half a period later.
func (s *simulation) storm(every, lasts time.Duration) {
	every = max(every, time.Second)
	hosts := s.present()
	for i, at := 0, time.Duration(0); at < lasts; i, at = i+1, at+every/time.Duration(len(hosts)) {
		h := hosts[i%len(hosts)]
		s.at(at, func() error { return s.oneHost("crash", h, every/2) })
	}
}

func (s *simulation) loadFrom(args []string) error {
	c := verify.Config{
		Batches: true,
		Run:     "sim", ConvergenceTimeout: time.Minute, Pace: 50 * time.Millisecond, Clients: 6, Keys: 6,
	}
	for _, arg := range args {
		key, value, _ := strings.Cut(arg, "=")
		var err error
		switch key {
		case "clients":
			c.Clients, err = strconv.Atoi(value)
		case "txns":
			c.TxnClients, err = strconv.Atoi(value)
		case "keys":
			c.Keys, err = strconv.Atoi(value)
		case "pace":
			c.Pace, err = time.ParseDuration(value)
		case "timeout":
			c.Timeout, err = time.ParseDuration(value)
		case "seed":
			c.Seed, err = strconv.ParseUint(value, 10, 64)
		case "impatient":
			c.ImpatientPercent, err = strconv.Atoi(value)
		case "sloppy":
			c.SloppyPercent, err = strconv.Atoi(value)
		case "ttl":
			c.TTL, err = time.ParseDuration(value)
		case "skew":
			c.Skew, err = time.ParseDuration(value)
		case "quiet":
			c.NoReadRepair = true
		case "group":
			err = s.setLoad("n1", func(b *api.Bucket) { b.Group = value })
		case "n":
			var n int
			n, err = strconv.Atoi(value)
			if err == nil {
				err = s.setLoad("n1", func(b *api.Bucket) { b.N = n })
			}
		case "search":
			c.Search = true
			err = s.setLoad("n1", func(b *api.Bucket) { b.Index = []string{verify.SearchIndex} })
		case "sums":
			err = s.startSums(c.Seed)
		case "w":
			c.Options.W = value
		case "r":
			c.Options.R = value
		case "dw":
			c.Options.DW = value
		case "replicas":
			s.mayBeReplicas(strings.Split(value, ","))
		case "work":
			for _, w := range strings.Split(value, ",") {
				c.Workloads = append(c.Workloads, verify.Workload(w))
			}
		default:
			err = fmt.Errorf("unknown setting")
		}
		if err != nil {
			return fmt.Errorf("load %s: %w", arg, err)
		}
	}
	c.Clients += c.TxnClients
	return s.startLoad(c)
}

// setLoad changes the settings of the bucket of the load.
func (s *simulation) setLoad(node string, change func(*api.Bucket)) error {
	c, err := s.client(node)
	if err != nil {
		return err
	}
	defer c.Close()
	settings, err := admin.Bucket(context.Background(), c, "verify")
	if err != nil {
		return err
	}
	change(&settings.Bucket)
	return s.setBucket(node, "verify", settings.Bucket)
}

// setBucket has a node change the settings of a bucket.
func (s *simulation) setBucket(node, bucket string, to api.Bucket) error {
	c, err := s.client(node)
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = admin.SetBucket(context.Background(), c, bucket, to)
	return err
}

// reindex removes the index of the load and, some time later, adds it again.
func (s *simulation) reindex(args []string) (string, error) {
	if len(args) != 1 {
		return "", errors.New("reindex needs a node")
	}
	s.timedFaults.Go(func() {
		for _, index := range [][]string{nil, {verify.SearchIndex}} {
			err := s.setLoad(args[0], func(b *api.Bucket) { b.Index = index })
			s.countEvent(map[bool]string{true: "index changed", false: "index not changed"}[err == nil])
			time.Sleep(2 * time.Second)
		}
	})
	return "", nil
}

// verdict checks the client history.
func (s *simulation) verdict() (string, error) {
	result, err := s.finish()
	if err != nil {
		return "", err
	}
	s.result = result
	s.checkFinalState()
	s.checkRecreatedBucket()
	return result.Verdict(), nil
}

// client returns a client that uses only the named node.
func (s *simulation) client(name string) (*client.Client, error) {
	h, err := s.host(name)
	if err != nil {
		return nil, err
	}
	return client.New(client.Config{
		Nodes: []string{"http://" + h.ip + ":7070"}, Timeout: 2 * time.Second, Dial: s.dialFromClients,
	})
}

// request sends one request and formats the response, omitting the parts that differ between runs.
func (s *simulation) request(kind string, args []string) (string, error) {
	if len(args) < 2 || kind == "put" && len(args) < 3 {
		return "", fmt.Errorf("%s needs a node, a key, and for put a value", kind)
	}
	c, err := s.client(args[0])
	if err != nil {
		return "", err
	}
	defer c.Close()
	key, rest := args[1], args[2:]
	value := ""
	if kind == "put" {
		value, rest = rest[0], rest[1:]
	}
	var o client.Options
	readBucket := scriptBucket
	for _, arg := range rest {
		name, v, _ := strings.Cut(arg, "=")
		switch name {
		case "recovered":
			readBucket += api.RecoveredSuffix
		case "r":
			o.R = v
		case "w":
			o.W = v
		case "dw":
			o.DW = v
		case "sloppy":
			o.Sloppy = new(v == "true")
		case "ttl":
			o.TTL, err = time.ParseDuration(v)
			if err != nil {
				return "", err
			}
		case "context":
			o.Context = v
			if v == "last" {
				o.Context = s.tokens[key]
			}
		default:
			return "", fmt.Errorf("unknown option %q", arg)
		}
	}
	ctx := context.Background()
	var w *api.Object
	switch kind {
	case "get":
		object, err := c.With(o).Get(ctx, readBucket, key)
		if err != nil {
			return formatError(err), nil
		}
		if len(object.Values) == 0 {
			missing := &client.Error{}
			err := json.Unmarshal(object.Raw, &missing.Problem)
			return formatError(missing), err
		}
		var values []string
		for _, v := range object.Values {
			values = append(values, string(v.Data))
		}
		slices.Sort(values)
		s.tokens[key] = object.Context
		return strings.Join(values, " | "), nil
	case "put":
		w, err = c.With(o).Put(ctx, scriptBucket, key, []byte(value))
	default:
		w, err = c.With(o).Delete(ctx, scriptBucket, key)
	}
	if err != nil {
		return formatError(err), nil
	}
	s.tokens[key] = w.Context
	if w.Receipt.Fallbacks > 0 {
		return "ok, with fallbacks", nil
	}
	return "ok", nil
}

// scriptBucket is the bucket of the requests in scripts.
const scriptBucket = "script"

// formatError returns the code and the outcome of an error response.
func formatError(err error) string {
	var problem *client.Error
	if errors.As(err, &problem) && problem.Status != 0 {
		out := fmt.Sprint(problem.Status, " ", problem.Code)
		if problem.Outcome != "" {
			out += " " + string(problem.Outcome)
		}
		if problem.Code == api.CodeKeyNotFound {
			out += " " + problem.Reason
		}
		return out
	}
	if problem != nil && problem.Code == client.CodeUnreachable {
		return "no connection"
	}
	return "no answer"
}

func (s *simulation) members(args []string) (string, error) {
	if len(args) != 1 {
		return "", errors.New("members needs one node")
	}
	c, err := s.client(args[0])
	if err != nil {
		return "", err
	}
	defer c.Close()
	cluster, err := admin.Cluster(context.Background(), c)
	if err != nil {
		return formatError(err), nil
	}
	byHealth := map[string][]string{}
	for _, m := range cluster.Members {
		byHealth[m.Health] = append(byHealth[m.Health], m.Name)
	}
	var out []string
	// Scripts check the verdict of gossip, for which unreachable nodes are alive.
	byHealth["alive"] = append(byHealth["alive"], byHealth["unreachable"]...)
	for _, health := range []string{"alive", "dead"} {
		if names := byHealth[health]; len(names) > 0 {
			slices.Sort(names)
			out = append(out, health+" "+strings.Join(names, " "))
		}
	}
	return strings.Join(out, ", "), nil
}
