package bulk

import (
	"fmt"
	"net/http"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/storage/document"
)

// RestoreLimits are the limits of a write that a merge, or another cluster's settings, can exceed. Nodes enforce
// them, and dry runs predict that.
type RestoreLimits struct {
	IsAdmin  bool  // of the user
	IsMerge  bool  // of the bucket
	MaxValue int64 // in bytes; 0 if it is unknown
}

// Check returns why the versions of a key are refused, or nil.
func (l RestoreLimits) Check(values []api.Value) *api.Problem {
	total := 0
	largest := 0
	for i := range values {
		total += len(values[i].Data)
		largest = max(largest, len(values[i].Data))
	}
	switch {
	case total > api.MaxMergedBytes:
		return tooLargeProblem("the values have %d bytes together, but a key can hold at most %d: remove some of them", total, api.MaxMergedBytes)
	case l.IsAdmin:
		return nil
	case len(values) > api.MaxVersions:
		return invalidProblem("the key has %d versions, but the limit is %d: only an admin can restore it", len(values), api.MaxVersions)
	case l.MaxValue > 0 && int64(largest) > l.MaxValue:
		return tooLargeProblem("the value has %d bytes, but the limit is %d (--max-value, RONDO_MAX_VALUE): only an admin can restore it", largest, l.MaxValue)
	case total > api.MaxObjectBytes:
		return tooLargeProblem("the values have %d bytes together, but the limit is %d: only an admin can restore them", total, api.MaxObjectBytes)
	case l.IsMerge && document.HasTooManyFields(values[0].Data):
		return tooLargeProblem("the object has more than %d fields: only an admin can restore it", document.MaxFields)
	}
	return nil
}

func invalidProblem(format string, args ...any) *api.Problem {
	return &api.Problem{Status: http.StatusBadRequest, Code: api.CodeInvalidArgument, Detail: fmt.Sprintf(format, args...)}
}

func tooLargeProblem(format string, args ...any) *api.Problem {
	return &api.Problem{Status: http.StatusRequestEntityTooLarge, Code: api.CodeTooLarge, Detail: fmt.Sprintf(format, args...)}
}
