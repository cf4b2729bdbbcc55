package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

func TestSyncSummary(t *testing.T) {
	replica := func(node, digest string) api.ReplicaState {
		return api.ReplicaState{
			Replica: api.Replica{Node: node}, Found: digest != "",
			Digest: digest,
		}
	}
	down := func(node string) api.ReplicaState {
		return api.ReplicaState{Replica: api.Replica{Node: node, Error: "timeout"}}
	}
	tests := []struct {
		replicas []api.ReplicaState
		want     string
	}{
		{[]api.ReplicaState{replica("a", "1"), replica("b", "1"), replica("c", "1")}, "In sync on a, b and c."},
		{[]api.ReplicaState{replica("a", "1"), replica("b", "2"), replica("c", "1")}, `The replicas differ: b from a and c. "rondo get --consistency all" triggers read repair.`},
		{[]api.ReplicaState{replica("a", "1"), replica("b", ""), down("c")}, `The replicas differ: b from a. "rondo get --consistency all" triggers read repair. No response from c.`},
		{[]api.ReplicaState{replica("a", "1"), replica("b", "1"), down("c")}, "In sync on a and b. No response from c."},
		{[]api.ReplicaState{replica("a", ""), replica("b", "")}, "No replica has this key (2 responded)."},
		{[]api.ReplicaState{replica("a", "1")}, "In sync on a."},
		{[]api.ReplicaState{down("a"), down("b")}, "No owner responded. No response from a and b."},
	}
	for _, test := range tests {
		if got := syncSummary(&api.Explanation{Replicas: test.replicas}); got != test.want {
			t.Errorf("got  %s\nwant %s", got, test.want)
		}
	}
}

func TestExplainShowsLock(t *testing.T) {
	locked := api.ReplicaState{Tombstones: 1, Lock: &api.TxnLock{Transaction: "slot@7", Since: time.Unix(60, 0)}}
	text := explainText(&shell.Session{}, "b", "k", &api.Explanation{Replicas: []api.ReplicaState{locked, {}, locked}})
	assert.Equal(t, 1, strings.Count(text, "Locked since 1970-01-01T00:01:00Z by transaction slot@7."), text)
	assert.Equal(t, 2, strings.Count(text, "1 tombstone, locked"), text)
}
