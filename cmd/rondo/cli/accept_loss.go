package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const acceptLossHelp = `Accept that data which a node has lost cannot be recovered from other replicas.
The node then counts in read quorums again, with the data that it still has.
"rondo status", /readyz and the node's log show the ID of the loss.

The command never gives up data that another replica may still have. Bring that
node back first, or remove it from the ring.

This cannot be undone. The command contacts only the first node of --node.

See docs/operations/data-recovery.md#accept-data-loss.`

const acceptLossExamples = `  rondo accept-loss 5f0c81d2 --node http://n1:7070`

func newAcceptLossCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "accept-loss ID",
		Short:   "Accept the loss of data that no replica can recover",
		Long:    acceptLossHelp,
		Example: acceptLossExamples,
		Args:    cobra.ExactArgs(1),
	}
	yes := cmd.Flags().BoolP("yes", "y", false, shell.YesHelp)

	cmd.RunE = s.WithFirstNode(func(cmd *cobra.Command, args []string, c *client.Client) error {
		if !*yes {
			if err := s.Confirm(cmd, "Permanently give up the data that no other replica has?"); err != nil {
				return err
			}
		}
		lossID := args[0]
		status, err := admin.AcceptLoss(cmd.Context(), c, lossID)
		if err != nil {
			return err
		}
		return s.PrintText(fmt.Sprintf("%s accepted loss %s. It is restarting its services and will be ready within seconds.\n", shell.Quote(status.Name), lossID))
	})
	return cmd
}
