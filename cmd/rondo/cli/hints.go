package cli

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const hintsHelp = `Show the hints that a node stores for nodes that were down (hinted handoff).
Each hint is a key that the other node is missing. When the hint limit is
reached, hints are dropped and anti-entropy compares the whole partition
instead; such a partition is shown as "divergent".

See docs/operations/repair.md#hinted-handoff.`

const hintsExamples = `  rondo hints
  rondo hints --all

  # during network maintenance
  rondo hints pause --all
  rondo hints resume --all`

const hintsListHelp = `List the pending hints, by target node.`

const hintsListExamples = `  rondo hints list --all -o json`

const hintsPauseHelp = `Pause hint delivery on one node, or on every node with --all. The node keeps its
hints. Delivery resumes when you run "rondo hints resume" or restart the node.`

const hintsPauseExamples = `  rondo hints pause --all`

const hintsResumeHelp = `Resume hint delivery on one node, or on every node with --all.`

const hintsResumeExamples = `  rondo hints resume --all`

func newHintsCommand(s *shell.Session) *cobra.Command {
	listHints := func(cmd *cobra.Command, args []string) error {
		var incomplete error
		format := func(responses []shell.NodeResponse[*api.Hints]) string {
			for _, node := range responses {
				if node.Err == nil && !node.Response.Known {
					err := fmt.Errorf("the result is incomplete: %s is still counting its hints", shell.Quote(node.Name))
					incomplete = shell.ErrorWithExitCode(shell.ExitUnavailable, err, "run the command again in a moment")
				}
			}
			return hintsText(responses)
		}
		err := shell.QueryAction(s, admin.Hints, format)(cmd, args)
		return cmp.Or(err, incomplete)
	}
	setPaused := func(paused bool) shell.Action {
		request := func(ctx context.Context, c *client.Client) (*api.Hints, error) {
			return admin.PauseHints(ctx, c, paused)
		}
		return shell.QueryAction(s, request, hintsText)
	}

	cmd := &cobra.Command{
		Use:     "hints",
		Short:   "Show pending hints; pause or resume hinted handoff",
		Long:    hintsHelp,
		Example: hintsExamples,
		Args:    cobra.NoArgs,
		RunE:    listHints,
	}
	list := &cobra.Command{
		Use:     "list",
		Short:   "List pending hints",
		Long:    hintsListHelp,
		Example: hintsListExamples,
		Args:    cobra.NoArgs,
		RunE:    listHints,
	}
	pause := &cobra.Command{
		Use:     "pause",
		Short:   "Pause hint delivery",
		Long:    hintsPauseHelp,
		Example: hintsPauseExamples,
		Args:    cobra.NoArgs,
		RunE:    setPaused(true),
	}
	resume := &cobra.Command{
		Use:     "resume",
		Short:   "Resume hint delivery",
		Long:    hintsResumeHelp,
		Example: hintsResumeExamples,
		Args:    cobra.NoArgs,
		RunE:    setPaused(false),
	}
	cmd.AddCommand(list, pause, resume)
	s.AddAllFlag(cmd)
	return cmd
}

// hintsText returns the number of hints on each node, followed by a table with a row per target
// node.
func hintsText(responses []shell.NodeResponse[*api.Hints]) string {
	text := ""
	table := shell.NewTable("NODE", "TARGET", "HINTS", "ON DISK", "OLDEST", "DELIVERED", "RATE", "DIVERGENT", "BLOCKED BY")
	for _, node := range responses {
		if node.Err != nil {
			continue
		}
		total := 0
		for _, hints := range node.Response.Targets {
			total += hints.Count
			table.AddRow(node.Name, hints.Target, shell.FormatCount(hints.Count), shell.Bytes(hints.Bytes), shell.FormatQueueAge(hints.OldestS),
				shell.FormatCount(hints.Delivered), fmt.Sprintf("%.1f/s", hints.Rate), hints.DivergentPartitions, hints.Error)
		}

		text += shell.Quote(node.Name) + " stores " + shell.Plural(total, "hint")
		if !node.Response.Known {
			text += " or more: it is still counting those from before its restart"
		}
		text += ".\n"
		if node.Response.Paused {
			text += "Hint delivery is paused; resume it with \"rondo hints resume\".\n"
		}
	}
	if rows := table.String(); rows != "" {
		text += "\n" + rows
	}
	return text
}
