package antientropy

import (
	"fmt"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/ring"
)

// StopRisks returns messages for operators about the repairs that would be left unfinished if a node
// stopped now, as far as this node knows. The node may be this one or another. The result is nil if
// there are no such repairs.
func (r *Repairer) StopRisks(node ring.NodeID) []string {
	layout := r.config.Membership.Layout()
	switch {
	case layout == nil:
		return nil
	case node == r.self:
		return r.localStopRisks(layout)
	default:
		return r.peerStopRisks(layout, node)
	}
}

// localStopRisks describes the data that other nodes still need from this node.
func (r *Repairer) localStopRisks(layout *ring.Layout) []string {
	selfName := r.config.NodeName(r.self)
	var risks []string

	hinted := r.countHintedObjects(layout)
	switch {
	case hinted.count > 0:
		risks = append(risks, fmt.Sprintf("%s holds %s for other nodes, possibly the only replicas: wait until the hints are delivered",
			selfName, humanize.Plural(hinted.count, "hinted object")))
	case !hinted.known:
		risks = append(risks, selfName+" is still counting its hints")
	}

	// A dead target cannot be repaired now, and the marks of its partitions survive a restart.
	hintStats, _ := r.config.Store.HintStats()
	for _, stat := range hintStats {
		if len(stat.Divergent) > 0 && layout.IsMember(stat.Target) && r.config.Membership.Alive(stat.Target) {
			risks = append(risks, fmt.Sprintf("%s is missing writes in %s because %s reached its hint limit: wait for the next anti-entropy exchange between them",
				r.config.NodeName(stat.Target), humanize.Plural(len(stat.Divergent), "partition"), selfName))
		}
	}
	return risks
}

// peerStopRisks describes the data that this node still needs from a peer.
func (r *Repairer) peerStopRisks(layout *ring.Layout, peer ring.NodeID) []string {
	if len(r.config.Store.RecoveringGroups()) == 0 {
		return nil // without the lock, whose owner may be waiting for a stalled disk
	}
	r.recovery.mu.Lock()
	defer r.recovery.mu.Unlock()

	var recovering, transferring []ring.ReplicaGroup
	for _, group := range r.config.Store.RecoveringGroups() {
		isSource := isOwnerOrPending(layout, group, r.self) && slices.Contains(syncSources(layout, group, r.self), peer)
		if !isSource || r.recovery.hasSyncedWith(layout, group, peer) {
			continue
		}
		if isOwner(layout, group, r.self) {
			recovering = append(recovering, group)
		} else {
			transferring = append(transferring, group)
		}
	}

	var risks []string
	if len(recovering) > 0 {
		risks = append(risks, fmt.Sprintf("%s has lost data in %s, and must sync with %s before it counts in read quorums",
			r.config.NodeName(r.self), describePartitions(recovering), r.config.NodeName(peer)))
	}
	if len(transferring) > 0 {
		risks = append(risks, fmt.Sprintf("%s is receiving %s from %s",
			r.config.NodeName(r.self), describePartitions(transferring), r.config.NodeName(peer)))
	}
	return risks
}

// describePartitions formats the number of partitions that the groups cover. Which partitions a node
// owns depends on the replica count, so it counts the groups with the default replica count, like all
// other reports. If there are none, it uses the most frequent replica count, and names it.
func describePartitions(groups []ring.ReplicaGroup) string {
	var byReplicaCount [ring.MaxReplicas + 1]int
	for _, group := range groups {
		byReplicaCount[group.N]++
	}
	if count := byReplicaCount[api.DefaultBucket.N]; count > 0 {
		return humanize.Plural(count, "partition")
	}

	count := slices.Max(byReplicaCount[:])
	n := slices.Index(byReplicaCount[:], count)
	return fmt.Sprintf("%s of buckets with n=%d", humanize.Plural(count, "partition"), n)
}
