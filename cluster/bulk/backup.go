package bulk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/internal/humanize"
)

// errMissingPartitions fails a backup, because a restore could not tell missing keys from deleted ones.
var errMissingPartitions = errors.New("keys are missing")

var errRecreated = errors.New("it was dropped or created while its keys were being read")

// BackupOptions are the options of a backup.
type BackupOptions struct {
	Keep       backup.Retention  // nil keeps all backups; must be nil if MayMissWrites
	Recipients backup.Recipients // the zero value does not encrypt
	Users      bool              // allow unsealed password hashes; see writeUsers
	Level      string            // consistency level of the reads; "" means CompleteLevel
	Salvage    bool              // read linearizable buckets without a quorum

	// Consistent fails a backup that cannot keep transactions whole. It excludes MayMissWrites.
	Consistent bool

	KeepUntil time.Time // unless zero, protects the backup from retention and deletion
	Force     bool      // take the location over from another cluster, and give up its lost backups

	// MayPrune, unless nil, is called before the location is changed. If it returns false, nothing that
	// earlier runs have written is removed, whatever Keep says.
	MayPrune func(ctx context.Context) (bool, error)

	// CheckLocation, unless nil, is called once the location is known to be writable. Its error fails the
	// backup.
	CheckLocation func(ctx context.Context) error
}

// MayMissWrites reports whether the backup may lack writes that were acknowledged before it began.
func (o *BackupOptions) MayMissWrites() bool {
	return !seesAllWrites(cmp.Or(o.Level, CompleteLevel)) || o.Salvage
}

// quorumAdvice says what to do if too few replicas respond. It suggests only flags that are not in
// effect yet.
func (o *BackupOptions) quorumAdvice(terms Terms) string {
	var flags []string
	if o.Level != "local" {
		flags = append(flags, "with --consistency local")
	}
	if !o.Salvage {
		flags = append(flags, "with --salvage for linearizable buckets")
	}
	if len(flags) == 0 {
		return terms.nodesDownAdvice() + ": bring them back first"
	}
	if o.Keep != nil {
		flags = append(flags, "without --keep")
	}
	return terms.nodesDownAdvice() + "; if that is another region, " + terms.WeakerBackup + " " + strings.Join(flags, " and ")
}

// listKeysQuery returns the query that lists the keys of a bucket.
func (o *BackupOptions) listKeysQuery(bucket api.Bucket) url.Values {
	if bucket.Consistency != api.Linearizable {
		return listQuery("", o.Level)
	}
	query := listQuery("", "") // linearizable reads always use a majority
	if o.Salvage {
		query.Set("salvage", "true")
	}
	return query
}

// BackupProgress counts what a backup has read and written.
type BackupProgress struct {
	Keys          int64
	Bytes         int64 // uncompressed size of those keys
	WrittenFiles  int64 // files that the location did not have
	WrittenBytes  int64 // their size
	VerifiedBytes int64 // size of the older files that were checked
}

// BackupResult is the result of a backup.
type BackupResult struct {
	Backup *backup.Backup // nil unless the backup is complete
	Pruned backup.PruneResult
}

// Backup writes one backup of all buckets.
type Backup struct {
	engine  Engine
	store   store.Store
	options BackupOptions

	fullReason   string // why the backup has started over; see startOver
	skipsPruning bool   // see BackupOptions.MayPrune

	location *backup.Location
	verified atomic.Pointer[atomic.Int64] // its VerifiedBytes, for Progress
	pruned   backup.PruneResult           // the total so far

	// These are set by openWriter.
	previous *backup.Backup // the backup that this one builds on, or nil
	writer   *backup.Writer
	counters atomic.Pointer[backup.Writer] // writer, for Progress
}

// NewBackup prepares a backup.
func (e Engine) NewBackup(location store.Store, options BackupOptions) *Backup {
	options.Level = cmp.Or(options.Level, CompleteLevel)
	return &Backup{engine: e, store: location, options: options}
}

// Progress returns the counts so far.
func (b *Backup) Progress() BackupProgress {
	var progress BackupProgress
	if verified := b.verified.Load(); verified != nil {
		progress.VerifiedBytes = verified.Load()
	}
	if writer := b.counters.Load(); writer != nil {
		progress.Keys = writer.Keys.Load()
		progress.Bytes = writer.Bytes.Load()
		progress.WrittenFiles = writer.WrittenFiles.Load()
		progress.WrittenBytes = writer.WrittenBytes.Load()
	}
	return progress
}

// Run claims, scrubs and prunes the location, writes the backup, records it in the cluster, and
// prunes again. If only the last step fails, it returns the backup together with the error.
func (b *Backup) Run(ctx context.Context) (BackupResult, error) {
	e := b.engine
	if b.options.Keep != nil && b.options.MayMissWrites() {
		return BackupResult{}, invalid(errors.New("retention rules could replace complete backups with one that may miss writes: omit them"))
	}
	if b.options.Consistent && b.options.MayMissWrites() {
		return BackupResult{}, invalid(errors.New("a consistent backup cannot be salvaged, or read at the level local or quorum"))
	}
	e.warnIfIncomplete(b.options.Level)
	if b.options.Salvage {
		e.warnf("%s backs up linearizable buckets without a quorum: acknowledged writes may be missing, and writes that never took effect may be included", e.Terms.Salvage)
	}

	var completed *backup.Backup
	err := b.openLocation(ctx)
	if err == nil {
		defer e.closeLocation(ctx, b.location)
		completed, err = b.prepareAndWrite(ctx)
	}
	if err != nil && ctx.Err() != nil {
		err = b.errorWithAdvice(ErrInterrupted)
	}
	if err == nil {
		err = b.finish(ctx, completed)
	}
	return BackupResult{Backup: completed, Pruned: b.pruned}, err
}

func (b *Backup) openLocation(ctx context.Context) (err error) {
	b.location, err = b.engine.openLocation(ctx, b.store, b.options.Force)
	if isForbidden(err) {
		return withAdvice(err, "back up as a user who can read all buckets: "+b.engine.Terms.AddBackupUser)
	}
	if errors.As(err, new(*client.Error)) {
		return err
	}
	if err != nil {
		return b.errorWithAdvice(err)
	}
	b.verified.Store(&b.location.VerifiedBytes)
	return nil
}

func (b *Backup) prepareAndWrite(ctx context.Context) (*backup.Backup, error) {
	if b.options.MayPrune != nil {
		mayPrune, err := b.options.MayPrune(ctx)
		if err != nil {
			return nil, b.errorWithAdvice(err)
		}
		b.skipsPruning = !mayPrune
	}
	if err := b.prepareLocation(ctx); err != nil {
		return nil, b.errorWithAdvice(err)
	}
	if b.options.CheckLocation != nil {
		if err := b.options.CheckLocation(ctx); err != nil {
			return nil, err
		}
	}

	completed, err := b.writeOrDiscard(ctx)
	if errors.Is(err, errInheritedOutdated) {
		completed, err = b.writeOrDiscard(ctx)
	}
	return completed, err
}

// prepareLocation claims, scrubs and prunes the location, in that order so that retention knows which backups
// are damaged. If the first steps fail, it prunes and repeats them, because the location may be full.
func (b *Backup) prepareLocation(ctx context.Context) error {
	if b.options.Force {
		if err := b.location.ForgetLost(ctx); err != nil {
			return err
		}
	}
	firstErr := b.claimAndScrub(ctx)
	pruneErr := b.prune(ctx)
	if firstErr != nil {
		if err := b.claimAndScrub(ctx); err != nil {
			return err
		}
	}
	if pruneErr != nil && ctx.Err() == nil {
		b.engine.warnf("cannot prune the location: %v", pruneErr)
	}
	return nil
}

// claimAndScrub claims the location, verifies a share of its files, and warns about damage.
func (b *Backup) claimAndScrub(ctx context.Context) error {
	if err := b.location.Claim(ctx); err != nil {
		return err
	}
	const maxNamedFiles = 3
	e := b.engine
	found, err := b.location.Scrub(ctx)
	for _, fileErr := range found.Manifests {
		e.warnf("skipping a backup: %v", fileErr)
	}
	for _, fileErr := range found.NewlyDamaged[:min(len(found.NewlyDamaged), maxNamedFiles)] {
		e.warnf("the file %v; this backup does not reuse it", fileErr)
	}
	if count := len(found.Lost); count > 0 {
		e.warnf("the location has lost %s, most recently %s: put the manifests back, or accept the loss with %s", humanize.Plural(count, "backup"), found.Lost[count-1], e.Terms.ForceBackup)
	}
	if count := len(found.Backups); count > 0 {
		e.warnf("the location has %s, most recently %s: see %s, and remove each with %s", humanize.Plural(count, "damaged backup"), found.Backups[count-1], e.Terms.ListBackups, e.Terms.DeleteBackup)
	}
	return err
}

// writeOrDiscard makes one attempt at the backup, and removes its files if that fails.
func (b *Backup) writeOrDiscard(ctx context.Context) (*backup.Backup, error) {
	completed, err := b.writeBackup(ctx)
	if err == nil {
		return completed, nil
	}
	if discardErr := b.location.Discard(ctx); discardErr != nil {
		b.engine.warnf("some files of this attempt remain until a later backup removes them: %v", discardErr)
	}
	return nil, err
}

// finish records a completed backup in the cluster, and applies the retention rules.
func (b *Backup) finish(ctx context.Context, completed *backup.Backup) error {
	e := b.engine
	if b.options.MayMissWrites() {
		// The alert about old backups must keep firing until there is a complete one.
		e.notef("%q does not count this backup, because it may miss writes", e.Terms.Status)
		return nil
	}
	if _, err := admin.RecordBackupTime(ctx, e.Client, &completed.Ended); err != nil {
		e.notef("the backup is complete, but could not be recorded for %q: %v", e.Terms.Status, err)
	}
	if b.options.Keep == nil {
		return nil
	}
	if err := b.prune(ctx); err != nil {
		err = fmt.Errorf("the backup is complete, but old ones could not be removed: %w", err)
		if errors.Is(err, store.ErrUnreadable) {
			return withAdvice(err, unreadableAdvice)
		}
		return err
	}
	e.warnOfRemainingFiles(b.pruned)
	return nil
}

// openWriter creates the writer.
func (b *Backup) openWriter(ctx context.Context) error {
	recipients, err := b.recipientsWithSecret(ctx)
	if err != nil {
		return b.errorWithAdvice(err)
	}
	b.writer, err = b.location.NewWriter(ctx, recipients)
	if err != nil {
		return b.errorWithAdvice(err)
	}
	b.previous = b.writer.Previous()
	b.counters.Store(b.writer)
	b.writer.KeepUntil(b.options.KeepUntil)
	if b.options.MayMissWrites() {
		b.writer.MarkMayMissWrites()
	}
	return nil
}

// recipientsWithSecret adds the cluster's backup secret to the recipients, if there are any.
func (b *Backup) recipientsWithSecret(ctx context.Context) (backup.Recipients, error) {
	recipients := b.options.Recipients
	if !recipients.Encrypts() {
		return recipients, nil
	}
	var response *api.BackupSecret
	err := retry(ctx, optionalAttempts, func() (err error) {
		response, err = admin.BackupSecret(ctx, b.engine.Client)
		return err
	})
	if hasStatus(err, http.StatusServiceUnavailable) {
		// Creating the secret needs a majority of the members, which an emergency backup may not have.
		// The random secret of the recipients is just as safe, but later backups will use another.
		b.engine.warnf("cannot get the cluster's backup secret, so this backup and the next will write all keys: %v", err)
		return recipients, nil
	}
	if err != nil {
		return backup.Recipients{}, fmt.Errorf("get the cluster's backup secret: %w", err)
	}
	return recipients.WithSecret([]byte(response.Secret))
}

// writeBackup backs up the users and all buckets.
func (b *Backup) writeBackup(ctx context.Context) (*backup.Backup, error) {
	if err := b.openWriter(ctx); err != nil {
		return nil, err
	}
	listing, err := b.listReadableBuckets(ctx)
	if err != nil {
		return nil, b.errorWithAdvice(err)
	}
	if err := b.writeUsers(ctx); err != nil {
		return nil, b.errorWithAdvice(err)
	}

	completed, err := b.writeKeysAndManifest(ctx, listing)
	if err != nil {
		return nil, b.errorWithAdvice(err)
	}
	return completed, nil
}

// writeKeysAndManifest adds all keys to the writer, and completes the backup.
func (b *Backup) writeKeysAndManifest(ctx context.Context, listing *api.Buckets) (*backup.Backup, error) {
	defer b.writer.Abort()
	if err := b.writeAllBuckets(ctx, listing); err != nil {
		return nil, err
	}
	return b.writer.Close(ctx)
}

// prune removes the backups that the retention rules do not select, and what failed runs have left.
func (b *Backup) prune(ctx context.Context) error {
	if b.skipsPruning {
		return nil
	}
	pruned, err := b.location.Prune(ctx, b.options.Keep)
	pruned.Backups += b.pruned.Backups
	pruned.Bytes += b.pruned.Bytes
	b.pruned = pruned
	return err
}

// errorWithAdvice wraps the error that prevented a backup, and adds what the user can do about it.
func (b *Backup) errorWithAdvice(err error) error {
	terms := b.engine.Terms
	next := terms.Repeat + " again; older backups are intact"
	switch {
	case errors.Is(err, errNeedsAdmin):
		next = AdviceOf(err)
	case errors.Is(err, errBucketsUnavailable):
		next = b.options.quorumAdvice(terms) + "; or exclude each of those buckets from backups with " + terms.ExcludeBucket + "; older backups are intact"
	case errors.Is(err, errNoTxnLog):
		next = terms.Status + " shows nodes that are down, have full disks or need an upgrade; if you accept parts of transactions, " + terms.WeakerBackup + " with --salvage and without --keep; older backups are intact"
	case isQuorumLost(err):
		next = b.options.quorumAdvice(terms) + "; older backups are intact"
	case errors.Is(err, errMissingPartitions):
		next = "start more nodes, or save what is left of each bucket with " + terms.SalvageBucket + "; older backups are intact"
	case errors.Is(err, backup.ErrNotOwner):
		next = terms.TakeoverAdvice()
	case errors.Is(err, backup.ErrOnlyDataFiles):
		next = "if the location is being copied, wait until that has finished; otherwise give those files up with " + terms.ForceBackup
	case errors.Is(err, backup.ErrNeedsRecipients):
		next = "add " + terms.EncryptTo + ", or choose another location for unencrypted backups"
	case errors.Is(err, backup.ErrEncryptionUnknown):
		next = "add " + terms.EncryptTo + "; if unencrypted backups are intended, move the damaged manifest away"
	case errors.Is(err, store.ErrNoBucket):
		next = "create the S3 bucket, or check its name and AWS_ENDPOINT_URL"
	case errors.Is(err, store.ErrCredentials):
		next = "check the S3 credentials, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
	case errors.Is(err, store.ErrUnreadable):
		next = unreadableAdvice + "; if the file is lost, move it away"
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		next = "give this user write access to the location, or choose another location"
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		next = "free some space by deleting backups with " + terms.DeleteBackup + " or by keeping fewer of those older than 48 hours, or enlarge the location; older backups are intact"
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		next = "check the path: the parent directory of the location must exist"
	}
	return withAdvice(fmt.Errorf("no backup was made: %w", err), next)
}

// WarnSkippedBackups warns about each manifest that is damaged or unreadable.
func (e Engine) WarnSkippedBackups(catalog backup.Catalog) {
	for _, err := range catalog.ManifestErrors() {
		e.warnf("skipping a backup: %v", err)
	}
}
