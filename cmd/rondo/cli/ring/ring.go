// Package ring has the commands that show and change the ring.
package ring

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/httpapi/verdict"
	"github.com/spf13/cobra"
)

// New returns the command "rondo ring".
func New(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ring",
		Short: "Show who owns how much, and add, remove or replace nodes",
		Args:  cobra.NoArgs,
	}
	partitions := cmd.Flags().Bool("partitions", false, "list every partition with its owners")
	s.AddOutput(cmd.Flags(), "table", "json (the node's answer)")
	cmd.RunE = s.Ask(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		ring, err := admin.Ring(cmd.Context(), c)
		if err != nil {
			return err
		}
		if *partitions {
			return s.Show(ring, partitionsText(ring))
		}
		text := fmt.Sprintf("Ring %d, %s, hash %s\n\n%s", ring.Ring,
			shell.Plural(len(ring.Partitions), "partition"), ring.Hash, ranksText(ring))
		if ring.Changing() || ring.Change != nil {
			text += "\n" + verdict.ChangeText(ring) + "\n"
		}
		return s.Show(ring, text)
	})
	cmd.AddCommand(
		newAddCommand(s), newRemoveCommand(s), newReplaceCommand(s), newSetCommand(s),
		newStatusCommand(s), newCancelCommand(s), newLimitCommand(s),
	)
	return cmd
}

// ranksText returns a table with the number of partitions for which each node is the first owner,
// the second, and so on.
func ranksText(ring *api.Ring) string {
	ranks := 0
	for _, p := range ring.Partitions {
		ranks = max(ranks, len(p.Owners))
	}
	counts := map[string][]int{}
	for _, p := range ring.Partitions {
		for i, o := range p.Owners {
			if counts[o] == nil {
				counts[o] = make([]int, ranks)
			}
			counts[o][i]++
		}
	}
	header := []any{"NODE"}
	for i := range ranks {
		header = append(header, fmt.Sprintf("#%d", i+1))
	}
	table := shell.NewTable(append(header, "TOTAL", "OF PARTITIONS")...)
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		row, total := []any{shell.Quote(name)}, 0
		for _, n := range counts[name] {
			row, total = append(row, n), total+n
		}
		share := 100 * float64(total) / float64(len(ring.Partitions))
		table.Row(append(row, total, fmt.Sprintf("%.1f%%", share))...)
	}
	return table.String()
}

// partitionsText returns a table with the present and future owners of each partition.
func partitionsText(ring *api.Ring) string {
	header := []any{"PARTITION", "OWNERS"}
	if ring.Changing() {
		header = append(header, "THEN")
	}
	table := shell.NewTable(header...)
	for _, p := range ring.Partitions {
		table.Row([]any{
			p.ID, strings.Join(p.Owners, " "), strings.Join(p.Incoming, " "),
		}[:len(header)]...)
	}
	return table.String()
}
