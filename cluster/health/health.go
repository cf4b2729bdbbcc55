// Package health computes the health summary of a cluster, and describes the progress of a ring
// change. The CLI and the console both show its text, so they always agree. It does no I/O.
package health

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
)

// Health states of a cluster.
const (
	Healthy     = "healthy"     // every member is up, and has caught up
	Degraded    = "degraded"    // some members have problems, but every quorum is available
	Unavailable = "unavailable" // quorum requests fail for some keys
	Unformed    = "unformed"    // there is no ring yet
)

// Evaluate computes the health summary from the membership, the ring, the result of Impairments, and the
// recent metrics of each node. The result applies to buckets with the default n and quorums. A node that is
// missing from nodes counts as neither slow nor catching up. The caller adds the warnings.
func Evaluate(cluster *api.Cluster, ring *api.Ring, impairments []api.Impairment, nodes []api.NodeHistory) api.ClusterHealth {
	recent := map[string]*api.HistoryPoint{} // by node ID
	for _, node := range nodes {
		recent[node.ID] = node.Now
	}
	e := evaluation{
		ClusterHealth: api.ClusterHealth{Down: []string{}, Impairments: impairments},
		fails:         map[string]bool{},
		regions:       newRegions(cluster),
		aliveNow:      map[string]bool{},
		aliveAfter:    map[string]bool{},
	}
	for _, member := range cluster.Members {
		e.addMember(member)
	}
	for _, impairment := range impairments {
		if e.aliveNow[impairment.NodeID] || e.aliveAfter[impairment.NodeID] {
			e.impairedUp = append(e.impairedUp, impairment)
		}
	}
	e.fullDisks = nodesWith(e.impairedUp, api.CauseDiskFull)
	if len(ring.Partitions) == 0 || e.Members == 0 {
		e.Status = Unformed
		e.Message = "Not ready: no ring has formed yet; a new cluster needs all of its --founders (RONDO_FOUNDERS)."
		return e.ClusterHealth
	}

	e.Slow = slowNodes(cluster.Members, recent)
	e.assessQuorums(ring)
	e.collectCatchingUp(cluster.Members, nodes)
	if cluster.Fenced {
		e.Status = Unavailable
		e.Message = fencedMessage
		return e.ClusterHealth
	}
	if cluster.Conflict != nil && cluster.Conflict.SupersededBy != "" {
		e.Status = Unavailable
		e.Message = "Unavailable: another ring with the same cluster name supersedes this one."
		return e.ClusterHealth
	}
	if cluster.MayBeFenced {
		e.Status = Unavailable
		e.Message = mayBeFencedMessage
		return e.ClusterHealth
	}

	e.hasConflict = cluster.Conflict != nil
	e.majorityMessage = cluster.MajorityMessage
	e.summarize(ring)

	// Without a majority, the message already says why new nodes are not added.
	if ring.Changing() || ring.Change != nil && cluster.MajorityMessage == "" {
		e.RingMessage = ChangeText(ring)
	}
	return e.ClusterHealth
}

// evaluation is the working state of Evaluate.
type evaluation struct {
	api.ClusterHealth
	regions regions

	// The live owners, keyed by both name and ID: now, and after the ring change in progress.
	aliveNow   map[string]bool
	aliveAfter map[string]bool

	awaited         []string // Down, without the members that are already being removed or replaced
	majorityMessage string   // see api.Cluster.MajorityMessage

	hasConflict bool // another ring has the same cluster name

	impairedUp []api.Impairment // those of the nodes that are not down
	fullDisks  []string         // their nodes with api.CauseDiskFull
	fails      map[string]bool  // the QuorumKinds that some partition has lost
}

// QuorumKinds lists the values of api.Impairment.Affects that stand for a quorum of a key's owners.
var QuorumKinds = [...]string{api.AffectsReads, api.AffectsWrites, api.AffectsLinearizable}

// addMember counts one member.
func (e *evaluation) addMember(member api.Member) {
	isOwner := member.State == "member" || member.State == "leaving" || member.State == "lost"
	if !isOwner && member.State != "joining" {
		return
	}
	if isOwner {
		e.Members++
	}
	if member.IsDown() {
		e.Down = append(e.Down, member.Name)
		if member.State != "lost" {
			e.awaited = append(e.awaited, member.Name)
		}
		return
	}

	if isOwner {
		e.Up++
		e.aliveNow[member.Name] = true
		e.aliveNow[member.ID] = true
	}
	if member.State == "member" || member.State == "joining" {
		e.aliveAfter[member.Name] = true
		e.aliveAfter[member.ID] = true
	}
}

// assessQuorums computes the share of partitions without a quorum, and finds the node whose failure
// would increase that share most. A load balancer may pick any ready node, so a quorum must hold for each of
// them as the coordinator.
func (e *evaluation) assessQuorums(ring *api.Ring) {
	byCoordinator := map[string]exclusions{"": exclusionsFor("", e.impairedUp)}
	for _, impairment := range e.impairedUp {
		for _, observer := range impairment.SeenBy {
			if byCoordinator[observer] == nil {
				byCoordinator[observer] = exclusionsFor(observer, e.impairedUp)
			}
		}
	}

	unavailable := 0
	dependsOn := map[string]int{} // by node: partitions that would lose their quorum without it
	e.ToleratedFailures = math.MaxInt
	for _, partition := range ring.Partitions {
		weakest := quorumMargin{spare: math.MaxInt}
		for _, excluded := range byCoordinator {
			e.assessOwnerSet(&weakest, partition.ID, partition.Owners, excluded, e.aliveNow)
			if partition.Pending != nil && ring.Phase == "joint" {
				// The joint phase needs a quorum of the old owners and one of the new owners.
				e.assessOwnerSet(&weakest, partition.ID, partition.Pending, excluded, e.aliveAfter)
			}
		}

		e.ToleratedFailures = min(e.ToleratedFailures, max(weakest.spare, -1))
		switch {
		case weakest.spare < 0:
			unavailable++
		case weakest.spare == 0:
			slices.Sort(weakest.replicas)
			for _, name := range slices.Compact(weakest.replicas) {
				dependsOn[name]++
			}
		}
	}

	partitions := float64(len(ring.Partitions))
	e.UnavailableShare = float64(unavailable) / partitions
	e.NextFailureShare = e.UnavailableShare
	for _, name := range slices.Sorted(maps.Keys(dependsOn)) {
		if share := float64(unavailable+dependsOn[name]) / partitions; share > e.NextFailureShare {
			e.NextFailureShare = share
			e.NextFailureNode = name
		}
	}
}

// quorumMargin describes those quorums of a partition that are closest to failing.
type quorumMargin struct {
	replicas []string // the available replicas of these quorums; may have duplicates
	spare    int      // how many of them may fail; negative if the quorum is already lost
}

// include takes one more quorum into account.
func (m *quorumMargin) include(replicas []string, spare int) {
	switch {
	case spare < m.spare:
		m.replicas = replicas
		m.spare = spare
	case spare == m.spare:
		m.replicas = append(m.replicas, replicas...)
	}
}

// assessOwnerSet adds each kind of quorum of one set of owners to weakest.
func (e *evaluation) assessOwnerSet(weakest *quorumMargin, partition int, owners []string, excluded exclusions, alive map[string]bool) {
	owners = e.regions.quorumOwners(owners)
	if len(owners) == 0 {
		// The ring change removes every region that is primary now.
		return
	}

	for _, kind := range QuorumKinds {
		replicas, spare := excluded.availableReplicas(kind, partition, owners, alive)
		weakest.include(replicas, spare)
		if spare < 0 {
			e.fails[kind] = true
		}
	}
}

// collectCatchingUp lists the members that are catching up, unless they have a worse problem.
func (e *evaluation) collectCatchingUp(members []api.Member, nodes []api.NodeHistory) {
	recovering := nodesWith(e.impairedUp, api.CauseRecovering)
	catchingUp := map[string]bool{} // by node ID
	for _, node := range nodes {
		catchingUp[node.ID] = node.CatchingUp
	}
	for _, member := range members {
		if catchingUp[member.ID] && e.aliveNow[member.ID] && !slices.Contains(recovering, member.Name) {
			e.CatchingUp = append(e.CatchingUp, member.Name)
		}
	}
}

// summarize sets the state and the message.
func (e *evaluation) summarize(ring *api.Ring) {
	problems, down, details := e.describeProblems()
	if e.hasConflict {
		problems = append(problems, "another ring has the same cluster name")
	}
	causes := strings.Join(problems, ", and ")
	if e.regions.isMultiRegion() {
		if local := e.regions.describeLocalAvailability(ring, e.aliveNow, exclusionsFor("", e.impairedUp)); local != "" {
			causes += "; " + local
		}
	}

	switch {
	case e.UnavailableShare > 0:
		failing := affectedRequestKinds(e.fails)
		if e.regions.isMultiRegion() && e.fails[api.AffectsReads] && e.fails[api.AffectsWrites] {
			failing = "quorum and linearizable requests"
		}
		e.Status = Unavailable
		e.Message = fmt.Sprintf("Unavailable: %s fail for %s: %s; %s.", failing, formatKeyShare(e.UnavailableShare), causes, e.describeRemedy(down))

	case len(problems) == 0:
		replicas := humanize.Plural(min(api.DefaultBucket.N, e.Members), "replica")
		tolerance := e.describeFaultTolerance()
		if e.regions.isMultiRegion() {
			replicas = e.regions.describeReplicaCount()
			if e.ToleratedFailures > 0 {
				// Local requests may tolerate fewer failures.
				tolerance += " without stopping quorum requests"
			}
		}
		e.Status = Healthy
		e.Message = fmt.Sprintf("Healthy: %d of %d nodes up, every key has %s; %s.", e.Up, e.Members, replicas, tolerance)

	default:
		// Recovering nodes still accept writes, and nodes with full disks still serve reads.
		atRisk := affectedRequestKinds(e.impairedKinds())
		working := atRisk
		if e.regions.isMultiRegion() {
			working = "quorum and linearizable requests"
		}
		if len(nodesWith(e.impairedUp, api.CauseClocksDisagree)) > 0 {
			working = "other " + working
		}
		e.Status = Degraded
		e.Message = fmt.Sprintf("Degraded: %s; %s continue; %s.", causes, working, e.describeNextFailure(atRisk))
		needed := slices.DeleteFunc(slices.Clone(down), func(name string) bool { return !slices.Contains(e.awaited, name) })
		if len(needed) > 0 && !e.hasConflict { // otherwise they may be serving in the other ring
			e.Message += " Start or reconnect " + nameList(needed) + "; to replace a node that has lost its data, start an empty node with the same name."
		}
		if len(e.fullDisks) > 0 {
			e.Message += " Enlarge " + fullDiskAdvice + "."
		}
	}
	e.Message += details
}

// impairedKinds returns the QuorumKinds for which some node does not count although it is up.
func (e *evaluation) impairedKinds() map[string]bool {
	kinds := map[string]bool{}
	for _, impairment := range e.impairedUp {
		for _, kind := range QuorumKinds {
			if slices.Contains(impairment.Affects, kind) {
				kinds[kind] = true
			}
		}
	}
	return kinds
}

// fullDiskAdvice follows the word "enlarge". It omits deleting keys, which is refused once half of the
// reserve is used, and does not help if the space is held by keys that await garbage collection.
const fullDiskAdvice = "each full volume, or delete other files on it, or drop a bucket whose data you do not need with DELETE /v1/buckets/BUCKET?drop=true (stop its writers first, because that also deletes its settings; it fails with no free space at all)"

// describeProblems describes what is wrong. down lists the nodes that are down, except for those in an
// unreachable region, and those for which peers know a cause. details has sentences about the impairments.
func (e *evaluation) describeProblems() (problems, down []string, details string) {
	problems, down = e.regions.describeProblems(e.Down)

	isDownAndUnreachable := func(impairment api.Impairment) bool {
		return impairment.Cause == api.CauseUnreachable && slices.Contains(e.Down, impairment.Node)
	}

	// Leave out what only says again that nodes are down.
	impairments := slices.DeleteFunc(slices.Clone(e.Impairments), func(impairment api.Impairment) bool {
		if impairment.Cause == api.CauseIsolated {
			return len(e.Down) > 0
		}
		return isDownAndUnreachable(impairment)
	})
	for _, impairment := range impairments {
		if impairment.SeenBy != nil {
			down = slices.DeleteFunc(slices.Clone(down), func(name string) bool { return name == impairment.Node })
		}
	}

	if len(down) > 0 {
		problems = append(problems, humanize.AndList(down)+isOrAre(down)+"down")
	}
	impaired, details := describeImpairments(impairments)
	problems = append(problems, impaired...)
	if i := slices.IndexFunc(e.Impairments, isDownAndUnreachable); i >= 0 {
		// Gossip reports the node as running, so the advice to start it is not enough.
		details += " On " + Describe(e.Impairments[i]) + "."
	}
	if len(e.CatchingUp) > 0 {
		problems = append(problems, humanize.AndList(e.CatchingUp)+isOrAre(e.CatchingUp)+"catching up on missed writes")
	}
	return problems, down, details
}

// affectedRequestKinds names a set of QuorumKinds. An empty set stands for all of them.
func affectedRequestKinds(kinds map[string]bool) string {
	reads := kinds[api.AffectsReads]
	writes := kinds[api.AffectsWrites]
	switch {
	case reads && !writes:
		return "quorum reads"
	case writes && !reads:
		return "quorum writes"
	case !reads && kinds[api.AffectsLinearizable]:
		return "linearizable requests"
	}
	return "quorum reads and writes"
}

// describeRemedy tells the operator how to restore the quorums. down excludes nodes in unreachable
// regions.
func (e *evaluation) describeRemedy(down []string) string {
	isOnlyAboutDown := !slices.ContainsFunc(e.Impairments, func(impairment api.Impairment) bool {
		return impairment.Cause != api.CauseIsolated && !slices.Contains(down, impairment.Node)
	})

	// A region stays unreachable while a rebuild replaces its members, and needs no failover then.
	isDroppingMembers := len(e.awaited) < len(e.Down)
	isAboutMajority := e.majorityMessage != "" && (isDroppingMembers || !e.regions.isAnyPrimaryUnreachable())
	hasIncompatible := len(nodesWith(e.Impairments, api.CauseIncompatible)) > 0 // they need no rebuild or failover
	switch {
	case hasIncompatible && len(down) > 0:
		return "bring " + humanize.AndList(down) + " back, and run the same version on all nodes"
	case hasIncompatible:
		return "run the same version on all nodes"
	case isAboutMajority && len(e.fullDisks) > 0: // a full disk can block a rebuild
		return "first enlarge each full volume, or delete other files on it; " + e.majorityMessage
	case isAboutMajority:
		return e.majorityMessage
	case e.regions.isAnyPrimaryUnreachable() && (e.hasConflict || e.regions.failoverCandidate() == ""):
		return cmp.Or(e.majorityMessage, "reconnect the region, and bring the other nodes back")
	case e.regions.isAnyPrimaryUnreachable():
		return fmt.Sprintf(`reconnect the region or, if it is permanently lost and not just cut off from this node, preview a forced failover with POST /v1/cluster/ring and the body {"promote":%q,"force":true,"dry_run":true}`, e.regions.failoverCandidate())
	case len(down) == 1 && isOnlyAboutDown:
		return "bring it back"
	case len(down) == 2 && isOnlyAboutDown:
		return "bring one of them back"
	case len(down) > 0 && len(e.fullDisks) > 0:
		// Their return may not be enough, and a node that shares a full disk cannot even start.
		return "bring " + humanize.AndList(down) + " back, and enlarge " + fullDiskAdvice
	case len(down) > 0:
		return "bring " + humanize.AndList(down) + " back"
	case len(e.fullDisks) > 0:
		return "enlarge " + fullDiskAdvice
	}
	return "the quorums return automatically once the cause is gone"
}

func isOrAre(names []string) string {
	if len(names) == 1 {
		return " is "
	}
	return " are "
}

// describeFaultTolerance says how many failures the cluster can survive.
func (e *evaluation) describeFaultTolerance() string {
	switch e.ToleratedFailures {
	case 0:
		if e.Members == 1 {
			return "a single node cannot tolerate a failure"
		}
		return fmt.Sprintf("no node can fail: losing one stops quorum reads and writes for %s", formatKeyShare(e.NextFailureShare))
	case 1:
		return "any one node can fail"
	}
	return fmt.Sprintf("any %d nodes can fail", e.ToleratedFailures)
}

// describeNextFailure says what the next failure would do.
func (e *evaluation) describeNextFailure(what string) string {
	if e.NextFailureShare == 0 {
		return "any one more node can fail"
	}
	return "one more failure may stop " + what + " for " + formatKeyShare(e.NextFailureShare)
}

// formatKeyShare formats a share of the keys.
func formatKeyShare(f float64) string {
	if f > 0.995 {
		return "all keys"
	}
	return fmt.Sprintf("%.0f %% of the keys", max(1, 100*f))
}
