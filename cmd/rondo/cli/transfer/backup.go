package transfer

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// errMissingPartitions fails a backup, because a restore could not tell missing keys from deleted ones.
var errMissingPartitions = errors.New("keys are missing")

// backupOptions holds the flags of "rondo backup".
type backupOptions struct {
	keep      backup.Retention // nil = keep all backups
	encryptTo []string         // age public keys
	users     bool             // include the users
	level     string           // consistency level of the reads
	salvage   bool             // read linearizable buckets without a quorum
}

// mayMissWrites reports whether the backup may lack writes that were acknowledged before it began.
func (o *backupOptions) mayMissWrites() bool { return !seesAllWrites(o.level) || o.salvage }

// validate rejects invalid values and combinations of flags.
func (o *backupOptions) validate() error {
	if !slices.Contains([]string{"local", "quorum", "each", "all"}, o.level) {
		return fmt.Errorf("--consistency %s: use local, quorum, each or all", o.level)
	}
	if o.keep != nil && o.mayMissWrites() {
		return errors.New("--keep could replace complete backups with one that may miss writes: omit it with --salvage, and with --consistency local or quorum")
	}
	return nil
}

// quorumAdvice says what to do if too few replicas respond. It suggests only flags that are not in
// effect yet.
func (o *backupOptions) quorumAdvice() string {
	var flags []string
	if o.level != "local" {
		flags = append(flags, "with --consistency local")
	}
	if !o.salvage {
		flags = append(flags, "with --salvage for linearizable buckets")
	}
	if len(flags) == 0 {
		return adviceNodesDown + ": bring them back first"
	}
	if o.keep != nil {
		flags = append(flags, "without --keep")
	}
	return adviceNodesDown + "; if that is another region, back up " + strings.Join(flags, " and ")
}

// listKeysQuery returns the query that lists the keys of a bucket.
func (o *backupOptions) listKeysQuery(bucket api.Bucket) url.Values {
	if bucket.Consistency != api.Linearizable {
		return listQuery("", o.level)
	}
	query := listQuery("", "") // linearizable reads always use a majority
	if o.salvage {
		query.Set("salvage", "true")
	}
	return query
}

const backupHelp = `Back up all buckets and their settings to a directory or to S3 while the cluster
is running. The backup can be restored to any cluster.

Backups are incremental. The command reads all keys, page by page, with r=each,
and writes only what has changed since the last backup in that location. A
backup is not a point-in-time snapshot: it contains each key as it was at some
time while the backup ran, and "rondo backup list" shows that interval. The ring
is not included.

With several regions, r=each includes the local writes of all regions, so it
fails while a primary region is down. In that case use --consistency local, and
add --salvage if linearizable buckets have lost their majority. Such a backup
may miss acknowledged writes: "rondo status" does not count it, and "rondo
backup list" and "rondo restore" print a warning.

URL is a directory (/dir, ./dir or file:///dir) or s3://bucket/path. Unrelated
files in that location are not touched. A backup with a corrupt manifest is
skipped with a warning. A manifest that cannot be read, for example because of
its permissions, stops the command.

A failed or interrupted run never damages older backups and leaves no partial
backup. The next run reuses the files that were already written, unless they are
encrypted. Run only one backup at a time per location.

With --keep, backups that no retention rule selects are removed once the new one
is complete. The newest two are always kept. No data files are removed while a
manifest is corrupt.

The user needs read access to all buckets: rondo user add backup --read '*'.
With --users, the backup includes the users and their password hashes, which
requires an admin.

Without --encrypt-to, anyone who can read the files can read all keys. With it,
keys, values and users are encrypted to a public key from age-keygen, and only a
restore needs the private key. Bucket names, bucket settings, sizes and times
are not encrypted.

S3 credentials come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, from
~/.aws/credentials, or from the instance role. Set the region with AWS_REGION.
For other S3-compatible servers, set AWS_ENDPOINT_URL and, if needed,
AWS_CA_BUNDLE. Failed and stalled requests are retried.`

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
		Short:   "Back up all buckets to a directory or to S3",
		Long:    backupHelp,
		Example: backupExamples,
		Args:    checkBackupArgs,
	}
	var options backupOptions
	flags := cmd.Flags()
	flags.Var(&options.keep, "keep", "retention `RULES`; 24h,7d,12w keeps the newest backup of each of the last 24 hours, 7 days and 12 weeks (default: keep all)")
	flags.StringArrayVar(&options.encryptTo, "encrypt-to", nil, "encrypt the backup to this age public `KEY`; can be repeated")
	flags.BoolVar(&options.users, "users", false, "include the users and their password hashes; requires admin access")
	flags.StringVar(&options.level, "consistency", completeLevel, "consistency `LEVEL` of the reads: each or all; while a region is down, local or quorum, which may miss its latest writes")
	flags.BoolVar(&options.salvage, "salvage", false, "read linearizable buckets without a quorum, if they have lost their majority")
	cmd.AddCommand(newBackupListCommand(s), newBackupVerifyCommand(s))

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

// backupJob is one run of "rondo backup".
type backupJob struct {
	session  *shell.Session
	client   *client.Client
	location store.Store
	options  backupOptions

	// These are set by begin.
	clusterID string
	previous  *backup.Backup // the newest intact backup in the location, or nil
	writer    *backup.Writer
}

// createBackup writes a backup, records it in the cluster, and applies the retention rules.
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
	warnIfIncomplete(s, options.level)
	if options.salvage {
		s.Logf("warning: --salvage backs up linearizable buckets without a quorum: acknowledged writes may be missing, and writes that never took effect may be included")
	}

	job := &backupJob{session: s, client: c, location: location, options: options}
	if err := job.openWriter(ctx, recipients); err != nil {
		return err
	}
	completed, err := job.writeBackup(ctx)
	if err != nil {
		return err
	}

	if options.mayMissWrites() {
		// The alert about old backups must keep firing until there is a complete one.
		s.Logf("note: \"rondo status\" does not count this backup, because it may miss writes")
		return nil
	}
	if _, err := admin.RecordBackupTime(ctx, c, &completed.Ended); err != nil {
		s.Logf("note: the backup is complete, but could not be recorded for \"rondo status\": %v", err)
	}
	if options.keep == nil {
		return nil
	}
	return job.prune(ctx)
}

// openWriter checks that the location can take a backup of this cluster, and creates the writer.
func (j *backupJob) openWriter(ctx context.Context, recipients backup.Recipients) error {
	catalog, err := backup.ReadCatalog(ctx, j.location)
	if err != nil {
		return j.errorWithAdvice(ctx, err)
	}
	if err := catalog.CheckReadable(); err != nil {
		return j.errorWithAdvice(ctx, err)
	}
	warnSkippedBackups(j.session, catalog)
	j.previous = catalog.LastIntact()

	// This request requires read access to all buckets, so it also proves that the user's permissions
	// hide nothing from the backup.
	cluster, err := admin.RecordBackupTime(ctx, j.client, nil)
	if isForbidden(err) {
		return shell.ErrorWithExitCode(shell.ExitFailure, err, "grant the user read access to all buckets: rondo user set NAME --read '*'")
	}
	if err != nil {
		return err
	}
	j.clusterID = cluster.Cluster
	if j.previous != nil && j.previous.Cluster != j.clusterID {
		err := errors.New("this location has backups of another cluster, or of this one before it was rebuilt")
		return shell.ErrorWithExitCode(shell.ExitFailure, err, "choose another location, such as a new directory next to it")
	}

	j.writer, err = backup.NewWriter(ctx, j.location, j.clusterID, catalog, recipients)
	if err != nil {
		return j.errorWithAdvice(ctx, err)
	}
	if j.options.mayMissWrites() {
		j.writer.MarkMayMissWrites()
	}
	return nil
}

// writeBackup backs up the users and all buckets, with a progress line, and prints a summary.
func (j *backupJob) writeBackup(ctx context.Context) (*backup.Backup, error) {
	w := j.writer
	if j.options.users {
		users, err := readUsers(ctx, j.client)
		if err != nil {
			return nil, err
		}
		if err := w.AddUsers(ctx, users); err != nil {
			return nil, j.errorWithAdvice(ctx, err)
		}
	}

	began := time.Now()
	statistics := func() string {
		keys := w.Keys.Load()
		return fmt.Sprintf("%s (%s), %s/s; %s in %s", shell.Plural(keys, "key"), shell.Bytes(w.Bytes.Load()), rateText(keys, began),
			shell.Bytes(w.WrittenBytes.Load()), shell.Plural(w.WrittenFiles.Load(), "new file"))
	}
	stopProgress := j.session.StartProgress(func() string { return "backup: " + statistics() })
	completed, err := j.writeBuckets(ctx)
	stopProgress()
	if err != nil {
		return nil, j.errorWithAdvice(ctx, err)
	}
	return completed, j.session.PrintText(fmt.Sprintf("backed up %s, in %s\n", statistics(), shell.Duration(time.Since(began))))
}

// writeBuckets adds the keys of all buckets to the writer, and completes the backup.
func (j *backupJob) writeBuckets(ctx context.Context) (*backup.Backup, error) {
	defer j.writer.Abort()
	retries := newLoggingRetrier(j.session, maxAttempts, j.options.quorumAdvice())
	listed, err := j.listBuckets(ctx, retries)
	if err != nil {
		return nil, err
	}

	names := slices.Collect(maps.Keys(listed))
	if j.previous != nil {
		// A small bucket may be known only to nodes that did not respond, so add those of the last
		// backup.
		names = slices.AppendSeq(names, maps.Keys(j.previous.Buckets))
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		_, isListed := listed[name]
		if err := j.writeBucket(ctx, retries, name, isListed); err != nil {
			return nil, fmt.Errorf("bucket %s: %w", name, err)
		}
	}
	return j.writer.Close(ctx)
}

// writeBucket adds a bucket and its keys to the writer. It omits a bucket that is neither listed nor
// has keys, because that was dropped.
func (j *backupJob) writeBucket(ctx context.Context, retries retrier, name string, isListed bool) error {
	// The bucket may have been dropped and created again since it was listed.
	settings, err := j.readSettings(ctx, retries, name)
	if err != nil {
		return err
	}

	hasKeys := false
	addPage := func(page *api.Page[api.Object]) error {
		if len(page.MissingPartitions) > 0 {
			return fmt.Errorf("%w: %s", errMissingPartitions, describeMissingPartitions(page.MissingPartitions))
		}
		// Later pages need no check, because a cursor is not valid after a drop.
		if !hasKeys && len(page.Keys) > 0 {
			if err := j.checkNotRecreated(ctx, retries, name, settings); err != nil {
				return err
			}
			hasKeys = true
			j.writer.BeginBucket(name, settings)
		}
		for _, object := range page.Keys {
			if len(object.Values) == 0 {
				continue // deleted while the page was being read
			}
			if err := j.writer.Add(ctx, string(object.Key), object.Values); err != nil {
				return err
			}
		}
		return nil
	}
	if err := forEachPage(ctx, j.client, retries, name, j.options.listKeysQuery(settings), addPage); err != nil {
		return err
	}
	if isListed && !hasKeys {
		j.writer.BeginBucket(name, settings)
	}
	return nil
}

func (j *backupJob) readSettings(ctx context.Context, retries retrier, name string) (settings api.Bucket, err error) {
	err = retries.do(ctx, func() error {
		response, err := admin.Bucket(ctx, j.client, name)
		if err != nil {
			return err
		}
		settings = response.Bucket
		return nil
	})
	return settings, err
}

// checkNotRecreated fails if the immutable settings of a bucket differ from those read before. Its keys
// might not be restorable with those.
func (j *backupJob) checkNotRecreated(ctx context.Context, retries retrier, name string, before api.Bucket) error {
	current, err := j.readSettings(ctx, retries, name)
	if err != nil {
		return err
	}
	if _, immutable := describeSettingsDiff(current, before); immutable {
		return errors.New("it was dropped or created while its keys were being read")
	}
	return nil
}

// listBuckets returns the settings of the buckets that the nodes report, by name.
func (j *backupJob) listBuckets(ctx context.Context, retries retrier) (map[string]api.Bucket, error) {
	var listing *api.Buckets
	err := retries.do(ctx, func() (err error) {
		listing, err = admin.Buckets(ctx, j.client)
		if err != nil {
			return err
		}
		if listing.Partial && seesAllWrites(j.options.level) {
			// Treat it like a lost quorum, which is retried and gets the same advice.
			return &client.Error{Problem: api.Problem{
				Status: http.StatusServiceUnavailable,
				Code:   api.CodeQuorumUnavailable,
				Detail: "some buckets may be missing: too few nodes reported their buckets",
			}}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return listing.All(), nil
}

// prune removes the backups that --keep does not select, and reports the result.
func (j *backupJob) prune(ctx context.Context) error {
	pruned, err := j.options.keep.Prune(ctx, j.location, j.clusterID)
	if err != nil {
		err = fmt.Errorf("the backup is complete, but old ones could not be removed: %w", err)
		if errors.Is(err, store.ErrUnreadable) {
			return shell.ErrorWithExitCode(shell.ExitFailure, err, adviceUnreadable)
		}
		return err
	}

	if pruned.HeldBytes > 0 {
		j.session.Logf("warning: keeping %s of old files that a damaged manifest may need; repair or remove that manifest to free them", shell.Bytes(pruned.HeldBytes))
	}
	if pruned.Backups == 0 && pruned.Bytes == 0 {
		return nil
	}
	return j.session.PrintText(fmt.Sprintf("removed %s, and %s of unreferenced files\n", shell.Plural(pruned.Backups, "old backup"), shell.Bytes(pruned.Bytes)))
}

// errorWithAdvice wraps the error that prevented a backup, and adds what the user can do about it.
func (j *backupJob) errorWithAdvice(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		err = shell.ErrInterrupted
	}
	next := "run the same command again; older backups are intact"
	switch {
	case isQuorumLost(err):
		next = j.options.quorumAdvice() + "; older backups are intact"
	case errors.Is(err, errMissingPartitions):
		next = "start more nodes, or save what is left of each bucket with \"rondo export BUCKET FILE --salvage\"; older backups are intact"
	case errors.Is(err, backup.ErrNeedsRecipients):
		next = "add --encrypt-to, or choose another location for unencrypted backups"
	case errors.Is(err, backup.ErrEncryptionUnknown):
		next = "add --encrypt-to; if unencrypted backups are intended, move the damaged manifest away"
	case errors.Is(err, store.ErrUnreadable):
		next = adviceUnreadable + "; if the file is lost, move it away"
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		next = "give this user write access to the location, or choose another location"
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		next = "free some space, or choose another location; older backups are intact"
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		next = "check the path: the parent directory of the location must exist"
	}
	return shell.ErrorWithExitCode(shell.ExitCode(err), fmt.Errorf("no backup was made: %w", err), next)
}
