package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/httpapi/dynamodb/schema"
)

// restorer is one run of "rondo restore".
type restorer struct {
	// The flags.
	at           string // selects the backup; "" = the newest
	bucket       string // "" = all buckets
	targetBucket string // --as; "" = the original name
	prefix       string
	overwrite    bool
	keepSettings bool
	dryRun       bool
	identityPath string
	users        bool

	// The results.
	stats          writeStats
	skippedBuckets []error // why each of them was skipped
	failedUsers    int

	mu           sync.Mutex // guards damagedFiles while ranges are being restored
	damagedFiles []*backup.FileError
}

const restoreHelp = `Restore the keys of a backup that are missing from the cluster. The target can
be the original cluster or any other, with any number of nodes.

A key that currently has no value gets its saved versions and expiry times. Keys
that were deleted after the backup therefore reappear: tombstones are usually
garbage collected within a minute, so a deleted key cannot be told from a lost
one. A key that has a value is skipped, unless you use --overwrite. Keys that
are not in the backup are never removed; to remove them, run "rondo empty"
first.

If the manifest of the selected backup is corrupt or unreadable, nothing is
restored: select another backup with --at. Without --at, any unreadable manifest
stops the command.

To preview a restore, use --dry-run, or restore a bucket under another name with
--as. Buckets that were never used or configured get their settings from the
backup. With --as, a DynamoDB table is created with TTL disabled. Without it,
the table keeps its TTL, and deletes the items that have expired meanwhile.

A bucket whose immutable settings (n, group, resolve=merge, consistency) differ
from those in the backup is skipped, and the exit code is 1. This happens if an
application writes to a new cluster before the restore. Restore the bucket under
a new name with --as, or accept its current settings with --keep-settings. Other
differences are only reported.

Keys that cannot be written are listed, all others are restored, and the exit
code is 1. It is safe to run the command again after an interruption: it writes
only missing keys, each atomically.

In a linearizable bucket, a restored key gets a higher revision than it has in
the backup, regardless of the clocks, and rejects older idempotency keys with
409 outcome_expired. Keys that are not in the backup, such as released locks,
get their revisions from the clock, so check the clocks before you use them.

The user needs write access to the keys, and the manage grant to apply bucket
settings. Admin access is required to set n, to restore a value larger than
--max-value, and to restore a revision that is more than a minute ahead of the
clock.

With several regions, the command reads and writes at the level each, so all
primary regions must be available.

An encrypted backup requires --identity. With --users, an admin also restores
missing users and their passwords, including users that were removed on purpose.
Existing users are never changed.`

const restoreExamples = `  rondo restore s3://my-bucket/rondo
  rondo restore file:///mnt/backup/rondo --bucket carts --at 2026-12-24T14:00:00Z --dry-run
  rondo restore file:///mnt/backup/rondo --bucket carts --as carts-of-yesterday`

// NewRestoreCommand returns the command "rondo restore".
func NewRestoreCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "restore URL",
		Short:   "Restore missing keys from a backup",
		Long:    restoreHelp,
		Example: restoreExamples,
		Args:    cobra.ExactArgs(1),
	}
	r := &restorer{}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringVar(&r.at, "at", "", "use the newest backup that was complete at this `TIME`, such as 2026-12-24T14:00:00Z, or 2026-12-24 for the end of that day (default: the newest)")
	flags.StringVar(&r.bucket, "bucket", "", "restore only this `BUCKET` (default: all)")
	flags.StringVar(&r.targetBucket, "as", "", "with --bucket: restore into the bucket `NEW` instead")
	flags.StringVar(&r.prefix, "prefix", "", "with --bucket: restore only keys that start with `PREFIX`")
	flags.BoolVar(&r.overwrite, "overwrite", false, "also revert keys that have changed since the backup")
	flags.BoolVar(&r.keepSettings, "keep-settings", false, "also restore into buckets whose immutable settings differ from those in the backup")
	flags.BoolVar(&r.dryRun, "dry-run", false, "report what would be restored, without writing anything")
	flags.StringVar(&r.identityPath, "identity", "", "decrypt the backup with the age private key in `FILE`")
	flags.BoolVar(&r.users, "users", false, "also create the users in the backup that the cluster does not have; requires admin access")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if r.bucket == "" && (r.targetBucket != "" || r.prefix != "") {
			return shell.UsageError(errors.New("--as and --prefix need --bucket"))
		}
		at, err := parseTime(r.at)
		if err != nil {
			return shell.UsageError(err)
		}
		ctx, stop := shell.CancelOnInterrupt(cmd.Context(), 0)
		defer stop()
		return r.run(ctx, s, args[0], at)
	}
	return cmd
}

// run selects the backup at url, and restores its users and keys.
func (r *restorer) run(ctx context.Context, s *shell.Session, url string, at time.Time) error {
	catalog, location, err := openBackups(ctx, s, url)
	if err != nil {
		return err
	}
	chosen, err := chooseBackup(catalog, at)
	if err != nil {
		return err
	}
	warnSkippedBackups(s, catalog)
	warnIfMissingWrites(s, chosen)
	if _, found := chosen.Buckets[r.bucket]; !found && r.bucket != "" {
		err := fmt.Errorf("the backup of %s has no bucket %s", chosen.Name(), r.bucket)
		return shell.ErrorWithExitCode(shell.ExitNotFound, err, "choose one of its buckets: "+shell.AndList(slices.Sorted(maps.Keys(chosen.Buckets))))
	}

	reader, err := openReader(location, chosen, r.identityPath)
	if err != nil {
		return err
	}
	if r.users {
		if err := r.restoreUsers(ctx, s, reader); err != nil {
			return err
		}
	}
	return r.restoreKeys(ctx, s, reader, chosen)
}

// chooseBackup returns the backup that --at selects; at is zero without that flag. If that backup
// is unusable, it does not fall back to an older one, whose values could replace newer ones. Only
// the user may decide that.
func chooseBackup(catalog backup.Catalog, at time.Time) (*backup.Backup, error) {
	candidates := catalog.Until(at)
	if len(candidates) == 0 {
		err := fmt.Errorf("no backup exists at or before %s; the earliest is from %s", at.Format(time.RFC3339), catalog[0].Ended.Format(time.RFC3339))
		return nil, shell.ErrorWithExitCode(shell.ExitNotFound, err, "")
	}

	chosen := candidates[len(candidates)-1]
	var err error
	switch {
	case chosen.Err != nil:
		err = chosen.Err
	case at.IsZero():
		err = catalog.CheckReadable()
	}
	if err == nil {
		return chosen.Backup, nil
	}

	next := "put back a copy of the manifest"
	if errors.Is(err, store.ErrUnreadable) {
		next = adviceUnreadable
	}
	if intact := candidates.LastIntact(); intact != nil {
		next += "; or choose an intact backup with --at " + intact.Name()
	}
	return nil, shell.ErrorWithExitCode(shell.ExitFailure, fmt.Errorf("nothing was restored: %w", err), next)
}

// parseTime parses the value of --at. A date means the end of that day in UTC, and "" the zero
// time.
func parseTime(text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	if day, err := time.Parse(time.DateOnly, text); err == nil {
		return day.Add(24*time.Hour - time.Nanosecond), nil
	}
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return at, fmt.Errorf("--at %s: use a time such as 2026-12-24T14:00:00Z, or a day such as 2026-12-24", text)
	}
	return at, nil
}

// restoreKeys writes the keys of a backup that are missing from the cluster, and reports the
// result.
func (r *restorer) restoreKeys(ctx context.Context, s *shell.Session, reader *backup.Reader, b *backup.Backup) error {
	c, err := s.Dial(restoreConcurrency)
	if err != nil {
		return err
	}
	defer c.Close()
	writers, err := r.prepareBuckets(ctx, s, c, b)
	if err != nil {
		return err
	}

	began := time.Now()
	stopProgress := s.StartProgress(func() string {
		return fmt.Sprintf("restore: %s, %s/s", &r.stats, rateText(r.stats.processedCount(), began))
	})
	err = backup.ForEachParallel(ctx, restoreConcurrency, reader.RangesOfBucket(r.bucket), func(keyRange *backup.Range) error {
		return r.restoreRange(ctx, reader, keyRange, writers)
	})
	stopProgress()
	if err := r.stats.abortError(ctx, "restore", err); err != nil {
		return err
	}

	summary := fmt.Sprintf("%s %s, from the backup of %s, in %s\n", r.summaryVerb(), &r.stats, b.Name(), shell.Duration(time.Since(began)))
	if skipped := r.stats.skipped.Load(); skipped > 0 {
		summary += fmt.Sprintf("skipped %s with different values; use --overwrite to revert them\n", shell.Plural(skipped, "key"))
	}
	if err := s.PrintText(summary); err != nil {
		return err
	}
	return r.reportFailures(s)
}

// summaryVerb begins the summary lines.
func (r *restorer) summaryVerb() string {
	if r.dryRun {
		return "would restore"
	}
	return "restored"
}

// restoreRange writes the selected keys of one range. If a file of the range is damaged, it records
// that and returns nil, so that the other ranges are still restored.
func (r *restorer) restoreRange(ctx context.Context, reader *backup.Reader, keyRange *backup.Range, writers map[string]*keyWriter) error {
	objects, err := reader.ReadRange(ctx, keyRange)
	var fileErr *backup.FileError
	if errors.As(err, &fileErr) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.damagedFiles = append(r.damagedFiles, fileErr)
		return nil
	}
	if err != nil {
		return err
	}
	objects = slices.DeleteFunc(objects, func(object api.Object) bool {
		return writers[object.Bucket] == nil || !strings.HasPrefix(string(object.Key), r.prefix)
	})

	// The objects are sorted by bucket, and a batch must not span two buckets.
	for len(objects) > 0 && ctx.Err() == nil {
		bucket := objects[0].Bucket
		n := 1
		for n < min(len(objects), api.MaxBatch) && objects[n].Bucket == bucket {
			n++
		}
		if err := writers[bucket].writeMissing(ctx, objects[:n]); err != nil {
			return err
		}
		objects = objects[n:]
	}
	return ctx.Err()
}

// reportFailures prints everything that could not be restored, and returns the most serious error.
func (r *restorer) reportFailures(s *shell.Session) error {
	for _, fileErr := range r.damagedFiles {
		s.Logf("%v", fileErr)
	}
	keysErr := r.stats.printFailures(s)
	for _, err := range r.skippedBuckets {
		s.Logf("%v", err)
	}

	switch {
	case len(r.damagedFiles) > 0:
		return skippedRangesError(r.damagedFiles)
	case len(r.skippedBuckets) > 0:
		err := fmt.Errorf("%s could not be restored", shell.Plural(len(r.skippedBuckets), "bucket"))
		return shell.ErrorWithExitCode(shell.ExitFailure, err, "restore under a new name with --bucket BUCKET --as NEW, or accept the current settings with --keep-settings")
	case keysErr != nil:
		return keysErr
	case r.failedUsers > 0:
		err := fmt.Errorf("%s could not be restored", shell.Plural(r.failedUsers, "user"))
		return shell.ErrorWithExitCode(shell.ExitFailure, err, "create them with rondo user add")
	}
	return nil
}

// prepareBuckets sets up the target buckets, and returns a writer for each, by the name that the
// bucket has in the backup. Buckets that are not selected, or are skipped, have no writer.
func (r *restorer) prepareBuckets(ctx context.Context, s *shell.Session, c *client.Client, b *backup.Backup) (map[string]*keyWriter, error) {
	existing, err := admin.Buckets(ctx, c)
	if err != nil {
		return nil, err
	}
	writers := map[string]*keyWriter{}
	for _, name := range slices.Sorted(maps.Keys(b.Buckets)) {
		if r.bucket != "" && name != r.bucket {
			continue
		}
		target := cmp.Or(r.targetBucket, name)
		settings, err := r.prepareBucket(ctx, s, c, existing, target, b.Buckets[name])
		if errors.Is(err, errSettingsMismatch) || errors.Is(err, errInvalidTableName) {
			r.skippedBuckets = append(r.skippedBuckets, err)
			continue
		}
		if err != nil {
			return nil, err
		}
		if err := reportTableTTL(s, target, b.Buckets[name], settings); err != nil {
			return nil, err
		}

		writer := newKeyWriter(c, target, settings, &r.stats)
		writer.overwrite = r.overwrite
		writer.dryRun = r.dryRun
		writers[name] = writer
	}
	return writers, nil
}

// skippedRangesError returns the error of a restore that skipped one range for each of these files.
func skippedRangesError(files []*backup.FileError) error {
	ranges := shell.Plural(len(files), "range")
	if slices.ContainsFunc(files, (*backup.FileError).IsUnreadable) {
		return shell.ErrorWithExitCode(shell.ExitFailure, fmt.Errorf("%s of keys could not be restored, because files cannot be read", ranges), adviceUnreadable)
	}
	return shell.ErrorWithExitCode(shell.ExitFailure, fmt.Errorf("%s of keys could not be restored, because files are damaged", ranges), "take them from an older backup, with --at")
}

// The reasons why a bucket is skipped.
var (
	errSettingsMismatch = errors.New("its immutable settings differ from those in the backup")
	errInvalidTableName = errors.New("its name is not valid for a DynamoDB table")
)

// prepareBucket gives an unused bucket its saved settings, and returns the effective settings. It
// fails with errSettingsMismatch if the restored keys would permanently behave differently than
// before.
func (r *restorer) prepareBucket(ctx context.Context, s *shell.Session, c *client.Client, existing *api.Buckets, bucket string, saved api.Bucket) (api.Bucket, error) {
	if r.targetBucket != "" {
		copied, err := settingsForCopy(saved)
		if err != nil {
			return api.Bucket{}, err
		}
		saved = copied
	}
	current, exists := existing.All()[bucket]
	if !exists && saved.Table != nil && schema.CheckName("table", bucket) != nil {
		return current, fmt.Errorf("bucket %s is skipped: %w", bucket, errInvalidTableName)
	}
	if !exists && r.dryRun {
		return saved, nil
	}
	if !exists {
		applied, err := initBucketSettings(ctx, s, c, bucket, saved, "the backup")
		if !hasCode(err, api.CodeConflict) {
			return applied, err
		}
		current = api.DefaultBucket // it is not listed, but has held a key, such as a deleted one
	}

	differences, immutable := describeSettingsDiff(current, saved)
	if immutable && !r.keepSettings {
		return current, fmt.Errorf("bucket %s is skipped: %w: it has %s", bucket, errSettingsMismatch, differences)
	}
	if differences != "" {
		s.Logf("note: bucket %s keeps its settings: it has %s", bucket, differences)
	}
	return current, nil
}

// restoreConcurrency is how many ranges of a backup are restored at the same time.
const restoreConcurrency = 4
