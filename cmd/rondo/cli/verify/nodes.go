package verify

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// findNodes returns the nodes to load, with their names, and says how they were found. At least one
// of the nodes given by the user must answer. If there is only one, its members are included as far
// as they can be reached from here.
func findNodes(
	ctx context.Context, s *shell.Session,
) (found []shell.Node, why string, err error) {
	for _, u := range s.NodeList() {
		found = append(found, shell.Node{URL: u, Name: u[strings.LastIndex(u, "/")+1:]})
	}
	answers, err := shell.AskEach(ctx, s, found, admin.Node)
	if err != nil {
		return nil, "", err
	}
	for i, t := range answers {
		if t.Err == nil {
			found[i].Name = t.Answer.Name
		}
	}
	first := found[0]
	if first.Name == "" {
		return nil, "", fmt.Errorf("%s: it does not give its name: is that a Rondo node?",
			first.URL)
	}
	if len(found) > 1 {
		return found, "these were named", nil
	}
	clusters, err := shell.AskEach(ctx, s, found, admin.Cluster)
	if err != nil {
		return nil, "", err
	}
	var members []shell.Node
	for _, m := range clusters[0].Answer.Members {
		if m.State != "none" {
			members = append(members, shell.Node{
				Name: m.Name, URL: admin.At(first.URL, m.HTTP), Announced: true,
			})
		}
	}
	answers, _ = shell.AskEach(ctx, s, members, admin.Node) // failures are part of the answers
	there := func(t shell.NodeAnswer[*api.Node]) bool {
		return t.Err == nil && t.Answer.Name == t.Name
	}
	// If the first node can be reached at its advertised address, the same will hold for members
	// that are down now.
	open := slices.ContainsFunc(answers, func(t shell.NodeAnswer[*api.Node]) bool {
		return t.Name == first.Name && there(t)
	})
	var hidden []string
	for _, t := range answers {
		switch {
		case t.Name == first.Name:
		case there(t), t.Err != nil && open:
			found = append(found, t.Node)
		default:
			hidden = append(hidden, t.Name)
		}
	}
	why = "found through " + first.URL
	if len(hidden) > 0 {
		why += fmt.Sprintf("; %s cannot be reached from here: name the nodes with --node",
			shell.AndList(hidden))
	}
	return found, why, nil
}

// findRegions returns the regions of the cluster, according to the first of the nodes that answers.
func findRegions(ctx context.Context, s *shell.Session, nodes []shell.Node) ([]api.Region, error) {
	answers, err := shell.AskEach(ctx, s, nodes, admin.Cluster)
	if err != nil {
		return nil, err
	}
	for _, a := range answers {
		if a.Err == nil && len(a.Answer.Regions) > 0 {
			return a.Answer.Regions, nil
		}
	}
	return nil, nil // none of them has a ring yet
}
