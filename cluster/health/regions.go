package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
)

// highLagS is the replication lag, in seconds, above which a cluster is degraded. The alert
// RondoReplicationLagHigh has the same limit.
const highLagS = 60

const fencedMessage = "Unavailable: this node is fenced: a rebuild or a forced failover has left it out of the cluster, and it serves neither reads nor writes; use another node, and see GET /readyz on this one for what to do with it."

const mayBeFencedMessage = "Unavailable: this node serves neither reads nor writes until other nodes have told it whether a rebuild or a forced failover has left it out of the cluster; use another node, and if this lasts, check that this one can reach their peer ports."

// regions holds the regions of a cluster, and the region of each member.
type regions struct {
	all      []api.Region
	regionOf map[string]string // by the name of a member
}

func newRegions(cluster *api.Cluster) regions {
	r := regions{all: cluster.Regions, regionOf: map[string]string{}}
	for _, m := range cluster.Members {
		if m.State != "none" {
			r.regionOf[m.Name] = m.Region
		}
	}
	return r
}

func (r regions) isMultiRegion() bool { return len(r.all) > 1 }

// ownersIn returns the owners in one region, for the default n.
func (r regions) ownersIn(region string, owners []string) []string {
	var out []string
	for _, name := range owners {
		if r.regionOf[name] == region && len(out) < api.DefaultBucket.N {
			out = append(out, name)
		}
	}
	return out
}

// quorumOwners returns the owners that count for level quorum with the default n: those in primary
// regions. It does not know the roles that a ring change in progress will assign.
func (r regions) quorumOwners(owners []string) []string {
	if len(r.all) == 0 {
		return owners[:min(api.DefaultBucket.N, len(owners))]
	}
	var out []string
	for _, region := range r.all {
		if region.Role == api.RolePrimary {
			out = append(out, r.ownersIn(region.Name, owners)...)
		}
	}
	return out
}

// describeProblems describes the regions that are unreachable or lagging. otherDown lists the nodes
// of down that are not in an unreachable region.
func (r regions) describeProblems(down []string) (problems, otherDown []string) {
	if !r.isMultiRegion() {
		return nil, down
	}
	otherDown = slices.Clone(down)
	var lagging []string
	for _, region := range r.all {
		switch {
		case region.Alive == 0:
			problems = append(problems, "region "+region.Name+" is unreachable")
			otherDown = slices.DeleteFunc(otherDown, func(name string) bool { return r.regionOf[name] == region.Name })
		case region.LagS != nil && *region.LagS > highLagS:
			lagging = append(lagging, fmt.Sprintf("region %s is %s behind", region.Name, humanize.Seconds(*region.LagS)))
		}
	}
	if len(problems) == 0 { // an unreachable region already explains any lag
		problems = lagging
	}
	return problems, otherDown
}

// isAnyPrimaryUnreachable reports whether a whole primary region is down.
func (r regions) isAnyPrimaryUnreachable() bool {
	return r.isMultiRegion() && slices.ContainsFunc(r.all, func(region api.Region) bool {
		return region.Role == api.RolePrimary && region.Alive == 0
	})
}

// failoverCandidate returns a region that a forced failover can promote, preferably a primary one,
// or "".
func (r regions) failoverCandidate() string {
	for _, region := range r.all {
		if 2*region.Alive > region.Members {
			return region.Name
		}
	}
	return ""
}

// describeLocalAvailability describes in which of the reachable regions requests at level local
// succeed.
func (r regions) describeLocalAvailability(ring *api.Ring, up map[string]bool, excluded exclusions) string {
	var parts, serving []string
	firstPrimaryWrites := false // read replicas forward their writes to it
	for i, region := range r.all {
		if region.Alive == 0 {
			continue
		}
		noReads := 0
		noWrites := 0
		for _, p := range ring.Partitions {
			owners := r.ownersIn(region.Name, p.Owners)
			if _, spare := excluded.availableReplicas(api.AffectsReads, p.ID, owners, up); spare < 0 {
				noReads++
			}
			if _, spare := excluded.availableReplicas(api.AffectsWrites, p.ID, owners, up); spare < 0 && region.Role == api.RolePrimary {
				noWrites++
			}
		}
		if i == 0 {
			firstPrimaryWrites = noWrites == 0
		}
		switch failing := max(noReads, noWrites); {
		case failing > 0:
			what := "requests"
			if noReads == 0 {
				what = "writes"
			}
			share := formatKeyShare(float64(failing) / float64(len(ring.Partitions)))
			parts = append(parts, fmt.Sprintf("local %s fail in %s for %s", what, region.Name, share))
		case region.Role == api.RoleReplica && !firstPrimaryWrites:
			parts = append(parts, "local reads continue in "+region.Name)
		default:
			serving = append(serving, region.Name)
		}
	}
	if len(serving) > 0 {
		parts = slices.Insert(parts, 0, "local requests continue in "+humanize.AndList(serving))
	}
	return strings.Join(parts, "; ")
}

// describeReplicaCount says how many replicas a key has with the default n.
func (r regions) describeReplicaCount() string {
	var parts []string
	for _, region := range r.all {
		replicas := min(api.DefaultBucket.N, region.Members)
		parts = append(parts, humanize.Plural(replicas, "replica")+" in "+region.Name)
	}
	return humanize.AndList(parts)
}
