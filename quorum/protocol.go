package quorum

import (
	"context"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/register"
)

// writeProtocol is everything about a write that depends on the type of its bucket. It is chosen
// once, when the write is planned.
type writeProtocol interface {
	// check rejects a value or options that the bucket type does not support.
	check(value request.Value, options WriteOptions) *request.Error

	// role returns the role of this node, given that it is an owner whose store accepts the write.
	role(c *Coordinator, t *target) coordinatorRole

	// route finds a node to coordinate the write, which may be this one, and returns its result.
	route(ctx context.Context, c *Coordinator, p writePlan) (WriteResult, *request.Error)

	// coordinate performs the write on this node.
	coordinate(ctx context.Context, w *write) (WriteResult, *request.Error)
}

// protocolFor returns the write protocol of a bucket.
func protocolFor(settings *request.Bucket) writeProtocol {
	switch settings.Type() {
	case request.Linearizable:
		return linearizableProtocol{}
	case request.Merging:
		return mergeProtocol{}
	case request.LastWriteWins:
		return lastWriteWinsProtocol{}
	}
	return siblingsProtocol{}
}

// leaderless is the part that all protocols except the linearizable one share: any owner may
// coordinate a write.
type leaderless struct{}

// role makes a recovering owner defer to the others, because it may have lost the versions that the
// write must replace. So does an owner whose compactions are far behind theirs, or whose disk fails its probes.
func (leaderless) role(c *Coordinator, t *target) coordinatorRole {
	defers := c.store.CheckRecovered(t.replicaGroup()) != nil || c.admission.prefersOtherOwner(t) || c.betterDisksFormQuorum(t)
	if defers && c.hasOtherCoordinator(t, time.Now()) {
		return roleLastResort
	}
	return rolePreferred
}

func (leaderless) route(ctx context.Context, c *Coordinator, p writePlan) (WriteResult, *request.Error) {
	switch p.role {
	case rolePreferred:
		return c.coordinateOrForward(ctx, &p)
	case roleLastResort:
		return c.forwardOrCoordinate(ctx, &p)
	}
	result, e := c.forward(ctx, &p)
	if noOwnerAccepted(e) && c.fallbacksFormQuorum(p.target) {
		return c.routeToFallback(ctx, p)
	}
	return result, e
}

// rejectPatch rejects a PATCH, for buckets whose values are opaque.
func rejectPatch(value *request.Value) *request.Error {
	if !value.Patch {
		return nil
	}
	return request.Reject(api.CodeInvalidArgument, `PATCH requires a merge or linearizable bucket, and the first write fixes a bucket's type: create one with PATCH /v1/buckets/NEW {"resolve":"merge"} or, for $min, $max and conditions, {"consistency":"linearizable"}; to bring existing keys along, stop their writers, and use GET /v1/export/OLD and POST /v1/import/NEW (rondo copy OLD NEW)`)
}

// rejectSiblings rejects a restore of several siblings, for buckets that keep one version per key.
func rejectSiblings(value *request.Value) *request.Error {
	older := len(value.OlderSiblings())
	if older == 0 {
		return nil
	}
	return request.Reject(api.CodeInvalidArgument, "the key has %d versions, and this bucket holds only one of each key: merge them, or use a bucket with resolve=siblings", older+1)
}

// rejectLinearizableOptions rejects revisions and idempotency keys, for all other bucket types.
func rejectLinearizableOptions(options *WriteOptions) *request.Error {
	if options.MustExist {
		return request.Reject(api.CodeInvalidArgument, "the condition %q (If-Match: *) needs a linearizable bucket, or a PATCH in a merge bucket: set consistency=linearizable or resolve=merge on a new bucket before its first write", api.Exists)
	}
	hasRevision := options.Context != nil && options.Context.IsRevision()
	if !hasRevision && options.ID == (register.ID{}) && options.register.turn == 0 {
		return nil
	}
	return request.Reject(api.CodeInvalidArgument, "revisions and Idempotency-Key are for linearizable buckets: give a new bucket the setting consistency=linearizable before its first key, or send the Rondo-Context of a read, so that the write replaces exactly what was read")
}

// checkRegisterOptions keeps barriers from the leaderless protocols, which would take a lock for the write of
// an empty value, and a read for a delete. It is not part of writeProtocol.check, because the coordinator may
// have other bucket settings than the node that planned the write.
func (c *Coordinator) checkRegisterOptions(t *target, options *registerOptions) *request.Error {
	if t.bucket.Linearizable || !options.barrier {
		return nil
	}
	return request.Reject(api.CodeQuorumUnavailable, "the bucket is not linearizable on %s: its settings may still be propagating", c.nodeName(t.layout))
}
