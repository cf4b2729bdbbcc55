package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/antientropy"
	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// simRepair holds the repair settings of simulated nodes. Repair runs more often than in
// production, because virtual time is cheap and runs are short.
type simRepair struct {
	noExchange, noHints, noCollection, noVerification bool
	hintLimit                                         int64 // bytes per target; 0 = the default

	productionIntervals bool

	// held, if not nil, delays all exchanges and hints while it is true.
	held *atomic.Bool
}

// heldPeers delays the messages of anti-entropy, as a large backlog would.
type heldPeers struct {
	rpc.Transport
	held *atomic.Bool
}

func (p heldPeers) Call(ctx context.Context, to ring.NodeID, ringVersion uint64, op peer.Op, request []byte) ([]byte, error) {
	for op == peer.OpRepair && p.held.Load() {
		if err := pacing.Sleep(ctx, 100*time.Millisecond); err != nil {
			return nil, err
		}
	}
	return p.Transport.Call(ctx, to, ringVersion, op, request)
}

func (r simRepair) apply(c *antientropy.Config) {
	if !r.productionIntervals {
		c.Interval, c.GCInterval, c.ScrubInterval = 2*time.Second, 3*time.Second, time.Minute
	}
	c.NoExchange, c.NoHints, c.NoGC, c.NoScrub = r.noExchange, r.noHints, r.noCollection,
		r.noVerification
}

// set turns repair mechanisms on or off, for nodes started from now on.
func (s *simulation) set(args []string) error {
	for _, arg := range args {
		name, value, _ := strings.Cut(arg, "=")
		if name == "hint-limit" {
			n, err := strconv.ParseInt(value, 10, 64)
			if err != nil {
				return fmt.Errorf("set %s: %w", arg, err)
			}
			s.repair.hintLimit = n
			continue
		}
		if arg == "distribute=all" {
			s.minDistributedSize = 1
			continue
		}
		if name == "auto-remove" {
			after, err := time.ParseDuration(value)
			if err != nil {
				return fmt.Errorf("set %s: %w", arg, err)
			}
			s.enableAutoRemove(after)
			continue
		}
		part := map[string]*bool{
			"exchange": &s.repair.noExchange, "hints": &s.repair.noHints,
			"collection": &s.repair.noCollection, "verification": &s.repair.noVerification,
			"cluster-time": &s.clocks.uncompared,
		}[name]
		if part == nil || value != "on" && value != "off" {
			return fmt.Errorf("set %s: unknown", arg)
		}
		*part = value == "off"
	}
	return nil
}

// up returns the running nodes.
func (s *simulation) up() []*simHost {
	return slices.DeleteFunc(slices.Clone(s.hosts), func(h *simHost) bool {
		return h.running() == nil
	})
}

// nameOf returns the name of the host with this node ID.
func (s *simulation) nameOf(id ring.NodeID) string {
	for _, h := range s.hosts {
		if h.id == id {
			return h.name
		}
		if slices.Contains(h.formerIDs, id) {
			return "old " + h.name
		}
	}
	return string(id)
}

// await polls for up to a minute until wrong returns "".
func (s *simulation) await(what string, wrong func() string) string {
	began := time.Now()
	var why string
	err := poll.Wait(time.Minute, 100*time.Millisecond, func() error {
		s.withClusterLocked(func() { why = wrong() })
		return poll.Expect(why == "", "%s", why)
	})
	if err != nil {
		return "not within a minute: " + why
	}
	s.logEvent("%s after %v", what, time.Since(began).Round(time.Millisecond))
	return "within a minute"
}

// checkFinalState runs after all faults are healed, and checks what a client history cannot reveal:
// replicas that differ in unread keys, misplaced data, and tombstones that cannot be collected.
func (s *simulation) checkFinalState() {
	if err := s.awaitNoSlots(); err != nil {
		s.problem("slots swept: %v", err)
	}
	checks := []struct {
		what  string
		wrong func() string
	}{
		{"equal owners", s.replicaDifference}, {"everything in its place", s.leftovers}, {"hints delivered by those who left", s.hintsOnNonMembers}, {"collection goes on", s.blockers}, {"tombstones collected", s.tombstones},
	}
	if s.repair.noHints || s.repair.noCollection { // data on fallback replicas blocks garbage collection
		checks = checks[:3]
	}
	for _, c := range checks {
		if out := s.await(c.what, c.wrong); out != "within a minute" {
			s.problem("%s: %s", c.what, out)
		}
	}
}

// replicaDifference describes a difference between two owners' Merkle trees, or returns "" if all
// are in sync.
func (s *simulation) replicaDifference() string {
	nodes := map[ring.NodeID]*instance{}
	groups := map[ring.ReplicaGroup]bool{}
	layout := s.newestRing()
	for _, h := range s.up() {
		n := h.running()
		nodes[h.id] = n
		for _, c := range n.store.Trees().Groups() {
			groups[c] = true
		}
	}
	for _, c := range slices.SortedFunc(maps.Keys(groups), ring.ReplicaGroup.Compare) {
		var first []uint64
		var firstName string
		for _, id := range layout.Owners(c.Partition, c.N) {
			n := nodes[id]
			if n == nil {
				return fmt.Sprintf("%s is down", s.nameOf(id))
			}
			leaves := n.store.Trees().Leaves(nil, c)
			if first == nil {
				first, firstName = leaves, s.nameOf(id)
			} else if !slices.Equal(first, leaves) {
				return fmt.Sprintf("%s and %s differ in partition %d", firstName, s.nameOf(id), c.Partition)
			}
		}
	}
	return ""
}

// hints describes the pending hints, or returns "" if there are none.
func (s *simulation) hints() string {
	var out []string
	for _, h := range s.up() {
		stats, known := h.running().store.Hints().HintStats()
		if !known {
			out = append(out, h.name+" still counts")
		}
		for _, stat := range stats {
			if stat.Count > 0 {
				out = append(out, fmt.Sprintf("%s keeps %d for %s", h.name, stat.Count, s.nameOf(stat.Target)))
			}
			if len(stat.Divergent) > 0 {
				out = append(out, fmt.Sprintf("%s has dropped some for %s", h.name, s.nameOf(stat.Target)))
			}
		}
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}

// tombstones lists the nodes with uncollected tombstones, or returns "" if there are none.
func (s *simulation) tombstones() string {
	var waiting []string
	for _, h := range s.up() {
		if slices.ContainsFunc(h.running().store.Tombstones().TombstoneStats(), func(t storage.TombstoneStat) bool { return t.Count > 0 }) {
			waiting = append(waiting, h.name)
		}
	}
	if len(waiting) == 0 {
		return ""
	}
	return "waiting at " + strings.Join(waiting, " ")
}

// blockers lists the nodes reported to block garbage collection, or returns "" if there are none.
func (s *simulation) blockers() string {
	var out []string
	for _, other := range s.hosts {
		if slices.ContainsFunc(s.up(), func(h *simHost) bool {
			return strings.Contains(h.running().repairer.Status().Tombstones.BlockedBy, other.name)
		}) {
			out = append(out, other.name)
		}
	}
	return strings.Join(out, " ")
}

// votes describes whether a node's replicas count in read quorums.
func (s *simulation) votes(args []string) (string, error) {
	n, err := s.namedNode("votes", args)
	if err != nil {
		return "", err
	}
	if n.repairer.Status().Repair.Recovering == 0 {
		return "for everything", nil
	}
	return "not for everything", nil
}

// unsynced lists the nodes with replicas that do not count in read quorums, or returns "" if there
// are none.
func (s *simulation) unsynced() string {
	var out []string
	for _, h := range s.up() {
		if h.running().repairer.Status().Repair.Recovering > 0 {
			out = append(out, h.name)
		}
	}
	return strings.Join(out, " ")
}

// exchangeNow runs full anti-entropy on one node.
func (s *simulation) exchangeNow(args []string) (string, error) {
	n, err := s.namedNode("repair", args)
	if err != nil {
		return "", err
	}
	var last api.RepairProgress
	if err := n.repairer.Repair(context.Background(), -1, func(p api.RepairProgress) { last = p }); err != nil {
		return "", err
	}
	if !last.Done || !last.OK {
		return "not ok: " + last.Error, nil
	}
	return fmt.Sprintf("ok, %d different", last.Different), nil
}

// namedNode returns the single node named in args, which must be running.
func (s *simulation) namedNode(name string, args []string) (*instance, error) {
	if len(args) != 1 {
		return nil, fmt.Errorf("%s needs one node", name)
	}
	h, err := s.host(args[0])
	if err != nil {
		return nil, err
	}
	n := h.running()
	if n == nil {
		return nil, errors.New(h.name + " is down")
	}
	return n, nil
}

// owners names the owners of a key of the scripts' bucket, in order.
func (s *simulation) owners(args []string) (string, error) {
	up := s.up()
	if len(args) != 1 || len(up) == 0 {
		return "", errors.New("owners needs one key, and a node that is up")
	}
	l := up[0].running().members.Layout()
	var out []string
	for _, id := range l.Owners(l.Partition(ring.NewKey(scriptBucket, args[0]).Token), 3) {
		out = append(out, s.nameOf(id))
	}
	return strings.Join(out, " "), nil
}

// pauseHints pauses or resumes hinted handoff on all nodes.
func (s *simulation) pauseHints(paused bool) {
	for _, h := range s.up() {
		h.running().repairer.PauseHints(paused)
	}
}

// requestEachKey sends one request for each of count keys, and counts the responses.
func (s *simulation) requestEachKey(kind string, args []string) (string, error) {
	if len(args) < 3 {
		return "", fmt.Errorf("%s needs a node, a key and a count", kind)
	}
	count, err := strconv.Atoi(args[2])
	if err != nil {
		return "", err
	}
	h, err := s.host(args[0])
	if err != nil {
		return "", err
	}
	// Scripts read with r=1 to see what this node holds. While it is catching up, others answer for it.
	if n := h.running(); n != nil && slices.Contains(args, "r=1") {
		caughtUp := func() error { return poll.Equal(0, n.repairer.CatchingUpPartitions()) }
		if poll.Wait(10*time.Second, 100*time.Millisecond, caughtUp) != nil {
			return h.name + " is catching up", nil
		}
	}

	answers := map[string]int{}
	for i := range count {
		answer, err := s.request(strings.TrimSuffix(kind, "s"), append([]string{args[0], args[1] + strconv.Itoa(i)}, args[3:]...))
		if err != nil {
			return "", err
		}
		answers[answer]++
	}
	var out []string
	for _, answer := range slices.Sorted(maps.Keys(answers)) {
		out = append(out, fmt.Sprintf("%d times %s", answers[answer], answer))
	}
	return strings.Join(out, "; "), nil
}

// never reads count keys, ignoring failures. It reports how often a given value was returned, or,
// for the command "unexpected", which other responses occurred.
func (s *simulation) never(name string, args []string) (string, error) {
	if len(args) < 4 {
		return "", fmt.Errorf("%s needs a node, a key, a count and a value", name)
	}
	count, err := strconv.Atoi(args[2])
	if err != nil {
		return "", err
	}
	shown, others := 0, map[string]bool{}
	for i := range count {
		answer, err := s.request("get", append([]string{args[0], args[1] + strconv.Itoa(i)}, args[4:]...))
		if err != nil {
			return "", err
		}
		if slices.Contains(strings.Split(answer, " | "), args[3]) {
			shown++
		} else {
			others[answer] = true
		}
	}
	if name == "unexpected" {
		return cmp.Or(strings.Join(slices.Sorted(maps.Keys(others)), "; "), "none"), nil
	}
	return fmt.Sprintf("%d times %s", shown, args[3]), nil
}

// eventCounts counts the events that runs have covered, by description: faults, repairs since each
// node's last start, and the repairs that involved clients.
type eventCounts map[string]int

// requiredEvents are the events that a long run must cover.
var requiredEvents = []string{
	"reads that failed", "volumes rolled back", "copies put back", "connections to closed ports",
	"starts without --join", "values beside a wrong clock",
	"stores that lost something", "operations with fallbacks", "values that expire",
	"hints delivered", "objects exchanged", "objects collected", "expired values shrunk",
	"settings agreed", "settings refused",
	"runs whose ring changed", "changes agreed", "changes refused", "participants broken at a step",
	"runs with an automatic removal",
	"changes of the cluster secret", "operations on registers, ok",
	"operations on registers, unknown", "changes of registers refused by a condition",
	"transactions, ok", "transactions, fail", "transactions, unknown",
}

// countEvent counts one event.
func (s *simulation) countEvent(kind string) {
	s.seenMu.Lock()
	defer s.seenMu.Unlock()
	s.seenEvents[kind]++
}

func (s *simulation) seen() eventCounts {
	s.seenMu.Lock()
	out := maps.Clone(s.seenEvents)
	s.seenMu.Unlock()
	if l := s.newestRing(); l != nil && l.Version() > 1 {
		out["runs whose ring changed"], out["versions of rings"] = 1, int(l.Version()-1)
	}
	if s.log.sawAutoRemoval.Load() {
		out["runs with an automatic removal"] = 1
	}
	for _, h := range s.up() {
		l := h.running()
		status := l.repairer.Status()
		out["pipelined requests"] += int(l.api.PipelinedRequests())
		out["objects exchanged"] += int(status.Repair.ObjectsReceived)
		out["objects collected"] += int(status.Tombstones.Collected)
		out["expired values shrunk"] += int(l.shrinker.Shrunk())
		out["objects refused as late"] += int(status.Tombstones.Refused)
		for _, hint := range status.Hints.Targets {
			out["hints delivered"] += int(hint.Delivered)
		}
		if l.store.DataLossID() != "" {
			out["stores that lost something"]++
		}
	}
	if s.result != nil {
		out["keys that the checker could not decide"] = s.result.Report.Undecided
		for _, o := range s.result.History {
			if o.Fallbacks > 0 {
				out["operations with fallbacks"]++
			}
			if o.Kind != check.Read && o.Fallbacks > 0 && o.Fallbacks == o.Acked {
				out[ownerlessWrites]++
			}
			if o.Expires != 0 {
				out["values that expire"]++
			}
			if o.Kind == check.Txn && len(o.Steps) > 1 {
				out["transactions, "+string(o.Outcome)]++
			}
			if o.Linearizable && !o.Final {
				out["operations on registers, "+string(o.Outcome)]++
				if o.Refused {
					out["changes of registers refused by a condition"]++
				}
			}
		}
	}
	return out
}

func (s eventCounts) add(o eventCounts) {
	for kind, n := range o {
		s[kind] += n
	}
}

// missing returns the requiredEvents that were not covered.
func (s eventCounts) missing() []string {
	return slices.DeleteFunc(slices.Clone(requiredEvents), func(kind string) bool { return s[kind] > 0 })
}

func (s eventCounts) String() string {
	var out []string
	for _, kind := range slices.Sorted(maps.Keys(s)) {
		out = append(out, fmt.Sprintf("%s: %d", kind, s[kind]))
	}
	return strings.Join(out, ", ")
}
