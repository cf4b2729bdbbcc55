package ring

import (
	"context"
	"errors"
	"io"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/health"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const ringStatusHelp = `Show the ring change in progress: each node's progress and transfer rate, the
remaining work, and the nodes that the change is waiting for.`

const ringStatusExamples = `  rondo ring status
  rondo ring status --watch
  rondo ring status -o json | jq .change.waits_for`

func newStatusCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "status",
		Short:   "Show the progress of a ring change",
		Long:    ringStatusHelp,
		Example: ringStatusExamples,
		Args:    cobra.NoArgs,
	}
	watch := cmd.Flags().Bool("watch", false, "keep updating the output until the ring is stable")
	s.AddOutputFlag(cmd.Flags(), "table", "json (with --watch, one document per line)")
	cmd.RunE = s.WithClient(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		if !*watch {
			ring, err := admin.Ring(cmd.Context(), c)
			if err != nil {
				return err
			}
			return s.PrintResult(withoutPartitions(ring), progressText(ring))
		}
		ctx, stop := shell.CancelOnInterrupt(cmd.Context(), 0)
		defer stop()
		_, err := showProgressUntil(ctx, s, c, s.Stdout, func(ring *api.Ring) bool { return !ring.Changing() })
		if errors.Is(err, shell.ErrInterrupted) { // the usual way to stop watching, so print no message
			err = shell.SilentExitError(shell.ExitFailure)
		}
		return err
	})
	return cmd
}

// withoutPartitions returns a copy of ring without the long list of partitions, for JSON output. It
// is not a pointer, so PrintResult encodes it instead of printing the node's original response.
func withoutPartitions(ring *api.Ring) api.Ring {
	short := *ring
	short.Partitions = nil
	return short
}

// showProgressUntil shows the progress of a ring change on w until isDone returns true, and returns
// the ring at that time. With -o json, it prints progress only if w is standard output.
func showProgressUntil(ctx context.Context, s *shell.Session, c *client.Client, w io.Writer, isDone func(*api.Ring) bool) (*api.Ring, error) {
	var latest *api.Ring
	err := s.Watch(ctx, w, func() (shell.WatchFrame, error) {
		ring, err := admin.Ring(ctx, c)
		if err != nil {
			return shell.WatchFrame{}, err
		}
		latest = ring
		view := shell.WatchFrame{Text: progressText(ring), Line: health.ChangeText(ring) + "\n", Done: isDone(ring)}
		if w == s.Stdout {
			view.Document = withoutPartitions(ring)
		}
		return view, nil
	})
	return latest, err
}
