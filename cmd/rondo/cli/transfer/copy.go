package transfer

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const copyHelp = `Copy the keys of a bucket to another bucket, with all their versions and expiry
times. Use it to change a setting that is fixed once a bucket has keys, such as
n. Configure the new bucket first; otherwise it gets the settings of the old
one. A copy of a DynamoDB table is created with TTL disabled.

A key that has no value in NEW is written, even if it was deleted there. A key
that has different values or a different expiry time in NEW is skipped, unless
you use --overwrite. Deletes are not copied: a key that is deleted from OLD
after it was copied remains in NEW. It is safe to run the command again after an
interruption.

Keys that cannot be written are listed, all others are copied, and the exit code
is 1. This includes keys with siblings if NEW stores one version per key (lww,
merge or linearizable). Resolve the siblings first, or use "rondo export
--siblings newest" and "rondo import".

To migrate an application: copy while it is running, stop its writes, copy again
with --overwrite, and switch it to the new bucket.`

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
	var options copyOptions
	cmd.Flags().SortFlags = false
	cmd.Flags().StringVar(&options.prefix, "prefix", "", "copy only keys that start with `PREFIX`")
	cmd.Flags().BoolVar(&options.overwrite, "overwrite", false, "also replace keys that have different values in NEW")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		options.source = args[0]
		options.target = args[1]
		if options.source == options.target {
			return shell.UsageError(errors.New("OLD and NEW are the same bucket"))
		}
		ctx, stop := shell.CancelOnInterrupt(cmd.Context(), 0)
		defer stop()
		return copyBucket(ctx, s, options)
	}
	return cmd
}

// copyOptions holds the arguments and flags of "rondo copy".
type copyOptions struct {
	source    string
	target    string
	prefix    string
	overwrite bool
}

// copyBucket copies the keys of one bucket to another, and reports the result.
func copyBucket(ctx context.Context, s *shell.Session, options copyOptions) error {
	c, err := s.Dial(1)
	if err != nil {
		return err
	}
	defer c.Close()
	source, err := admin.Bucket(ctx, c, options.source)
	if err != nil {
		return err
	}
	existing, err := admin.Buckets(ctx, c)
	if err != nil {
		return err
	}
	targetSettings, exists := existing.All()[options.target]
	if !exists {
		wanted, err := settingsForCopy(source.Bucket)
		if err != nil {
			return err
		}
		targetSettings, err = initBucketSettings(ctx, s, c, options.target, wanted, options.source)
		if err != nil {
			return err
		}
	}
	if err := reportTableTTL(s, options.target, source.Bucket, targetSettings); err != nil {
		return err
	}

	stats := &writeStats{}
	writer := newKeyWriter(c, options.target, targetSettings, stats)
	writer.overwrite = options.overwrite
	retries := newLoggingRetrier(s, maxAttempts, adviceNodesDown)
	query := listQuery(options.prefix, weakestLevelSeeingAllWrites(source.Bucket))

	began := time.Now()
	stopProgress := s.StartProgress(func() string { return "copy: " + stats.String() })
	err = forEachPage(ctx, writer.client, retries, options.source, query, func(page *api.Page[api.Object]) error {
		return writer.writeMissing(ctx, page.Keys)
	})
	stopProgress()
	if err := stats.abortError(ctx, "copy", err); err != nil {
		return err
	}

	if stats.processedCount() == 0 {
		if err := s.CheckHasKeys(ctx, options.source); err != nil {
			return err
		}
	}
	s.Logf("copied %s in %s", stats, shell.Duration(time.Since(began)))
	if skipped := stats.skipped.Load(); skipped > 0 {
		s.Logf("skipped %s with different values in %s; use --overwrite to replace them", shell.Plural(skipped, "key"), options.target)
	}
	return stats.printFailures(s)
}
