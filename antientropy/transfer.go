package antientropy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/cluster/topology"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

const (
	// groupsPerTransfer limits the differing groups that one exchange transfers. An exchange of very
	// many groups may transfer more: one in groupsPerTransfer of them.
	groupsPerTransfer = 64

	// maxMovesForFastPolling is the number of moves up to which progress is checked every
	// minTransferGap. Larger changes are checked every checkInterval.
	maxMovesForFastPolling = 1 << 13

	// progressLogInterval is the time between log messages about an unfinished transfer.
	progressLogInterval = 10 * time.Second
)

// transferState is this node's part in moving data for a ring change, which has three steps:
//
//  1. In the Transferring phase, the node syncs each group that it gains with every current owner
//     that is not lost. The first exchange transfers the data, and the others only the differences.
//     The group then durably gets its garbage collection timestamps, and starts serving.
//  2. Once all members have acknowledged the Joint phase, the node syncs with the same owners again.
//     Every later write reaches a quorum of the new owners, so nothing else can be missed. A restart
//     repeats this step. If the set of primary regions changes, a loss was accepted, or a group
//     shrinks, owners that keep the group also take this step, and keep serving.
//  3. Under the following Stable ring, the node evicts the groups that it no longer owns. See
//     evictLeftovers.
type transferState struct {
	rateLimit pacing.RateLimiter // the operator's limit on received bytes per second
	progress  transferProgress

	syncedVersion  atomic.Uint64 // see Repairer.Synced
	retiredVersion atomic.Uint64 // see Repairer.Retired

	// evictMu serializes eviction with PrepareLayout, so that no group is evicted while a layout is
	// being activated under which this node may own it again.
	evictMu         pacing.Mutex
	preparedVersion uint64 // the newest ring version passed to PrepareLayout; guarded by evictMu

	// Only the runTransfers goroutine uses the remaining fields.
	layout   *ring.Layout // the layout that the fields below refer to; initially nil
	moves    []groupMove
	allAcked bool      // all members have acknowledged the joint version
	ackedSeq uint64    // Repairer.sequence when allAcked was set, else 0; only later exchanges count
	lastLog  time.Time // when progress was last logged
}

// groupMove is a group that a ring change requires this node to sync with other nodes: one that it
// gains, must catch up on, or no longer owns.
type groupMove struct {
	group ring.ReplicaGroup
	peers []ring.NodeID // in order of preference as the source of the bulk transfer
}

// transferProgress holds the status that Repairer.TransferStatus reports. It is safe for concurrent
// use.
type transferProgress struct {
	mu     sync.Mutex
	status topology.TransferStatus
	meter  pacing.Meter // received bytes per second, since the rate limit was last set
}

// update calls change with the lock held.
func (p *transferProgress) update(change func(status *topology.TransferStatus)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change(&p.status)
}

// addBytes counts received bytes.
func (p *transferProgress) addBytes(bytes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.status.Bytes += int64(bytes)
	p.meter.Add(time.Now(), bytes)
}

// forgetRate discards the measured rate, which says nothing about the time under another limit.
func (p *transferProgress) forgetRate() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.meter = pacing.Meter{}
}

// TransferStatus returns this node's progress in transferring data for a ring change. It is cheap.
func (r *Repairer) TransferStatus() topology.TransferStatus {
	progress := &r.transfer.progress
	progress.mu.Lock()
	defer progress.mu.Unlock()

	status := progress.status
	status.Rate = progress.meter.Rate(time.Now())
	return status
}

// Synced returns the newest Transferring or Joint ring version for which this node has done its part:
// it has received all groups that it gains, has recovered all groups that it keeps and, if it is
// leaving, stores no hinted objects for other nodes. The result never decreases. Synced is cheap.
func (r *Repairer) Synced() uint64 { return r.transfer.syncedVersion.Load() }

// Retired returns the newest stable ring version under which this node has evicted all groups that it
// does not own. The result never decreases. Retired is cheap.
func (r *Repairer) Retired() uint64 { return r.transfer.retiredVersion.Load() }

// SetTransferLimit limits the rate at which this node receives data during a ring change, in bytes of
// keys and encoded objects per second. With 0, transfers are throttled only by client load. A new
// limit takes effect within a second. An object larger than the limit is still received, and delays
// the following ones.
func (r *Repairer) SetTransferLimit(bytesPerSecond int64) {
	r.transfer.rateLimit.SetRate(float64(bytesPerSecond))
	r.transfer.progress.forgetRate()
}

// advanceTransfer does the part of a ring change that needs no exchange, and publishes the progress.
// It returns the role of the exchanges that the current phase needs.
func (r *Repairer) advanceTransfer(ctx context.Context) exchangeRole {
	layout := r.config.Membership.Layout()
	if layout == nil {
		return rolePendingOwner
	}
	hasJustStarted := r.transfer.layout == nil
	r.resetTransferForLayout(layout)
	if layout.Phase() == ring.Stable {
		r.evictLeftovers(ctx, layout)
		return roleFormerOwner
	}
	if hasJustStarted && len(r.transfer.moves) > 0 {
		r.countResumedBytes(ctx, layout)
	}
	r.updateTransferProgress(ctx, layout)
	return rolePendingOwner
}

// countResumedBytes publishes how much of the groups that this node gains it has received before it
// restarted. Otherwise the progress would begin at zero again, although the transfer does not.
func (r *Repairer) countResumedBytes(ctx context.Context, layout *ring.Layout) {
	sizes, err := r.EstimateGroupSizes(ctx)
	if err != nil {
		return // the node is stopping
	}
	var resumed int64
	for _, size := range sizes {
		if isGainingGroup(layout, size.ReplicaGroup, r.self) {
			resumed += size.Bytes
		}
	}
	r.transfer.progress.update(func(status *topology.TransferStatus) { status.Resumed = resumed })
}

// resetTransferForLayout recomputes the moves and resets the progress if the ring version has
// changed.
func (r *Repairer) resetTransferForLayout(layout *ring.Layout) {
	transfer := &r.transfer
	if transfer.layout != nil && transfer.layout.Version() == layout.Version() {
		return
	}

	transfer.evictMu.Lock() // waits for operations that began under an older layout
	transfer.preparedVersion = max(transfer.preparedVersion, layout.Version())
	transfer.evictMu.Unlock()

	isNewChange := layout.Phase() != ring.Stable && !continuesRingChange(transfer.layout, layout)
	transfer.layout = layout
	transfer.moves = r.incomingMoves(layout)
	transfer.allAcked = false
	transfer.ackedSeq = 0
	transfer.lastLog = time.Now()

	groups := len(transfer.moves)
	transfer.progress.update(func(status *topology.TransferStatus) {
		*status = topology.TransferStatus{Ring: layout.Version(), Groups: groups, Left: groups, Bytes: status.Bytes, Resumed: status.Resumed}
		if isNewChange {
			status.Bytes = 0
			status.Resumed = 0
		}
	})
	if groups > 0 {
		r.config.Logger.Info("ring change: this node gains partitions", "ring", layout.Version(), "phase", layout.Phase().String())
	}
}

// incomingMoves returns a move for each group that this node gains or must catch up on, for every
// possible replica count.
func (r *Repairer) incomingMoves(layout *ring.Layout) []groupMove {
	if layout.Phase() == ring.Stable {
		return nil
	}
	_, inUse := r.config.Buckets.ReplicaCounts(layout)
	var moves []groupMove
	for group := range groupsInPartitions(0, layout.Partitions()) {
		shrinks := slices.Contains(inUse, group.N) && keepsShrinkingGroup(layout, group, r.self)
		if isGainingGroup(layout, group, r.self) || mustCatchUp(layout, group, r.self) || shrinks {
			moves = append(moves, groupMove{group: group, peers: r.rankTransferSources(layout, group)})
		}
	}
	return moves
}

// rankTransferSources returns the owners from which this node can fetch a group: first those in its
// zone, then those in its region, then the rest. Ties follow the preference list, rotated by a hash
// of the partition to spread the load.
func (r *Repairer) rankTransferSources(layout *ring.Layout, group ring.ReplicaGroup) []ring.NodeID {
	sources := survivingOwners(layout, group, r.self)
	if len(sources) == 0 {
		return sources
	}
	hash := ring.Digest([]byte{byte(group.Partition >> 8), byte(group.Partition)})
	start := int(hash % uint64(len(sources)))
	sources = slices.Concat(sources[start:], sources[:start])

	self, _ := layout.Member(r.self)
	distance := func(id ring.NodeID) int {
		member, _ := layout.Member(id)
		switch {
		case member.Region != self.Region:
			return 2
		case member.Zone != self.Zone:
			return 1
		}
		return 0
	}
	slices.SortStableFunc(sources, func(a, b ring.NodeID) int { return cmp.Compare(distance(a), distance(b)) })
	return sources
}

// isSyncedForMove reports whether the current phase needs no further exchange of a group with a peer.
// The caller must hold recovery.mu.
func (r *Repairer) isSyncedForMove(group ring.ReplicaGroup, peer ring.NodeID) bool {
	last := r.peerSyncs.get(group, peer)
	return last.seq > r.transfer.ackedSeq && r.recovery.isValidSync(r.transfer.layout, group, last)
}

// isMoveDone reports whether a move is complete for the current phase. A gained group must be
// serving and, once all members have acknowledged the joint version, must have synced with all its
// sources again. A group that this node no longer owns must have synced with all its owners. The
// caller must hold recovery.mu.
func (r *Repairer) isMoveDone(m groupMove) bool {
	layout := r.transfer.layout
	if layout.Phase() != ring.Stable {
		// Only gained groups must be serving. An owner that catches up may not resume serving
		// until the change is over; see unrecoveredPartitions.
		notServingYet := r.recovery.groups[m.group] && isGainingGroup(layout, m.group, r.self)
		if notServingYet || !r.recovery.initialized {
			return false
		}
		if r.transfer.ackedSeq == 0 {
			return true
		}
	}

	for _, peer := range m.peers {
		if !r.isSyncedForMove(m.group, peer) {
			return false
		}
	}
	return true
}

// unfinishedMoves returns the moves that are not complete.
func (r *Repairer) unfinishedMoves() []groupMove {
	r.recovery.mu.Lock()
	defer r.recovery.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(r.transfer.moves), r.isMoveDone)
}

// pendingTransfers assigns the groups of unfinished moves to the peers that are ready for an exchange.
func (r *Repairer) pendingTransfers(layout *ring.Layout, role exchangeRole) map[ring.NodeID][]ring.ReplicaGroup {
	groupsByPeer := make(map[ring.NodeID][]ring.ReplicaGroup)
	if r.transfer.layout == nil || r.transfer.layout.Version() != layout.Version() {
		return groupsByPeer
	}
	ready := r.schedule.readyPeers(role)
	moves := r.unfinishedMoves()

	r.recovery.mu.Lock()
	defer r.recovery.mu.Unlock()
	for _, m := range moves {
		isSynced := func(peer ring.NodeID) bool { return r.isSyncedForMove(m.group, peer) }
		// The bulk of a gained group comes from a single source. The other sources wait until then,
		// so that they only send the differences.
		needsBulkTransfer := role != roleFormerOwner && !slices.ContainsFunc(m.peers, isSynced)
		for _, peer := range m.peers {
			if !ready[peer] || isSynced(peer) {
				continue
			}
			groupsByPeer[peer] = append(groupsByPeer[peer], m.group)
			if needsBulkTransfer {
				break
			}
		}
	}
	return groupsByPeer
}

// movesBlocker tells operators what blocks the moves. It returns "" if nothing does, or if the problem
// will resolve itself. If a required peer is dead, it returns the peer's name followed by deadSuffix.
func (r *Repairer) movesBlocker(moves []groupMove, deadSuffix string) string {
	r.recovery.mu.Lock()
	defer r.recovery.mu.Unlock()

	firstError := ""
	for _, m := range moves {
		for _, peer := range m.peers {
			if r.isSyncedForMove(m.group, peer) {
				continue
			}
			if !r.config.Membership.Alive(peer) {
				return r.config.NodeName(peer) + deadSuffix
			}
			if firstError == "" {
				firstError = r.schedule.lastTransferError(peer)
			}
		}
	}
	return firstError
}

// updateTransferProgress publishes and logs the progress of a ring change, and advances Synced once
// this node has completed the current phase.
func (r *Repairer) updateTransferProgress(ctx context.Context, layout *ring.Layout) {
	transfer := &r.transfer
	r.recovery.tryFinish() // recovers groups that need no exchange, and refreshes recovery.groups
	if layout.Phase() == ring.Joint && !transfer.allAcked && r.config.AllAcked(layout.Version()) {
		transfer.allAcked = true
		transfer.ackedSeq = r.sequence.Add(1)
	}

	unfinished := r.unfinishedMoves()
	hinted := r.countHintedObjects(layout)
	done, blocker := r.tryCompleteTransferPhase(ctx, layout, unfinished, hinted)
	transfer.progress.update(func(status *topology.TransferStatus) {
		status.Kept = hinted.count
		status.Error = blocker
		status.Left = len(unfinished)
	})

	switch {
	case done && transfer.syncedVersion.Load() < layout.Version():
		transfer.syncedVersion.Store(layout.Version())
		if len(transfer.moves) > 0 {
			r.config.Logger.Info("data transfer complete", "ring", layout.Version(), "phase", layout.Phase().String(),
				"bytes", r.TransferStatus().Bytes)
		}
	case !done && time.Since(transfer.lastLog) >= progressLogInterval:
		transfer.lastLog = time.Now()
		r.config.Logger.Info("data transfer in progress", "ring", layout.Version(), "steps", len(transfer.moves),
			"remaining", len(unfinished), "bytes", r.TransferStatus().Bytes, "blocked_by", blocker)
	}
}

// tryCompleteTransferPhase reports whether this node has done its part in the current phase of a
// ring change. Before it first returns true for a phase, it makes the received data durable.
// Otherwise blocker tells operators why not. It is "" if the node is making progress, or is only
// waiting for others.
func (r *Repairer) tryCompleteTransferPhase(ctx context.Context, layout *ring.Layout, unfinished []groupMove, hinted hintedObjects) (done bool, blocker string) {
	transfer := &r.transfer
	isLeaving := layout.IsMember(r.self) && !layout.WillBeMember(r.self)
	waitsForAcks := layout.Phase() == ring.Joint && !transfer.allAcked
	unrecovered := r.unrecoveredPartitions(layout)

	switch {
	case len(unfinished) > 0:
		return false, r.movesBlocker(unfinished, " is dead, and may have data that no other owner has: restart it, or cancel the ring change and remove it as dead")
	case waitsForAcks && (len(transfer.moves) > 0 || isLeaving):
		return false, ""
	case unrecovered > 0:
		return false, fmt.Sprintf("has lost data in %s, and must first sync with the other owners", humanize.Plural(unrecovered, "partition"))
	case isLeaving && !hinted.known:
		return false, "is still counting its hints"
	case isLeaving && hinted.count > 0:
		hintsBlocker := r.hints.BlockedReason()
		if hintsBlocker == "" {
			return false, ""
		}
		return false, fmt.Sprintf("holds %s for other nodes: %s", humanize.Plural(hinted.count, "hinted object"), hintsBlocker)
	case transfer.syncedVersion.Load() >= layout.Version():
		return true, ""
	}

	if layout.Phase() == ring.Joint && !r.raiseGainedTimestamps() {
		return false, "cannot raise its garbage collection timestamps yet"
	}
	// This also covers the client writes received during the transfer. No request has waited for this
	// node to fsync them.
	if err := r.fsync(ctx); err != nil {
		return false, fmt.Sprintf("cannot fsync the transferred data: %v", err)
	}
	return true, ""
}

// raiseGainedTimestamps applies the garbage collection timestamps from the latest exchanges to the
// groups of all moves. It reports whether that succeeded for all of them.
func (r *Repairer) raiseGainedTimestamps() bool {
	groups := make([]ring.ReplicaGroup, len(r.transfer.moves))
	for i, m := range r.transfer.moves {
		groups[i] = m.group
	}

	r.recovery.mu.Lock()
	defer r.recovery.mu.Unlock()
	return len(r.recovery.raiseGCTimestamps(groups)) == len(groups)
}

// unrecoveredPartitions counts the partitions that this node keeps through the ring change, and must
// still recover from surviving owners.
//
// A group with a lost owner cannot resume serving until the change is over (see syncSources). The
// change therefore waits only until such a group has synced with the surviving owners.
func (r *Repairer) unrecoveredPartitions(layout *ring.Layout) int {
	r.recovery.mu.Lock()
	defer r.recovery.mu.Unlock()

	return countPartitions(r.config.Store.RecoveringGroups(), func(group ring.ReplicaGroup) bool {
		if !staysOwner(layout, group, r.self) {
			return false
		}
		survivors := survivingOwners(layout, group, r.self)
		for _, id := range survivors {
			if !r.recovery.hasSyncedWith(layout, group, id) {
				return true
			}
		}
		noOwnerIsLost := len(survivors) == len(syncSources(layout, group, r.self))
		return len(survivors) > 0 && noOwnerIsLost
	})
}

// hintedObjects counts the objects that this node stores as a fallback replica for other nodes. Each
// of them may be the only replica of a write.
type hintedObjects struct {
	count int64
	known bool // false while the store is still counting after a restart
}

func (r *Repairer) countHintedObjects(layout *ring.Layout) hintedObjects {
	total := hintedObjects{known: true}
	for partition := range layout.Partitions() {
		count, known := r.config.Store.CountHintsInPartition(partition)
		total.count += count
		total.known = total.known && known
	}
	total.count = max(total.count, 0)
	return total
}
