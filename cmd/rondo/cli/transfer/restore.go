package transfer

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/secret"
)

// restorer holds the flags of "rondo restore".
type restorer struct {
	options       bulk.RestoreOptions
	at            string // selects the backup; "" = the newest
	identityPath  string
	oldSecretPath string
}

const restoreHelp = `Restore the keys of a backup that are missing from the cluster. The target can
be the original cluster or any other, with any number of nodes.

A key that currently has no value gets its saved versions and expiry times. Keys
that were deleted after the backup therefore reappear: tombstones are usually
garbage collected within a minute, so a deleted key cannot be told from a lost
one. A key that has a value is skipped, unless you use --overwrite. Keys that
are not in the backup are never removed; to remove them, run "rondo empty"
first.

If the location has backups of this cluster, those of other clusters are used
only if --at is exactly their time from "rondo backup list".

If the manifest of the selected backup is corrupt or unreadable, nothing is
restored: select another backup with --at. Without --at, any unreadable manifest
stops the command.

To undo a mistake, select keys with --key, or by the time of their last change
with --changed-since and --changed-until, and add --overwrite. Try --dry-run
first. In a bucket with keep_history, prefer "rondo undo". In others, omit the
times to undo deletes: a deleted key whose tombstone is gone cannot be dated, so
it is listed instead of restored, and the exit code is 1.

Buckets that are new, empty, or were dropped since the backup get its settings.
Settings that were changed since are only reported. A bucket whose immutable
settings (n, group, resolve=merge, consistency) differ, or another bucket with
keys that lacks the TTL, type or indexes, is skipped, and the exit code is 1.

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

A whole restore into another cluster also creates the missing users with their
passwords, but none that were removed there. That needs an admin, and the secret
of the cluster that made the backup. Without them, all keys are restored, and
the exit code is 1.

See docs/operations/backup.md.`

const restoreExamples = `  rondo restore s3://my-bucket/rondo
  rondo restore file:///mnt/backup/rondo --bucket carts --at 2026-12-24T14:00:00Z --dry-run
  rondo restore file:///mnt/backup/rondo --bucket carts --as carts-of-yesterday
  rondo restore file:///mnt/backup/rondo --bucket carts --key alice --overwrite
  rondo restore file:///mnt/backup/rondo --changed-since 30m --changed-until 10m --overwrite`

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
	flags.StringVar(&r.at, "at", "", "use the newest backup that was complete at this `TIME`, such as 2026-12-24T14:00:00Z, 2026-12-24 for the end of that day in UTC, or 2h for two hours ago (default: the newest, or the last before --changed-since)")
	addRestoreFlags(cmd, &r.options.RestoreRequest)
	flags.StringVar(&r.identityPath, "identity", "", "decrypt the backup with the age private key in `FILE`")
	flags.StringVar(&r.oldSecretPath, "old-secret-file", "", "unseal the users with the cluster secret in `FILE`, if the nodes no longer have it")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := r.options.Validate(commandTerms); err != nil {
			return commandError(err)
		}
		at, err := bulk.ParseTime(r.at, time.Now())
		if err != nil {
			return shell.UsageError(fmt.Errorf("--at %w", err))
		}
		ctx, stop := shell.CancelOnInterrupt(cmd.Context(), 0)
		defer stop()
		return commandError(r.run(ctx, s, args[0], at.Until))
	}
	return cmd
}

// addRestoreFlags adds the flags that "rondo restore" and "rondo job restore" share.
func addRestoreFlags(cmd *cobra.Command, options *api.RestoreRequest) {
	flags := cmd.Flags()
	var keys []string
	cmd.PreRun = func(*cobra.Command, []string) {
		for _, key := range keys {
			options.Keys = append(options.Keys, api.Key(key))
		}
		if flags.Changed("users") && !options.Users {
			options.SkipUsers = true
		}
	}
	flags.StringVar(&options.Bucket, "bucket", "", "restore only this `BUCKET` (default: all)")
	flags.StringVar(&options.As, "as", "", "with --bucket: restore into the bucket `NEW` instead")
	flags.StringVar(&options.Prefix, "prefix", "", "with --bucket: restore only keys that start with `PREFIX`")
	flags.StringArrayVar(&keys, "key", nil, "with --bucket: restore only this `KEY`; can be repeated")
	flags.StringVar(&options.ChangedSince, "changed-since", "", "restore only keys whose last change was at or after this `TIME`, such as 2026-12-24T14:00:00Z, or 10m for ten minutes ago")
	flags.StringVar(&options.ChangedUntil, "changed-until", "", "restore only keys whose last change was at or before this `TIME`")
	flags.BoolVar(&options.Overwrite, "overwrite", false, "also revert keys that have changed since the backup")
	flags.BoolVar(&options.NoExpiry, "no-expiry", false, "with --bucket: restore expired values too; no restored value will ever expire")
	flags.BoolVar(&options.KeepSettings, "keep-settings", false, "leave the settings of existing buckets as they are, and restore into them anyway")
	flags.BoolVar(&options.DryRun, "dry-run", false, "name the keys that would be restored, without writing anything")
	flags.BoolVar(&options.Users, "users", false, "create all users of the backup that the cluster lacks, even removed ones; requires admin access")
	flags.BoolVar(&options.SkipUsers, "skip-users", false, "create no users")
}

// run selects the backup at url, and restores its users and keys.
func (r *restorer) run(ctx context.Context, s *shell.Session, url string, at time.Time) error {
	catalog, location, err := openBackups(ctx, s, url)
	if err != nil {
		return err
	}
	c, err := s.Dial(bulk.RestoreConcurrency)
	if err != nil {
		return err
	}
	defer c.Close()
	engine := newEngine(s, c)
	lineage, err := engine.Lineage(ctx)
	if err != nil {
		return err
	}
	r.options.Requested = c.ClusterTime()
	changed, err := r.options.Changed(commandTerms)
	if err != nil {
		return err
	}
	if at.IsZero() && !changed.Earliest().IsZero() {
		at = catalog.BestToRevert(lineage, changed.Earliest()).Ended
	}
	chosen, err := engine.ChooseBackup(catalog, lineage, at)
	if err != nil {
		return err
	}
	r.options.Identities, err = backup.ReadIdentities(r.identityPath)
	if err != nil {
		return err
	}
	r.options.OldSecret, err = readOldSecret(r.oldSecretPath)
	if err != nil {
		return fmt.Errorf("--old-secret-file: %w", err)
	}
	names := bufio.NewWriter(s.Stdout)
	r.options.OnDryRun = func(name string) { _, _ = names.WriteString("would restore " + name + "\n") } // Flush reports errors
	job, err := engine.NewRestore(location, chosen, r.options)
	if err != nil {
		return err
	}

	began := time.Now()
	stopProgress := s.StartProgress(func() string {
		keys := job.Progress()
		return fmt.Sprintf("restore: %s, %s/s", describeWrites(keys), rateText(keys.Processed(), began))
	})
	result, err := job.Run(ctx)
	stopProgress()
	printErr := cmp.Or(names.Flush(), s.PrintText(r.summary(result, chosen, time.Since(began))))
	printOmissions(s, result.Keys, result.Failures)
	return cmp.Or(err, printErr)
}

// readOldSecret returns nil for the path "". Unlike secret.Open, it never creates the file.
func readOldSecret(path string) (*secret.Secret, error) {
	if path == "" {
		return nil, nil
	}
	text, err := secret.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return secret.New(text)
}

// summary describes the parts of a restore that have run to their end.
func (r *restorer) summary(result bulk.RestoreResult, b *backup.Backup, took time.Duration) string {
	verb := "restored"
	if r.options.DryRun {
		verb = "would restore"
	}
	text := ""
	if users := result.Users; users != nil {
		text = fmt.Sprintf("%s %s; skipped %d that exist and %d that have expired\n", verb, shell.Plural(len(result.CreatedUsers), "user"), users.Existing, users.Expired)
	}
	text += describeCreatedUsers(result.CreatedUsers, r.options.RestoreRequest)
	if !result.Finished {
		return text
	}
	text += fmt.Sprintf("%s %s, from the backup of %s, in %s\n", verb, describeWrites(result.Keys), b.Name(), shell.Duration(took))
	if skipped := result.Keys.Skipped; skipped > 0 {
		text += fmt.Sprintf("skipped %s with different values; use --overwrite to revert them\n", shell.Plural(skipped, "key"))
	}
	if spared := result.Keys.Spared; spared > 0 {
		text += fmt.Sprintf("spared %s that changed at other times\n", shell.Plural(spared, "key"))
	}
	return text
}

// describeCreatedUsers returns a line with the users that a restore has created, or "" if there are none.
func describeCreatedUsers(names []string, options api.RestoreRequest) string {
	switch {
	case len(names) == 0:
		return ""
	case options.DryRun:
		return "would create users: " + strings.Join(names, ", ") + "\n"
	}
	return "created users: " + strings.Join(names, ", ") + "\n"
}
