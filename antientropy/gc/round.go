package gc

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

const (
	// cutoffLag keeps the cutoff behind the slowest clock, so that a round rarely overlaps with
	// in-flight writes.
	cutoffLag = time.Second

	// maxClockSkew is the skew above which operators are told that a clock delays garbage collection.
	maxClockSkew = time.Minute
)

// round is the coordinator's state for one round. The package comment describes the steps.
type round struct {
	*Collector
	layout          *ring.Layout
	oldestTombstone map[ring.ReplicaGroup]uint64  // timestamp, for groups with local tombstones
	blocked         map[ring.ReplicaGroup]blocker // groups that have dropped out

	// These are set by the ASK step.
	cutoff   uint64                 // in Unix nanoseconds
	sessions map[ring.NodeID]uint64 // each member's session number for this round
}

// run takes the groups through the five steps. A group drops out of the round if a required node
// rejects it or does not respond. The other groups continue.
func (r *round) run(ctx context.Context, groups []ring.ReplicaGroup) {
	groups = r.selectCutoffAndGroups(ctx, groups)

	steps := []func(context.Context, []ring.ReplicaGroup){r.closeTimestamps, r.syncOwners, r.commitCutoff, r.sendCollect}
	for _, step := range steps {
		groups = r.unblockedGroups(groups)
		if len(groups) == 0 || ctx.Err() != nil {
			return
		}
		if message.CheckRingVersion(r.config.Membership.Layout(), r.layout.Version()) != nil {
			r.blockGroups(groups, blocker{reason: reasonRingChanged})
			return
		}
		step(ctx, groups)
	}
}

// selectCutoffAndGroups is step 1. It determines the cutoff, and returns the groups that need the
// remaining steps.
func (r *round) selectCutoffAndGroups(ctx context.Context, groups []ring.ReplicaGroup) (due []ring.ReplicaGroup) {
	req := request{kind: rpc.GCAsk, cutoff: r.config.nowNanos(), groups: groups}
	for _, group := range groups {
		req.collected = append(req.collected, r.config.Store.Timestamps(group).Collected)
	}
	requests := map[ring.NodeID]request{}
	for _, id := range r.allMembers() {
		requests[id] = req
	}
	responses := r.sendAll(ctx, requests)

	r.sessions = make(map[ring.NodeID]uint64)
	var slowest, fastest ring.NodeID // by their clocks
	for _, id := range r.allMembers() {
		resp, responded := responses[id]
		if !responded {
			continue
		}
		r.sessions[id] = resp.session
		if slowest == "" || resp.now < responses[slowest].now {
			slowest = id
		}
		if fastest == "" || resp.now > responses[fastest].now {
			fastest = id
		}
	}
	if slowest == "" {
		return nil
	}

	// Any clock may be wrong by years. Using the slowest one ensures that no timestamp is advanced, and
	// no value expires, because of a clock that is ahead.
	slowestClock := responses[slowest].now
	r.cutoff = slowestClock - min(slowestClock, uint64(cutoffLag))
	for _, resp := range responses {
		if resp.hintsClosed != 0 {
			r.cutoff = min(r.cutoff, resp.hintsClosed)
		}
	}
	skew := time.Duration(responses[fastest].now - slowestClock)

	for i, group := range groups {
		highest := r.checkOwners(i, group, responses)
		oldest, hasTombstones := r.oldestTombstone[group]
		hasGarbage := hasTombstones && oldest <= r.cutoff
		timestampsNeedRound := highest.Stable > highest.Collected || highest.Closed > r.cutoff

		switch {
		case r.blocked[group].reason != "":
			// Keep the earlier reason.
		case highest.Stable <= r.cutoff && (hasGarbage || timestampsNeedRound):
			due = append(due, group)
		case hasTombstones && skew > maxClockSkew:
			reason := fmt.Sprintf("the clocks of %s and %s are %s apart: fix the incorrect clock",
				r.config.NodeName(slowest), r.config.NodeName(fastest), skew.Round(time.Second))
			r.blocked[group] = blocker{reason: reason}
		case highest.Stable <= r.cutoff && r.hasUnstableWrites(group):
			due = append(due, group)
		}
	}
	return due
}

// checkOwners examines the ASK responses of a group's owners, and blocks the group if one of them was
// rolled back. It returns the maximum of each timestamp. index is the group's position in the request.
func (r *round) checkOwners(index int, group ring.ReplicaGroup, responses map[ring.NodeID]response) (highest storage.Timestamps) {
	lowestStable := uint64(math.MaxUint64)
	var lowestOwner ring.NodeID
	for _, id := range r.layout.Owners(group.Partition, group.N) {
		resp, responded := responses[id]
		if !responded {
			continue // sendAll has blocked the group
		}

		timestamps := resp.groups[index].timestamps
		highest.Closed = max(highest.Closed, timestamps.Closed)
		highest.Stable = max(highest.Stable, timestamps.Stable)
		highest.Collected = max(highest.Collected, timestamps.Collected)
		if timestamps.Stable < lowestStable {
			lowestStable = timestamps.Stable
			lowestOwner = id
		}
	}

	// All owners commit before any collects, so this owner was rolled back and has not noticed yet.
	if lowestStable < highest.Collected && r.blocked[group].reason == "" {
		r.blocked[group] = blocker{lowestOwner, r.config.NodeName(lowestOwner) + " " + rejectRolledBack}
	}
	return highest
}

// closeTimestamps is step 2. It stops the owners from creating versions at or below the cutoff.
//
// A closed timestamp that an incorrect clock has pushed too far is lowered to the cutoff. That is safe
// because no owner has a higher stable timestamp, and earlier rounds can no longer set one.
func (r *round) closeTimestamps(ctx context.Context, groups []ring.ReplicaGroup) {
	r.sendToOwners(ctx, rpc.GCClose, groups, r.allMembers()...)
}

// syncOwners is step 3. It syncs all owners, with this node as the hub. The first pass gathers the
// versions of all owners here, and gives the last owner all of them. The second pass distributes them
// to the earlier owners.
func (r *round) syncOwners(ctx context.Context, groups []ring.ReplicaGroup) {
	members := r.otherMembers()
	lastOwner := make(map[ring.ReplicaGroup]ring.NodeID)
	for _, id := range members {
		owned := r.groupsOwnedBy(id, r.unblockedGroups(groups))
		for _, group := range owned {
			lastOwner[group] = id
		}
		r.exchangeWith(ctx, id, owned)
	}

	for _, id := range members {
		owned := r.groupsOwnedBy(id, r.unblockedGroups(groups))
		owned = slices.DeleteFunc(owned, func(group ring.ReplicaGroup) bool { return lastOwner[group] == id })
		r.exchangeWith(ctx, id, owned)
	}
}

// exchangeWith syncs groups with one owner, and blocks those that are not equal afterwards.
func (r *round) exchangeWith(ctx context.Context, owner ring.NodeID, groups []ring.ReplicaGroup) {
	if len(groups) == 0 {
		return
	}
	for group, reason := range r.config.Exchange(ctx, owner, groups) {
		r.blocked[group] = blocker{owner, fmt.Sprintf("exchange with %s: %s", r.config.NodeName(owner), cmp.Or(reason, "not equal"))}
	}
}

// commitCutoff is step 4. It tells the owners that all of them have every version up to the cutoff.
//
// This node commits first. If the round is interrupted, its stable timestamp is then above its
// collected timestamp, which makes the group due again.
func (r *round) commitCutoff(ctx context.Context, groups []ring.ReplicaGroup) {
	r.sendToOwners(ctx, rpc.GCCommit, groups, r.self)
	r.sendToOwners(ctx, rpc.GCCommit, r.unblockedGroups(groups), r.otherMembers()...)
}

// sendCollect is step 5. It tells the owners that all of them have committed. This node collects
// last, so that the group stays due if the round is interrupted.
func (r *round) sendCollect(ctx context.Context, groups []ring.ReplicaGroup) {
	r.sendToOwners(ctx, rpc.GCCollect, groups, r.otherMembers()...)
	r.sendToOwners(ctx, rpc.GCCollect, r.unblockedGroups(groups), r.self)
}

// sendToOwners sends each of the nodes a request for those of the groups that it owns, if any.
func (r *round) sendToOwners(ctx context.Context, kind rpc.ID, groups []ring.ReplicaGroup, nodes ...ring.NodeID) {
	requests := make(map[ring.NodeID]request)
	for _, id := range nodes {
		if owned := r.groupsOwnedBy(id, groups); len(owned) > 0 {
			requests[id] = request{kind: kind, cutoff: r.cutoff, session: r.sessions[id], groups: owned}
		}
	}
	r.sendAll(ctx, requests)
}

// sendAll sends the requests in parallel, and returns the responses of the nodes that responded. It
// blocks the groups that a node rejects, and all of those for which a node does not respond.
func (r *round) sendAll(ctx context.Context, requests map[ring.NodeID]request) map[ring.NodeID]response {
	responses := make(map[ring.NodeID]response, len(requests))
	var mu sync.Mutex // guards responses and r.blocked
	var calls sync.WaitGroup
	for id, req := range requests {
		calls.Go(func() {
			resp, err := r.send(ctx, id, req)

			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				r.blockGroups(req.groups, blocker{id, fmt.Sprintf("request to %s failed: %v", r.config.NodeName(id), err)})
				return
			}
			responses[id] = resp
			for i, group := range req.groups {
				if rejection := resp.groups[i].rejection; rejection != "" {
					r.blocked[group] = blocker{id, r.config.NodeName(id) + " " + rejection}
				}
			}
		})
	}
	calls.Wait()
	return responses
}

// send sends a request to one member, or handles it directly if the member is this node.
func (r *round) send(ctx context.Context, to ring.NodeID, req request) (response, error) {
	if to == r.self {
		return r.applyRoundStep(r.layout, r.self, req), nil
	}
	return stepMethod(req.kind).Call(ctx, r.config.RPC, to, r.layout, req)
}

// blockGroups removes groups from the round.
func (r *round) blockGroups(groups []ring.ReplicaGroup, by blocker) {
	for _, group := range groups {
		r.blocked[group] = by
	}
}

// unblockedGroups returns a new slice with the groups that are still in the round.
func (r *round) unblockedGroups(groups []ring.ReplicaGroup) []ring.ReplicaGroup {
	return slices.DeleteFunc(slices.Clone(groups), func(group ring.ReplicaGroup) bool {
		return r.blocked[group].reason != ""
	})
}

// groupsOwnedBy returns a new slice with the groups that a node owns.
func (r *round) groupsOwnedBy(id ring.NodeID, groups []ring.ReplicaGroup) []ring.ReplicaGroup {
	return slices.DeleteFunc(slices.Clone(groups), func(group ring.ReplicaGroup) bool {
		return !r.layout.Owns(id, group.Partition, group.N)
	})
}

// otherMembers returns all members of the ring except this node.
func (r *round) otherMembers() []ring.NodeID {
	var ids []ring.NodeID
	for _, member := range r.layout.Members() {
		if member.ID != r.self {
			ids = append(ids, member.ID)
		}
	}
	return ids
}

// allMembers returns all members of the ring, with this node last.
func (r *round) allMembers() []ring.NodeID { return append(r.otherMembers(), r.self) }
