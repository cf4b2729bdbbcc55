package antientropy

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

// maxCatchUpAttempts is the number of exchanges after which a group stops waiting for a live owner
// with which it cannot sync, for example because that owner's disk has failed.
const maxCatchUpAttempts = 5

// catchUp tracks the groups in which this node may have missed writes while it was away. Unlike
// recovery, this affects no quorum. It only makes reads from a single replica prefer other owners.
// See docs/design/read.md.
type catchUp struct {
	config   *Config
	self     ring.NodeID
	sequence *atomic.Uint64 // see Repairer.sequence
	schedule *schedule

	// state is read without a lock by every read. It is nil if nothing is tracked.
	state atomic.Pointer[catchUpState]

	mu        sync.Mutex // serializes updates of state, and guards exchanges
	exchanges map[ring.NodeID]fullExchanges
}

// catchUpState is an immutable snapshot.
type catchUpState struct {
	absences uint64 // how many of Config.Absences are reflected in behind
	behind   map[ring.ReplicaGroup]absence
}

// absence is the reason why a group is catching up.
type absence struct {
	freshness message.Freshness
	seq       uint64 // Repairer.sequence when it ended; only later exchanges count
}

// fullExchanges describes the recent exchanges of all shared groups with one peer.
type fullExchanges struct {
	completed exchangeResult             // the last one that ran to its end
	attempts  [maxCatchUpAttempts]uint64 // Repairer.sequence when each began, newest first
}

// hasSynced reports whether a group has been equal with the peer since an absence.
func (e *fullExchanges) hasSynced(layout *ring.Layout, group ring.ReplicaGroup, since absence) bool {
	if e.completed.seq <= since.seq || e.completed.Ring != layout.Version() {
		return false
	}
	// A full exchange omits the groups that are empty on both nodes.
	i, compared := slices.BinarySearchFunc(e.completed.Groups, group, groupResult.Compare)
	return !compared || e.completed.Groups[i].Equal
}

// isExhausted reports whether maxCatchUpAttempts exchanges have begun and ended since an absence.
func (e *fullExchanges) isExhausted(since absence) bool {
	return e.attempts[maxCatchUpAttempts-1] > since.seq
}

// newCatchUp marks all groups that this node shares with others as behind. A node that starts
// without a ring has missed nothing. Without scheduled exchanges, a node could never catch up, so it
// tracks nothing.
func newCatchUp(config *Config, sequence *atomic.Uint64, schedule *schedule) *catchUp {
	c := &catchUp{config: config, self: config.Membership.Self(), sequence: sequence, schedule: schedule}
	if c.config.Absences == nil || c.config.NoExchange {
		return c
	}
	state := &catchUpState{behind: map[ring.ReplicaGroup]absence{}}
	if layout := c.config.Membership.Layout(); layout != nil {
		for group := range groupsInPartitions(0, layout.Partitions()) {
			if c.sharesGroup(layout, group) {
				state.behind[group] = absence{freshness: message.Restarted}
			}
		}
	}
	c.exchanges = map[ring.NodeID]fullExchanges{}
	c.state.Store(state)
	return c
}

// sharesGroup reports whether this node owns a group together with others.
func (c *catchUp) sharesGroup(layout *ring.Layout, group ring.ReplicaGroup) bool {
	return isOwner(layout, group, c.self) && len(layout.Owners(group.Partition, group.N)) > 1
}

// Freshness reports whether this node may have missed writes of a group while it was away. It is
// cheap enough for every read, and never blocks.
func (r *Repairer) Freshness(group ring.ReplicaGroup) message.Freshness {
	state := r.catchUp.state.Load()
	if state == nil {
		return message.CaughtUp
	}
	if since, behind := state.behind[group]; behind {
		return since.freshness
	}
	if ended, ongoing := r.config.Absences(); ongoing || ended != state.absences {
		return message.Disconnected // catchUp.update has not seen this absence yet
	}
	return message.CaughtUp
}

// CatchingUpPartitions returns the number of partitions in which this node has been away, and has yet
// to sync with an owner that is alive. Partitions that wait only for dead owners are not included.
func (r *Repairer) CatchingUpPartitions() int {
	waiting := r.catchUp.update()
	if len(waiting) == 0 {
		return 0
	}
	_, inUse := r.config.Buckets.ReplicaCounts(nil)
	partitions := map[int]bool{}
	for _, group := range waiting {
		if slices.Contains(inUse, group.N) {
			partitions[group.Partition] = true
		}
	}
	return len(partitions)
}

// recordFullExchange records an exchange of all groups that this node shares with a peer. err is the
// error that ended it, if any.
func (c *catchUp) recordFullExchange(peer ring.NodeID, result *exchangeResult, err error) {
	if c.state.Load() == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()

	exchanges := c.exchanges[peer]
	copy(exchanges.attempts[1:], exchanges.attempts[:])
	exchanges.attempts[0] = result.seq
	if err == nil {
		exchanges.completed = *result
	}
	c.exchanges[peer] = exchanges
}

// update decides which groups are behind, and brings forward the exchanges that they need. It
// returns the groups that are waiting for a live owner.
func (c *catchUp) update() (waiting []ring.ReplicaGroup) {
	layout := c.config.Membership.Layout()
	if layout == nil || c.state.Load() == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()

	previous := c.state.Load()
	absences, absentNow := c.config.Absences()
	wasAbsent := absentNow || absences != previous.absences
	dead := c.deadMembers(layout)
	if !wasAbsent && len(previous.behind) == 0 && len(dead) == 0 {
		return nil
	}

	maps.DeleteFunc(c.exchanges, func(id ring.NodeID, _ fullExchanges) bool { return !layout.IsMember(id) })
	next := &catchUpState{absences: absences, behind: map[ring.ReplicaGroup]absence{}}
	now := c.sequence.Add(1)
	awaited := map[ring.NodeID]bool{}
	for group := range groupsInPartitions(0, layout.Partitions()) {
		if !c.sharesGroup(layout, group) {
			continue
		}
		since, behind := previous.behind[group]
		connected := c.overlapsWriteQuorums(layout, group, func(id ring.NodeID) bool { return !dead[id] })
		if wasAbsent || !connected {
			since = absence{freshness: max(since.freshness, message.Disconnected), seq: now}
		} else if !behind {
			continue
		}

		sources, done := c.remainingSources(layout, group, since, dead)
		if done {
			continue
		}
		next.behind[group] = since
		if connected && len(sources) > 0 {
			waiting = append(waiting, group)
			for _, id := range sources {
				awaited[id] = true
			}
		}
	}
	c.state.Store(next)

	if !absentNow { // otherwise the exchanges would not count
		c.schedule.bringForward(awaited)
	}
	return waiting
}

// deadMembers returns the other members that the failure detector considers dead.
func (c *catchUp) deadMembers(layout *ring.Layout) map[ring.NodeID]bool {
	dead := map[ring.NodeID]bool{}
	for _, member := range layout.Members() {
		if member.ID != c.self && !c.config.Membership.Alive(member.ID) {
			dead[member.ID] = true
		}
	}
	return dead
}

// remainingSources returns the live owners with which a group has yet to sync after an absence, and
// whether it has caught up. The caller holds mu.
//
// It must sync with every live owner, because those that were away at the same time lack the same
// writes. Dead owners are skipped, but only if the others have every write that a quorum has
// acknowledged.
func (c *catchUp) remainingSources(layout *ring.Layout, group ring.ReplicaGroup, since absence, dead map[ring.NodeID]bool) (sources []ring.NodeID, done bool) {
	var synced []ring.NodeID
	for _, id := range otherOwners(layout, group, c.self) {
		exchanges := c.exchanges[id]
		switch {
		case exchanges.hasSynced(layout, group, since):
			synced = append(synced, id)
		case !dead[id] && !exchanges.isExhausted(since):
			sources = append(sources, id)
		}
	}
	if len(sources) > 0 || len(synced) == 0 {
		return sources, false
	}
	return nil, c.overlapsWriteQuorums(layout, group, func(id ring.NodeID) bool { return slices.Contains(synced, id) })
}

// overlapsWriteQuorums reports whether every majority of a group's owners in this node's write region
// includes this node or one that is selected.
func (c *catchUp) overlapsWriteQuorums(layout *ring.Layout, group ring.ReplicaGroup, selected func(ring.NodeID) bool) bool {
	region := ring.WriteRegion(layout.Regions(), layout.RegionOf(c.self))
	owners := 0
	included := 0
	for _, id := range layout.Owners(group.Partition, group.N) {
		if layout.RegionOf(id) != region {
			continue
		}
		owners++
		if id == c.self || selected(id) {
			included++
		}
	}
	return 2*included >= owners
}
