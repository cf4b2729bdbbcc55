package transfer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const emptyHelp = `Delete all keys of a bucket, or those with a prefix, and print how many were
deleted. The bucket keeps its settings.

Keys that are written while the command runs may be deleted too. Disk space is
reclaimed when the tombstones are garbage collected, usually within minutes.

See docs/api/listing.md#deleting-by-prefix.`

const emptyExamples = `  rondo empty sessions
  rondo empty carts --prefix test/ --yes`

// NewEmptyCommand returns the command "rondo empty".
func NewEmptyCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "empty BUCKET",
		Short:   "Delete all keys of a bucket, or those with a prefix",
		Long:    emptyHelp,
		Example: emptyExamples,
		Args:    cobra.ExactArgs(1),
	}
	cmd.Flags().SortFlags = false
	prefix := cmd.Flags().String("prefix", "", "delete only keys that start with `PREFIX`")
	yes := cmd.Flags().BoolP("yes", "y", false, shell.YesHelp)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx, stop := shell.CancelOnInterrupt(cmd.Context(), 0)
		defer stop()
		bucket := args[0]
		if !*yes {
			question := "Delete all keys of " + bucket + "?"
			if *prefix != "" {
				question = "Delete the keys of " + bucket + " that begin with " + shell.Quote(*prefix) + "?"
			}
			if err := s.Confirm(cmd, question); err != nil {
				return err
			}
		}
		return deleteByPrefix(ctx, s, bucket, *prefix)
	}
	return cmd
}

// deleteByPrefix deletes the keys of a bucket that start with prefix, and reports the result.
func deleteByPrefix(ctx context.Context, s *shell.Session, bucket, prefix string) error {
	c, err := s.Dial(1)
	if err != nil {
		return err
	}
	defer c.Close()

	deletion := newEngine(s, c).NewEmpty(bucket, prefix)
	began := time.Now()
	stopProgress := s.StartProgress(func() string {
		deleted := deletion.Progress()
		return fmt.Sprintf("empty: %s deleted, %s/s", shell.Plural(deleted, "key"), rateText(deleted, began))
	})
	err = deletion.Run(ctx)
	stopProgress()

	deleted := shell.Plural(deletion.Progress(), "key")
	next := deleted + " deleted so far, or more; run the same command to continue"
	switch {
	case ctx.Err() != nil:
		return shell.ErrorWithExitCode(shell.ExitFailure, shell.ErrInterrupted, next)
	case err != nil && deletion.MayHaveDeleted():
		return shell.ErrorWithExitCode(shell.ExitUnavailable, fmt.Errorf("empty: %w", err), next)
	case err != nil:
		return err
	case deletion.Progress() == 0:
		if err := s.CheckHasKeys(ctx, bucket); err != nil && !errors.Is(err, shell.ErrEmptyBucket) {
			return err // the name of the bucket may be misspelled
		}
	}
	return s.PrintText(fmt.Sprintf("deleted %s of %s in %s\n", deleted, bucket, shell.Duration(time.Since(began))))
}
