package cli

import (
	"testing"

	"github.com/rondodb/rondo/api"
)

func TestAgreement(t *testing.T) {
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
		{[]api.ReplicaState{replica("a", "1"), replica("b", "1"), replica("c", "1")}, "Equal on a, b and c."},
		{[]api.ReplicaState{replica("a", "1"), replica("b", "2"), replica("c", "1")}, `The replicas differ: b from a and c. A read with "rondo get --consistency all" mends them.`},
		{[]api.ReplicaState{replica("a", "1"), replica("b", ""), down("c")}, `The replicas differ: b from a. A read with "rondo get --consistency all" mends them. No answer from c.`},
		{[]api.ReplicaState{replica("a", "1"), replica("b", "1"), down("c")}, "Equal on a and b. No answer from c."},
		{[]api.ReplicaState{replica("a", ""), replica("b", "")}, "No replica has ever seen this key (2 answered)."},
		{[]api.ReplicaState{replica("a", "1")}, "Equal on a."},
		{[]api.ReplicaState{down("a"), down("b")}, "No owner answered. No answer from a and b."},
	}
	for _, test := range tests {
		if got := agreement(&api.Explanation{Replicas: test.replicas}); got != test.want {
			t.Errorf("got  %s\nwant %s", got, test.want)
		}
	}
}
