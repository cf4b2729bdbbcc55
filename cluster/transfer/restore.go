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

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cluster/table/schema"
	"github.com/rondodb/rondo/internal/humanize"
)

// RestoreConcurrency is how many ranges of a backup are restored at the same time.
const RestoreConcurrency = 4

// RestoreOptions are the options of a restore.
type RestoreOptions struct {
	api.RestoreRequest
	Identities backup.Identities // decrypt an encrypted backup
}

// Validate rejects invalid combinations of options.
func (o *RestoreOptions) Validate(terms Terms) error {
	if o.Bucket == "" && (o.As != "" || o.Prefix != "") {
		return invalid(fmt.Errorf("%s and %s need %s", terms.As, terms.Prefix, terms.Bucket))
	}
	return nil
}

// RestoreResult describes what a restore has done, even if it has failed.
type RestoreResult struct {
	Keys  WriteCounts
	Users *UserCounts // nil unless all users were tried

	// Failures describes the users, files and buckets that were left out, and then the first
	// MaxListedFailures failed keys.
	Failures []error
	// Finished is set if everything was tried.
	Finished bool
}

// Restore writes the keys of a backup that are missing from a cluster.
type Restore struct {
	engine  Engine
	options RestoreOptions
	backup  *backup.Backup
	reader  *backup.Reader

	stats          writeStats
	users          *UserCounts
	failedUsers    []error
	skippedBuckets []error // why each of them was skipped

	mu           sync.Mutex // guards damagedFiles while ranges are being restored
	damagedFiles []*backup.FileError
}

// ChooseBackup returns the newest backup that was complete at a time, or the newest of all if that is
// zero. If that backup is unusable, it does not fall back to an older one, whose values could replace
// newer ones. Only the user may decide that.
func (e Engine) ChooseBackup(catalog backup.Catalog, at time.Time) (*backup.Backup, error) {
	if len(catalog) == 0 {
		return nil, notFound(errors.New("there is no backup"), "")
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
	reader, err := backup.NewReader(location, b, options.Identities)
	switch {
	case errors.Is(err, backup.ErrEncrypted):
		return nil, fmt.Errorf("%w: give the file with its private key with %s", err, e.Terms.Identity)
	case errors.Is(err, backup.ErrNotEncrypted):
		return nil, fmt.Errorf("%w: omit %s", err, e.Terms.Identity)
	case err != nil:
		return nil, err
	}
	return &Restore{engine: e, options: options, backup: b, reader: reader}, nil
}

// Progress counts the keys so far.
func (r *Restore) Progress() WriteCounts { return r.stats.counts() }

// Run restores the users and the keys. It also returns an error if it has finished, but something
// could not be restored.
func (r *Restore) Run(ctx context.Context) (RestoreResult, error) {
	for _, warning := range r.backup.Warnings() {
		r.engine.warnf("%s", warning)
	}
	if r.backup.Users != nil && !r.options.Users && r.options.Bucket == "" {
		r.engine.warnf("the users in the backup are not restored: to create the missing ones, restore with %s", r.engine.Terms.Users)
	}
	err := r.restoreAll(ctx)
	err = r.engine.finishWrites(ctx, "restore", &r.stats, err)

	var fileErrors []error
	for _, fileErr := range r.damagedFiles {
		fileErrors = append(fileErrors, fileErr)
	}
	result := RestoreResult{
		Keys:     r.Progress(),
		Users:    r.users,
		Failures: slices.Concat(r.failedUsers, fileErrors, r.skippedBuckets, r.stats.failures),
		Finished: err == nil,
	}
	return result, cmp.Or(err, r.worstFailure())
}

func (r *Restore) restoreAll(ctx context.Context) error {
	if r.options.Users {
		if err := r.restoreUsers(ctx); err != nil {
			return err
		}
	}
	writers, err := r.prepareBuckets(ctx)
	if err != nil {
		return err
	}
	return backup.ForEachParallel(ctx, RestoreConcurrency, r.reader.RangesOfBucket(r.options.Bucket), func(keyRange *backup.Range) error {
		return r.restoreRange(ctx, keyRange, writers)
	})
}

// restoreRange writes the selected keys of one range. If a file of the range is damaged, it records
// that and returns nil, so that the other ranges are still restored.
func (r *Restore) restoreRange(ctx context.Context, keyRange *backup.Range, writers map[string]*keyWriter) error {
	objects, err := r.reader.ReadRange(ctx, keyRange)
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
		return writers[object.Bucket] == nil || !strings.HasPrefix(string(object.Key), r.options.Prefix)
	})

	// The objects are sorted by bucket, and a batch must not span two buckets.
	for len(objects) > 0 && ctx.Err() == nil {
		bucket := objects[0].Bucket
		n := 1
		for n < min(len(objects), api.MaxBatch) && objects[n].Bucket == bucket {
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
func (r *Restore) worstFailure() error {
	terms := r.engine.Terms
	keysErr := r.stats.failedKeysError()
	switch {
	case len(r.damagedFiles) > 0:
		return skippedRangesError(r.damagedFiles, terms)
	case len(r.skippedBuckets) > 0:
		err := fmt.Errorf("%s could not be restored", humanize.Plural(len(r.skippedBuckets), "bucket"))
		return withAdvice(err, fmt.Sprintf("restore under a new name with %s and %s, or accept the current settings with %s", terms.Bucket, terms.As, terms.KeepSettings))
	case keysErr != nil:
		return keysErr
	case len(r.failedUsers) > 0:
		err := fmt.Errorf("%s could not be restored", humanize.Plural(len(r.failedUsers), "user"))
		return withAdvice(err, "create them with "+terms.AddUser)
	}
	return nil
}

// prepareBuckets sets up the target buckets, and returns a writer for each, by the name that the
// bucket has in the backup. Buckets that are not selected, or are skipped, have no writer.
func (r *Restore) prepareBuckets(ctx context.Context) (map[string]*keyWriter, error) {
	existing, err := admin.Buckets(ctx, r.engine.Client)
	if err != nil {
		return nil, err
	}
	writers := map[string]*keyWriter{}
	for _, name := range slices.Sorted(maps.Keys(r.backup.Buckets)) {
		if r.options.Bucket != "" && name != r.options.Bucket {
			continue
		}
		target := cmp.Or(r.options.As, name)
		settings, err := r.prepareBucket(ctx, existing, target, r.backup.Buckets[name])
		if errors.Is(err, errSettingsMismatch) || errors.Is(err, errInvalidTableName) {
			r.skippedBuckets = append(r.skippedBuckets, err)
			continue
		}
		if err != nil {
			return nil, err
		}
		if err := r.engine.reportTableTTL(target, r.backup.Buckets[name], settings); err != nil {
			return nil, err
		}

		writer := r.engine.newKeyWriter(target, settings, &r.stats)
		writer.overwrite = r.options.Overwrite
		writer.dryRun = r.options.DryRun
		writers[name] = writer
	}
	return writers, nil
}

// skippedRangesError returns the error of a restore that skipped one range for each of these files.
func skippedRangesError(files []*backup.FileError, terms Terms) error {
	ranges := humanize.Plural(len(files), "range")
	if slices.ContainsFunc(files, (*backup.FileError).IsUnreadable) {
		return withAdvice(fmt.Errorf("%s of keys could not be restored, because files cannot be read", ranges), unreadableAdvice)
	}
	return withAdvice(fmt.Errorf("%s of keys could not be restored, because files are damaged", ranges), "take them from an older backup, with "+terms.SelectBackup)
}

// The reasons why a bucket is skipped.
var (
	errSettingsMismatch = errors.New("its immutable settings differ from those in the backup")
	errInvalidTableName = errors.New("its name is not valid for a DynamoDB table")
)

// prepareBucket gives an unused bucket its saved settings, and returns the effective settings. It
// fails with errSettingsMismatch if the restored keys would permanently behave differently than
// before.
func (r *Restore) prepareBucket(ctx context.Context, existing *api.Buckets, bucket string, saved api.Bucket) (api.Bucket, error) {
	if r.options.As != "" {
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
		applied, err := r.engine.initBucketSettings(ctx, bucket, saved, "the backup")
		if !hasCode(err, api.CodeConflict) {
			return applied, err
		}
		current = api.DefaultBucket // it is not listed, but has held a key, such as a deleted one
	}

	differences, immutable := describeSettingsDiff(current, saved)
	if immutable && !r.options.KeepSettings {
		return current, fmt.Errorf("bucket %s is skipped: %w: it has %s", bucket, errSettingsMismatch, differences)
	}
	if differences != "" {
		r.engine.notef("bucket %s keeps its settings: it has %s", bucket, differences)
	}
	return current, nil
}
