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
	c.mu.Lock()
	lastBlockers := c.lastBlockers
	c.mu.Unlock()

	status := api.Tombstones{Collected: c.collected.Load(), Partitions: []api.TombstonesPartition{}}
	for _, stat := range c.config.Store.TombstoneStats() {
		group := stat.ReplicaGroup
		entry := api.TombstonesPartition{
			Partition:         group.Partition,
			N:                 group.N,
			TombstonesSummary: api.TombstonesSummary{Waiting: stat.Count, OldestS: ageSeconds(stat.Oldest)},
		}
		switch {
		case c.config.Disabled:
			entry.BlockedBy = "garbage collection is disabled"
		case layout != nil:
			entry.BlockedBy = cmp.Or(ringChangeBlocker(layout), c.deadMemberBlocker(layout, group), lastBlockers.describe(group, now))
		}
		if stable := c.config.Store.Timestamps(group).Stable; stable > 0 {
			age := ageSeconds(stable)
			entry.WatermarkS = &age
		}

		status.Waiting += entry.Waiting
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

// deadMemberBlocker returns a message if a dead member blocks garbage collection of a group, and ""
// otherwise.
func (c *Collector) deadMemberBlocker(layout *ring.Layout, group ring.ReplicaGroup) string {
	for _, id := range layout.PreferenceList(group.Partition) {
		if c.isAlive(id) {
			continue
		}
		region := layout.RegionOf(id)
		if alive, _ := layout.CountInRegion(region, c.isAlive); alive == 0 {
			return "region " + region + " is unreachable and may still hold deleted values: reconnect it or remove it"
		}
		return c.config.NodeName(id) + " is dead and may still hold deleted values: restart it or replace it"
	}
	return ""
}

func (c *Collector) isAlive(id ring.NodeID) bool {
	return id == c.self || c.config.Membership.Alive(id)
}

// blockers records why groups dropped out of the last rounds. Only the next round can tell whether a
// reason still applies, so reports include its age.
type blockers struct {
	recordedAt time.Time
	reasons    map[ring.ReplicaGroup]string
}

// describe returns why and when a group was blocked, or "" if it was not.
func (b blockers) describe(group ring.ReplicaGroup, now time.Time) string {
	reason := b.reasons[group]
	if reason == "" {
		return ""
	}
	age := now.Sub(b.recordedAt).Round(time.Second)
	return fmt.Sprintf("%s, as of %s (%s ago)", reason, b.recordedAt.UTC().Format(time.TimeOnly), age)
}

// recordBlockers saves the outcome of the last rounds for Status.
func (c *Collector) recordBlockers(reasons map[ring.ReplicaGroup]string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastBlockers = blockers{recordedAt: c.config.Now(), reasons: reasons}
}

// logBlocker logs the transitions between blocked and unblocked. Only RunRounds calls it.
func (c *Collector) logBlocker(blocker string) {
	switch {
	case blocker != "" && !c.warned:
		c.config.Logger.Warn("tombstone garbage collection is blocked", "reason", blocker)
	case blocker == "" && c.warned:
		c.config.Logger.Info("tombstone garbage collection has resumed")
	}
	c.warned = blocker != ""
}
