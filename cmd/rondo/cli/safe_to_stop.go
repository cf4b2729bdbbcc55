package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const safeToStopHelp = `Check whether a node, given by name or ID, can be stopped now: every quorum is
still available without it, no pending repair depends on this node alone, and no
other node is building an index. Without an argument, the command checks the
node given by --node.

The exit code is 0 if the node can be stopped, 1 if not, and 4 if --timeout
expired.

See docs/operations/upgrades.md#rolling-restart.`

const safeToStopExamples = `  rondo safe-to-stop n1
  for n in n1 n2 n3; do rondo safe-to-stop $n --wait && ssh $n systemctl restart rondo; done`

func newSafeToStopCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "safe-to-stop [NODE]",
		Short:   "Check whether a node can be stopped without losing a quorum",
		Long:    safeToStopHelp,
		Example: safeToStopExamples,
		Args:    cobra.MaximumNArgs(1),
	}
	wait := cmd.Flags().Bool("wait", false, "wait until the node can be stopped")
	timeout := shell.AddWaitTimeoutFlag(cmd.Flags())
	s.AddOutputFlag(cmd.Flags(), "table", "json")

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		if count := len(s.NodeList()); len(args) == 0 && count != 1 {
			return shell.UsageError(fmt.Errorf("--node lists %d nodes: give the one to stop as an argument", count))
		}
		ctx, stop := shell.CancelOnInterrupt(cmd.Context(), *timeout)
		defer stop()

		// Without an argument, the first response supplies the name of the node.
		latest := &api.SafeToStop{Node: strings.Join(args, ""), Reasons: []string{"no response"}}
		err := s.Watch(ctx, s.Stderr, func() (shell.WatchFrame, error) {
			result, err := checkSafeToStop(ctx, c, latest.Node)
			if err != nil && !*wait {
				return shell.WatchFrame{}, shell.MarkPermanent(err)
			}
			if err != nil {
				return shell.WatchFrame{}, err
			}
			latest = result
			if result.Safe || !*wait {
				return shell.WatchFrame{Done: true}, nil
			}
			text := safeToStopText(result)
			return shell.WatchFrame{Text: text, Line: text}, nil
		})
		if errors.Is(err, context.DeadlineExceeded) {
			name := shell.Quote(cmp.Or(latest.Node, "the node"))
			err = fmt.Errorf("%s cannot be stopped within %v: %s", name, *timeout, strings.Join(latest.Reasons, "; "))
			return shell.ErrorWithExitCode(shell.ExitUnavailable, err, "")
		}
		if err != nil {
			return err
		}

		if err := s.PrintResult(latest, safeToStopText(latest)); err != nil {
			return err
		}
		if !latest.Safe {
			return shell.SilentExitError(shell.ExitFailure)
		}
		return nil
	})
	return cmd
}

// checkSafeToStop checks the named node or, if nodeName is empty, the node that c is connected to.
func checkSafeToStop(ctx context.Context, c *client.Client, nodeName string) (*api.SafeToStop, error) {
	if nodeName != "" {
		return admin.SafeToStop(ctx, c, nodeName)
	}

	self, err := admin.NodeStatus(ctx, c)
	if err != nil {
		return nil, err
	}
	cluster, err := admin.Cluster(ctx, c)
	if err != nil {
		return nil, err
	}
	if cluster.Ring == 0 { // before the first ring, nothing depends on any node
		return &api.SafeToStop{Node: self.Name, Safe: true, Reasons: []string{}}, nil
	}
	result, err := admin.SafeToStop(ctx, c, self.ID)
	if err != nil {
		return nil, err
	}
	result.Node = self.Name
	return result, nil
}

// safeToStopText says whether a node can be stopped and, if not, why.
func safeToStopText(result *api.SafeToStop) string {
	if result.Safe {
		return shell.Quote(result.Node) + " can be stopped: every quorum can be met without it.\n"
	}
	return shell.Quote(result.Node) + " cannot be stopped now: " + strings.Join(result.Reasons, "; ") + ".\n"
}
