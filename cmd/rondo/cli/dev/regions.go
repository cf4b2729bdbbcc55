package dev

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/cmd/rondo/lab/wan"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/node"
	"github.com/rondodb/rondo/ring"
)

// maxRegionDelay stays well below the half second after which a gossip probe times out.
const maxRegionDelay = 300 * time.Millisecond

// region is one item of --regions.
type region struct {
	name string
	role api.RegionRole
}

func (r region) isPrimary() bool { return r.role == api.RolePrimary }

// parseRegions parses items of the form NAME, NAME:primary or NAME:replica.
func parseRegions(items []string) ([]region, error) {
	if len(items) < 2 || len(items) > ring.MaxRegions {
		return nil, fmt.Errorf("name 2 to %d regions, as in eu,us or eu,us:replica", ring.MaxRegions)
	}
	var regions []region
	for _, item := range items {
		name, role, hasRole := strings.Cut(item, ":")
		r := region{name: name, role: api.RolePrimary}
		if hasRole {
			r.role = api.RegionRole(role)
		}
		if err := node.CheckRegionName(name); err != nil {
			return nil, err
		}
		if r.role != api.RolePrimary && r.role != api.RoleReplica {
			return nil, fmt.Errorf("%q is not a role: use primary or replica", role)
		}
		if slices.ContainsFunc(regions, func(other region) bool { return other.name == name }) {
			return nil, fmt.Errorf("%s is named twice", name)
		}
		regions = append(regions, r)
	}
	if !slices.ContainsFunc(regions, region.isPrimary) {
		return nil, errors.New("all regions are read replicas: leave out :replica for one of them")
	}
	return regions, nil
}

// routeRegionsThroughLink routes all traffic between nodes of different regions through link. Call
// it before the nodes are started.
func routeRegionsThroughLink(nodes []*proc.Process, link *wan.Link) error {
	for _, target := range nodes {
		flags, err := link.RelayNode(target)
		if err != nil {
			return err
		}
		for _, n := range nodes {
			if n.Region != target.Region {
				n.Args = append(n.Args, flags...)
			}
		}
	}
	return nil
}

// assignRoles gives the regions their roles, and waits until every node has completed that ring
// change. It is needed because a new cluster starts with primary regions only.
func assignRoles(ctx context.Context, nodes []*proc.Process, regions []region) error {
	if regions == nil {
		return nil
	}
	for _, n := range nodes {
		if err := assignRolesViaNode(ctx, n, regions); err != nil {
			return fmt.Errorf("set the roles of the regions through %s: %w", n.Name, err)
		}
	}
	return nil
}

// assignRolesViaNode polls one node until it reports the wanted roles, and starts the change if no
// other is in progress.
func assignRolesViaNode(ctx context.Context, n *proc.Process, regions []region) error {
	config, err := n.Client()
	if err != nil {
		return err
	}
	c, err := client.New(config)
	if err != nil {
		return err
	}
	defer c.Close()
	for {
		// Query the ring first, so that a change that completes in between is not started again.
		layout, err := admin.Ring(ctx, c)
		if err != nil {
			return err
		}
		cluster, err := admin.Cluster(ctx, c)
		if err != nil {
			return err
		}
		changes := roleChanges(cluster.Regions, regions)
		allAlive := !slices.ContainsFunc(cluster.Members, func(m api.Member) bool { return m.Health != "alive" })
		switch {
		case layout.Change != nil:
			// Wait for the change in progress.
		case len(changes) == 0:
			return nil
		case allAlive: // a change of regions needs every member
			if _, err := admin.ChangeRing(ctx, c, api.RingChange{Regions: changes}, false); err != nil {
				return err
			}
		}
		if err := pacing.Sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

// roleChanges returns a change for each region whose role is not the wanted one.
func roleChanges(have []api.Region, want []region) map[string]api.RegionChange {
	changes := map[string]api.RegionChange{}
	for _, r := range want {
		if !slices.ContainsFunc(have, func(h api.Region) bool { return h.Name == r.name && h.Role == r.role }) {
			changes[r.name] = api.RegionChange{Role: r.role}
		}
	}
	return changes
}
