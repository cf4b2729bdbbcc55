package bulk

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/ring"
)

// damagedFile is a damaged or unreadable file, because of which a restore has skipped a range.
type damagedFile struct {
	*backup.FileError
	buckets []string // those that may have keys in the range
}

func (f damagedFile) Error() string {
	return fmt.Sprintf("%v (affects %s)", f.FileError, humanize.AndList(f.buckets))
}

// bucketsOf returns the selected buckets that may have keys or history in a range, in order.
func (r *Restore) bucketsOf(keyRange *backup.Range) []string {
	if r.options.Bucket != "" {
		return []string{r.options.Bucket}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(includedBuckets(r.backup.Buckets))), func(name string) bool {
		if keyRange.HoldsHistory() {
			name = ring.HistoryBucketPrefix + name
		}
		return name < keyRange.FirstBucket || name > keyRange.LastBucket
	})
}

// damagedFilesError returns the error of a restore that has skipped ranges.
func (r *Restore) damagedFilesError(ctx context.Context) error {
	var buckets []string
	for _, file := range r.damagedFiles {
		buckets = append(buckets, file.buckets...)
	}
	slices.Sort(buckets)
	buckets = slices.Compact(buckets)
	affected := humanize.AndList(buckets)
	ranges := humanize.Plural(len(r.damagedFiles), "range")
	if withheld := slices.DeleteFunc(buckets, func(name string) bool { return !r.reader.LacksRedoOf(name) }); len(withheld) > 0 {
		terms := r.engine.Terms
		r.engine.warnf("the backup cannot complete the transactions in %s, so their keys are restored only with %s and %s, and may be outdated", humanize.AndList(withheld), terms.Bucket, terms.As)
	}

	if slices.ContainsFunc(r.damagedFiles, damagedFile.IsUnreadable) {
		err := fmt.Errorf("%s of keys could not be restored, because files cannot be read (affects %s)", ranges, affected)
		return withAdvice(err, unreadableAdvice)
	}
	err := fmt.Errorf("%s of keys could not be restored, because files are damaged (affects %s)", ranges, affected)
	return withAdvice(err, r.damagedFilesAdvice(ctx))
}

// damagedFilesAdvice names the last earlier backup that can replace the damaged files, or else the first
// later one. Not every backup can, because they share files.
func (r *Restore) damagedFilesAdvice(ctx context.Context) string {
	const putBack = "put back copies of the files"
	substitute := ""
	_, err := backup.ReadPartialCatalog(ctx, r.location, func(other *backup.Backup) bool {
		isCloser := other.Number < r.backup.Number || substitute == ""
		if isCloser && r.canReplaceDamagedFiles(other) {
			substitute = other.Name()
		}
		return false
	})
	switch {
	case err != nil:
		return fmt.Sprintf("%s; the other backups cannot be listed: %v", putBack, err)
	case substitute == "":
		return putBack + ": no other backup has these buckets without needing one of the files"
	}
	return fmt.Sprintf("%s, or restore these buckets from a backup that does not need them, with %s %s", putBack, r.engine.Terms.SelectBackup, substitute)
}

// canReplaceDamagedFiles reports whether another backup of the same cluster has affected buckets, and
// needs none of the damaged files.
func (r *Restore) canReplaceDamagedFiles(other *backup.Backup) bool {
	hasBucket := func(name string) bool {
		settings, found := other.Buckets[name]
		return found && settings.IsBackedUp()
	}
	for _, file := range r.damagedFiles {
		if other.NeedsFile(file.File) || !slices.ContainsFunc(file.buckets, hasBucket) {
			return false
		}
	}
	return other.Cluster == r.backup.Cluster
}
