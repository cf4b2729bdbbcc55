package kv

import (
	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
)

// A node that starts without a majority may have missed a revocation. It still serves each bucket at that
// bucket's own levels, but users cannot choose lower ones, which would give a removed user all its keys.

// isRevocable reports whether the request is limited while the users may be out of date. The rights of anonymous
// clients do not depend on them, and the user admin must be able to work in any outage.
func isRevocable(c *call.Call) bool { return c.User.Name != "" && c.User.Name != auth.AdminName }

// checkUserMayLower returns an error if the requested levels are below those of the opened bucket, and the
// request's user may have been revoked.
func (h *Handlers) checkUserMayLower(c *call.Call, requested consistencyLevels) error {
	if requested == (consistencyLevels{}) || h.config.UsersConfirmed == nil || !isRevocable(c) {
		return nil
	}
	select {
	case <-h.config.UsersConfirmed:
		return nil
	default:
	}

	layout := h.config.Node.Layout()
	_, own := h.config.Buckets.Resolve(c.Bucket)
	n := min(own.N, len(layout.Members()))
	isLower := func(level, ownLevel request.Level) bool {
		if level == request.Unset {
			return false
		}
		asksFewerRegions := len(layout.Regions()) > 1 && regionalReach(level) < regionalReach(ownLevel)
		return asksFewerRegions || level.RequiredReplicas(n) < ownLevel.RequiredReplicas(n)
	}
	lowersDW := isLower(requested.dw, own.DW) && isLower(requested.dw, own.W) // the bucket's dw is at most its w
	lowersLevel := isLower(requested.r, own.R) || isLower(requested.w, own.W) || lowersDW
	addsFallbacks := requested.sloppy == quorum.Yes && !own.Sloppy
	if !lowersLevel && !addsFallbacks || c.AwaitBriefly(h.config.UsersConfirmed) {
		return nil
	}
	return problem.Reject(api.CodeNotReady, "this node has not confirmed its users with a majority since it started, so only the user admin may go below the consistency levels of bucket %s: use the bucket's own levels, another node, or the user admin", c.Bucket)
}

// regionalReach orders levels by how much they need from other regions.
func regionalReach(level request.Level) int {
	switch level {
	case request.All, request.EachQuorum:
		return 2
	case request.Quorum:
		return 1
	}
	return 0
}

// forReads returns the levels that a read uses.
func (l consistencyLevels) forReads() consistencyLevels {
	return consistencyLevels{r: l.r, sloppy: l.sloppy}
}

// forWrites returns the levels that a write uses.
func (l consistencyLevels) forWrites() consistencyLevels {
	return consistencyLevels{w: l.w, dw: l.dw, sloppy: l.sloppy}
}
