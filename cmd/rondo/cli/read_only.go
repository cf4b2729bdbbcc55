package cli

import (
	"context"
	"errors"
	"strings"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const readOnlyHelp = `Show whether the cluster is in read-only mode, or turn that mode on or off. In
read-only mode, all nodes reject client writes and changes to bucket settings.
Users and the ring can still be changed.

See docs/api/cluster.md#read-only-mode.`

const readOnlyExamples = `  rondo read-only
  rondo read-only on --reason 'maintenance until 10:00 UTC'
  rondo read-only off`

const readOnlyOnHelp = `Make all nodes reject client writes, with the given reason. Reads are not
affected.

When the command returns, no reachable node acknowledges any more writes, not
even those already in progress. The command lists the nodes that it could not
reach.`

const readOnlyOnExamples = `  rondo read-only on --reason 'maintenance until 10:00 UTC'`

const readOnlyOffHelp = `Make all nodes accept client writes again.`

const readOnlyOffExamples = `  rondo read-only off`

func newReadOnlyCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "read-only",
		Short:   "Show or change the cluster's read-only mode",
		Long:    readOnlyHelp,
		Example: readOnlyExamples,
		Args:    cobra.NoArgs,
	}
	s.AddOutputFlag(cmd.PersistentFlags(), "table", "json")
	cmd.AddCommand(newReadOnlyOnCommand(s), newReadOnlyOffCommand(s))

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		state, err := admin.ReadOnlyStatus(cmd.Context(), c)
		if err != nil {
			return err
		}
		return s.PrintResult(state, readOnlyText(state.Reason))
	})
	return cmd
}

func newReadOnlyOnCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "on",
		Short:   "Reject client writes on all nodes",
		Long:    readOnlyOnHelp,
		Example: readOnlyOnExamples,
		Args:    cobra.NoArgs,
	}
	reason := cmd.Flags().String("reason", "", "`TEXT` for the error that clients receive, such as where to write instead (required)")

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		if *reason == "" {
			return shell.UsageError(errors.New("--reason TEXT is required: clients receive it when their writes are rejected"))
		}
		return setReadOnly(cmd.Context(), s, c, *reason)
	})
	return cmd
}

func newReadOnlyOffCommand(s *shell.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "off",
		Short:   "Accept client writes again",
		Long:    readOnlyOffHelp,
		Example: readOnlyOffExamples,
		Args:    cobra.NoArgs,
		RunE: s.WithClient(func(cmd *cobra.Command, _ []string, c *client.Client) error {
			return setReadOnly(cmd.Context(), s, c, "")
		}),
	}
}

// setReadOnly turns read-only mode on or, if reason is empty, off, and prints the new state.
func setReadOnly(ctx context.Context, s *shell.Session, c *client.Client, reason string) error {
	state, err := admin.SetReadOnly(ctx, c, reason)
	if err != nil {
		return err
	}
	warnUnreachable(s, state.Unreachable)
	return s.PrintResult(state, readOnlyText(state.Reason))
}

// readOnlyText describes the read-only mode, which is off if reason is empty.
func readOnlyText(reason string) string {
	if reason == "" {
		return "The cluster accepts writes.\n"
	}
	return "The cluster is read-only: " + strings.TrimSuffix(reason, ".") + ".\n"
}
