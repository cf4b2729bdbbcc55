package verify

import (
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
)

// SetRegions sets Regions and SinglePrimary for a cluster whose regions keep their roles during the
// run. It also adapts the load and the final reads to the latency between regions.
func (c *Config) SetRegions(regions []api.Region) {
	if len(regions) < 2 {
		return
	}
	c.multiRegion = true
	c.Regions = map[string]api.RegionRole{}
	primaries := 0
	for _, r := range regions {
		c.Regions[r.Name] = r.Role
		if r.Role == api.RolePrimary {
			primaries++
		}
	}
	c.SinglePrimary = primaries == 1
}

// hasOverlappingQuorums reports whether the load had a read and a write between which the quorum rules
// apply. With regions, that depends on the levels and also on the nodes that were asked.
func hasOverlappingQuorums(history []check.Op) bool {
	var writeScopes, readScopes []string
	for _, op := range history {
		if !op.Strict || op.Final || op.Linearizable {
			continue
		}
		scopes := &writeScopes
		if op.Kind == check.Read {
			scopes = &readScopes
		}
		if !slices.Contains(*scopes, op.Scope) {
			*scopes = append(*scopes, op.Scope)
		}
	}
	for _, read := range readScopes {
		for _, write := range writeScopes {
			if read == write || read == "" || write == "" {
				return true
			}
		}
	}
	return false
}
