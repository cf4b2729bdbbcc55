package gc

import (
	"fmt"
	"maps"
	"slices"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

const (
	reasonRingChanged = "the ring changed during the round"
	rejectRolledBack  = "was rolled back, and must first sync with the other owners"
)

// Handle serves a request from the coordinator of a round, and returns the encoded response. kind is
// the first byte of the request, and payload the rest. The caller must have checked that layout has
// the sender's ring version.
func (c *Collector) Handle(from ring.NodeID, layout *ring.Layout, kind byte, payload []byte) ([]byte, error) {
	req, err := message.ParseRequest(payload, request{kind: kind})
	if err != nil {
		return nil, fmt.Errorf("decode garbage collection request from %s: %w", c.config.NodeName(from), err)
	}
	resp := c.applyRoundStep(layout, from, req)
	return wire.Marshal(nil, &resp), nil
}

// applyRoundStep applies one step of a round. It accepts or rejects each group separately.
func (c *Collector) applyRoundStep(layout *ring.Layout, from ring.NodeID, req request) response {
	// A group must not lose its vote between the checks and the update of its timestamp.
	c.config.VotesLock.Lock()
	defer c.config.VotesLock.Unlock()

	resp := newResponse(len(req.groups))
	resp.now = c.config.nowNanos()

	// The ring version is checked again under the lock, so that the reported timestamps stay valid.
	ringBlocker := ringChangeBlocker(layout)
	if message.CheckRingVersion(c.config.Membership.Layout(), layout.Version()) != nil {
		ringBlocker = reasonRingChanged
	}
	if ringBlocker != "" {
		for i := range resp.groups {
			resp.groups[i].rejection = "rejected the request: " + ringBlocker
		}
		return resp
	}

	nonVoting := c.config.Store.RecoveringGroups()
	var accepted []ring.ReplicaGroup
	for i, group := range req.groups {
		resp.groups[i].rejection = c.rejectionReason(layout, from, req, i, nonVoting)
		if resp.groups[i].rejection == "" {
			accepted = append(accepted, group)
		}
	}

	if req.kind == KindAsk {
		// A new session invalidates delayed requests of earlier rounds.
		c.session++
		resp.session = c.session
		for _, group := range accepted {
			c.groupSessions[group] = c.session
		}
	}

	failures := SetOrBisect(accepted, func(batch []ring.ReplicaGroup) error {
		return c.setTimestamp(req.kind, batch, req.cutoff)
	})
	for i, group := range req.groups {
		if err := failures[group]; err != nil {
			resp.groups[i].rejection = fmt.Sprintf("cannot store the timestamp: %v", err)
		}
		resp.groups[i].timestamps = c.config.Store.Timestamps(group)
	}
	if req.kind == KindCollect {
		c.wakeDrop.Notify()
	}
	return resp
}

// setTimestamp sets the timestamp that a kind of request advances. ASK advances none.
func (c *Collector) setTimestamp(kind byte, groups []ring.ReplicaGroup, cutoff uint64) error {
	switch kind {
	case KindClose:
		return c.config.Store.SetClosed(groups, cutoff)
	case KindCommit:
		return c.config.Store.SetStable(groups, cutoff)
	case KindCollect:
		return c.config.Store.SetCollected(groups, cutoff)
	}
	return nil
}

// rejectionReason returns why this node rejects req.groups[index], or "" if it accepts the group. The
// coordinator prefixes the text with this node's name. The caller must hold Config.VotesLock.
func (c *Collector) rejectionReason(layout *ring.Layout, from ring.NodeID, req request, index int, nonVoting []ring.ReplicaGroup) string {
	group := req.groups[index]
	if group.Partition >= layout.Partitions() || layout.PreferenceList(group.Partition)[0] != from {
		return fmt.Sprintf("received a request from %s, which is not the first owner", c.config.NodeName(from))
	}

	isOwner := layout.Owns(c.self, group.Partition, group.N)
	if req.kind == KindAsk {
		hints, known := c.config.Store.CountHintsInPartition(group.Partition)
		switch {
		case !known:
			return "is still counting its hints"
		case hints > 0:
			return fmt.Sprintf("holds %d hints that may be the only replicas of a write: they must be delivered first", hints)
		case !isOwner:
			return "" // non-owners are only asked about hints
		}
	}
	if !isOwner {
		return "does not own the replica group"
	}
	if slices.Contains(nonVoting, group) {
		return "has lost data, and must first sync with the other owners"
	}

	stable := c.config.Store.Timestamps(group).Stable
	switch req.kind {
	case KindAsk:
		if stable < req.collected[index] {
			return rejectRolledBack
		}
		if !c.config.Store.TreeReady(group) {
			return "is still rebuilding its Merkle tree"
		}
	case KindClose, KindCommit:
		if session, ok := c.groupSessions[group]; !ok || session != req.session {
			return "restarted during the round, or has joined a newer round"
		}
	case KindCollect:
		if stable < req.cutoff {
			return "has not committed this round"
		}
	}
	return ""
}

// SetOrBisect applies an all-or-nothing update to as many groups as possible. It calls set for all
// groups at once, and bisects on failure to isolate the groups that cause it. It returns the errors of
// those groups.
func SetOrBisect(groups []ring.ReplicaGroup, set func([]ring.ReplicaGroup) error) map[ring.ReplicaGroup]error {
	failures := make(map[ring.ReplicaGroup]error)
	if len(groups) == 0 {
		return failures
	}
	err := set(groups)
	if err == nil {
		return failures
	}
	if len(groups) == 1 {
		failures[groups[0]] = err
		return failures
	}

	half := len(groups) / 2
	maps.Copy(failures, SetOrBisect(groups[:half], set))
	maps.Copy(failures, SetOrBisect(groups[half:], set))
	return failures
}
