package kv

import (
	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// readOnlyReason says why a bucket cannot be written, or returns "". A backup pauses only linearizable
// buckets.
func (h *Handlers) readOnlyReason(bucket string) string {
	reason := h.config.Node.ReadOnlyReason()
	if reason == "" {
		return ""
	}
	if _, settings := h.config.Buckets.Resolve(bucket); settings.Linearizable {
		return reason
	}
	return ring.ReadOnlyReason(h.config.Node.Layout())
}

// reasonToRefuse is readOnlyReason for a write that may ask to ignore read-only mode, as those of a restore
// do. Only admins can, who could also end that mode. A pause holds for them too.
func (h *Handlers) reasonToRefuse(c *call.Call, ignoreReadOnly bool) string {
	if !ignoreReadOnly || !c.IsAdmin() {
		return h.readOnlyReason(c.Bucket)
	}
	if _, settings := h.config.Buckets.Resolve(c.Bucket); !settings.Linearizable {
		return ""
	}
	return h.config.Node.PauseReason()
}

// checkWritable returns an error while a bucket is read-only. Handlers call it before they read
// the body. A batch checks each write instead, because it may also contain reads.
func (h *Handlers) checkWritable(bucket string) error {
	return refusedWriteError(h.readOnlyReason(bucket))
}

// CheckWritable returns an error while linearizable buckets, such as tables, are read-only or paused.
func CheckWritable(node call.Node) error { return refusedWriteError(node.ReadOnlyReason()) }

func refusedWriteError(reason string) error {
	if reason == "" {
		return nil
	}
	return request.WritesDisabledError(reason)
}

func (h *Handlers) checkStillWritable(bucket string) error {
	return lateWriteError(h.readOnlyReason(bucket))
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
