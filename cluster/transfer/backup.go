package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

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
	Users      bool              // include the users
	Level      string            // consistency level of the reads; "" means CompleteLevel
	Salvage    bool              // read linearizable buckets without a quorum

	// Consistent pauses all writes while the keys are read. It needs an admin, and excludes MayMissWrites.
	Consistent bool

	// CheckOtherCluster returns an error unless this backup may follow the newest one in the location,
	// which is from another cluster. If it is nil, such a location is refused.
	CheckOtherCluster func(newest *backup.Backup) error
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
	Keys         int64
	Bytes        int64 // uncompressed size of those keys
	WrittenFiles int64 // files that the location did not have
	WrittenBytes int64 // their size
}

// BackupResult is the result of a backup.
type BackupResult struct {
	Backup *backup.Backup // nil unless the backup is complete
	Pruned backup.PruneResult
}

// Backup writes one backup of all buckets.
type Backup struct {
	engine   Engine
	location store.Store
	options  BackupOptions

	readsAllKeys bool // set after errInheritedOutdated

	// These are set by openWriter.
	clusterID string
	previous  *backup.Backup // the newest intact backup in the location, or nil
	writer    *backup.Writer
	counters  atomic.Pointer[backup.Writer] // writer, for Progress
}

// NewBackup prepares a backup. Only one may run at a time in a location.
func (e Engine) NewBackup(location store.Store, options BackupOptions) *Backup {
	options.Level = cmp.Or(options.Level, CompleteLevel)
	return &Backup{engine: e, location: location, options: options}
}

// Progress returns the counts so far.
func (b *Backup) Progress() BackupProgress {
	writer := b.counters.Load()
	if writer == nil {
		return BackupProgress{}
	}
	return BackupProgress{
		Keys:         writer.Keys.Load(),
		Bytes:        writer.Bytes.Load(),
		WrittenFiles: writer.WrittenFiles.Load(),
		WrittenBytes: writer.WrittenBytes.Load(),
	}
}

// Run writes the backup, records it in the cluster, and applies the retention rules. If only the last
// step fails, it returns the backup together with the error.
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

	completed, err := b.writeBackup(ctx)
	if errors.Is(err, errInheritedOutdated) {
		b.readsAllKeys = true
		completed, err = b.writeBackup(ctx)
	}
	if err != nil && ctx.Err() != nil {
		return BackupResult{}, b.errorWithAdvice(ErrInterrupted)
	}
	if err != nil {
		return BackupResult{}, err
	}
	result := BackupResult{Backup: completed}
	if b.options.MayMissWrites() {
		// The alert about old backups must keep firing until there is a complete one.
		e.notef("%q does not count this backup, because it may miss writes", e.Terms.Status)
		return result, nil
	}
	if _, err := admin.RecordBackupTime(ctx, e.Client, &completed.Ended); err != nil {
		e.notef("the backup is complete, but could not be recorded for %q: %v", e.Terms.Status, err)
	}
	if b.options.Keep != nil {
		result.Pruned, err = b.prune(ctx)
	}
	return result, err
}

// openWriter checks that the location can take a backup of this cluster, and creates the writer.
func (b *Backup) openWriter(ctx context.Context) error {
	catalog, err := backup.ReadPartialCatalog(ctx, b.location, func(*backup.Backup) bool { return false })
	if err != nil {
		return b.errorWithAdvice(err)
	}
	if err := catalog.CheckReadable(); err != nil {
		return b.errorWithAdvice(err)
	}
	b.engine.WarnSkippedBackups(catalog)
	b.previous = catalog.LastIntact()

	// This request requires read access to all buckets, so it also proves that the user's permissions
	// hide nothing from the backup.
	cluster, err := admin.RecordBackupTime(ctx, b.engine.Client, nil)
	if isForbidden(err) {
		return withAdvice(err, "back up as a user who can read all buckets: "+b.engine.Terms.AddBackupUser)
	}
	if err != nil {
		return err
	}
	b.clusterID = cluster.Cluster
	if err := b.checkPrevious(); err != nil {
		return err
	}

	recipients, err := b.recipientsWithSecret(ctx)
	if err != nil {
		return b.errorWithAdvice(err)
	}
	b.writer, err = backup.NewWriter(ctx, b.location, b.clusterID, catalog, recipients)
	if err != nil {
		return b.errorWithAdvice(err)
	}
	b.counters.Store(b.writer)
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

// checkPrevious keeps the backups of two clusters from being mixed by mistake.
func (b *Backup) checkPrevious() error {
	if b.previous == nil || b.previous.Cluster == b.clusterID {
		return nil
	}
	if b.options.CheckOtherCluster != nil {
		return b.options.CheckOtherCluster(b.previous)
	}
	err := errors.New("this location has backups of another cluster, or of this one before it was rebuilt")
	return withAdvice(err, "choose another location, such as a new directory next to it")
}

// writeBackup backs up the users and all buckets.
func (b *Backup) writeBackup(ctx context.Context) (*backup.Backup, error) {
	if err := b.openWriter(ctx); err != nil {
		return nil, err
	}
	if b.options.Users {
		users, err := b.engine.readUsers(ctx)
		if err != nil {
			return nil, err
		}
		if err := b.writer.AddUsers(ctx, users); err != nil {
			return nil, b.errorWithAdvice(err)
		}
	}

	completed, err := b.writeKeysAndManifest(ctx)
	if err != nil {
		return nil, b.errorWithAdvice(err)
	}
	return completed, nil
}

// writeKeysAndManifest adds all keys to the writer, and completes the backup.
func (b *Backup) writeKeysAndManifest(ctx context.Context) (*backup.Backup, error) {
	defer b.writer.Abort()
	ctx, abort := context.WithCancelCause(ctx) // uploads use it, and outlast a pause
	defer abort(nil)

	var err error
	if b.options.Consistent {
		b.writer.MarkConsistent()
		err = b.engine.whileWritesPaused(ctx, abort, func(progress func()) error { return b.writeBuckets(ctx, progress) })
	} else {
		err = b.writeBucketsOnline(ctx)
	}
	if err != nil {
		return nil, err
	}
	return b.writer.Close(ctx)
}

// writeBucketsOnline is writeBuckets while clients keep writing.
func (b *Backup) writeBucketsOnline(ctx context.Context) error {
	if err := b.writeBuckets(ctx, func() {}); err != nil {
		return err
	}
	// This comes last, because the cluster's first transaction may have run during the backup.
	return retry(ctx, maxAttempts, func() error {
		cluster, err := admin.RecordBackupTime(ctx, b.engine.Client, nil)
		if err == nil && cluster.UsesTransactions {
			b.writer.MarkMaySplitTransactions()
		}
		return err
	})
}

// writeBuckets adds the keys of all buckets to the writer. It calls progress for each page.
func (b *Backup) writeBuckets(ctx context.Context, progress func()) error {
	retries := b.engine.newLoggingRetrier(maxAttempts, b.options.quorumAdvice(b.engine.Terms))
	listing, err := b.listBuckets(ctx, retries)
	if err != nil {
		return err
	}
	plan, err := b.planReads(ctx, listing, progress)
	if err != nil {
		return err
	}

	names := slices.Collect(maps.Keys(plan.listed))
	if b.previous != nil {
		// A small bucket may be known only to nodes that did not respond, so add those of the last
		// backup.
		names = slices.AppendSeq(names, maps.Keys(b.previous.Buckets))
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if err := b.writeBucket(ctx, retries, plan, name, progress); err != nil {
			return fmt.Errorf("bucket %s: %w", name, err)
		}
	}
	return b.recordDigests(ctx, plan)
}

// writeBucket adds a bucket and its keys to the writer. It omits a bucket that is neither listed nor
// has keys, because that was dropped.
func (b *Backup) writeBucket(ctx context.Context, retries retrier, plan *readPlan, name string, progress func()) error {
	// The bucket may have been dropped and created again since it was listed.
	settings, err := b.readSettings(ctx, retries, name)
	if err != nil {
		return err
	}
	progress()
	if saved, isInherited := plan.inherited[name]; isInherited && wasRecreated(settings, saved) {
		return errInheritedOutdated
	}

	if _, isListed := plan.listed[name]; isListed {
		b.writer.BeginBucket(name, settings)
	}
	hasKeys := false // in the current listing
	addPage := func(page *api.Page[api.Object]) error {
		progress()
		if len(page.MissingPartitions) > 0 {
			return fmt.Errorf("%w: %s", errMissingPartitions, describeMissingPartitions(page.MissingPartitions))
		}
		// Later pages need no check, because a cursor is not valid after a drop.
		if !hasKeys && len(page.Keys) > 0 {
			if err := b.checkNotRecreated(ctx, retries, name, settings); err != nil {
				return err
			}
			hasKeys = true
			b.writer.BeginBucket(name, settings)
		}
		return b.addKeys(ctx, plan, name, page)
	}
	for _, sectors := range plan.sectorParameters(name) {
		query := b.options.listKeysQuery(settings)
		if sectors != "" {
			query.Set("sectors", sectors)
		}
		hasKeys = false
		if err := b.engine.forEachPage(ctx, retries, name, query, addPage); err != nil {
			return err
		}
	}
	return nil
}

func (b *Backup) readSettings(ctx context.Context, retries retrier, name string) (settings api.Bucket, err error) {
	err = retries.do(ctx, func() error {
		response, err := admin.Bucket(ctx, b.engine.Client, name)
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
func (b *Backup) checkNotRecreated(ctx context.Context, retries retrier, name string, before api.Bucket) error {
	current, err := b.readSettings(ctx, retries, name)
	if err != nil {
		return err
	}
	if wasRecreated(current, before) {
		return errRecreated
	}
	return nil
}

func wasRecreated(current, before api.Bucket) bool {
	_, immutable := describeSettingsDiff(current, before)
	return immutable
}

// listBuckets returns the buckets that the nodes report.
func (b *Backup) listBuckets(ctx context.Context, retries retrier) (*api.Buckets, error) {
	var listing *api.Buckets
	err := retries.do(ctx, func() (err error) {
		listing, err = admin.Buckets(ctx, b.engine.Client)
		if err != nil {
			return err
		}
		if listing.Partial && seesAllWrites(b.options.Level) {
			// Treat it like a lost quorum, which is retried and gets the same advice.
			return &client.Error{Problem: api.Problem{
				Status: http.StatusServiceUnavailable,
				Code:   api.CodeQuorumUnavailable,
				Detail: "some buckets may be missing: too few nodes reported their buckets",
			}}
		}
		return nil
	})
	return listing, err
}

// prune removes the backups that the retention rules do not select.
func (b *Backup) prune(ctx context.Context) (backup.PruneResult, error) {
	pruned, err := b.options.Keep.Prune(ctx, b.location, b.clusterID)
	if err != nil {
		err = fmt.Errorf("the backup is complete, but old ones could not be removed: %w", err)
		if errors.Is(err, store.ErrUnreadable) {
			return pruned, withAdvice(err, unreadableAdvice)
		}
		return pruned, err
	}

	if pruned.HeldBytes > 0 {
		b.engine.warnf("keeping %s of old files that a damaged manifest may need; repair or remove that manifest to free them", humanize.Bytes(pruned.HeldBytes))
	}
	return pruned, nil
}

// errorWithAdvice wraps the error that prevented a backup, and adds what the user can do about it.
func (b *Backup) errorWithAdvice(err error) error {
	terms := b.engine.Terms
	next := terms.Repeat + " again; older backups are intact"
	switch {
	case errors.Is(err, errPauseFailed) && isForbidden(err):
		next = "a consistent backup needs an admin: " + terms.GrantAdmin
	case errors.Is(err, errPauseFailed):
		next = terms.Repeat + " again when all nodes are up, or make an ordinary backup; older backups are intact"
	case isQuorumLost(err):
		next = b.options.quorumAdvice(terms) + "; older backups are intact"
	case errors.Is(err, errMissingPartitions):
		next = "start more nodes, or save what is left of each bucket with " + terms.SalvageBucket + "; older backups are intact"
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
		next = "free some space, or choose another location; older backups are intact"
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
