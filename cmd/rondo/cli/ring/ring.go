package ring

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/health"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const ringHelp = `Show how many partitions each node owns, by position in the preference list:
"#1" counts the partitions for which the node is the first owner in its region,
and so on.

The subcommands change the ring while the cluster continues to serve requests.

See docs/operations/scaling.md.`

const ringExamples = `  rondo ring
  rondo ring --partitions | grep -w n2
  rondo ring add n4 --dry-run`

// New returns the command "rondo ring".
func New(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "ring",
		Short:   "Show partition ownership; add, remove or replace nodes",
		Long:    ringHelp,
		Example: ringExamples,
		Args:    cobra.NoArgs,
	}
	perPartition := cmd.Flags().Bool("partitions", false, "list every partition with its owners")
	s.AddOutputFlag(cmd.Flags(), "table", "json")
	cmd.AddCommand(
		newAddCommand(s), newRemoveCommand(s), newReplaceCommand(s), newRebuildCommand(s), newSetCommand(s),
		newStatusCommand(s), newCancelCommand(s), newLimitCommand(s),
	)

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		ring, err := admin.Ring(cmd.Context(), c)
		if err != nil {
			return err
		}
		if *perPartition {
			return s.PrintResult(ring, partitionsText(ring))
		}
		cluster, err := admin.Cluster(cmd.Context(), c)
		if err != nil {
			return err
		}
		if cluster.Fenced {
			s.Logf("warning: the node at %s is fenced, so its ring is outdated: use a surviving node with --node", cluster.From)
		}

		text := fmt.Sprintf("Ring %d, %s, hash %s\n\n", ring.Ring, shell.Plural(len(ring.Partitions), "partition"), ring.Hash)
		text += ownershipText(ring, regionsOfNodes(cluster))
		if ring.Changing() || ring.Change != nil {
			text += "\n" + health.ChangeText(ring) + "\n"
		}
		return s.PrintResult(ring, text)
	})
	return cmd
}

// regionsOfNodes maps the name of each member to its region. It returns nil if there is only one
// region.
func regionsOfNodes(cluster *api.Cluster) map[string]string {
	if len(cluster.Regions) < 2 {
		return nil
	}
	regions := map[string]string{}
	for _, member := range cluster.Members {
		if member.State != "none" && member.State != "joining" {
			regions[member.Name] = member.Region
		}
	}
	return regions
}

// ownershipText returns a table that counts, for each node, the partitions of which it is the first
// owner in its region, the second, and so on. regions is the result of regionsOfNodes.
func ownershipText(ring *api.Ring, regions map[string]string) string {
	columns := 0
	countsByNode := map[string][]int{} // indexed by position in the preference list
	for _, partition := range ring.Partitions {
		nextPosition := map[string]int{} // by region
		for _, owner := range partition.Owners {
			if countsByNode[owner] == nil {
				countsByNode[owner] = make([]int, len(partition.Owners))
			}
			position := nextPosition[regions[owner]]
			nextPosition[regions[owner]]++
			countsByNode[owner][position]++
			columns = max(columns, position+1)
		}
	}

	header := []any{"NODE"}
	for position := range columns {
		header = append(header, fmt.Sprintf("#%d", position+1))
	}
	table := shell.NewTable(append(header, "TOTAL", "OF PARTITIONS")...)
	if regions != nil {
		table.AddRegionColumn()
	}

	byRegionAndName := func(a, b string) int { return cmp.Or(cmp.Compare(regions[a], regions[b]), cmp.Compare(a, b)) }
	for _, name := range slices.SortedFunc(maps.Keys(countsByNode), byRegionAndName) {
		row := []any{shell.Quote(name)}
		total := 0
		for _, count := range countsByNode[name][:columns] {
			row = append(row, count)
			total += count
		}
		percent := 100 * float64(total) / float64(len(ring.Partitions))
		table.AddRegionRow(regions[name], append(row, total, fmt.Sprintf("%.1f%%", percent))...)
	}
	return table.String()
}

// partitionsText returns a table with the owners of each partition and, during a ring change, its
// future owners.
func partitionsText(ring *api.Ring) string {
	header := []any{"PARTITION", "OWNERS"}
	if ring.Changing() {
		header = append(header, "PENDING")
	}
	table := shell.NewTable(header...)
	for _, partition := range ring.Partitions {
		row := []any{partition.ID, strings.Join(partition.Owners, " ")}
		if ring.Changing() {
			row = append(row, strings.Join(partition.Pending, " "))
		}
		table.AddRow(row...)
	}
	return table.String()
}
