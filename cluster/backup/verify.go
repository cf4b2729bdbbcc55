package backup

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup/store"
)

// Verify checks the checksum of every file that the backups need. It also decodes the keys of the
// newest backup, unless that is encrypted and there are no identities. backups must be ordered
// oldest first.
//
// It calls onRead after each file, from several goroutines, and onError for each file that is
// damaged or unreadable, one call at a time. It returns only errors that are not specific to a
// file.
func Verify(ctx context.Context, s store.Store, backups []*Backup, identities Identities, onRead func(File), onError func(*FileError)) error {
	if len(backups) == 0 {
		return nil
	}
	var mu sync.Mutex // guards the two maps, and serializes the calls of onError
	reported := map[string]bool{}
	reportFileError := func(err error) error {
		var fileErr *FileError
		if !errors.As(err, &fileErr) {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		if !reported[fileErr.File] {
			reported[fileErr.File] = true
			onError(fileErr)
		}
		return nil
	}
	unchecked := map[File]bool{}
	for _, b := range backups {
		maps.Copy(unchecked, b.Files())
	}

	newest := backups[len(backups)-1]
	if !newest.Encrypted || len(identities) > 0 {
		reader, err := NewReader(s, newest, identities)
		if err != nil {
			return err
		}
		ranges := reader.RangesOfBucket("")
		err = ForEachParallel(ctx, concurrency, ranges, func(keyRange *Range) error {
			if err := reader.ForEachBatch(ctx, keyRange, func([]api.Object) error { return nil }); err != nil {
				return reportFileError(err) // its files stay unchecked, because several may be damaged
			}
			mu.Lock()
			defer mu.Unlock()
			for _, file := range keyRange.files() {
				onRead(file)
				delete(unchecked, file)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}

	return ForEachParallel(ctx, concurrency, slices.SortedFunc(maps.Keys(unchecked), compareFiles), func(file File) error {
		_, err := readVerified(ctx, s, file)
		onRead(file)
		return reportFileError(err)
	})
}

// compareFiles orders files by name.
func compareFiles(a, b File) int { return cmp.Compare(a.Name, b.Name) }

// ForEachParallel calls process for each item, with at most limit calls at a time. After the first
// error, or when ctx ends, it starts no more calls, waits for those in progress, and returns the
// cause.
func ForEachParallel[T any](ctx context.Context, limit int, items []T, process func(T) error) error {
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(limit)
	for _, item := range items {
		group.Go(func() error {
			if groupCtx.Err() != nil {
				return context.Cause(groupCtx)
			}
			return process(item)
		})
	}
	if err := group.Wait(); err != nil {
		return context.Cause(groupCtx) // whichever came first: the end of ctx, or an error
	}
	return context.Cause(ctx)
}
