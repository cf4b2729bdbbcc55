package antientropy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

// exchangeRole is the initiator's relationship to the groups of an exchange. The peer is always a
// current owner.
type exchangeRole uint8

const (
	// roleOwner is regular anti-entropy between two owners.
	roleOwner exchangeRole = iota

	// rolePendingOwner fetches groups that this node gains in a ring change, or must catch up on.
	rolePendingOwner

	// roleFormerOwner hands over groups that this node no longer owns. The peer receives what it
	// lacks, and sends nothing back.
	roleFormerOwner
)

var allRoles = [...]exchangeRole{roleOwner, rolePendingOwner, roleFormerOwner}

// exchangeResult is the outcome of an exchange.
type exchangeResult struct {
	api.RepairProgress
	Began  time.Time
	Ring   uint64        // ring version under which the exchange ran
	Groups []groupResult // sorted by group
	seq    uint64        // Repairer.sequence when the exchange began
}

// groupResult is the outcome of an exchange for one replica group.
type groupResult struct {
	ring.ReplicaGroup
	Equal bool   // everything that either node held when the exchange began is now on both
	Error string // why the group is not equal

	// These are known only if this node needed the exchange to start serving.
	peerRecovering bool // the peer does not serve the group
	peerRestored   bool // the peer's store was restored from a backup
}

// group returns the result for one group. A group that was not compared is not equal.
func (r *exchangeResult) group(group ring.ReplicaGroup) groupResult {
	i, found := slices.BinarySearchFunc(r.Groups, group, groupResult.Compare)
	if !found {
		return groupResult{ReplicaGroup: group, Error: "not compared"}
	}
	return r.Groups[i]
}

// firstError describes the first problem of the exchange, or returns "" if there was none. err is the
// error that the exchange returned. A postponed group is not a problem.
func (r *exchangeResult) firstError(err error) string {
	if err != nil {
		return err.Error()
	}
	for _, group := range r.Groups {
		if !group.Equal && group.Error != reasonPostponed {
			return fmt.Sprintf("partition %d (n=%d): %s", group.Partition, group.N, group.Error)
		}
	}
	return ""
}

// exchangeWithPeer syncs the given groups with a peer, or all shared groups if groups is nil. Both
// nodes keep accepting writes. It first waits for any other exchange with the same peer and role,
// so the result always describes a time after the call. If it fails, the result is still valid for
// the groups that were completed. onProgress, if not nil, is called between requests.
func (r *Repairer) exchangeWithPeer(ctx context.Context, peer ring.NodeID, role exchangeRole, groups []ring.ReplicaGroup, onProgress func(api.RepairProgress)) (exchangeResult, error) {
	unlock, err := r.schedule.lockPeer(ctx, peerRole{peer, role})
	if err != nil {
		return exchangeResult{}, fmt.Errorf("exchange with %s: %w", r.config.NodeName(peer), err)
	}
	defer unlock()

	x := &exchange{
		Repairer: r,
		ctx:      ctx,
		peer:     peer,
		role:     role,
		window:   listWindow,
		began:    time.Now(),
		seq:      r.sequence.Add(1),
	}
	err = x.run(groups, onProgress)
	result := x.result(err)

	r.peerSyncs.record(peer, &result)
	isFullExchange := role == roleOwner && groups == nil
	if isFullExchange {
		r.catchUp.recordFullExchange(peer, &result, err)
	}
	if isFullExchange && result.firstError(err) == "" {
		r.lag.RecordExchange(peer, result.Began)
	}
	if layout := r.config.Membership.Layout(); layout != nil {
		r.clearDroppedHintFlags(layout, peer, &result)
	}
	r.recovery.tryFinish()
	r.counters.update(func(totals *api.Repair) {
		totals.Exchanges++
		totals.ObjectsSent += uint64(result.Sent)
		totals.ObjectsReceived += uint64(result.Received)
		totals.Bytes += uint64(result.Bytes)
		if err != nil {
			totals.Failed++
		}
	})

	if err != nil {
		return result, fmt.Errorf("exchange with %s: %w", r.config.NodeName(peer), err)
	}
	return result, nil
}

// syncGroupsForGC runs an exchange with another owner on behalf of garbage collection. It returns the
// groups that are not known to be equal afterwards, each with the reason.
func (r *Repairer) syncGroupsForGC(ctx context.Context, peer ring.NodeID, groups []ring.ReplicaGroup) map[ring.ReplicaGroup]string {
	result, err := r.exchangeWithPeer(ctx, peer, roleOwner, groups, nil)
	unequal := make(map[ring.ReplicaGroup]string)
	for _, group := range groups {
		outcome := result.group(group)
		if outcome.Equal {
			continue
		}
		unequal[group] = outcome.Error
		if err != nil {
			unequal[group] = err.Error()
		}
	}
	return unequal
}

// clearDroppedHintFlags clears the flags that record that hints were dropped at the hint limit. The
// flag of a target and partition is cleared once an exchange has found every non-empty group equal
// that this node shares with the target in that partition. The flags need not trigger exchanges,
// because one starts anyway as soon as a node reconnects.
func (r *Repairer) clearDroppedHintFlags(layout *ring.Layout, peer ring.NodeID, result *exchangeResult) {
	hintStats, _ := r.config.Store.HintStats()
	for _, stat := range hintStats {
		if len(stat.Divergent) == 0 {
			continue
		}

		stillDivergent := make(map[int]bool)
		for _, group := range r.config.Store.Groups() {
			equal := stat.Target == peer && result.group(group).Equal
			if !equal && bothOwn(layout, group, r.self, stat.Target) {
				stillDivergent[group.Partition] = true
			}
		}

		for _, partition := range slices.Clone(stat.Divergent) {
			if stillDivergent[partition] {
				continue
			}
			if err := r.config.Store.ClearDivergent(stat.Target, partition); err != nil {
				r.config.Logger.Warn("cannot clear the dropped-hints flag", "target", r.config.NodeName(stat.Target), "partition", partition, "error", err)
			}
		}
	}
}

// exchange is the initiator's state during one exchange. Only one goroutine uses it.
type exchange struct {
	*Repairer
	ctx      context.Context
	peer     ring.NodeID
	role     exchangeRole
	layout   *ring.Layout // the exchange fails if the ring version changes
	began    time.Time
	seq      uint64          // Repairer.sequence when the exchange began
	priority pacing.Priority // of this node's work; see choosePriority
	task     *pacing.Task    // throttles the work since the last wait; see resumeWork
	window   int             // maximum number of leaves plus digests in one lists request

	groups   []groupProgress
	progress api.RepairProgress
	loader   treeLoader

	// Known differences move through these queues, from top to bottom.
	nodes     []nodeRef    // stack of inner tree nodes that differ
	leaves    []leafRef    // stack of leaves that differ
	ranges    []*leafRange // leaves that were read locally, but not yet compared with the peer
	push      pushRequest  // objects to send to the peer
	pushBytes int          // approximate encoded size of push
}

// groupProgress is the state of one replica group during an exchange.
type groupProgress struct {
	groupResult
	rootCompared bool
	pending      int  // tree nodes, leaves and objects in the exchange's queues
	received     bool // objects from the peer were merged locally

	// needsRecovery is true if this node needs the exchange to start serving. It then also needs the
	// peer's garbage collection timestamps.
	needsRecovery bool
	hasTimestamps bool // those timestamps were received
}

// isComplete reports whether the group is finished even if the exchange was aborted. A group that
// received objects is not, because they may not have been fsynced.
func (g *groupProgress) isComplete() bool {
	lacksTimestamps := g.needsRecovery && !g.hasTimestamps
	return g.rootCompared && g.pending <= 0 && !g.received && !lacksTimestamps
}

// run compares roots, inner nodes, leaves and finally objects. It then fsyncs what it received and,
// if this node does not serve a group yet, fetches the peer's garbage collection timestamps.
func (x *exchange) run(groups []ring.ReplicaGroup, onProgress func(api.RepairProgress)) error {
	x.layout = x.config.Membership.Layout()
	if err := x.selectGroups(groups); err != nil {
		return err
	}
	x.priority = x.choosePriority()
	x.resumeWork()
	if err := x.compareRoots(groups == nil); err != nil {
		return err
	}
	if x.role == roleOwner {
		x.shuffleRoots()
	} else {
		x.postponeExcessGroups()
	}

	for x.hasQueuedWork() {
		if onProgress != nil {
			onProgress(x.progress)
		}
		if err := x.sendNextRequest(); err != nil {
			return err
		}
	}

	if err := x.fsyncReceived(); err != nil {
		return err
	}
	return x.fetchGCTimestamps()
}

func (x *exchange) hasQueuedWork() bool {
	return len(x.nodes)+len(x.leaves)+len(x.ranges)+x.pushBytes > 0
}

// sendNextRequest processes one request's worth of a queue. It descends further only when it runs short of
// leaves, because hinted handoff and other exchanges may repair many of the remaining ones meanwhile, and
// comparing their hashes is much cheaper than reading them.
func (x *exchange) sendNextRequest() error {
	switch {
	case len(x.nodes) > 0 && len(x.leaves)+len(x.ranges) < x.window:
		return x.compareNodes()
	case len(x.leaves)+len(x.ranges) > 0:
		return x.compareLeafObjects()
	default:
		return x.sendPush()
	}
}

// selectGroups initializes x.groups with the given groups, or with all shared groups if groups is nil.
func (x *exchange) selectGroups(groups []ring.ReplicaGroup) error {
	switch {
	case x.layout == nil:
		return message.CheckRingVersion(nil, 0) // the error for "no ring yet"
	case x.peer == x.self:
		return errors.New("a node cannot exchange with itself")
	case groups == nil:
		groups = x.groupsToCompare(x.layout, x.peer, 0, x.layout.Partitions())
	default:
		groups = sortUnique(slices.Clone(groups))
	}

	x.loader = x.newTreeLoader(x.layout)
	recovering := toSet(x.config.Store.RecoveringGroups())
	for _, group := range groups {
		if !x.role.mayExchange(x.layout, group, x.self, x.peer) {
			// Ownership has changed since the caller chose the groups.
			return message.StaleRingError(notSharedReason(group))
		}
		x.groups = append(x.groups, groupProgress{
			groupResult:   groupResult{ReplicaGroup: group},
			needsRecovery: x.role == rolePendingOwner || x.role == roleOwner && recovering[group],
		})
	}
	x.progress.Total = len(x.groups)
	return nil
}

// fsyncReceived makes the received objects durable, before their groups can count as equal.
func (x *exchange) fsyncReceived() error {
	if !slices.ContainsFunc(x.groups, func(g groupProgress) bool { return g.received }) {
		return nil
	}
	err := x.fsync(x.ctx)
	if err == nil {
		return nil
	}
	for i := range x.groups {
		if x.groups[i].received {
			x.failGroup(i, "%v", err)
		}
	}
	return err
}

// result returns the outcome of the exchange. err is the error that run returned.
func (x *exchange) result(err error) exchangeResult {
	result := exchangeResult{RepairProgress: x.progress, Began: x.began, seq: x.seq}
	if x.layout != nil {
		result.Ring = x.layout.Version()
	}
	for _, group := range x.groups {
		switch {
		case group.Error != "":
			// Keep the group's own error.
		case err != nil && !group.isComplete():
			group.Error = err.Error()
		default:
			group.Equal = true
		}
		result.Groups = append(result.Groups, group.groupResult)
	}
	slices.SortFunc(result.Groups, func(a, b groupResult) int { return a.Compare(b.ReplicaGroup) })
	return result
}

// failGroup records why a group will not count as equal. Only the first reason is kept. The exchange
// continues, for this group too.
func (x *exchange) failGroup(groupIndex int, format string, args ...any) {
	group := &x.groups[groupIndex]
	if group.Error == "" {
		group.Error = fmt.Sprintf(format, args...)
	}
}

// addPending records that a tree node, leaf or object of a group was queued.
func (x *exchange) addPending(groupIndex int) { x.groups[groupIndex].pending++ }

// finishPending records that a queued tree node, leaf or object of a group was processed.
func (x *exchange) finishPending(groupIndex int) {
	group := &x.groups[groupIndex]
	group.pending--
	if group.pending == 0 {
		x.progress.Partitions++
	}
}
