package transfer

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const copyHelp = `Copy the keys of a bucket to another bucket, with all their versions and expiry
times. Use it to change a setting that is fixed once a bucket has keys, such as
n. Set only what should change: NEW gets the TTL, type, group and indexes of OLD,
unless it has others. If NEW lacks them, but already has keys, or was set to
nothing but defaults, the command fails unless you use --keep-settings.

A key that has no value in NEW is written, even if it was deleted there. A key
that has different values or a different expiry time in NEW is skipped, unless
you use --overwrite. Deletes are not copied: a key that is deleted from OLD
after it was copied remains in NEW. It is safe to run the command again after an
interruption.

Keys that cannot be written are listed, all others are copied, and the exit code
is 1. This includes keys with siblings if NEW stores one version per key (lww,
merge or linearizable). Resolve the siblings first, or use "rondo export
--siblings newest" and "rondo import".

To migrate an application: stop its writes, copy to an empty bucket, and switch
the application to it. After a trial run, drop NEW and configure it again,
because it still has the keys that were deleted from OLD since then.`

const copyExamples = `  rondo buckets set carts5 --n 5
  rondo copy carts carts5`

// NewCopyCommand returns the command "rondo copy".
func NewCopyCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "copy OLD NEW",
		Short:   "Copy the keys of a bucket to another bucket",
		Long:    copyHelp,
		Example: copyExamples,
		Args:    cobra.ExactArgs(2),
	}
	var options bulk.CopyOptions
	cmd.Flags().SortFlags = false
	cmd.Flags().StringVar(&options.Prefix, "prefix", "", "copy only keys that start with `PREFIX`")
	cmd.Flags().BoolVar(&options.Overwrite, "overwrite", false, "also replace keys that have different values in NEW")
	cmd.Flags().BoolVar(&options.KeepSettings, "keep-settings", false, "leave the settings of NEW as they are, if it exists")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		options.Source = args[0]
		options.Target = args[1]
		if options.Source == options.Target {
			return shell.UsageError(errors.New("OLD and NEW are the same bucket"))
		}
		ctx, stop := shell.CancelOnInterrupt(cmd.Context(), 0)
		defer stop()
		return copyBucket(ctx, s, options)
	}
	return cmd
}

// copyBucket copies the keys of one bucket to another, and reports the result.
func copyBucket(ctx context.Context, s *shell.Session, options bulk.CopyOptions) error {
	c, err := s.Dial(1)
	if err != nil {
		return err
	}
	defer c.Close()

	job := newEngine(s, c).NewCopy(options)
	began := time.Now()
	stopProgress := s.StartProgress(func() string { return "copy: " + describeWrites(job.Progress()) })
	result, err := job.Run(ctx)
	stopProgress()
	if !result.Finished {
		return commandError(err)
	}

	if result.Keys.Processed() == 0 {
		if err := s.CheckHasKeys(ctx, options.Source); err != nil {
			return err
		}
	}
	s.Logf("copied %s in %s", describeWrites(result.Keys), shell.Duration(time.Since(began)))
	if skipped := result.Keys.Skipped; skipped > 0 {
		s.Logf("skipped %s with different values in %s; use --overwrite to replace them", shell.Plural(skipped, "key"), options.Target)
	}
	printOmissions(s, result.Keys, result.Failures)
	return commandError(err)
}
