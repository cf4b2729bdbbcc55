package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// backupOptions holds the flags of "rondo backup".
type backupOptions struct {
	bulk.BackupOptions
	encryptTo []string // age public keys
	keepUntil keepUntilFlag
}

// validate rejects invalid values and combinations of flags.
func (o *backupOptions) validate() error {
	if !slices.Contains([]string{"local", "quorum", "each", "all"}, o.Level) {
		return fmt.Errorf("--consistency %s: use local, quorum, each or all", o.Level)
	}
	if o.Keep != nil && o.MayMissWrites() {
		return errors.New("--keep could replace complete backups with one that may miss writes: omit it with --salvage, and with --consistency local or quorum")
	}
	return nil
}

const backupHelp = `Back up all buckets, their settings and the users to a directory or to S3 while
the cluster is running. The keys can be restored to any cluster. The users are
sealed with the cluster secret.

A backup is not a point-in-time snapshot: it contains each key as it was at some
time while the backup ran, and "rondo backup list" shows that interval. It has
all or nothing of each transaction, and pauses no writes.

To exclude the keys of a bucket, run "rondo buckets set BUCKET --backup=false".

To have the cluster back itself up instead, see "rondo job".

While a primary region is down, use --consistency local, and add --salvage if
linearizable buckets have lost their majority. Such a backup may miss
acknowledged writes: "rondo status" does not count it, and "rondo backup list"
and "rondo restore" print a warning.

URL is a directory (/dir, ./dir or file:///dir) or s3://bucket/path. S3 uses the
usual AWS credentials and variables, such as AWS_REGION and AWS_ENDPOINT_URL.

A failed or interrupted run never damages older backups, and removes the files
that it has written. If it is killed, a later run removes them.

With --keep, backups that no retention rule selects are removed, both before and
after the new one is written. That spares the newest two, those of the last 48
hours, and those that are being restored or are kept until a date. Within a
rule's period, such as a day, a backup that needs no warning is kept instead of
a newer one that lacks a bucket, may miss writes or may split a transaction.

The user needs read access to all buckets: rondo user add backup --read '*'.

Without --encrypt-to, anyone who can read the files can read all keys.

For S3 credentials, retention and encryption, see docs/operations/backup.md.`

const consistentUsage = "fail if the backup cannot keep transactions whole, as during an upgrade"

const maxPauseUsage = "has no effect, whatever the `TIME`: backups pause no writes"

const backupExamples = `  rondo backup /mnt/backup/rondo --keep 24h,7d,12w
  rondo backup s3://my-bucket/rondo`

// checkBackupArgs requires one URL. A plain word before it is taken for a mistyped subcommand.
func checkBackupArgs(cmd *cobra.Command, args []string) error {
	if len(args) > 1 && !strings.Contains(args[0], "/") {
		return fmt.Errorf("unknown command %q for %q", args[0], cmd.CommandPath())
	}
	return cobra.ExactArgs(1)(cmd, args)
}

// NewBackupCommand returns the command "rondo backup" with its subcommands.
func NewBackupCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "backup URL",
		Short:   "Make one backup from this machine, to a directory or to S3",
		Long:    backupHelp,
		Example: backupExamples,
		Args:    checkBackupArgs,
	}
	var options backupOptions
	flags := cmd.Flags()
	flags.Var(&options.Keep, "keep", "retention `RULES`; 7d,12w keeps the newest backup of each of the last 7 days and 12 weeks, and all of the last 48 hours (default: keep all)")
	flags.Var(&options.keepUntil, "keep-until", keepUntilUsage)
	flags.BoolVar(&options.Force, "force", false, "take the location over from another cluster, whose backups there then fail, and give up the backups that it has lost")
	flags.StringArrayVar(&options.encryptTo, "encrypt-to", nil, "encrypt the backup to this age public `KEY`; can be repeated")
	flags.BoolVar(&options.Users, "users", false, "with --encrypt-to, or without a cluster secret: also store password hashes unsealed, so that any cluster can restore them; requires admin access")
	flags.StringVar(&options.Level, "consistency", bulk.CompleteLevel, "consistency `LEVEL` of the reads: each or all; while a region is down, local or quorum, which may miss its latest writes")
	flags.BoolVar(&options.Consistent, "consistent", false, consistentUsage)
	flags.String("max-pause", "", maxPauseUsage)
	flags.BoolVar(&options.Salvage, "salvage", false, "read linearizable buckets without a quorum, if they have lost their majority")
	cmd.AddCommand(newBackupListCommand(s), newBackupVerifyCommand(s), newBackupKeepCommand(s), newBackupDeleteCommand(s))

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := options.validate(); err != nil {
			return shell.UsageError(err)
		}
		ctx, stop := shell.CancelOnInterrupt(cmd.Context(), 0)
		defer stop()
		location, err := openStore(s, args[0])
		if err != nil {
			return err
		}
		return createBackup(ctx, s, location, options)
	}
	return cmd
}

// createBackup writes a backup, and reports the result.
func createBackup(ctx context.Context, s *shell.Session, location store.Store, options backupOptions) error {
	recipients, err := backup.ParseRecipients(options.encryptTo)
	if err != nil {
		return shell.UsageError(fmt.Errorf("--encrypt-to: %w", err))
	}
	c, err := s.Dial(1)
	if err != nil {
		return err
	}
	defer c.Close()

	options.Recipients = recipients
	options.KeepUntil = options.keepUntil.Time
	job := newEngine(s, c).NewBackup(location, options.BackupOptions)
	began := time.Now()
	statistics := func() string {
		progress := job.Progress()
		return fmt.Sprintf("%s (%s), %s/s; %s in %s", shell.Plural(progress.Keys, "key"), shell.Bytes(progress.Bytes), rateText(progress.Keys, began),
			shell.Bytes(progress.WrittenBytes), shell.Plural(progress.WrittenFiles, "new file"))
	}
	stopProgress := s.StartProgress(func() string {
		if progress := job.Progress(); progress.Keys == 0 && progress.VerifiedBytes > 0 {
			return "backup: " + describeVerified(progress.VerifiedBytes)
		}
		return "backup: " + statistics()
	})
	result, err := job.Run(ctx)
	stopProgress()
	pruned := ""
	if result.Pruned.Backups > 0 || result.Pruned.Bytes > 0 {
		pruned = describePruned(result.Pruned.Backups, result.Pruned.Bytes) + "\n"
	}
	if result.Backup == nil {
		return errors.Join(commandError(err), s.PrintText(pruned))
	}

	summary := fmt.Sprintf("backed up %s, in %s\n", statistics(), shell.Duration(time.Since(began)))
	if reason := result.Backup.FullReason; reason != "" {
		summary += "read all keys: " + reason + "\n"
	} else {
		summary += fmt.Sprintf("incremental: %s unchanged and not read again\n", shell.Plural(result.Backup.InheritedKeys, "key"))
	}
	if excluded := result.Backup.ExcludedBuckets(); len(excluded) > 0 {
		summary += "excluded the keys of " + shell.AndList(excluded) + "\n"
	}
	if verified := job.Progress().VerifiedBytes; verified > 0 {
		summary += describeVerified(verified) + "\n"
	}
	if !options.keepUntil.IsZero() {
		summary += describeKept(result.Backup.Name(), options.keepUntil)
	}
	return errors.Join(commandError(err), s.PrintText(summary+pruned))
}

func describeVerified(size int64) string {
	return "checked " + shell.Bytes(size) + " of older files"
}

func describePruned(backups int, size int64) string {
	return fmt.Sprintf("removed %s, and %s of unreferenced files", shell.Plural(backups, "old backup"), shell.Bytes(size))
}
