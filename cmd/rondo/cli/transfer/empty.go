package transfer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/pacing"
)

const emptyHelp = `Delete all keys of a bucket, or those with a prefix, and print how many were
deleted. The bucket keeps its settings. With several regions, every primary
region must be available, unless the bucket is linearizable.

Keys that are written while the command runs may be deleted too. If the command
is interrupted, run it again to delete the rest. Disk space is reclaimed when
the tombstones are garbage collected, usually within minutes.

The command asks for confirmation; in scripts, use --yes.`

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

	deletion := &bulkDelete{client: c, bucket: bucket, prefix: prefix, began: time.Now(), live: s.NewLiveText(s.Stderr)}
	err = deletion.run(ctx)
	deletion.live.Clear()

	deleted := shell.Plural(deletion.deleted, "key")
	next := deleted + " deleted so far, or more; run the same command to continue"
	switch {
	case ctx.Err() != nil:
		return shell.ErrorWithExitCode(shell.ExitFailure, shell.ErrInterrupted, next)
	case err != nil && (deletion.deleted > 0 || deletion.mayHaveDeletedMore):
		return shell.ErrorWithExitCode(shell.ExitUnavailable, fmt.Errorf("empty: %w", err), next)
	case err != nil:
		return err
	case deletion.deleted == 0:
		if err := s.CheckHasKeys(ctx, bucket); err != nil && !errors.Is(err, shell.ErrEmptyBucket) {
			return err // the name of the bucket may be misspelled
		}
	}
	return s.PrintText(fmt.Sprintf("deleted %s of %s in %s\n", deleted, bucket, shell.Duration(time.Since(deletion.began))))
}

// bulkDelete is the state of a deletion by prefix. A node does the work and streams its progress.
// If that node fails, the deletion resumes at the last reported cursor, possibly on another node.
type bulkDelete struct {
	client *client.Client
	bucket string
	prefix string
	began  time.Time
	live   *shell.LiveText

	cursor             string // where the next request resumes
	deleted            int64  // keys reported as deleted by all requests so far
	mayHaveDeletedMore bool   // a request failed with an unknown outcome
}

// run sends requests until one completes or fails permanently, or maxAttempts in a row make no
// progress.
func (d *bulkDelete) run(ctx context.Context) error {
	failures := 0
	for {
		progressed, err := d.sendDeleteRequest(ctx)
		var problem *client.Error
		isRequestError := errors.As(err, &problem) // otherwise the node reported it in the stream
		if isRequestError && problem.Outcome == api.Unknown {
			d.mayHaveDeletedMore = true
		}

		failures++
		if progressed {
			failures = 0
		}
		isPermanent := isRequestError && !client.IsTemporary(err)
		if err == nil || isPermanent || ctx.Err() != nil || failures >= maxAttempts {
			return err
		}
		_ = pacing.Sleep(ctx, nodeRetry.Delay(failures, err)) // if ctx ends, the next attempt fails
	}
}

// sendDeleteRequest sends one request, and reports whether that advanced the cursor or deleted
// anything.
func (d *bulkDelete) sendDeleteRequest(ctx context.Context) (progressed bool, err error) {
	startCursor := d.cursor
	deletedBefore := d.deleted
	streamError := "" // from the latest progress report
	err = admin.DeleteByPrefix(ctx, d.client, d.bucket, d.prefix, startCursor, func(progress api.BulkDeleteProgress) {
		progressed = progressed || progress.Cursor != startCursor || progress.Deleted > 0
		d.cursor = progress.Cursor
		d.deleted = deletedBefore + progress.Deleted // each request counts from zero
		streamError = progress.Error

		line := fmt.Sprintf("empty: %s deleted, %s/s\n", shell.Plural(d.deleted, "key"), rateText(d.deleted, d.began))
		_ = d.live.Draw(line, line) // progress output is best effort
	})
	if err == nil && streamError != "" {
		return progressed, errors.New(streamError)
	}
	return progressed, err
}
