package quorum

import (
	"context"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// If no owner of a key can coordinate a sloppy write, its first reachable fallback replica does (DeCandia
// et al., section 4.6). It creates the version in a hint instead of in a replica. The rest of the write is
// the same as on an owner, so it does no harm if an owner is up after all. See docs/design/hints.md.

// whyOwnerIsNeeded returns why only an owner can coordinate writes to a target, or "".
func (t *target) whyOwnerIsNeeded() string {
	switch {
	case !t.sloppy || t.bucket.Linearizable:
		return "the quorum is strict"
	case t.bucket.Merge:
		return "a change in a merge bucket depends on the stored document"
	case t.isMultiRegion():
		return "the cluster has several regions"
	}
	return ""
}

// allowsFallbackCoordinator reports whether a node may create versions in its hints. It must be a member,
// because garbage collection waits only for those, and stay one, because it must deliver the hint.
func (t *target) allowsFallbackCoordinator(id ring.NodeID) bool {
	isFallback := t.layout.IsMember(id) && t.layout.WillBeMember(id) && !slices.Contains(t.owners(), id)
	return isFallback && t.whyOwnerIsNeeded() == ""
}

// forRole returns the target for a coordinator in a role. A fallback replica may also be a pending owner.
// Its hint is not a replica, so it sends the object to itself as to any other node.
func (t *target) forRole(role coordinatorRole) *target {
	if role != roleFallback {
		return t
	}
	withoutSelf := *t
	withoutSelf.self = -1
	return &withoutSelf
}

// fallbacksFormQuorum reports whether a write can succeed without any owner.
func (c *Coordinator) fallbacksFormQuorum(t *target) bool {
	if t.whyOwnerIsNeeded() != "" {
		return false
	}
	now := time.Now()
	var down tally.Set
	for i, id := range t.owners() {
		if isDown(c.checkReachable(id, now)) {
			down |= 1 << i
		}
	}
	return t.need.Owners.Shortfall(c.replaceableOwners(t, down, now)) == 0
}

// checkOwnerlessWrite rejects a write whose effect depends on what only the owners know.
func checkOwnerlessWrite(p *writePlan) *request.Error {
	isBlindDelete := p.value.Delete && p.options.Context == nil && !p.options.EmptyContext
	switch {
	case p.value.Restore != nil:
		return request.Reject(api.CodeQuorumUnavailable, "no owner of the key is available, and an import or a restore needs one: nothing was written")
	case isBlindDelete && !p.target.bucket.LWW:
		return request.Reject(api.CodeQuorumUnavailable, "no owner of the key is available, and a delete without a context would leave the values that only they have: nothing was written; send the Rondo-Context of an earlier read or write (--context-file)")
	}
	return nil
}

// routeToFallback has the first fallback replica that accepts the write coordinate it. All nodes choose
// the same one, so an outage adds one entry to the key's clock, and blind writes replace each other.
func (c *Coordinator) routeToFallback(ctx context.Context, p writePlan) (WriteResult, *request.Error) {
	if e := checkOwnerlessWrite(&p); e != nil {
		return WriteResult{}, e
	}
	p.role = roleFallback
	f := forwarding{c: c, plan: p}
	candidates := c.newFallbackCandidates(p.target)
	for ctx.Err() == nil {
		id := candidates.next(p.target.replicas[0], time.Now())
		if id == "" {
			break
		}
		var response forwardResponse
		if id == c.self {
			response = f.recordResponse(newForwardResponse(c.coordinate(ctx, &p)))
		} else {
			response, _ = f.send(ctx, id, roleFallback, 0)
		}
		if response.isFinal() {
			return response.result, response.failure
		}
	}
	return WriteResult{}, f.finalError(ctx)
}

// maxTimestampLead is how far a fallback replica may date a write ahead of its clock in an lww bucket.
const maxTimestampLead = 10 * time.Second

// updateHint is updateStore on a fallback replica.
func (w *write) updateHint(t *target, fn updateFunc) ([]byte, error) {
	return w.c.store.UpdateHint(t.replicas[0], w.key, func(hinted vclock.Object, actor vclock.Actor, timestampFloor uint64) (vclock.Object, error) {
		if t.bucket.LWW && timestampFloor > version.Nanos(w.c.config.Now().Add(maxTimestampLead)) {
			e := request.Reject(api.CodeQuorumUnavailable, "no owner of the key is available, and the write could win against later ones, because the cluster time was once ahead of the clock of %s: nothing was written", w.c.nodeName(t.layout))
			e.Retry = request.RetryOnOtherOwner
			return vclock.Object{}, e
		}
		w.version.Actor = actor
		return fn(hinted, timestampFloor)
	})
}
