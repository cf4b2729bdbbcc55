package bulk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/internal/secret"
)

// RestoreConcurrency is how many ranges of a backup are restored at the same time.
const RestoreConcurrency = 4

// RestoreOptions are the options of a restore.
type RestoreOptions struct {
	api.RestoreRequest
	Identities backup.Identities // decrypt an encrypted backup
	OldSecret  *secret.Secret    // unseals the users; if it is nil, a node does
	Requested  time.Time         // what durations such as 10m count back from; zero means now

	// OnDryRun, unless nil, gets each key that a dry run would write, as BUCKET/KEY. Calls do not overlap.
	OnDryRun func(name string)
}

// isWhole reports whether all keys of the backup are selected.
func (o *RestoreOptions) isWhole() bool { return o.Bucket == "" && !o.IsNarrow() }

// Validate rejects invalid combinations of options.
func (o *RestoreOptions) Validate(terms Terms) error {
	if o.Bucket == "" && (o.As != "" || o.Prefix != "") {
		return invalid(fmt.Errorf("%s and %s need %s", terms.As, terms.Prefix, terms.Bucket))
	}
	if o.Bucket == "" && o.NoExpiry {
		return invalid(fmt.Errorf("%s needs %s, because it would also make locks and sessions permanent", terms.NoExpiry, terms.Bucket))
	}
	if o.SkipUsers && (o.Users || o.OldSecret != nil) {
		return invalid(fmt.Errorf("%s excludes the options that restore users, such as %s", terms.SkipUsers, terms.Users))
	}
	if o.OldSecret != nil && !o.Users && !o.isWhole() {
		return invalid(fmt.Errorf("a restore of only some keys creates no users: add %s, or omit the old secret", terms.Users))
	}
	if o.Keys != nil && (o.Bucket == "" || o.Prefix != "") {
		return invalid(fmt.Errorf("%s needs %s, and excludes %s", terms.Key, terms.Bucket, terms.Prefix))
	}
	if o.Keys != nil && (len(o.Keys) == 0 || slices.Contains(o.Keys, "")) {
		return invalid(fmt.Errorf("%s is empty, or has an empty key: perhaps a variable is not set", terms.Key))
	}
	if o.As != "" && o.As != o.Bucket && (o.ChangedSince != "" || o.ChangedUntil != "") {
		return invalid(fmt.Errorf("%s excludes %s and %s, because the changes were not made in that bucket", terms.As, terms.ChangedSince, terms.ChangedUntil))
	}
	_, err := o.Changed(terms)
	return err
}

// RestoreResult describes what a restore has done, even if it has failed.
type RestoreResult struct {
	Keys  WriteCounts
	Users *UserCounts // nil unless all users were tried

	// CreatedUsers names the users that were created, or would be in a dry run.
	CreatedUsers []string

	// Failures describes the users, files and buckets that were left out, and then the first
	// MaxListedFailures failed keys.
	Failures []error
	// Finished is set if everything was tried.
	Finished bool
}

// Restore writes the keys of a backup that are missing from a cluster.
type Restore struct {
	engine   Engine
	options  RestoreOptions
	location store.Store
	backup   *backup.Backup
	reader   *backup.Reader
	keys     *keySelection
	changed  Interval

	stats          writeStats
	users          *UserCounts
	createdUsers   []string
	failedUsers    []error
	usersErr       error   // why no user could be restored
	skippedBuckets []error // why each of them was skipped

	histories       []*historyRestore // those that are reserved for this restore
	failedHistories []error

	mu           sync.Mutex // guards damagedFiles while ranges are being restored
	damagedFiles []damagedFile
}

// ChooseBackup returns the newest backup that was complete at a time, or the newest of all if that is
// zero. If that backup is unusable, it does not fall back to an older one, whose values could replace
// newer ones. Only the user may decide that.
//
// If the cluster with the lineage has backups of its own, only an exact time selects one of another cluster.
func (e Engine) ChooseBackup(catalog backup.Catalog, lineage *api.Lineage, at time.Time) (*backup.Backup, error) {
	newest := catalog.LastIntact()
	catalog = catalog.PreferOwn(lineage, at)
	if len(catalog) == 0 {
		return nil, notFound(errors.New("there is no backup"), "check that this is the location to which the backups were written, and that its volume is mounted; "+e.Terms.ListBackups+" shows what it contains")
	}
	candidates := catalog.Until(at)
	if len(candidates) == 0 {
		err := fmt.Errorf("no backup exists at or before %s; the earliest is from %s", at.Format(time.RFC3339), catalog[0].Ended.Format(time.RFC3339))
		return nil, notFound(err, "")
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
		e.WarnSkippedBackups(catalog)
		if !chosen.Backup.BelongsTo(lineage) {
			e.notef("the backup of %s is from another cluster; if this one replaces it, make its first backup in this location with %s", chosen.ID(), e.Terms.ForceBackup)
		} else if chosen.Backup == catalog.LastIntact() && chosen.Backup != newest {
			e.warnf("the location has a newer backup from another cluster, or from this one before a rollback or failover: to restore that one, use %s %s", e.Terms.SelectBackup, newest.Name())
		}
		return chosen.Backup, nil
	}

	next := "put back a copy of the manifest"
	if errors.Is(err, store.ErrUnreadable) {
		next = unreadableAdvice
	}
	if intact := candidates.LastIntact(); intact != nil {
		next += "; or choose an intact backup with " + e.Terms.SelectBackup + " " + intact.Name()
	}
	return nil, withAdvice(fmt.Errorf("nothing was restored: %w", err), next)
}

// NewRestore validates the options, and prepares a restore. It performs no I/O.
func (e Engine) NewRestore(location store.Store, b *backup.Backup, options RestoreOptions) (*Restore, error) {
	if err := options.Validate(e.Terms); err != nil {
		return nil, err
	}
	if _, found := b.Buckets[options.Bucket]; !found && options.Bucket != "" {
		err := fmt.Errorf("the backup of %s has no bucket %s", b.Name(), options.Bucket)
		return nil, notFound(err, "choose one of its buckets: "+humanize.AndList(slices.Sorted(maps.Keys(b.Buckets))))
	}
	if !b.Buckets[options.Bucket].IsBackedUp() {
		err := fmt.Errorf("the backup of %s has no keys of bucket %s, which was excluded from backups", b.Name(), options.Bucket)
		return nil, notFound(err, "choose a backup that includes it: see "+e.Terms.ListBackups)
	}
	reader, err := backup.NewReader(location, b, options.Identities)
	switch {
	case errors.Is(err, backup.ErrEncrypted):
		return nil, fmt.Errorf("%w: give the file with its private key with %s", err, e.Terms.Identity)
	case errors.Is(err, backup.ErrNotEncrypted):
		return nil, fmt.Errorf("%w: omit %s", err, e.Terms.Identity)
	case err != nil:
		return nil, err
	}
	changed, err := options.Changed(e.Terms)
	if err != nil {
		return nil, err
	}
	keys := newKeySelection(options.RestoreRequest)
	return &Restore{engine: e, options: options, location: location, backup: b, reader: reader, keys: keys, changed: changed}, nil
}

// Progress counts the keys so far.
func (r *Restore) Progress() WriteCounts { return r.stats.counts() }

// Run restores the buckets, the keys and the users. It also returns an error if it has finished, but
// something could not be restored.
func (r *Restore) Run(ctx context.Context) (RestoreResult, error) {
	release, err := r.holdBackup(ctx)
	if err != nil {
		return RestoreResult{}, err
	}
	defer release()

	for _, warning := range r.backup.WarningsFor(r.options.Bucket) {
		r.engine.warnf("%s", warning)
	}
	if excluded := r.backup.ExcludedBuckets(); len(excluded) > 0 && r.options.Bucket == "" {
		r.engine.warnf("the backup has the settings, but no keys, of the excluded %s", describeBuckets(excluded))
	}
	if since := r.changed.Earliest(); !since.IsZero() && r.backup.Ended.After(since) {
		r.engine.warnf("the backup of %s ended after %s, and cannot revert the changes that it already contains", r.backup.Name(), since.UTC().Format(time.RFC3339))
	}
	err = r.restoreAll(ctx)
	err = r.engine.finishWrites(ctx, "restore", &r.stats, err)

	var fileErrors []error
	for _, fileErr := range r.damagedFiles {
		fileErrors = append(fileErrors, fileErr)
	}
	result := RestoreResult{
		Keys:         r.Progress(),
		Users:        r.users,
		CreatedUsers: r.createdUsers,
		Failures:     slices.Concat(r.failedUsers, fileErrors, r.skippedBuckets, r.failedHistories, r.stats.failures),
		Finished:     err == nil,
	}
	if err != nil {
		return result, err
	}
	result.Failures = append(result.Failures, r.unselectedKeys()...)
	err = r.worstFailure(ctx)
	if err != nil && r.usersErr != nil {
		result.Failures = slices.Insert(result.Failures, 0, r.usersErr)
	}
	return result, cmp.Or(err, r.usersErr)
}

// restoreAll creates the users after the keys. An application that keeps retrying gets in as soon as its user
// exists. It would find keys missing, and its first write would fix a bucket's default settings.
func (r *Restore) restoreAll(ctx context.Context) error {
	users, err := r.selectUsers(ctx)
	if errors.Is(err, errUsersMissing) {
		r.usersErr = err
	} else if err != nil {
		return err
	}
	if err := r.restoreBuckets(ctx); err != nil {
		return err
	}
	if users != nil {
		if err := r.restoreUsers(ctx, users); err != nil {
			return err
		}
	}
	return r.restoreHistories(ctx) // applications need not wait for them
}

// restoreBuckets sets up all buckets, and then writes their keys.
func (r *Restore) restoreBuckets(ctx context.Context) error {
	writers, err := r.prepareBuckets(ctx)
	if err != nil {
		return err
	}
	defer r.warnOfExpiredKeys(writers)
	ranges := slices.DeleteFunc(r.reader.RangesOfBucket(r.options.Bucket), (*backup.Range).HoldsHistory)
	return r.readRanges(ctx, ranges, func(objects []api.Object) error { return r.restoreObjects(ctx, objects, writers) })
}

// warnOfExpiredKeys names the buckets last, because a job truncates a long warning.
func (r *Restore) warnOfExpiredKeys(writers map[string]*keyWriter) {
	buckets := slices.Sorted(maps.Keys(writers))
	buckets = slices.DeleteFunc(buckets, func(name string) bool { return !writers[name].sawExpired.Load() })
	if len(buckets) == 0 {
		return
	}
	terms := r.engine.Terms
	r.engine.warnf("skipped %s with expired values; %s with %s restores them, but the restored values will never expire, so do not use it for locks or sessions; this affects %s", humanize.Plural(r.Progress().Expired, "key"), terms.NoExpiry, terms.Bucket, describeBuckets(buckets))
}

// readRanges calls process concurrently for the keys of the ranges. If a file is damaged, it records that and
// goes on, so that the other ranges are still restored.
func (r *Restore) readRanges(ctx context.Context, ranges []*backup.Range, process func([]api.Object) error) error {
	return backup.ForEachParallel(ctx, RestoreConcurrency, ranges, func(keyRange *backup.Range) error {
		err := r.reader.ForEachBatch(ctx, keyRange, process)
		fileErr, isFileErr := errors.AsType[*backup.FileError](err)
		if !isFileErr {
			return err
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		if !slices.ContainsFunc(r.damagedFiles, func(known damagedFile) bool { return known.File == fileErr.File }) {
			r.damagedFiles = append(r.damagedFiles, damagedFile{fileErr, r.bucketsOf(keyRange)})
		}
		return nil
	})
}

// restoreObjects writes those of the objects that are selected.
func (r *Restore) restoreObjects(ctx context.Context, objects []api.Object, writers map[string]*keyWriter) error {
	objects = slices.DeleteFunc(objects, func(object api.Object) bool {
		// A later restore would keep outdated values, and so leave transactions incomplete.
		mayBeOutdated := r.options.As == "" && r.reader.LacksRedoOf(object.Bucket)
		return writers[object.Bucket] == nil || mayBeOutdated || !r.keys.includes(object)
	})

	// The objects are sorted by bucket, and a batch must not span two buckets.
	for len(objects) > 0 && ctx.Err() == nil {
		bucket := objects[0].Bucket
		n := 1
		for n < len(objects) && objects[n].Bucket == bucket {
			n++
		}
		began := time.Now()
		if err := writers[bucket].writeMissing(ctx, objects[:n]); err != nil {
			return err
		}
		if err := r.engine.pace(ctx, began); err != nil {
			return err
		}
		objects = objects[n:]
	}
	return ctx.Err()
}

// worstFailure returns the most serious reason why something was left out, or nil.
func (r *Restore) worstFailure(ctx context.Context) error {
	terms := r.engine.Terms
	keysErr := r.stats.failedKeysError()
	switch {
	case len(r.damagedFiles) > 0:
		return r.damagedFilesError(ctx)
	case slices.ContainsFunc(r.skippedBuckets, func(err error) bool { return errors.Is(err, errLacksSettings) }):
		err := fmt.Errorf("%s could not be restored", humanize.Plural(len(r.skippedBuckets), "bucket"))
		return withAdvice(err, "give them the settings of the backup, or accept the current ones with "+terms.KeepSettings)
	case len(r.skippedBuckets) > 0:
		err := fmt.Errorf("%s could not be restored", humanize.Plural(len(r.skippedBuckets), "bucket"))
		return withAdvice(err, fmt.Sprintf("if a client's write has recreated a dropped bucket, stop its clients, export the keys that you need, drop it, and restore again; otherwise restore under a new name with %s and %s, or accept the current settings with %s", terms.Bucket, terms.As, terms.KeepSettings))
	case r.stats.sawUndated.Load():
		return withAdvice(keysErr, fmt.Sprintf("without keep_history, deletes can be dated only for about a minute; to bring back all keys deleted since the backup, restore with %s %s, but with neither the times nor %s; to bring back only some, add %s and %s", terms.SelectBackup, r.backup.Name(), terms.Overwrite, terms.Bucket, terms.Key))
	case keysErr != nil:
		return keysErr
	case len(r.failedHistories) > 0:
		return fmt.Errorf("the history of %s could not be restored", humanize.Plural(len(r.failedHistories), "bucket"))
	case len(r.keys.missing()) > 0:
		err := fmt.Errorf("the backup of %s lacks %s", r.backup.Name(), humanize.Plural(len(r.keys.missing()), "requested key"))
		return notFound(err, "check the spelling, or choose another backup with "+terms.SelectBackup)
	case len(r.failedUsers) > 0:
		err := fmt.Errorf("%s could not be restored", humanize.Plural(len(r.failedUsers), "user"))
		return withAdvice(err, "create them with "+terms.AddUser)
	}
	return nil
}

// prepareBuckets sets up the target buckets, and returns a writer for each, by the name that the
// bucket has in the backup. Buckets that are not selected, or are skipped, have no writer.
func (r *Restore) prepareBuckets(ctx context.Context) (map[string]*keyWriter, error) {
	wanted := r.backup.Buckets
	if only := r.options.Bucket; only != "" {
		wanted = map[string]api.Bucket{cmp.Or(r.options.As, only): wanted[only]}
	}
	existing, err := r.engine.listBucketsBeforeCreating(ctx, wanted)
	if err != nil {
		return nil, err
	}
	writers := map[string]*keyWriter{}
	reader := newTargetReader()
	for _, name := range slices.Sorted(maps.Keys(r.backup.Buckets)) {
		if r.options.Bucket != "" && name != r.options.Bucket {
			continue
		}
		target := cmp.Or(r.options.As, name)
		settings, err := r.prepareBucket(ctx, existing, target, r.backup.Buckets[name])
		if errors.Is(err, errSettingsMismatch) || errors.Is(err, errLacksSettings) || errors.Is(err, errInvalidTableName) {
			r.skippedBuckets = append(r.skippedBuckets, err)
			continue
		}
		if err != nil {
			return nil, err
		}
		if err := r.engine.reportTableTTL(target, r.backup.Buckets[name], settings); err != nil {
			return nil, err
		}
		if err := r.reserveHistory(ctx, existing, name, target, settings); err != nil {
			return nil, fmt.Errorf("prepare the history of bucket %s: %w", target, err)
		}

		writer := r.engine.newKeyWriter(target, settings, &r.stats)
		writer.reader = reader
		writer.savedAt = r.backup.Began
		writer.overwrite = r.options.Overwrite
		writer.dryRun = r.options.DryRun
		writer.onDryRun = r.options.OnDryRun
		writer.changed = r.changed
		writer.noExpiry = r.options.NoExpiry
		writer.ignoreReadOnly = true
		writers[name] = writer
	}
	return writers, nil
}

// The reasons why a bucket is skipped.
var (
	errSettingsMismatch = errors.New("its immutable settings differ from those in the backup")
	errInvalidTableName = errors.New("its name is not valid for a DynamoDB table")
)

// prepareBucket gives a bucket the saved settings that it lacks, and returns the effective settings. It
// fails with errSettingsMismatch if the restored keys would permanently behave differently than
// before.
func (r *Restore) prepareBucket(ctx context.Context, existing *api.Buckets, bucket string, saved api.Bucket) (api.Bucket, error) {
	if r.options.As != "" || r.options.NoExpiry { // a table must not expire its items either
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
	if !exists && r.options.DryRun {
		return saved, nil
	}
	if !exists {
		applied, err := r.engine.initBucketSettings(ctx, admin.RestoreBucketSettings, bucket, saved, "the backup")
		if !isBucketUsed(err) {
			return applied, err
		}
		current = api.DefaultBucket // it is not listed, but has held a key, such as a deleted one
	}

	differences, immutable := describeSettingsDiff(current, saved)
	if immutable && !r.options.KeepSettings {
		return current, fmt.Errorf("bucket %s is skipped: %w: it has %s", bucket, errSettingsMismatch, differences)
	}
	if differences != "" && exists && !r.options.KeepSettings {
		var err error
		current, err = r.adoptSavedSettings(ctx, existing, bucket, saved)
		if err != nil {
			return current, fmt.Errorf("bucket %s is skipped: %w", bucket, err)
		}
		differences, _ = describeSettingsDiff(current, saved)
	}
	if differences != "" {
		r.engine.notef("bucket %s keeps its settings: it has %s", bucket, differences)
	}
	return current, nil
}

// adoptSavedSettings gives a bucket that exists the saved settings that it lacks, unless it is the very bucket
// that was backed up: then someone has changed them since, perhaps because a TTL was deleting keys.
func (r *Restore) adoptSavedSettings(ctx context.Context, existing *api.Buckets, bucket string, saved api.Bucket) (api.Bucket, error) {
	lineage, err := r.engine.Lineage(ctx)
	if err != nil {
		return api.Bucket{}, err
	}
	current := existing.All()[bucket]
	_, isConfigured := existing.Buckets[bucket]
	hasSameName := r.options.As == "" || r.options.As == r.options.Bucket
	isInPlace := hasSameName && r.backup.BelongsTo(lineage)
	wasDropped := existing.Generations[bucket] != r.backup.Generations[bucket]
	if r.backup.Generations == nil {
		wasDropped = !isConfigured
	}
	if isInPlace && !wasDropped {
		return current, nil
	}
	if r.options.NoExpiry {
		saved.TTL = current.TTL
	}
	return r.engine.adoptSettings(ctx, existing, adoption{
		bucket:         bucket,
		source:         saved,
		origin:         "the backup",
		set:            admin.RestoreBucketSettings,
		replacesSource: isInPlace || hasSameName && !isConfigured,
		dryRun:         r.options.DryRun,
	})
}
