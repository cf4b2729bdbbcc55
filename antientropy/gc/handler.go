package gc

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

const (
	reasonRingChanged = "the ring changed during the round"
	rejectRolledBack  = "was rolled back, and must first sync with the other owners"
)

// closesPerInterval limits the fsyncs of a member for the groups that it does not own, however many rounds
// ask it. In return, a cutoff may lag by this fraction of Config.Interval.
const closesPerInterval = 3

// registerHandlers serves the requests from the coordinators of rounds.
func (c *Collector) registerHandlers(mux *rpc.Mux) {
	for _, step := range steps {
		handler := func(_ context.Context, from ring.NodeID, layout *ring.Layout, req request) (response, error) {
			if step == rpc.GCAsk && len(req.collected) != len(req.groups) {
				return response{}, fmt.Errorf("%w: number of timestamps differs from number of replica groups", message.ErrMalformed)
			}
			req.kind = step
			return c.applyRoundStep(layout, from, req), nil
		}
		stepMethod(step).Handle(mux, c.config.Membership.Layout, handler)
	}
}

// applyRoundStep applies one step of a round. It accepts or rejects each group separately.
func (c *Collector) applyRoundStep(layout *ring.Layout, from ring.NodeID, req request) response {
	// A group must not stop serving between the checks and the update of its timestamp.
	c.config.RecoveryLock.Lock()
	defer c.config.RecoveryLock.Unlock()

	resp := newResponse(len(req.groups))
	resp.now = c.config.nowNanos()

	// The ring version is checked again under the lock, so that the reported timestamps stay valid.
	ringBlocker := ringChangeBlocker(layout)
	if message.CheckRingVersion(c.config.Membership.Layout(), layout.Version()) != nil {
		ringBlocker = reasonRingChanged
	}
	if ringBlocker != "" {
		return resp.rejectAll("rejected the request: " + ringBlocker)
	}
	if req.kind == rpc.GCAsk && c.isFallbackOfAny(layout, req.groups) {
		// This precedes the count of the hints. The earlier of two clocks keeps one that is ahead from
		// pushing later writes into the future.
		var err error
		resp.hintsClosed, err = c.config.Store.CloseHints(min(resp.now, req.cutoff), c.config.Interval/closesPerInterval)
		if err != nil {
			return resp.rejectAll(fmt.Sprintf("cannot store the timestamp: %v", err))
		}
	}

	recovering := c.config.Store.RecoveringGroups()
	var accepted []ring.ReplicaGroup
	for i, group := range req.groups {
		resp.groups[i].rejection = c.rejectionReason(layout, from, req, i, recovering)
		if resp.groups[i].rejection == "" {
			accepted = append(accepted, group)
		}
	}

	if req.kind == rpc.GCAsk {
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
	if req.kind == rpc.GCCollect {
		c.wakeDrop.Notify()
	}
	return resp
}

// isFallbackOfAny reports whether there is a group that this node does not own.
func (c *Collector) isFallbackOfAny(layout *ring.Layout, groups []ring.ReplicaGroup) bool {
	return slices.ContainsFunc(groups, func(group ring.ReplicaGroup) bool {
		return group.Partition < layout.Partitions() && !layout.Owns(c.self, group.Partition, group.N)
	})
}

func (m response) rejectAll(reason string) response {
	for i := range m.groups {
		m.groups[i].rejection = reason
	}
	return m
}

// setTimestamp sets the timestamp that a kind of request advances. ASK advances none.
func (c *Collector) setTimestamp(kind rpc.ID, groups []ring.ReplicaGroup, cutoff uint64) error {
	switch kind {
	case rpc.GCClose:
		return c.config.Store.SetClosed(groups, cutoff)
	case rpc.GCCommit:
		return c.config.Store.SetStable(groups, cutoff)
	case rpc.GCCollect:
		return c.config.Store.SetCollected(groups, cutoff)
	}
	return nil
}

// rejectionReason returns why this node rejects req.groups[index], or "" if it accepts the group. The
// coordinator prefixes the text with this node's name. The caller must hold Config.RecoveryLock.
func (c *Collector) rejectionReason(layout *ring.Layout, from ring.NodeID, req request, index int, recovering []ring.ReplicaGroup) string {
	group := req.groups[index]
	if group.Partition >= layout.Partitions() || layout.PreferenceList(group.Partition)[0] != from {
		return fmt.Sprintf("received a request from %s, which is not the first owner", c.config.NodeName(from))
	}

	isOwner := layout.Owns(c.self, group.Partition, group.N)
	if req.kind == rpc.GCAsk {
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
	if slices.Contains(recovering, group) {
		return "has lost data, and must first sync with the other owners"
	}

	stable := c.config.Store.Timestamps(group).Stable
	switch req.kind {
	case rpc.GCAsk:
		if stable < req.collected[index] {
			return rejectRolledBack
		}
		if !c.config.Store.TreeReady(group) {
			return "is still rebuilding its Merkle tree"
		}
	case rpc.GCClose, rpc.GCCommit:
		if session, ok := c.groupSessions[group]; !ok || session != req.session {
			return "restarted during the round, or has joined a newer round"
		}
	case rpc.GCCollect:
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
