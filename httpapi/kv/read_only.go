package kv

import (
	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// checkWritable returns an error while the cluster is read-only. Handlers call it before they read
// the body. A batch calls it for each write instead, because it may also contain reads.
func (h *Handlers) checkWritable() error { return CheckWritable(h.config.Node.Layout()) }

// CheckWritable returns an error if the cluster is read-only under a layout, which may be nil.
func CheckWritable(layout *ring.Layout) error {
	if reason := ring.ReadOnlyReason(layout); reason != "" {
		return problem.Reject(api.CodeReadOnly, "%s", reason)
	}
	return nil
}

func (h *Handlers) checkStillWritable() error { return CheckStillWritable(h.config.Node.Layout()) }

// CheckStillWritable returns an error for a write that finished after the cluster became read-only.
// A backup or export that began at that moment must contain every acknowledged write. It may lack
// this one, so the write is reported with an unknown outcome.
func CheckStillWritable(layout *ring.Layout) error {
	reason := ring.ReadOnlyReason(layout)
	if reason == "" {
		return nil
	}
	return &request.Error{
		Code:    api.CodeQuorumUnavailable,
		Outcome: api.Unknown,
		Detail:  "writes were disabled while this one was in progress: " + reason,
	}
}
