package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
)

// AllQuorums returns the api.Impairment.Affects of a node that counts in no quorum.
func AllQuorums() []string {
	return []string{api.AffectsReads, api.AffectsWrites, api.AffectsLinearizable, api.AffectsChanges}
}

// Excludes reports whether an impairment keeps its node out of one kind of quorum, such as
// api.AffectsReads, in a partition with n replicas.
func Excludes(impairment *api.Impairment, kind string, partition, n int) bool {
	if !slices.Contains(impairment.Affects, kind) {
		return false
	}
	_, isListed := slices.BinarySearch(impairment.Partitions[n], partition)
	return isListed || impairment.Partitions == nil
}

// MakesNotReady reports whether an impairment makes its node not ready.
func MakesNotReady(impairment api.Impairment) bool {
	return slices.Contains(impairment.Affects, api.AffectsClients)
}

// Impairments combines the reports of all nodes that have responded, in the order of the members. self is
// the ID of the node whose view cluster is. The result is never nil.
func Impairments(cluster *api.Cluster, self string, reports []Report) []api.Impairment {
	byNode := map[string][]api.Impairment{}
	hasResponded := map[string]bool{}
	for _, report := range reports {
		hasResponded[report.ID] = true
		byNode[report.ID] = append(byNode[report.ID], report.Impairments...)
		if report.ID != self && !coordinatesRequests(cluster, report) {
			continue // it would blame all others if it is cut off
		}
		for _, observed := range report.Observed {
			byNode[observed.NodeID] = addObservation(byNode[observed.NodeID], observed)
		}
	}

	impairments := []api.Impairment{}
	for _, member := range cluster.Members {
		if member.State == "none" {
			continue
		}
		if !hasResponded[member.ID] && !member.IsDown() {
			byNode[member.ID] = append(byNode[member.ID], api.Impairment{
				NodeID:  member.ID,
				Cause:   api.CauseUnresponsive,
				Affects: AllQuorums(),
				Message: "the node did not report its state in time: if this lasts, check its load and its network",
			})
		}
		for _, impairment := range byNode[member.ID] {
			if needsAttention(member, impairment) {
				impairment.Node = member.Name // a node without a ring may not know it
				impairments = append(impairments, impairment)
			}
		}
	}
	return impairments
}

// coordinatesRequests reports whether requests depend on which peers a node can use. One that is not ready
// gets only forwarded writes, and declines those for which it lacks a quorum. But it does try links that
// lose large packets.
func coordinatesRequests(cluster *api.Cluster, report Report) bool {
	if !slices.ContainsFunc(report.Impairments, MakesNotReady) {
		return true
	}
	isUp := slices.ContainsFunc(cluster.Members, func(m api.Member) bool { return m.ID == report.ID && !m.IsDown() })
	return isUp && len(nodesWith(report.Observed, api.CauseLargePacketsLost)) > 0
}

// addObservation adds to the impairments of one node, and merges what several peers have observed.
func addObservation(impairments []api.Impairment, observed api.Impairment) []api.Impairment {
	for i, known := range impairments {
		if known.Cause == observed.Cause && known.SeenBy != nil {
			impairments[i].SeenBy = slices.Concat(known.SeenBy, observed.SeenBy)
			return impairments
		}
	}
	return append(impairments, observed)
}

// needsAttention is false for the normal steps of a start or a join, and for what the health summary
// reports in another way or does not cover.
func needsAttention(member api.Member, impairment api.Impairment) bool {
	switch impairment.Cause {
	case api.CauseStarting, api.CauseProvisioning, api.CauseNotMember:
		return member.State != "joining" && slices.Contains(impairment.Affects, api.AffectsReads)
	case api.CauseLinkUnchecked:
		return false
	case api.CauseUnreachable, api.CauseIncompatible:
		return member.Health != api.MemberDead
	}
	coversDefaultN := impairment.Partitions == nil || len(impairment.Partitions[api.DefaultReplicas]) > 0
	return coversDefaultN || MakesNotReady(impairment)
}

// causeTexts has the wording of a cause for one node and for several. It decides nothing: a cause that is
// missing here is reported by its code.
var causeTexts = map[string]struct{ one, several string }{
	api.CauseAbstaining:       {"%s cannot vote yet", "%s cannot vote yet"},
	api.CauseClock:            {"the clock of %s is wrong", "the clocks of %s are wrong"},
	api.CauseClocksDisagree:   {"%s refuses requests that depend on a TTL", "%s refuse requests that depend on a TTL"},
	api.CauseDiskFailed:       {"the disk of %s is failing", "the disks of %s are failing"},
	api.CauseDiskFull:         {"the disk of %s is full", "the disks of %s are full"},
	api.CauseDiskStalled:      {"the disk of %s is stalled", "the disks of %s are stalled"},
	api.CauseLargePacketsLost: {"large packets to or from %s are lost", "large packets to or from %s are lost"},
	api.CauseUnreachable:      {"some nodes cannot reach %s", "some nodes cannot reach %s"},
	api.CauseUnresponsive:     {"%s does not respond", "%s do not respond"},
	api.CauseUsersUnconfirmed: {"%s refuses users who lower the consistency level", "%s refuse users who lower the consistency level"},
}

// describeImpairments returns one phrase for each cause, and sentences with the details of its first node.
func describeImpairments(impairments []api.Impairment) (problems []string, details string) {
	for i, first := range impairments {
		if len(nodesWith(impairments[:i], first.Cause)) > 0 {
			continue
		}
		names := nodesWith(impairments, first.Cause)
		text := causeTexts[first.Cause].one
		if len(names) > 1 {
			text = causeTexts[first.Cause].several
		}
		text = cmp.Or(text, "%s"+isOrAre(names)+strings.ReplaceAll(first.Cause, "_", " "))
		problems = append(problems, fmt.Sprintf(text, nameList(names)))
		if first.Cause != api.CauseDiskFull { // the summary has fullDiskAdvice
			details += " On " + Describe(first) + "."
		}
	}
	return problems, details
}

// Describe returns the message of an impairment, after the names of its node and of any observers.
func Describe(impairment api.Impairment) string {
	if impairment.SeenBy == nil {
		return impairment.Node + ": " + impairment.Message
	}
	return fmt.Sprintf("%s, as seen by %s: %s", impairment.Node, nameList(impairment.SeenBy), impairment.Message)
}

// nodesWith lists the nodes that have an impairment with a cause.
func nodesWith(impairments []api.Impairment, cause string) (names []string) {
	for _, impairment := range impairments {
		if impairment.Cause == cause && !slices.Contains(names, impairment.Node) {
			names = append(names, impairment.Node)
		}
	}
	return names
}

// exclusions holds the impairments that the requests of one coordinator meet, by the name of the node.
type exclusions map[string][]*api.Impairment

// exclusionsFor selects the impairments that apply to a coordinator. With "", it selects those that apply
// to all.
func exclusionsFor(coordinator string, impairments []api.Impairment) exclusions {
	x := exclusions{}
	for i, impairment := range impairments {
		if impairment.SeenBy == nil || slices.Contains(impairment.SeenBy, coordinator) {
			x[impairment.Node] = append(x[impairment.Node], &impairments[i])
		}
	}
	return x
}

// availableReplicas returns the owners of a partition that count for one kind of quorum, and how many of
// them may fail before they are no longer a majority of all owners. spare is negative if they are not one.
func (x exclusions) availableReplicas(kind string, partition int, owners []string, alive map[string]bool) (available []string, spare int) {
	excludes := func(impairment *api.Impairment) bool {
		return Excludes(impairment, kind, partition, api.DefaultReplicas)
	}
	for _, owner := range owners {
		if alive[owner] && !slices.ContainsFunc(x[owner], excludes) {
			available = append(available, owner)
		}
	}
	majority := len(owners)/2 + 1
	return available, len(available) - majority
}
