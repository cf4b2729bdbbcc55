package httpapi

import (
	"math"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/auth"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// batchLimit returns how many bytes the body of a batch may have. A large one costs several times
// the node's memory budget, so it is only for users who could restore something.
func (x *request) batchLimit() int64 {
	if x.params.large && (x.isAdmin() || len(x.user.Within(auth.Write, x.bucket)) > 0) {
		return api.MaxRestoreBytes
	}
	return api.MaxBatchBytes
}

// isOneRestore reports whether the batch is a single restore, or a single write that has failed.
func (all *operations) isOneRestore() bool {
	if len(all.order) != 1 || len(all.writes) != 1 {
		return false
	}
	return all.writes[0].Value.Restore != nil || all.writes[0].Err != nil
}

// parseRestore returns the write that stores the versions of a restore. What was once acknowledged
// must come back, whatever the limits and clocks of this cluster are. But only an admin may go beyond
// what a PUT can do: otherwise any writer could evade --max-value, or make a key refuse all
// idempotency keys for years.
func (x *request) parseRestore(values []api.Value) (quorum.Value, error) {
	versions := make([]vclock.Sibling, len(values))
	for i := range values {
		var err error
		versions[i], err = parseRestoredVersion(&values[i])
		if err != nil {
			return quorum.Value{}, err
		}
		if size := int64(len(values[i].Data)); size > x.MaxValue && !x.isAdmin() {
			return quorum.Value{}, refusal(quorum.CodeTooLarge, "the value has %d bytes, and the limit is %d (--max-value): only an admin can restore it", size, x.MaxValue)
		}
	}
	var revision uint64
	if x.linear {
		revision = values[0].Revision()
	}
	if revision > uint64(time.Now().Add(register.MaxAhead).UnixNano()) && !x.isAdmin() {
		return quorum.Value{}, invalid("revision %d is ahead of this node's clock: correct the clock, or restore as an admin", revision)
	}
	return quorum.RestoreValue(versions, revision), nil
}

func parseRestoredVersion(v *api.Value) (vclock.Sibling, error) {
	declared, err := checkType(v.ContentType)
	if err != nil {
		return vclock.Sibling{}, err
	}
	s := vclock.Sibling{Value: v.Data}
	s.ContentType, err = contentType(declared, v.Data)
	if err != nil || v.Expires.IsZero() {
		return s, err
	}
	if v.Expires.Unix() < 1 || v.Expires.After(time.Unix(0, math.MaxInt64)) {
		return s, invalid("expires=%s: use a time between the years 1970 and 2250", v.Expires.Format(time.RFC3339))
	}
	s.Expiry = uint64(v.Expires.UnixNano())
	return s, nil
}
