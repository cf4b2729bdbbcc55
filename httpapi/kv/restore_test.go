package kv

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/call"
)

func TestLargeBatchNeedsWriteAccess(t *testing.T) {
	for action, want := range map[auth.Action]int64{
		auth.Read:  api.MaxBatchBytes,
		auth.Write: api.MaxRestoreBytes,
		auth.Admin: api.MaxMergedRestoreBytes,
	} {
		user := &auth.User{Name: "app", Grants: []auth.Grant{{Action: action, Bucket: "b"}}}
		c := &call.Call{User: user, Bucket: "b"}
		if got := batchSizeLimit(c, true); got != want {
			t.Errorf("%v: got %d, want %d", action, got, want)
		}
	}
}

func TestOnlyAnAdminRestoresPastTheLimitsOfAWrite(t *testing.T) {
	h := &Handlers{config: Config{MaxValue: 2 << 20}}
	megabyte := []api.Value{{Data: make([]byte, 1<<20)}}
	fields := []byte(`{"":1`)
	for i := range 100_000 {
		fields = fmt.Appendf(fields, `,"%d":1`, i)
	}
	restoreAs := func(action auth.Action, values []api.Value) error {
		user := &auth.User{Name: "app", Grants: []auth.Grant{{Action: action, Bucket: "b"}}}
		return h.checkRestoreLimits(&call.Call{User: user, Bucket: "b", Merge: true}, values)
	}
	for name, values := range map[string][]api.Value{
		"siblings": make([]api.Value, 101),
		"bytes":    slices.Repeat(megabyte, 65),
		"value":    {{Data: make([]byte, 3<<20)}},
		"fields":   {{Data: append(fields, '}')}},
	} {
		assert.NoError(t, restoreAs(auth.Admin, values), name)
		assert.ErrorContains(t, restoreAs(auth.Manage, values), "only an admin", name)
	}
	assert.NoError(t, restoreAs(auth.Write, slices.Repeat(megabyte, 64)))
	assert.ErrorContains(t, restoreAs(auth.Admin, slices.Repeat(megabyte, 241)), "a key can hold at most")
}
