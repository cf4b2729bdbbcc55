package kv

import (
	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/quorum/request"
)

// reasonToRefuse says why a write that may ask to ignore read-only mode, as those of a restore do, is refused,
// or returns "". Only admins can ignore it, who could also end that mode.
func (h *Handlers) reasonToRefuse(c *call.Call, ignoreReadOnly bool) string {
	if ignoreReadOnly && c.IsAdmin() {
		return ""
	}
	return h.config.Node.ReadOnlyReason()
}

// CheckWritable returns an error while the cluster is read-only. Handlers call it before they read the body. A
// batch checks each write instead, because it may also contain reads.
func CheckWritable(node call.Node) error { return refusedWriteError(node.ReadOnlyReason()) }

func refusedWriteError(reason string) error {
	if reason == "" {
		return nil
	}
	return request.Reject(api.CodeReadOnly, "%s", reason)
}

// CheckStillWritable returns an error for a write that finished after the cluster became read-only.
// A backup or export that began at that moment must contain every acknowledged write. It may lack
// this one, so the write is reported with an unknown outcome.
func CheckStillWritable(node call.Node) error { return lateWriteError(node.ReadOnlyReason()) }

func lateWriteError(reason string) error {
	if reason == "" {
		return nil
	}
	return &request.Error{
		Code:    api.CodeQuorumUnavailable,
		Outcome: api.Unknown,
		Detail:  "writes were disabled while this one was in progress: " + reason,
	}
}
