package kv

import (
	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum/request"
)

// checkWritable returns an error while the cluster is read-only. Handlers call it before they read
// the body. A batch calls it for each write instead, because it may also contain reads.
func (h *Handlers) checkWritable() error { return CheckWritable(h.config.Node) }

// CheckWritable returns an error if the cluster is read-only, or its writes are paused.
func CheckWritable(node call.Node) error {
	if reason := node.ReadOnlyReason(); reason != "" {
		return problem.Reject(api.CodeReadOnly, "%s", reason)
	}
	return nil
}

func (h *Handlers) checkStillWritable() error { return CheckStillWritable(h.config.Node) }

// CheckStillWritable returns an error for a write that finished after the cluster became read-only.
// A backup or export that began at that moment must contain every acknowledged write. It may lack
// this one, so the write is reported with an unknown outcome.
func CheckStillWritable(node call.Node) error {
	reason := node.ReadOnlyReason()
	if reason == "" {
		return nil
	}
	return &request.Error{
		Code:    api.CodeQuorumUnavailable,
		Outcome: api.Unknown,
		Detail:  "writes were disabled while this one was in progress: " + reason,
	}
}
