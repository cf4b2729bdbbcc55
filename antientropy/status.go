package antientropy

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// Status is a snapshot of anti-entropy, hinted handoff and garbage collection on one node.
type Status struct {
	// Trees describes the groups that this node owns. Empty groups are omitted unless they are
	// waiting to sync with another owner.
	Trees []api.MerkleTree

	Repair     api.Repair
	Hints      api.Hints
	Tombstones api.Tombstones

	// Divergent counts the partitions that are not known to be equal on all owners, or for which
	// hints were dropped.
	Divergent int
}

// RepairTotals returns the repair counters since the node started. It is cheap.
func (r *Repairer) RepairTotals() api.Repair {
	r.counters.mu.Lock()
	defer r.counters.mu.Unlock()
	return r.counters.totals
}

// HintsStalledFor returns for how long hints for a live node have not been delivered. It does no I/O.
func (r *Repairer) HintsStalledFor() time.Duration { return r.hints.LongestStall() }

// CollectionBlockedFor returns for how long garbage collection has been blocked. It does no I/O.
func (r *Repairer) CollectionBlockedFor() time.Duration { return r.gc.LongestBlockage() }

// Status returns the current state. It is cheap enough to call for every metrics scrape.
func (r *Repairer) Status() Status {
	status := Status{
		Trees:      []api.MerkleTree{},
		Hints:      r.hints.Status(),
		Tombstones: r.gc.Status(),
		Repair:     r.RepairTotals(),
	}
	if completed := r.scrub.lastCompleted.Load(); completed != nil {
		status.Repair.ScrubAgeS = secondsSince(*completed)
	}
	status.Repair.CatchingUp = r.CatchingUpPartitions()
	status.Tombstones.Refused = r.counters.alreadyCollected.Load()
	layout := r.config.Membership.Layout()
	if layout == nil {
		return status
	}

	recovering := r.config.Store.RecoveringGroups()
	isRecovering := toSet(recovering)
	divergent := make(map[int]bool)
	for _, group := range sortUnique(append(r.config.Store.Groups(), recovering...)) {
		if !isOwner(layout, group, r.self) {
			continue
		}
		tree := api.MerkleTree{Partition: group.Partition, N: group.N, Synced: !isRecovering[group]}
		tree.Peers, tree.SyncAgeS = r.peerSyncAges(layout, group)
		hasPeers := len(tree.Peers) > 0
		root := r.config.Store.Root(group)
		if root == 0 && (tree.Synced || !hasPeers) {
			continue
		}

		if !tree.Synced {
			status.Repair.Recovering++
		}
		if tree.SyncAgeS == nil {
			status.Repair.NeverInSync++
			divergent[group.Partition] = true
		} else if hasPeers {
			status.Repair.MaxSyncAgeS = max(status.Repair.MaxSyncAgeS, *tree.SyncAgeS)
		}
		tree.Root = fmt.Sprintf("%016x", root)
		status.Trees = append(status.Trees, tree)
	}

	hintStats, _ := r.config.Store.HintStats()
	for _, stat := range hintStats {
		for _, partition := range stat.Divergent {
			divergent[partition] = true
		}
	}
	status.Divergent = len(divergent)
	return status
}

// peerSyncAges returns how long ago a group was last equal with each of its other owners, and the
// highest of these ages in seconds. maxAge is nil if the group has never been equal with one of them.
func (r *Repairer) peerSyncAges(layout *ring.Layout, group ring.ReplicaGroup) (peers []api.PeerSync, maxAge *float64) {
	peers = []api.PeerSync{}
	oldest := time.Now()
	for _, id := range otherOwners(layout, group, r.self) {
		last := r.peerSyncs.get(group, id)
		peers = append(peers, api.PeerSync{
			Node:     r.config.NodeName(id),
			SyncAgeS: secondsSince(last.syncedAt),
			Error:    last.lastError,
		})
		if last.syncedAt.Before(oldest) {
			oldest = last.syncedAt
		}
	}
	return peers, secondsSince(oldest)
}

// secondsSince returns the seconds since t, or nil if t is zero.
func secondsSince(t time.Time) *float64 {
	if t.IsZero() {
		return nil
	}
	seconds := max(0, time.Since(t).Seconds())
	return &seconds
}

// repairCounters holds totals since the node started.
type repairCounters struct {
	// alreadyCollected counts the objects that this node or its peer rejected because they had
	// already been garbage collected.
	alreadyCollected atomic.Uint64

	mu     sync.Mutex
	totals api.Repair // only the counters; Status computes the gauges
}

// update calls change with the lock held.
func (c *repairCounters) update(change func(totals *api.Repair)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(&c.totals)
}
