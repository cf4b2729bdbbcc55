package quorum

import (
	"context"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
)

var discardOptions = WriteOptions{W: request.EachQuorum, DW: request.EachQuorum, Sloppy: No}

// discardProtocol is the write that frees the space of an expired document. No replica can do that on its
// own, because the fields of its version count again if a concurrent one has extended the TTL. So it needs
// the same proof as a client's write: the versions and clocks of a majority in every primary region.
type discardProtocol struct{ mergeProtocol }

func (discardProtocol) coordinate(ctx context.Context, w *write) (WriteResult, *request.Error) {
	if e := w.reserveReplaced(ctx); e != nil {
		return WriteResult{}, e
	}
	base, e := w.readStrictBase(ctx, ReadOptions{R: request.EachQuorum, Sloppy: No, purpose: everyOwnerRead})
	if e != nil {
		return WriteResult{}, e
	}
	w.version.Base = base
	w.version.DiscardsExpired = true
	_, e = w.updateAndReplicate(ctx, &w.firstRound, w.createVersion)
	return WriteResult{}, e
}

// discardExpiredDocument discards a document if it has expired, and this node can coordinate the write.
// After a failure, the store reports the key again.
func (c *Coordinator) discardExpiredDocument(ctx context.Context, key ring.Key) {
	ctx, cancel := context.WithTimeout(ctx, c.config.Timeout)
	defer cancel()
	plan, e := c.planWrite(ctx, key, request.Value{Delete: true}, discardOptions)
	if e == nil && plan.role != roleForwarder && plan.target.bucket.Type() == request.Merging {
		plan.protocol = discardProtocol{}
		_, e = c.coordinate(ctx, &plan)
	}
	if e != nil {
		c.config.Logger.Debug("cannot discard an expired document", "bucket", key.Bucket, "error", e)
	}
}

// mustKeepDocument reports whether a key is a document with too few live owners to discard it, or whose bucket
// lets an absent owner extend its TTL.
func (c *Coordinator) mustKeepDocument(key ring.Key) bool {
	t, e := c.writeTarget(key, discardOptions)
	if e != nil || t.bucket.Type() != request.Merging {
		return false
	}
	if b := &t.bucket; b.Sloppy || b.W.RequiredReplicas(b.N) < request.Quorum.RequiredReplicas(b.N) {
		return true
	}
	var alive tally.Set
	for i, id := range t.replicas {
		if id == c.self || c.config.Membership.Alive(id) {
			alive |= 1 << i
		}
	}
	return t.need.Shortfall(alive) > 0
}
