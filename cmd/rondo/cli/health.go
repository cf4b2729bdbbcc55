package cli

import (
	"cmp"
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const healthHelp = `Exit with 0 if the node is alive, and with 1 otherwise. Use it for a container's
HEALTHCHECK and in scripts. With --ready, the node must also be in the ring and
able to serve requests.

The default --timeout is 2 seconds. Only the first node of --node is checked.`

const healthExamples = `  rondo health
  until rondo health --ready; do sleep 1; done`

func newHealthCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "health",
		Short:   "Check whether a node is alive or, with --ready, ready to serve",
		Long:    healthHelp,
		Example: healthExamples,
		Args:    cobra.NoArgs,
	}
	ready := cmd.Flags().Bool("ready", false, "check readiness (/readyz) instead of liveness (/livez)")

	cmd.RunE = s.WithFirstNode(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		ctx, cancel := context.WithTimeout(cmd.Context(), cmp.Or(s.Timeout, 2*time.Second))
		defer cancel()
		probe := admin.CheckLive
		state := "alive"
		if *ready {
			probe = admin.CheckReady
			state = "ready"
		}
		if err := probe(ctx, c); err != nil {
			return shell.ErrorWithExitCode(shell.ExitFailure, err, "")
		}
		return s.Print(s.Nodes[0] + " is " + state + "\n")
	})
	return cmd
}
