package verify

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// findNodes returns the nodes to test, and a description of how they were found. At least one node
// of --node must respond. If --node lists only one, the other members are discovered through it.
func findNodes(ctx context.Context, s *shell.Session) (nodes []shell.Node, origin string, err error) {
	for _, address := range s.NodeList() {
		hostPort := address[strings.LastIndex(address, "/")+1:] // the name, if the node is down
		nodes = append(nodes, shell.Node{URL: address, Name: hostPort})
	}
	responses, err := shell.QueryNodes(ctx, s, nodes, admin.NodeStatus)
	if err != nil {
		return nil, "", err
	}
	for i, r := range responses {
		if r.Err == nil {
			nodes[i].Name = r.Response.Name
		}
	}

	seed := nodes[0]
	if seed.Name == "" {
		return nil, "", fmt.Errorf("%s: the response has no node name: is that a Rondo node?", seed.URL)
	}
	if len(nodes) > 1 {
		return nodes, "given by --node", nil
	}

	members, unreachable, err := discoverMembers(ctx, s, seed)
	if err != nil {
		return nil, "", err
	}
	origin = "found through " + seed.URL
	if len(unreachable) > 0 {
		origin += fmt.Sprintf("; %s cannot be reached from here: list the nodes with --node", shell.AndList(unreachable))
	}
	return append(nodes, members...), origin, nil
}

// discoverMembers returns the members other than seed whose advertised addresses work from this
// machine, and the names of the rest.
func discoverMembers(ctx context.Context, s *shell.Session, seed shell.Node) (usable []shell.Node, unreachable []string, err error) {
	clusters, err := shell.QueryNodes(ctx, s, []shell.Node{seed}, admin.Cluster)
	if err != nil {
		return nil, nil, err
	}
	address, err := client.ParseNode(seed.URL)
	if err != nil {
		return nil, nil, err
	}
	var members []shell.Node
	for _, member := range clusters[0].Response.Members {
		if member.State != "none" {
			address.Host = member.HTTP
			members = append(members, shell.Node{Name: member.Name, URL: address.String(), Advertised: true})
		}
	}

	responses, _ := shell.QueryNodes(ctx, s, members, admin.NodeStatus) // each result carries its own error
	isReachable := func(r shell.NodeResponse[*api.Node]) bool { return r.Err == nil && r.Response.Name == r.Name }
	// If the advertised address of the seed works, assume the same for members that are down now.
	addressesWork := slices.ContainsFunc(responses, func(r shell.NodeResponse[*api.Node]) bool {
		return r.Name == seed.Name && isReachable(r)
	})
	for _, r := range responses {
		switch {
		case r.Name == seed.Name:
		case isReachable(r), r.Err != nil && addressesWork:
			usable = append(usable, r.Node)
		default:
			unreachable = append(unreachable, r.Name)
		}
	}
	return usable, unreachable, nil
}

// findRegions returns the regions of the cluster, as the first node that has a ring reports them.
func findRegions(ctx context.Context, s *shell.Session, nodes []shell.Node) ([]api.Region, error) {
	responses, err := shell.QueryNodes(ctx, s, nodes, admin.Cluster)
	if err != nil {
		return nil, err
	}
	for _, r := range responses {
		if r.Err == nil && len(r.Response.Regions) > 0 {
			return r.Response.Regions, nil
		}
	}
	return nil, nil // none of them has a ring yet
}
