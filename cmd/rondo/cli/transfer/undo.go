package transfer

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/humanize"
)

const undoHelp = `Give each key that was written or deleted from --since to --until the state that
it had before, with its expiry time. That reverts overwrites, revives deleted
keys, and deletes created ones. The bucket must keep history.

A key that was changed again after --until, or while the command runs, is spared
and named, unless you use --overwrite. That is not a failure. Keys that cannot
be written are listed, and the exit code is 1.

The command prints the exact times with which you can repeat it after an
interruption, and the command that undoes it. The user needs read and write
access to the keys; with grants on a prefix, use --prefix or --key.

See docs/api/undo.md.`

// NewUndoCommand returns the command "rondo undo".
func NewUndoCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "undo BUCKET",
		Short:   "Revert the changes of a time interval, and keep all later writes",
		Long:    undoHelp,
		Example: "  rondo undo users --since 20m --until 10m --dry-run\n  rondo undo users --since 2027-01-05T10:00:00Z --key ada",
		Args:    cobra.ExactArgs(1),
	}
	var options bulk.UndoOptions
	var keys []string
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringVar(&options.Since, "since", "", "undo the changes at or after this `TIME`, such as 2027-01-05T10:00:00Z, or 20m for twenty minutes ago; required")
	flags.StringVar(&options.Until, "until", "", "undo the changes at or before this `TIME` (default: now)")
	flags.StringArrayVar(&keys, "key", nil, "revert only this `KEY`; can be repeated")
	flags.StringVar(&options.Prefix, "prefix", "", "revert only keys that start with `PREFIX`")
	flags.BoolVar(&options.Overwrite, "overwrite", false, "also revert the keys that were changed again later")
	flags.BoolVar(&options.DryRun, "dry-run", false, "name the keys that would be reverted, without writing anything")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		options.Bucket = args[0]
		for _, key := range keys {
			options.Keys = append(options.Keys, api.Key(key))
		}
		ctx, stop := shell.CancelOnInterrupt(cmd.Context(), 0)
		defer stop()
		return commandError(runUndo(ctx, s, options))
	}
	return cmd
}

func runUndo(ctx context.Context, s *shell.Session, options bulk.UndoOptions) error {
	c, err := s.Dial(bulk.UndoConcurrency + 1) // one lists the keys
	if err != nil {
		return err
	}
	defer c.Close()
	out := bufio.NewWriter(s.Stdout) // Flush reports errors
	options.OnDryRun = func(name string) { _, _ = out.WriteString("would revert " + name + "\n") }
	options.OnSpared = func(name string) { _, _ = out.WriteString("spared " + name + "\n") }
	undo, err := newEngine(s, c).NewUndo(ctx, options)
	if err != nil {
		return err
	}

	// This comes first, because after a crash the same durations would select other changes.
	s.Logf("selecting the changes of --since %s --until %s", undo.Exact().Since, undo.Exact().Until)
	began := time.Now()
	stopProgress := s.StartProgress(func() string {
		keys := undo.Progress()
		return fmt.Sprintf("undo: %s, %s/s", describeUndo(keys, options.DryRun), rateText(keys.Processed(), began))
	})
	result, err := undo.Run(ctx)
	stopProgress()
	summary := fmt.Sprintf("%s, in %s\n", describeUndo(result.Keys, options.DryRun), shell.Duration(time.Since(began)))
	if reversal := result.Reversal; reversal.Since != "" {
		summary += "to undo this, and all other writes of that time: " + undoCommandLine(options.Bucket, reversal) + "\n"
	}
	printErr := cmp.Or(out.Flush(), s.PrintText(summary))
	printOmissions(s, result.Keys, result.Failures)
	return cmp.Or(err, printErr)
}

// undoCommandLine returns the command for a request. Without its keys or prefix, it would revert others' writes too.
func undoCommandLine(bucket string, request api.UndoRequest) string {
	flags := fmt.Sprintf("--since %s --until %s", request.Since, request.Until)
	if request.Prefix != "" {
		flags += " --prefix " + humanize.ShellQuote(request.Prefix)
	}
	for _, key := range request.Keys {
		flags += " --key " + humanize.ShellQuote(string(key))
	}
	return shell.Command("rondo undo", flags, bucket)
}

func describeUndo(keys bulk.WriteCounts, isDryRun bool) string {
	format := "restored %s and deleted %s"
	if isDryRun {
		format = "would restore %s and delete %s"
	}
	text := fmt.Sprintf(format, shell.Plural(keys.Written, "key"), shell.FormatCount(keys.Deleted))
	return text + describeCount(keys.Unchanged, "unchanged") + describeCount(keys.Spared, "spared") + describeCount(keys.Failed, "failed")
}
