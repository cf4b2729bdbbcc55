package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/health"
	"github.com/rondodb/rondo/gossip"
	peerhealth "github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// This file lists what can keep a node from working. Readiness, the health summary,
// safe-to-stop, the console and the alerts are all derived from it; see docs/design/health.md.

// impairmentList collects the impairments of one node, with one entry for each cause.
type impairmentList []api.Impairment

// add keeps the first message of a cause.
func (l *impairmentList) add(cause, text string, affects ...string) {
	at := slices.IndexFunc(*l, func(known api.Impairment) bool { return known.Cause == cause })
	if at < 0 {
		at = len(*l)
		*l = append(*l, api.Impairment{Cause: cause, Message: text})
	}
	impairment := &(*l)[at]
	for _, kind := range affects {
		if !slices.Contains(impairment.Affects, kind) {
			impairment.Affects = append(impairment.Affects, kind)
		}
	}
}

// addRefusal adds the result of a check that requests must pass, unless it is nil.
func (l *impairmentList) addRefusal(err error, affects ...string) {
	switch {
	case err == nil:
	case message.OutcomeOf(err) == peerhealth.DiskFull:
		l.add(api.CauseDiskFull, err.Error(), affects...)
	case errors.Is(err, storage.ErrStalled):
		l.add(api.CauseDiskStalled, err.Error()+diskAdvice, affects...)
	case errors.Is(err, storage.ErrFailed), errors.Is(err, storage.ErrProbeFailed):
		l.add(api.CauseDiskFailed, err.Error()+diskAdvice, affects...)
	case errors.Is(err, replica.ErrCompactionBehind):
		l.add(api.CauseCompactionBehind, err.Error()+compactionAdvice, affects...)
	case errors.Is(err, replica.ErrAbstaining):
		l.add(api.CauseAbstaining, abstainingMessage, affects...)
	default:
		l.add(api.CauseOutOfService, err.Error(), affects...)
	}
}

const (
	diskAdvice        = "; check the disk or volume"
	compactionAdvice  = "; write less, add nodes, or give the node more CPU time or I/O bandwidth"
	abstainingMessage = "its data was lost, copied or rolled back, so it may have forgotten votes; it votes again shortly after it has reached the other members"
)

// impairments says for which requests this node does not count, and why, most fundamental cause first. It
// must not block, and must be cheap on a healthy node, because proxies check readiness with each request.
func (in *instance) impairments() []api.Impairment {
	var list impairmentList
	layout := in.Layout()
	in.addMembershipImpairments(&list, layout)
	if layout != nil {
		in.addReplicaImpairments(&list, layout)
		in.addRecovery(&list, layout)
	}
	if status := in.clock.Status(); status.Outlier {
		list.add(api.CauseClock, describeClockOffset(status.Offset), api.AffectsClients)
	}
	if in.clock.Lag() > 0 {
		list.add(api.CauseClocksDisagree, "it cannot tell which clock is right, so it refuses requests that depend on a TTL; follow the warning clocks_disagree", api.AffectsSomeRequests)
	}
	if in.failsToConfirmLayout.Load() && layout != nil && len(layout.Part(ring.Users)) > 0 {
		list.add(api.CauseUsersUnconfirmed, "no majority has confirmed its users since it started, so only the user admin may go below a bucket's own consistency levels; reconnect or start the other members", api.AffectsSomeRequests)
	}
	if ok, why := in.provisioner.Ready(); !ok {
		list.add(api.CauseProvisioning, why, api.AffectsClients)
	}

	self := in.store.NodeID()
	for i := range list {
		list[i].Node = in.nodeName(self)
		list[i].NodeID = string(self)
		if !in.buckets.HasLinearizable() {
			// Without such buckets, nothing renews the ring for a node that refuses ballots.
			list[i].Affects = slices.DeleteFunc(list[i].Affects, func(kind string) bool { return kind == api.AffectsLinearizable })
		}
	}
	return slices.DeleteFunc(list, func(impairment api.Impairment) bool { return len(impairment.Affects) == 0 })
}

func describeClockOffset(offset time.Duration) string {
	direction := "ahead of"
	if offset < 0 {
		direction = "behind"
	}
	return fmt.Sprintf("the clock is %v %s the majority, whose time the node uses instead; check NTP", offset.Abs().Round(time.Second), direction)
}

// addMembershipImpairments adds what follows from the node's place in the cluster. layout may be nil.
func (in *instance) addMembershipImpairments(list *impairmentList, layout *ring.Layout) {
	if in.draining.Load() {
		list.add(api.CauseStopping, "the node is stopping", api.AffectsClients)
	}
	if layout == nil {
		// Gossip may have a ring that does not fit the store, which only members.Ready knows.
		_, why := in.members.Ready()
		list.add(api.CauseStarting, why, append(health.AllQuorums(), api.AffectsClients)...)
		return
	}
	select {
	case <-in.formed:
	default:
		if !in.OutOfService() { // that reason matters more
			list.add(api.CauseStarting, gossip.StartCheckReason, api.AffectsClients)
		}
	}

	// Ask gossip alone. members.Ready also fails for a faulty store, which would be taken for isolation
	// here. addReplicaImpairments reports that under its own cause.
	ok, why := in.members.Membership.Ready()
	switch {
	case ok, in.draining.Load():
	case in.members.IsServingMember() && in.members.IsOutdated():
		list.add(api.CauseOutdated, why, api.AffectsChanges, api.AffectsClients)
	case in.members.IsServingMember():
		list.add(api.CauseIsolated, why, api.AffectsClients)
	case !layout.IsMember(in.store.NodeID()):
		list.add(api.CauseNotMember, why, api.AffectsClients)
	case in.members.IsCheckingEpoch() && !in.OutOfService():
		list.add(api.CauseStarting, why, append(health.AllQuorums(), api.AffectsClients)...)
	default:
		list.add(api.CauseOutOfService, why, append(health.AllQuorums(), api.AffectsClients)...)
	}
}

// addReplicaImpairments runs the checks by which the node refuses requests, whatever their key.
func (in *instance) addReplicaImpairments(list *impairmentList, layout *ring.Layout) {
	local := in.coordinator.Replica()
	list.addRefusal(local.CheckReadable(), api.AffectsReads, api.AffectsLinearizable)
	list.addRefusal(local.CheckWritable(), api.AffectsWrites, api.AffectsLinearizable)
	list.addRefusal(local.CheckCanVote(layout), api.AffectsLinearizable)

	if err := in.checkDisk(); err != nil {
		// Such a store can neither record a vote nor adopt new settings and users.
		list.addRefusal(err, api.AffectsWrites, api.AffectsLinearizable, api.AffectsChanges)
		// If all nodes have the fault, they must stay ready for reads.
		if local.CheckReadable() != nil || in.regionHasWorkingDisk(layout) {
			list.addRefusal(err, api.AffectsClients)
		}
	}
	if in.topology.IsAbstaining(layout) {
		list.add(api.CauseAbstaining, abstainingMessage, api.AffectsChanges)
	}
	if in.store.HasFailingRead() {
		// It is unknown which keys are affected, and a write reads the stored object too.
		list.add(api.CauseDiskFailed, "the disk fails reads of some or all keys"+diskAdvice, api.AffectsReads, api.AffectsWrites, api.AffectsLinearizable)
	}
}

// addRecovery adds the replica groups that this node owns, but in which it may lack data.
func (in *instance) addRecovery(list *impairmentList, layout *ring.Layout) {
	groups := in.ownedRecoveringGroups(layout)
	if len(groups) == 0 {
		return
	}
	impairment := api.Impairment{
		Cause:      api.CauseRecovering,
		Affects:    []string{api.AffectsReads, api.AffectsLinearizable},
		Partitions: map[int][]int{},
		Message:    "it may have lost keys that have no other replica: restore its data directory, or accept the loss that GET /v1/node lists",
	}
	for _, group := range groups {
		impairment.Partitions[group.N] = append(impairment.Partitions[group.N], group.Partition)
	}

	// No other node would serve clients better in the groups of which this is the only owner.
	if shared := in.repairer.RecoveringPartitions(); shared > 0 {
		impairment.Affects = append(impairment.Affects, api.AffectsClients)
		impairment.Message = fmt.Sprintf("recovering from data loss or a restored copy: %d partitions are excluded from read quorums until they have synced with every other owner", shared)
		for _, o := range in.members.Nodes() {
			if o.Health == gossip.Dead && len(in.repairer.StopRisks(o.ID)) > 0 {
				impairment.Message += fmt.Sprintf("; %s is dead: bring it back, or remove or replace it", in.nodeName(o.ID))
			}
		}
	}
	*list = append(*list, impairment)
}

// ownedRecoveringGroups lists, in order, the replica groups that this node owns, but in whose read quorums
// it does not count.
func (in *instance) ownedRecoveringGroups(layout *ring.Layout) []ring.ReplicaGroup {
	return slices.DeleteFunc(in.repairer.RecoveringGroups(), func(group ring.ReplicaGroup) bool {
		return group.Partition >= layout.Partitions() || !layout.Owns(in.store.NodeID(), group.Partition, group.N)
	})
}

// observedImpairments lists the other nodes of the ring on which this node's requests cannot count. They
// may not know that themselves. isChecked says whether enough is known about the MTU of a link.
func (in *instance) observedImpairments(isChecked func(ring.NodeID) bool) (observed []api.Impairment) {
	for _, n := range in.members.Nodes() {
		isPeer := n.ID != in.store.NodeID() && (n.Member || n.Joining || n.Incompatible) // the last cannot join, and health must say why
		isUsable := n.Health == gossip.Alive && isChecked(n.ID)
		if !isPeer || isUsable {
			continue
		}
		impairment := api.Impairment{
			Node:    in.nodeName(n.ID),
			NodeID:  string(n.ID),
			SeenBy:  []string{in.nodeName(in.store.NodeID())},
			Cause:   api.CauseUnreachable,
			Affects: health.AllQuorums(),
			Message: "it cannot be reached; if it is running, check the network in both directions",
		}
		switch {
		case n.Health == gossip.Alive:
			// A restart or a change of the network may have left the link with a wrong MTU.
			impairment.Cause = api.CauseLinkUnchecked
			impairment.Message = "the link to it has not been checked yet"
		case n.DiskFailed:
			impairment.Cause = api.CauseDiskFailed
			impairment.Message = "it went offline after a disk error, and returns once it can open its store; see its log" + diskAdvice
		case n.Incompatible:
			impairment.Cause = api.CauseIncompatible
			impairment.Message = "they have no protocol version in common; " + in.members.IncompatibleAdvice(n.ID)
		case n.LosesLargePackets:
			impairment.Cause = api.CauseLargePacketsLost
			impairment.Message = "only small requests can succeed; check the MTU of the network interfaces and tunnels between the nodes"
		case n.Health == gossip.Unreachable:
			impairment.Message = "it cannot be reached; if it is running, open its TCP port " + n.PeerAddr + " to the other nodes, or correct its RONDO_ADVERTISE"
		}
		observed = append(observed, impairment)
	}
	return observed
}

// knownImpairments lists the impairments of all nodes, as far as this one knows them without asking.
func (in *instance) knownImpairments() []api.Impairment {
	// A node without a ring would otherwise raise an alert for each member with which it is incompatible.
	observed := slices.DeleteFunc(in.observedImpairments(in.client.HasCheckedMTU), func(impairment api.Impairment) bool {
		n, _ := in.members.Node(ring.NodeID(impairment.NodeID))
		return !n.Member && !n.Joining
	})
	return append(in.impairments(), observed...)
}

// checkImpairments is knownImpairments for safe-to-stop, which must not rely on an old check of a link.
func (in *instance) checkImpairments(ctx context.Context) []api.Impairment {
	in.client.CheckLinks(ctx)
	return append(in.impairments(), in.observedImpairments(in.client.HasRecentMTUCheck)...)
}
