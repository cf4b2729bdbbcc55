package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/ring"
)

// namesOf returns the sorted names of members.
func (s *simulation) namesOf(members []ring.Member) []string {
	var out []string
	for _, m := range members {
		out = append(out, s.nameOf(m.ID))
	}
	slices.Sort(out)
	return out
}

// describeRing formats a layout for script output.
func (s *simulation) describeRing(l *ring.Layout) string {
	out := fmt.Sprintf("ring %d, %v: %s", l.Version(), l.Phase(), strings.Join(s.namesOf(l.Members()), " "))
	after := l.TargetLayout()
	if after == nil {
		return out
	}
	out += "; to be " + strings.Join(s.namesOf(after.Members()), " ")
	var lost []string
	for _, id := range l.LostMembers() {
		lost = append(lost, s.nameOf(id))
	}
	if len(lost) > 0 {
		slices.Sort(lost)
		out += "; lost " + strings.Join(lost, " ")
	}
	return out
}

// ringOf describes the ring as one node knows it.
func (s *simulation) ringOf(args []string) (string, error) {
	n, err := s.namedOrAnyNode("ring", args)
	if err != nil {
		return "", err
	}
	l := n.members.Layout()
	if l == nil {
		return "none", nil
	}
	return s.describeRing(l), nil
}

// shares reports how many partitions each member owns, with three replicas.
func (s *simulation) shares(args []string) (string, error) {
	n, err := s.namedOrAnyNode("shares", args)
	if err != nil {
		return "", err
	}
	var out []string
	for id, count := range partitionCounts(n.members.Layout()) {
		out = append(out, fmt.Sprintf("%s %d", s.nameOf(id), count))
	}
	slices.Sort(out)
	return strings.Join(out, ", "), nil
}

// spread reports the smallest number of zones that any partition's owners span.
func (s *simulation) spread(args []string) (string, error) {
	n, err := s.namedOrAnyNode("spread", args)
	if err != nil {
		return "", err
	}
	l := n.members.Layout()
	least := 0
	for p := range l.Partitions() {
		zones := map[string]bool{}
		for _, id := range l.Owners(p, 3) {
			m, _ := l.Member(id)
			zones[cmp.Or(m.Zone, m.Name)] = true
		}
		if least == 0 || len(zones) < least {
			least = len(zones)
		}
	}
	return fmt.Sprintf("%d zones", least), nil
}

// namedOrAnyNode returns the named node, or any running node if none is named.
func (s *simulation) namedOrAnyNode(what string, args []string) (*instance, error) {
	if len(args) > 0 {
		return s.namedNode(what, args)
	}
	h := s.nodeForRequest(nil)
	if h == nil {
		return nil, errors.New(what + ": no node is up")
	}
	return h.running(), nil
}

// untilPhase waits until a node's ring reaches a phase. It polls often, because a phase may be
// short.
func (s *simulation) untilPhase(args []string) (string, error) {
	if len(args) == 0 {
		return "", errors.New("until needs a phase")
	}
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(stepTick) {
		var n *instance
		var err error
		s.withClusterLocked(func() { n, err = s.namedOrAnyNode("until", args[1:]) })
		if err != nil {
			return "", err
		}
		if l := n.members.Layout(); l != nil && l.Phase().String() == args[0] {
			return "", nil
		}
	}
	return "not within a minute", nil
}

// leftovers lists the nodes that store data they do not own, or returns "" if there are none.
func (s *simulation) leftovers() string {
	var out []string
	for _, h := range s.up() {
		if n := leftoversOf(h); n > 0 {
			out = append(out, fmt.Sprintf("%s holds %d partitions that it does not own", h.name, n))
		}
	}
	return strings.Join(out, ", ")
}

// leftoversOf counts the replica groups that a node stores but does not own in its own ring.
func leftoversOf(h *simHost) int {
	n := h.running()
	l := n.members.Layout()
	if l == nil {
		return 0
	}
	count := 0
	for _, c := range n.store.Trees().Groups() {
		if !l.OwnsOrWillOwn(h.id, c.Partition, c.N) {
			count++
		}
	}
	return count
}

// hintsOnNonMembers lists the non-members that still store hints. They must hand off all of them.
func (s *simulation) hintsOnNonMembers() string {
	var out []string
	for _, h := range s.up() {
		if !s.outside(h) {
			continue
		}
		stats, known := h.running().store.Hints().HintStats()
		left := int64(0)
		for _, stat := range stats {
			left += stat.Count
		}
		if left > 0 || !known {
			out = append(out, fmt.Sprintf("%s is no member and keeps %d hints", h.name, left))
		}
	}
	return strings.Join(out, ", ")
}

// unsettled describes why the ring has not settled with these members, or returns "" if it has. If
// members is nil, any members are accepted.
func (s *simulation) unsettled(members []string) string {
	var first *ring.Layout
	for _, h := range s.up() {
		l := h.running().members.Layout()
		switch {
		case l == nil:
			return h.name + " has no ring"
		case first == nil:
			first = l
		case !first.Equal(l):
			return "there are two rings: " + s.describeRing(first) + ", and " + s.describeRing(l)
		}
	}
	if first == nil {
		return "no node is up"
	}
	if names := s.namesOf(first.Members()); first.Phase() != ring.Stable ||
		members != nil && !slices.Equal(members, names) {
		return s.describeRing(first)
	}
	for _, wrong := range []string{s.leftovers(), s.hintsOnNonMembers(), s.pendingCleanup(first.Version())} {
		if wrong != "" {
			return wrong
		}
	}
	return ""
}

// settled waits until the named nodes are the members, and all data is on its owners.
func (s *simulation) settled(args []string) (string, error) {
	var members []string
	if len(args) > 0 {
		members = slices.Clone(args)
		slices.Sort(members)
	}
	if wrong := s.awaitRing(members, settleTime, nil); wrong != "" {
		return fmt.Sprintf("not within %v: %s", settleTime, wrong), nil
	}
	var names []string
	s.withClusterLocked(func() { names = s.namesOf(s.newestRing().Members()) })
	return "ring of " + strings.Join(names, " "), nil
}

// settleTime is the time limit for a ring change, including waiting for nodes to restart.
const settleTime = 3 * time.Minute

// awaitRing polls until the ring has settled, and returns the last problem, or "" on success. It
// calls meanwhile periodically.
func (s *simulation) awaitRing(members []string, limit time.Duration, meanwhile func() error) string {
	began := time.Now()
	for i := 0; ; i++ {
		var wrong string
		s.withClusterLocked(func() { wrong = s.unsettled(members) })
		if wrong == "" {
			s.logEvent("the ring is settled after %v", time.Since(began).Round(time.Millisecond))
			return ""
		}
		if time.Since(began) > limit {
			return wrong
		}
		if meanwhile != nil && i%20 == 19 {
			if err := meanwhile(); err != nil {
				return err.Error()
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// finalSettleTime returns the time limit for a ring change at the end of a run. It exceeds settleTime
// only if the script has limited the transfer rate.
func (s *simulation) finalSettleTime() time.Duration {
	const largestTransfer = 1 << 20 // bytes; a node that joins after a busy run receives about half of this

	var layout *ring.Layout
	s.withClusterLocked(func() { layout = s.newestRing() })
	if layout == nil || layout.TransferLimit() == 0 {
		return settleTime
	}
	return settleTime + time.Duration(largestTransfer/layout.TransferLimit())*time.Second
}

// endChange waits at the end of a run until no ring change is in progress or about to start. A change
// that waits for a wiped node needs an operator: it is cancelled, and the wiped node is replaced by its
// successor or removed.
func (s *simulation) endChange() error {
	limit := s.finalSettleTime()
	for range len(s.hosts) + 1 { // at worst, the nodes join one at a time
		if wrong := s.awaitRing(nil, limit, s.actAsOperator); wrong != "" {
			return fmt.Errorf("the ring is not settled after %v: %s", limit, wrong)
		}
		if s.awaitAutomaticJoin() {
			continue
		}
		var missing string
		s.withClusterLocked(func() { missing = s.notRejoining() })
		if missing != "" {
			return errors.New(missing)
		}
		return nil
	}
	return errors.New("the ring keeps changing, although all faults have ended")
}

// awaitAutomaticJoin gives the nodes that wait to join a settled ring a minute to start their change, and
// reports whether a change has started. It is no failure if none does: a new node may need an operator.
func (s *simulation) awaitAutomaticJoin() (started bool) {
	var settledVersion uint64
	s.withClusterLocked(func() { settledVersion = s.newestRing().Version() })

	var waiting string
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		s.withClusterLocked(func() {
			waiting = cmp.Or(s.askingToJoin(), s.notRejoining())
			layout := s.newestRing()
			started = layout.Version() != settledVersion || layout.Phase() != ring.Stable
		})
		if started || waiting == "" {
			return started
		}
	}
	s.logEvent("no ring change has started within a minute: %s", waiting)
	return false
}

// askingToJoin names a running node that asks to be added to the ring, and says why it is not a member yet.
func (s *simulation) askingToJoin() string {
	for _, h := range s.up() {
		n := h.running()
		if self, _ := n.members.Node(h.id); self.WantsToJoin {
			return h.name + " asks to join: " + n.topology.NotJoinedReason()
		}
	}
	return ""
}

// notRejoining names a running node that was removed automatically and should be rejoining, but is
// not. One that had joined automatically may have to wait for an operator.
func (s *simulation) notRejoining() string {
	l := s.newestRing()
	for _, removed := range l.AutoRemovedMembers() {
		for _, h := range s.up() {
			if h.id == removed.ID && !removed.AutoJoined && !h.joinless && !l.WillBeMember(h.id) {
				return h.name + " does not rejoin"
			}
		}
	}
	return ""
}

// actAsOperator does what the cluster asks of an operator before its ring can settle.
func (s *simulation) actAsOperator() error {
	if s.isTransferOfOnlyReplicaRefused() {
		s.runRingCommandOnAnyNode("cancel")
		return nil
	}
	return s.removeLostMembers()
}

// isTransferOfOnlyReplicaRefused reports whether a ring change waits because the only owner of a partition
// has lost data. The command "settings" creates such buckets. With more replicas, that wait is a failure.
func (s *simulation) isTransferOfOnlyReplicaRefused() bool {
	for _, h := range s.up() {
		blocker := h.running().repairer.TransferStatus().Error
		if strings.Contains(blocker, "(n=1)") && strings.Contains(blocker, "has lost data that may have no other replica") {
			return true
		}
	}
	return false
}

// removeLostMembers acts as the operator for members that will never return.
func (s *simulation) removeLostMembers() error {
	l := s.newestRing()
	if l == nil {
		return nil
	}
	for _, h := range s.hosts {
		for _, id := range h.formerIDs {
			_, concerned := l.Member(id)
			if !concerned || slices.Contains(l.LostMembers(), id) {
				continue
			}
			if l.Phase() != ring.Stable {
				s.runRingCommandOnAnyNode("cancel")
				return nil
			}
			if _, member := l.Member(h.id); member {
				s.runRingCommandOnAnyNode("remove", string(id))
			} else {
				s.runRingCommandOnAnyNode("replace", string(id), string(h.id))
			}
			return nil
		}
	}
	return nil
}

// runRingCommandOnAnyNode sends a ring command to any running node.
func (s *simulation) runRingCommandOnAnyNode(name string, args ...string) {
	if _, err := s.runRingCommand(name, args); err != nil {
		s.problem("%s: %v", name, err)
	}
}

// bucket sets the replica count, or the groups, of the scripts' bucket.
func (s *simulation) bucket(args []string) (string, error) {
	if len(args) != 2 {
		return "", errors.New("bucket needs a node, and n= or group=")
	}
	settings := api.DefaultBucket
	name, value, _ := strings.Cut(args[1], "=")
	var err error
	if name == "group" {
		settings.Group = value
	} else if name == "consistency" {
		settings.Consistency = value
	} else if settings.N, err = strconv.Atoi(value); err != nil {
		return "", err
	}
	if err := s.setBucket(args[0], scriptBucket, settings); err != nil {
		return formatError(err), nil
	}
	return "ok", nil
}

// page reads a part of a group, and returns what follows the prefix in each key.
func (s *simulation) page(args []string) (string, error) {
	if len(args) < 2 {
		return "", errors.New("page needs a node and a prefix")
	}
	c, err := s.client(args[0])
	if err != nil {
		return "", err
	}
	defer c.Close()
	var r client.Range
	for _, arg := range args[2:] {
		switch name, value, _ := strings.Cut(arg, "="); name {
		case "from":
			r.From = value
		case "to":
			r.To = value
		case "last":
			r.Reverse = true
			r.Limit, err = strconv.Atoi(value)
			if err != nil {
				return "", err
			}
		default:
			return "", fmt.Errorf("page has no %s", name)
		}
	}
	var keys []string
	for object, err := range c.Group(context.Background(), scriptBucket, args[1], r) {
		if err != nil {
			return formatError(err), nil
		}
		keys = append(keys, string(object.Key)[len(args[1]):])
	}
	return fmt.Sprintf("%d: %s", len(keys), strings.Join(keys, " ")), nil
}

// settings makes a node change the settings of other buckets, including N, for a few seconds.
// Failures are ignored.
func (s *simulation) settings(args []string) (string, error) {
	if len(args) != 1 {
		return "", errors.New("settings needs a node")
	}
	c, err := s.client(args[0])
	if err != nil {
		return "", err
	}
	s.timedFaults.Go(func() {
		defer c.Close()
		for i := range 20 {
			settings := api.DefaultBucket
			settings.N, settings.Sloppy = 1+i%4, i%3 == 0
			_, err := admin.SetBucket(context.Background(), c, fmt.Sprint("other", i%3), settings)
			s.countEvent(map[bool]string{true: "settings agreed", false: "settings refused"}[err == nil])
			time.Sleep(300 * time.Millisecond)
		}
	})
	return "", nil
}

// list lists the scripts' bucket in small pages.
func (s *simulation) list(args []string) (string, error) {
	if len(args) != 1 {
		return "", errors.New("list needs one node")
	}
	c, err := s.client(args[0])
	if err != nil {
		return "", err
	}
	defer c.Close()
	seen, twice, err := walk(context.Background(), c)
	if err != nil {
		return formatError(err), nil
	}
	return fmt.Sprintf("%d keys, %d twice", len(seen), twice), nil
}

// walk lists all keys of the scripts' bucket, and counts the duplicates.
func walk(ctx context.Context, c *client.Client) (seen map[string]bool, twice int, err error) {
	seen = map[string]bool{}
	for cursor := ""; ; {
		query := url.Values{"limit": {"20"}, "cursor": {cursor}}
		page, err := admin.ListPage[api.Key](ctx, c, scriptBucket, query)
		if err != nil {
			return seen, twice, err
		}
		for _, key := range page.Keys {
			if seen[string(key)] {
				twice++
			}
			seen[string(key)] = true
		}
		cursor = page.Cursor
		if cursor == "" {
			return seen, twice, nil
		}
	}
}

// The change waits, because the new owners would report the lost keys as never written.
func TestOperatorCancelsChangeAfterLossOfOnlyReplica(t *testing.T) {
	withAPI(t, []string{"cluster 4", "bucket n1 n=1", "puts n1 k 60 one"}, func(t *testing.T, a *apiTest) {
		a.do("stop-at adopted n3 crash", "must remove n3", "wait 1s", "lose n3", "wait 1s", "start n3", "wait 40s")
		require.True(t, a.s.isTransferOfOnlyReplicaRefused(), a.s.log.tail(40))
		require.NoError(t, a.s.healAll())
		a.want("settled n1 n2 n3 n4", "ring of n1 n2 n3 n4")
	})
}
