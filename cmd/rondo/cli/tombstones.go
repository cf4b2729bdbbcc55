package cli

import (
	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const tombstonesHelp = `Show the tombstones and expired values that await garbage collection on one
node, or on every node with --all. Counting stops at 64 in each replica group;
the number is then marked "at least". Versions older than keep_history count too.

See docs/operations/repair.md#tombstones-are-not-collected.`

const tombstonesExamples = `  rondo tombstones
  rondo tombstones --all
  rondo tombstones --partitions`

func newTombstonesCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "tombstones",
		Short:   "Show tombstones and expired values awaiting garbage collection",
		Long:    tombstonesHelp,
		Example: tombstonesExamples,
		Args:    cobra.NoArgs,
	}
	s.AddAllFlag(cmd)
	perPartition := cmd.Flags().Bool("partitions", false, "also list every partition that has tombstones")

	cmd.RunE = shell.QueryAction(s, admin.TombstoneStatus, func(responses []shell.NodeResponse[*api.Tombstones]) string {
		byNode, byPartition := tombstoneTables(responses)
		if !*perPartition {
			return byNode
		}
		return byNode + "\n" + byPartition
	})
	return cmd
}

// tombstoneTables formats the state of garbage collection per node and per partition.
func tombstoneTables(responses []shell.NodeResponse[*api.Tombstones]) (byNode, byPartition string) {
	nodes := shell.NewTable("NODE", "PENDING", "OLDEST", "COLLECTED", "REFUSED", "BLOCKED BY")
	partitions := shell.NewTable("NODE", "PARTITION", "N", "PENDING", "OLDEST", "COLLECTED UP TO", "BLOCKED BY")
	for _, node := range responses {
		if node.Err != nil {
			continue
		}
		gc := node.Response
		nodes.AddRow(node.Name, tombstoneCount(gc.TombstonesSummary), shell.FormatQueueAge(gc.OldestS), shell.FormatCount(gc.Collected), shell.FormatCount(gc.Refused), gc.BlockedBy)
		for _, p := range gc.Partitions {
			partitions.AddRow(node.Name, p.Partition, p.N, tombstoneCount(p.TombstonesSummary), shell.FormatQueueAge(p.OldestS), shell.Ago(p.WatermarkS), p.BlockedBy)
		}
	}
	return nodes.String(), partitions.String()
}

// tombstoneCount formats the number of pending tombstones.
func tombstoneCount(summary api.TombstonesSummary) string {
	return lowerBoundPrefix(summary) + shell.FormatCount(summary.Waiting)
}

// lowerBoundPrefix returns the words that must precede the number of pending tombstones, if any.
func lowerBoundPrefix(summary api.TombstonesSummary) string {
	if summary.AtLeast {
		return "at least "
	}
	return ""
}
