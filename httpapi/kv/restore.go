package kv

import (
	"math"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// batchSizeLimit returns the size limit of a batch body in bytes. A large batch can take several times
// the memory for requests, so the higher limit is only for users who could restore something.
func batchSizeLimit(c *call.Call, large bool) int64 {
	switch {
	case large && c.IsAdmin():
		return api.MaxMergedRestoreBytes
	case large && len(c.User.AllowedPrefixes(auth.Write, c.Bucket)) > 0:
		return api.MaxRestoreBytes
	}
	return api.MaxBatchBytes
}

// isSingleRestore reports whether the batch consists of one restore, or of one write that already has
// an error to report.
func (b *batch) isSingleRestore() bool {
	if len(b.reads) != 0 || len(b.writes) != 1 {
		return false
	}
	return b.writes[0].Value.Restore != nil || b.writes[0].Err != nil
}

// restoreValue returns the value that writes the versions of a "restore" operation.
//
// Data that was once acknowledged must be restorable whatever the limits and clocks of this cluster
// are. But only an admin may go beyond what a PUT can do. Otherwise any writer could evade
// --max-value, or give a key a revision that keeps it from being garbage collected for years.
func (h *Handlers) restoreValue(c *call.Call, op *api.Operation) (request.Value, error) {
	values := op.Restore
	if err := h.checkRestoreLimits(c, values); err != nil {
		return request.Value{}, err
	}
	versions := make([]vclock.Sibling, len(values))
	for i := range values {
		version, err := restoredVersion(&values[i])
		if err != nil {
			return request.Value{}, err
		}
		versions[i] = version
	}

	var revision uint64
	if c.Linearizable {
		revision = values[0].Revision()
	}
	maxRevision := uint64(c.Now().Add(register.MaxAhead).UnixNano())
	if revision > maxRevision && !c.IsAdmin() {
		return request.Value{}, problem.Invalid("revision %d is ahead of this node's clock: correct the clock, or restore as an admin", revision)
	}
	return h.withRestoreOptions(c, op, request.RestoreValue(versions, revision))
}

// withRestoreOptions completes the Restore of a value.
func (h *Handlers) withRestoreOptions(c *call.Call, op *api.Operation, value request.Value) (request.Value, error) {
	// Only once all nodes understand the condition can a bucket keep history.
	if op.IfUnchanged && h.config.Buckets.Histories()[c.BucketID].Keep == 0 {
		return request.Value{}, problem.Invalid(`"if_unchanged" needs a bucket with keep_history`)
	}
	value.Restore.IfMissing = op.IfMissing
	value.Restore.IfUnchanged = op.IfUnchanged
	value.Restore.EnforceEntryLimit = !c.User.IsAllowed(auth.Manage, c.Bucket, "") // a manager could drop the index anyway
	value.Restore.SavedAt = timeToTimestamp(op.SavedAt)
	return value, nil
}

// checkRestoreLimits applies the limits that the coordinator cannot, because it does not know the user.
func (h *Handlers) checkRestoreLimits(c *call.Call, values []api.Value) error {
	limits := bulk.RestoreLimits{IsAdmin: c.IsAdmin(), IsMerge: c.Merge, MaxValue: h.config.MaxValue}
	if refusal := limits.Check(values); refusal != nil {
		return problem.Reject(refusal.Code, "%s", refusal.Detail)
	}
	return nil
}

// restoredVersion validates one version of a restore, and converts it to a sibling.
func restoredVersion(value *api.Value) (vclock.Sibling, error) {
	contentType, err := embeddedValueType(value)
	if err != nil {
		return vclock.Sibling{}, err
	}
	version := vclock.Sibling{Value: value.Data, ContentType: contentType}
	if value.Expires.IsZero() {
		return version, nil
	}

	if value.Expires.Unix() < 1 || value.Expires.After(time.Unix(0, math.MaxInt64)) {
		return vclock.Sibling{}, problem.Invalid("expires=%s: use a time between the years 1970 and 2250", value.Expires.Format(time.RFC3339))
	}
	version.Expiry = uint64(value.Expires.UnixNano())
	return version, nil
}
