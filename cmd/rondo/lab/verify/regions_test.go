package verify

import (
	"testing"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
)

// A write through eu must be in a later read exactly where docs/api/consistency.md promises it.
func TestGuaranteesWithRegions(t *testing.T) {
	for _, test := range []struct {
		us       api.RegionRole
		w, r     string
		readIn   string
		promised bool
	}{
		{api.RolePrimary, "local", "local", "eu", true},
		{api.RolePrimary, "local", "local", "us", false},
		{api.RolePrimary, "2", "2", "eu", true},
		{api.RolePrimary, "2", "2", "us", false},
		{api.RolePrimary, "quorum", "quorum", "us", true},
		{api.RolePrimary, "local", "quorum", "eu", false},
		{api.RolePrimary, "quorum", "local", "eu", false},
		{api.RolePrimary, "each", "local", "us", true},
		{api.RolePrimary, "local", "each", "us", true},
		{api.RolePrimary, "all", "one", "us", true},
		{api.RolePrimary, "each", "one", "us", false},
		{api.RoleReplica, "quorum", "local", "eu", true},
		{api.RoleReplica, "local", "quorum", "us", true},
		{api.RoleReplica, "all", "local", "us", false},
		{api.RoleReplica, "all", "one", "eu", false},
	} {
		v := &Verifier{}
		v.config.SetRegions([]api.Region{{Name: "eu", Role: api.RolePrimary}, {Name: "us", Role: test.us}})
		k := &key{name: "k", bucket: &bucket{settings: api.Bucket{N: 3, DW: "quorum"}}}
		record := func(kind check.Kind, level, region string) check.Op {
			receipt := api.Receipt{N: 3, Region: region}
			if test.us == api.RolePrimary && level != "local" && level != "2" {
				receipt.N = 6
			}
			op := check.Op{Kind: kind}
			v.recordResponse(&op, &request{key: k}, &api.Object{Receipt: receipt}, client.Options{R: test.r, W: test.w})
			return op
		}
		history := []check.Op{record(check.Put, test.w, "eu"), record(check.Read, test.r, test.readIn)}
		if got := hasOverlappingQuorums(history); got != test.promised {
			t.Errorf("us is a %s, w=%s in eu, r=%s in %s: judged %v, want %v", test.us, test.w, test.r, test.readIn, got, test.promised)
		}
	}
}
