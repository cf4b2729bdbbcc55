package antientropy

import (
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/rondodb/rondo/antientropy/gc"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// recovery tracks the groups for which this node does not count towards read quorums. The
// store holds the durable state. This adds what is needed to decide when a group may serve again.
type recovery struct {
	config    *Config
	self      ring.NodeID
	sequence  *atomic.Uint64 // see Repairer.sequence
	schedule  *schedule
	peerSyncs *peerSyncs

	// groupCount caches len(groups). It is -1 before the first reload.
	groupCount atomic.Int64

	// mu guards the fields below. It is also held while groups stop or resume serving, and while
	// garbage collection changes timestamps.
	mu pacing.Mutex

	groups      map[ring.ReplicaGroup]bool // the store's state at the last reload
	initialized bool                       // reload has run

	// lostAt holds the Repairer.sequence at which this process noticed that a group stopped serving.
	lostAt map[ring.ReplicaGroup]uint64

	// targets holds the garbage collection timestamps that a group must have before it serves again.
	targets map[ring.ReplicaGroup]timestampTarget
}

// timestampTarget holds lower bounds for the garbage collection timestamps of a group.
type timestampTarget struct {
	closed uint64 // the highest closed timestamp of any other owner
	stable uint64 // the highest collected timestamp of any other owner
}

func newRecovery(config *Config, sequence *atomic.Uint64, schedule *schedule, syncs *peerSyncs) *recovery {
	r := &recovery{
		config:    config,
		self:      config.Membership.Self(),
		sequence:  sequence,
		schedule:  schedule,
		peerSyncs: syncs,
		lostAt:    make(map[ring.ReplicaGroup]uint64),
		targets:   make(map[ring.ReplicaGroup]timestampTarget),
	}
	r.groupCount.Store(-1)
	return r
}

// mayBeNeeded returns false if no group was recovering at the last reload. It takes no lock.
func (r *recovery) mayBeNeeded() bool { return r.groupCount.Load() != 0 }

// raiseTimestampTarget merges another owner's timestamps into the group's target. The caller must
// hold mu.
func (r *recovery) raiseTimestampTarget(group ring.ReplicaGroup, closed, collected uint64) {
	target := r.targets[group]
	target.closed = max(target.closed, closed)
	target.stable = max(target.stable, collected)
	r.targets[group] = target
}

// RecoveringGroups returns, sorted, the groups for which this node does not count towards read quorums,
// including groups that it does not own. It is cheap.
func (r *Repairer) RecoveringGroups() []ring.ReplicaGroup { return r.config.Store.RecoveringGroups() }

// RecoveringPartitions returns the number of partitions in which this node must sync with other
// owners before it counts towards read quorums. It is cheap if there are none.
func (r *Repairer) RecoveringPartitions() int {
	recovering := r.config.Store.RecoveringGroups()
	layout := r.config.Membership.Layout()
	if layout == nil {
		return 0
	}
	return countPartitions(recovering, func(group ring.ReplicaGroup) bool {
		return isOwner(layout, group, r.self) && len(layout.Owners(group.Partition, group.N)) > 1
	})
}

// countPartitions returns the number of distinct partitions among the groups that match. The groups
// must be sorted.
func countPartitions(groups []ring.ReplicaGroup, matches func(ring.ReplicaGroup) bool) int {
	count := 0
	lastCounted := -1
	for _, group := range groups {
		if group.Partition != lastCounted && matches(group) {
			count++
			lastCounted = group.Partition
		}
	}
	return count
}

// isValidSync reports whether a successful exchange counts towards the recovery of a group, or
// towards evicting it. The exchange must have begun after the group stopped serving, under a recent
// enough ring version. The caller must hold mu.
func (r *recovery) isValidSync(layout *ring.Layout, group ring.ReplicaGroup, last peerSync) bool {
	minVersion := layout.MinVersion()
	if !isOwner(layout, group, r.self) { // a pending or former owner
		minVersion = changeStartVersion(layout)
	}
	return last.seq > r.lostAt[group] && last.ringVersion >= minVersion
}

// hasSyncedWith reports whether the last successful exchange of a group with a peer is valid; see
// isValidSync. The caller must hold mu.
func (r *recovery) hasSyncedWith(layout *ring.Layout, group ring.ReplicaGroup, peer ring.NodeID) bool {
	return r.isValidSync(layout, group, r.peerSyncs.get(group, peer))
}

// needsSyncWith reports whether this node must still sync any group with a peer to resume serving.
func (r *recovery) needsSyncWith(peer ring.NodeID) bool {
	layout := r.config.Membership.Layout()
	if layout == nil || !r.mayBeNeeded() {
		return false
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.config.Store.RecoveringGroups(), func(group ring.ReplicaGroup) bool {
		return bothOwn(layout, group, r.self, peer) && !r.hasSyncedWith(layout, group, peer)
	})
}

// groupsThatPostponeOffers returns the recovering groups that cannot judge an offered object yet. They
// would take a version that they have lost for a deleted one, or lack the timestamps that reveal one.
//
// A ring change may wait for an offer, while an owner's recovery waits for the end of that change. Such
// an owner therefore postpones offers only until it has what the surviving owners can give it.
func (r *recovery) groupsThatPostponeOffers(layout *ring.Layout) map[ring.ReplicaGroup]bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	postponed := make(map[ring.ReplicaGroup]bool)
	for _, group := range r.reload() {
		mayWaitForChange := layout.Phase() != ring.Stable && isOwner(layout, group, r.self)
		mayHaveMore := func(peer ring.NodeID) bool {
			// canFinish keeps discarding the syncs with peers that have lost their data too.
			return !r.hasSyncedWith(layout, group, peer) && !r.peerSyncs.get(group, peer).peerRecovering
		}
		postponed[group] = !mayWaitForChange || slices.ContainsFunc(survivingOwners(layout, group, r.self), mayHaveMore)
	}
	return postponed
}

// detectRollback compares a peer's collected timestamps with the local stable timestamps.
//
// No owner collects up to a timestamp until all owners have durably stored it as stable. So if the
// peer is ahead, this node's disk was rolled back, and the affected groups stop serving until
// they have synced again.
func (r *recovery) detectRollback(peer ring.NodeID, peerGroups []groupRoot) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	var behind []groupRoot
	for _, remote := range peerGroups {
		if remote.collected > r.config.Store.Timestamps(remote.group).Stable {
			behind = append(behind, remote)
			r.raiseTimestampTarget(remote.group, 0, remote.collected)
		}
	}
	if len(behind) == 0 {
		return nil
	}

	// Recovering groups are expected to be behind.
	recovering := toSet(r.reload())
	var rolledBack []ring.ReplicaGroup
	for _, remote := range behind {
		if !recovering[remote.group] {
			rolledBack = append(rolledBack, remote.group)
		}
	}
	if len(rolledBack) > 0 {
		if err := r.markRolledBack(peer, rolledBack); err != nil {
			return err
		}
	}
	r.raiseClosedTimestamps(behind)
	return nil
}

// markRolledBack reports a rollback that an exchange with a peer has revealed, stops serving the
// groups, and starts their recovery. The caller must hold mu.
func (r *recovery) markRolledBack(peer ring.NodeID, groups []ring.ReplicaGroup) error {
	peerName := r.config.NodeName(peer)
	reason := fmt.Sprintf("rolled back: %s has garbage collected partition %d in a round that this node has no record of", peerName, groups[0].Partition)
	r.config.Logger.Error("this node was rolled back", "partitions", ring.CountPartitions(groups), "peer", peerName)

	if r.config.OnRollback != nil {
		if err := r.config.OnRollback(reason); err != nil {
			return fmt.Errorf("record that this node was rolled back: %w", err)
		}
	}
	if err := r.config.Store.SetState(groups, storage.Recovering, reason); err != nil {
		return fmt.Errorf("mark replica groups as recovering: %w", err)
	}
	r.reload()
	r.schedule.exchangeSoon(r.schedule.coOwners()...)
	return nil
}

// raiseClosedTimestamps raises the local closed timestamps to a peer's collected timestamps. This
// cannot wait for recovery: the other owners would discard any new version with an older timestamp as
// garbage collected. Failures are only logged, because the next exchange retries. The caller must
// hold mu.
func (r *recovery) raiseClosedTimestamps(peerGroups []groupRoot) {
	groupsByTimestamp := make(map[uint64][]ring.ReplicaGroup)
	for _, remote := range peerGroups {
		if r.config.Store.Timestamps(remote.group).Closed < remote.collected {
			groupsByTimestamp[remote.collected] = append(groupsByTimestamp[remote.collected], remote.group)
		}
	}
	for timestamp, groups := range groupsByTimestamp {
		if err := r.config.Store.SetClosed(groups, timestamp); err != nil {
			r.config.Logger.Warn("cannot raise the closed timestamp; will retry", "partitions", ring.CountPartitions(groups), "error", err)
		}
	}
}

// reload reloads the recovering groups from the store, and returns them. For a
// group that has stopped serving since the previous call, exchanges that began earlier no longer
// count. The caller must hold mu.
func (r *recovery) reload() []ring.ReplicaGroup {
	groups := r.config.Store.RecoveringGroups()
	r.groupCount.Store(int64(len(groups)))

	if r.initialized {
		seq := r.sequence.Add(1)
		for _, group := range groups {
			if !r.groups[group] {
				r.lostAt[group] = seq
			}
		}
	}
	r.groups = toSet(groups)
	r.initialized = true
	return groups
}

// tryFinish calls finish and logs its error. A later call retries.
func (r *recovery) tryFinish() {
	if err := r.finish(); err != nil {
		r.config.Logger.Error("cannot return synced partitions to read quorums", "error", err)
	}
}

// finish resumes serving all groups that have finished syncing; see canFinish.
func (r *recovery) finish() error {
	r.mu.Lock()
	defer r.mu.Unlock()

	recovering := r.reload()
	layout := r.config.Membership.Layout()
	if len(recovering) == 0 || layout == nil {
		return nil
	}

	lossAccepted := r.config.Store.IsLossAccepted() || layout.IsRebuild()
	restored := r.config.Store.IsRestoredOrLossAccepted()
	replicaCounts := r.config.AgreedReplicaCounts()
	var synced []ring.ReplicaGroup
	for _, group := range recovering {
		neverUsed := len(replicaCounts) > 0 && !slices.Contains(replicaCounts, group.N)
		if r.canFinish(layout, group, restored, lossAccepted || neverUsed) {
			synced = append(synced, group)
		}
	}
	synced = r.raiseGCTimestamps(synced)
	if len(synced) == 0 {
		return nil
	}

	if err := r.config.Store.SetState(synced, storage.Serving, ""); err != nil {
		return fmt.Errorf("mark replica groups as synced: %w", err)
	}
	r.reload()
	return nil
}

// canFinish reports whether a recovering group has synced with all its sources and may serve
// again. restored says that the local store was restored from a backup. ignoreLoss says that data
// loss is impossible in this group, or has been accepted by an operator. The caller must hold
// mu.
//
// An acknowledged write is on a majority of the owners in some primary region. If such a majority has
// lost data, the write may be gone, so syncing with each other does not qualify them to serve. An
// operator must then accept the loss, or has implicitly done so by restoring all of them from backups.
// Pending owners follow a different rule; see exchange.mayMissWrites.
func (r *recovery) canFinish(layout *ring.Layout, group ring.ReplicaGroup, restored, ignoreLoss bool) bool {
	if !isOwnerOrPending(layout, group, r.self) {
		return false
	}

	var recoveringPeers []ring.NodeID
	allRestored := restored
	for _, id := range syncSources(layout, group, r.self) {
		last := r.peerSyncs.get(group, id)
		if !r.isValidSync(layout, group, last) {
			return false
		}
		if last.peerRecovering {
			recoveringPeers = append(recoveringPeers, id)
			allRestored = allRestored && last.peerRestored
		}
	}
	if ignoreLoss || allRestored || isGainingGroup(layout, group, r.self) {
		return true
	}

	majorityLostData := func(regionOwners []ring.NodeID) bool {
		return 2*countOwnersAmong(regionOwners, append(recoveringPeers, r.self)) > len(regionOwners)
	}
	if slices.ContainsFunc(layout.PrimaryOwners(group.Partition, group.N), majorityLostData) {
		// Sync with those peers again. One of them may have resumed serving by then.
		r.peerSyncs.invalidate(group, recoveringPeers)
		return false
	}
	return true
}

// raiseGCTimestamps raises the garbage collection timestamps of synced groups to their targets, and
// returns the groups for which that succeeded. The caller must hold mu.
//
// The stable timestamp must be raised before the group serves, or the next exchange would report a
// rollback. Raising it is safe, because all owners had everything up to a collected timestamp, and
// this node has now synced with them.
//
// The closed timestamp must be at least every other owner's before this node creates versions. The
// others discard unknown versions below their stable timestamp, and every stable timestamp was a
// closed timestamp first.
func (r *recovery) raiseGCTimestamps(groups []ring.ReplicaGroup) (raised []ring.ReplicaGroup) {
	groupsByTarget := make(map[timestampTarget][]ring.ReplicaGroup)
	for _, group := range groups {
		current := r.config.Store.Timestamps(group)
		target := r.targets[group]
		target.closed = max(current.Closed, target.closed, target.stable)
		target.stable = max(current.Stable, target.stable)
		if target.closed == current.Closed && target.stable == current.Stable {
			raised = append(raised, group)
		} else {
			groupsByTarget[target] = append(groupsByTarget[target], group)
		}
	}

	for target, groups := range groupsByTarget {
		failures := gc.SetOrBisect(groups, func(batch []ring.ReplicaGroup) error {
			if err := r.config.Store.SetClosed(batch, target.closed); err != nil {
				return err
			}
			return r.config.Store.SetStable(batch, target.stable)
		})
		for _, group := range groups {
			if err := failures[group]; err != nil {
				r.config.Logger.Warn("cannot raise garbage collection timestamps; will retry", "partition", group.Partition, "n", group.N, "error", err)
				continue
			}
			raised = append(raised, group)
		}
	}
	return raised
}

// fetchGCTimestamps is the last step of an exchange. It fetches the peer's garbage collection
// timestamps for the groups that are now equal and that this node does not serve yet. This
// node never had those timestamps, or may have lost them with its data. See raiseGCTimestamps for
// why it needs them.
func (x *exchange) fetchGCTimestamps() error {
	var request timestampsRequest
	var groupIndexes []int
	for i, group := range x.groups {
		if group.Error == "" && group.needsRecovery {
			request.groups = append(request.groups, group.ReplicaGroup)
			groupIndexes = append(groupIndexes, i)
		}
	}
	if len(request.groups) == 0 {
		return nil
	}
	response, err := callPeer(x, timestampsMethod, request)
	if err != nil {
		return err
	}

	x.recovery.mu.Lock()
	defer x.recovery.mu.Unlock()
	for i, group := range request.groups {
		progress := &x.groups[groupIndexes[i]]
		progress.hasTimestamps = true
		progress.peerRecovering = response.recovering.has(i)
		progress.peerRestored = response.restored
		x.peerSyncs.setPeerRecovering(group, x.peer, progress.peerRecovering)
		x.recovery.raiseTimestampTarget(group, response.timestamps[i].Closed, response.timestamps[i].Collected)

		if x.role == rolePendingOwner && progress.peerRecovering && x.mayMissWrites(group) {
			x.failGroup(groupIndexes[i], `%s has lost data that may have no other replica: restore its data, or cancel the ring change and request it again with "accept_loss":true (--accept-loss)`, x.config.NodeName(x.peer))
		}
	}
	return nil
}

// mayMissWrites reports whether an acknowledged write may be on none of a pending owner's sources,
// given that the peer has lost data of the group. If so, the pending owner must not start serving.
// Only losses during the ring change matter: a change starts only if nothing is missing, or if the
// operator has accepted the loss.
//
// If writes may be missing, it also invalidates the syncs with all owners that lost data, so that they
// are repeated. Any of these owners may get its data back.
func (x *exchange) mayMissWrites(group ring.ReplicaGroup) bool {
	// A group is empty if no bucket uses its replica count.
	_, inUse := x.config.Buckets.ReplicaCounts(nil)
	if x.layout.AcceptsLoss() || !slices.Contains(inUse, group.N) {
		return false
	}

	recoveringOwners := []ring.NodeID{x.peer}
	for _, id := range survivingOwners(x.layout, group, x.peer) {
		if x.peerSyncs.get(group, id).peerRecovering {
			recoveringOwners = append(recoveringOwners, id)
		}
	}

	alreadyTransferred := !slices.Contains(x.config.Store.RecoveringGroups(), group)
	mayLoseData := func(regionOwners []ring.NodeID) bool {
		lost := countOwnersAmong(regionOwners, x.layout.LostMembers())
		recovering := countOwnersAmong(regionOwners, recoveringOwners)
		if alreadyTransferred && lost > 0 && 2*recovering <= len(regionOwners) {
			// This node received the group before these owners lost their data. Every later write was
			// also sent to this node and is on a majority of the owners, so an intact owner has it.
			// Writes that only a lost member accepted, before it came back, are given up.
			return false
		}
		return ring.MayLoseData(len(regionOwners), lost, recovering)
	}
	if !slices.ContainsFunc(x.layout.PrimaryOwners(group.Partition, group.N), mayLoseData) {
		return false
	}
	x.peerSyncs.invalidate(group, recoveringOwners)
	return true
}
