package kv

import (
	"testing"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/call"
)

func TestLargeBatchNeedsWriteAccess(t *testing.T) {
	for action, want := range map[auth.Action]int64{
		auth.Read:  api.MaxBatchBytes,
		auth.Write: api.MaxRestoreBytes,
	} {
		user := &auth.User{Name: "app", Grants: []auth.Grant{{Action: action, Bucket: "b"}}}
		c := &call.Call{User: user, Bucket: "b"}
		if got := batchSizeLimit(c, true); got != want {
			t.Errorf("%v: got %d, want %d", action, got, want)
		}
	}
}
