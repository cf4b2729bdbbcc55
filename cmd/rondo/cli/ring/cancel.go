package ring

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/health"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const ringCancelHelp = `Cancel the ring change in progress. The previous owners take over again
immediately. No writes are lost, and replicas that are no longer needed are
deleted.`

const ringCancelExamples = `  rondo ring cancel`

func newCancelCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "cancel",
		Short:   "Cancel the ring change in progress",
		Long:    ringCancelHelp,
		Example: ringCancelExamples,
		Args:    cobra.NoArgs,
	}
	yes := cmd.Flags().BoolP("yes", "y", false, shell.YesHelp)
	s.AddOutputFlag(cmd.Flags(), "table", "json")

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		if !*yes {
			if err := confirmCancel(s, cmd, c); err != nil {
				return err
			}
		}
		cancelled, err := admin.CancelRingChange(cmd.Context(), c)
		if err != nil {
			return err
		}
		return s.PrintResult(cancelled, fmt.Sprintf("The change is cancelled. Ring %d has the old owners again.\n", cancelled.Ring))
	})
	return cmd
}

// confirmCancel describes the change in progress and asks whether to cancel it.
func confirmCancel(s *shell.Session, cmd *cobra.Command, c *client.Client) error {
	if err := s.RequireTerminal(cmd); err != nil {
		return err
	}
	ring, err := admin.Ring(cmd.Context(), c)
	if err != nil {
		return err
	}
	if !ring.Changing() {
		return nil // the node will report that there is nothing to cancel
	}
	s.Logf("%s", shell.Wrap(health.ChangeLine(ring), shell.TerminalWidth(s.Stderr)))
	return s.Confirm(cmd, "Cancel it?")
}
