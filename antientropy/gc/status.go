package gc

import (
	"cmp"
	"fmt"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// Status returns a snapshot of garbage collection on this node. It does not set the Refused counter,
// which anti-entropy maintains. Dead members are checked at the time of the call, because they may have
// failed or recovered since the last round.
func (c *Collector) Status() api.Tombstones {
	layout := c.config.Membership.Layout()
	now := c.config.Now()
	ageSeconds := func(timestamp uint64) float64 {
		return max(0, now.Sub(time.Unix(0, int64(timestamp))).Seconds())
	}
	lastBlockers := c.recordedBlockers()

	status := api.Tombstones{Collected: c.collected.Load(), Partitions: []api.TombstonesPartition{}}
	for _, stat := range c.config.Store.TombstoneStats() {
		group := stat.ReplicaGroup
		entry := api.TombstonesPartition{
			Partition:         group.Partition,
			N:                 group.N,
			TombstonesSummary: api.TombstonesSummary{Waiting: stat.Count, AtLeast: stat.IsCapped(), OldestS: ageSeconds(stat.Oldest)},
		}
		switch {
		case c.config.Disabled:
			entry.BlockedBy = "garbage collection is disabled"
		case layout != nil:
			by := cmp.Or(blocker{reason: ringChangeBlocker(layout)}, c.deadMemberBlocker(layout, group), lastBlockers.describe(group, now))
			entry.BlockedBy = by.reason
			if status.BlockedBy == "" && by.member != "" {
				status.BlockingMember = c.config.NodeName(by.member)
			}
		}
		if stable := c.config.Store.Timestamps(group).Stable; stable > 0 {
			age := ageSeconds(stable)
			entry.WatermarkS = &age
		}

		status.Waiting += entry.Waiting
		status.AtLeast = status.AtLeast || entry.AtLeast
		status.OldestS = max(status.OldestS, entry.OldestS)
		status.BlockedBy = cmp.Or(status.BlockedBy, entry.BlockedBy)
		status.Partitions = append(status.Partitions, entry)
	}
	return status
}

// ringChangeBlocker returns a message if a ring change blocks garbage collection, and "" otherwise.
// During a change, the set of nodes that must take part in a round is not fixed.
func ringChangeBlocker(layout *ring.Layout) string {
	if layout.Phase() == ring.Stable {
		return ""
	}
	return "a ring change is in progress"
}

// deadMemberBlocker returns the first dead member in the preference list of a group, if there is one.
func (c *Collector) deadMemberBlocker(layout *ring.Layout, group ring.ReplicaGroup) blocker {
	for _, id := range layout.PreferenceList(group.Partition) {
		if c.isAlive(id) {
			continue
		}
		region := layout.RegionOf(id)
		if alive, _ := layout.CountInRegion(region, c.isAlive); alive == 0 {
			return blocker{id, "region " + region + " is unreachable and may still hold deleted values: reconnect it or remove it"}
		}
		if !layout.Owns(id, group.Partition, group.N) {
			return blocker{id, c.config.NodeName(id) + " is dead and may hold sloppy writes as a fallback replica: restart it, replace it, or remove it if the other disks have room for its data"}
		}
		return blocker{id, c.config.NodeName(id) + " is dead and may still hold deleted values: restart it or replace it"}
	}
	return blocker{}
}

func (c *Collector) isAlive(id ring.NodeID) bool {
	return id == c.self || c.config.Membership.Alive(id)
}

// blocker is what prevents garbage collection of a group. The zero value means that nothing does.
type blocker struct {
	member ring.NodeID // "" if no single member is the cause
	reason string      // for operators
}

// blockers records why groups dropped out of the last rounds. Only the next round can tell whether a
// reason still applies, so reports include its age.
type blockers struct {
	recordedAt time.Time
	reasons    map[ring.ReplicaGroup]blocker

	// since says when each blockage of a group with tombstones began, by the monotonic clock.
	since map[blockage]time.Time
}

// blockage identifies a time during which a group is not collected. The return of a dead member ends
// one, although the next rounds may still fail until that member has caught up.
type blockage struct {
	group        ring.ReplicaGroup
	byDeadMember bool
}

// describe returns why and when a group was blocked, if it was.
func (b blockers) describe(group ring.ReplicaGroup, now time.Time) blocker {
	by, isBlocked := b.reasons[group]
	if !isBlocked {
		return blocker{}
	}
	age := now.Sub(b.recordedAt).Round(time.Second)
	by.reason = fmt.Sprintf("%s, as of %s (%s ago)", by.reason, b.recordedAt.UTC().Format(time.TimeOnly), age)
	return by
}

// recordBlockers saves the outcome of the last rounds for Status and LongestBlockage.
func (c *Collector) recordBlockers(reasons map[ring.ReplicaGroup]blocker) {
	previous := c.recordedBlockers()
	layout := c.config.Membership.Layout()
	isRingChanging := layout != nil && ringChangeBlocker(layout) != ""
	since := make(map[blockage]time.Time)
	for _, stat := range c.config.Store.TombstoneStats() {
		b := blockage{group: stat.ReplicaGroup, byDeadMember: c.waitsForDeadMember(stat.ReplicaGroup)}
		if b.byDeadMember || isRingChanging || reasons[b.group].reason != "" {
			since[b] = cmp.Or(previous.since[b], time.Now())
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastBlockers = blockers{recordedAt: c.config.Now(), reasons: reasons, since: since}
}

// recordedBlockers returns the outcome of the last rounds. Its maps never change.
func (c *Collector) recordedBlockers() blockers {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lastBlockers
}

func (c *Collector) waitsForDeadMember(group ring.ReplicaGroup) bool {
	layout := c.config.Membership.Layout()
	return layout != nil && c.deadMemberBlocker(layout, group).reason != ""
}

// LongestBlockage returns for how long this process has seen a dead member, a ring change or failing
// rounds keep the tombstones of some group from being collected, or 0. Unlike Status, it does no I/O.
func (c *Collector) LongestBlockage() (longest time.Duration) {
	now := time.Now()
	for b, since := range c.recordedBlockers().since {
		if now.Sub(since) > longest && b.byDeadMember == c.waitsForDeadMember(b.group) {
			longest = now.Sub(since)
		}
	}
	return longest
}

// logBlocker logs the transitions between blocked and unblocked. Only RunRounds calls it.
func (c *Collector) logBlocker(reason string) {
	switch {
	case reason != "" && !c.warned:
		c.config.Logger.Warn("tombstone garbage collection is blocked", "reason", reason)
	case reason == "" && c.warned:
		c.config.Logger.Info("tombstone garbage collection has resumed")
	}
	c.warned = reason != ""
}
