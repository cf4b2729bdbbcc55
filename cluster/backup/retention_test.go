package backup

import (
	"context"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/backup/store"
)

// stallingStore calls stall before it lists the data files or, with atRemove, before it removes one.
type stallingStore struct {
	store.Store
	atRemove bool
	stall    func()
}

func (s stallingStore) List(ctx context.Context, dir string) ([]store.File, error) {
	if dir == dataDir && !s.atRemove {
		s.stall()
	}
	return s.Store.List(ctx, dir)
}

func (s stallingStore) Remove(ctx context.Context, name string) error {
	if dataName.MatchString(name) && s.atRemove {
		s.stall()
	}
	return s.Store.Remove(ctx, name)
}

// A process stalls for days while it prunes. Meanwhile another backs up the very data whose files the
// first one takes for unreferenced.
func TestStalledPruneSparesLaterBackups(t *testing.T) {
	for _, atRemove := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			location := newMemory()
			write := func(keys int) *Backup {
				_, b, err := newTable(keys, 10).write(location, "")
				require.NoError(t, err)
				time.Sleep(3 * day)
				return b
			}
			write(10)
			write(0)
			write(0)

			var later *Backup
			var keep Retention
			require.NoError(t, keep.Set("1h"))
			stall := sync.OnceFunc(func() { later = write(10) })
			pruned, err := prune(t, stallingStore{location, atRemove, stall}, keep)
			require.NoError(t, err)
			require.Positive(t, pruned.Bytes)
			for file := range later.Files() {
				assert.NotEmpty(t, location.files[file.path()], "stalled at a removal: %v", atRemove)
			}
		})
	}
}

func TestRetentionPrefersConsistentBackups(t *testing.T) {
	backups := []*Backup{{Consistent: true}, {MaySplitTransactions: true}, {MaySplitTransactions: true}, {MaySplitTransactions: true}}
	var keep Retention
	require.NoError(t, keep.Set("1d"))
	kept := keep.selectKept(backups)
	assert.True(t, kept[backups[0]])
	assert.False(t, kept[backups[1]])
}

func TestRetentionPrefersBackupsWithAllBuckets(t *testing.T) {
	dropped := []string{"a", "b"}
	backups := []*Backup{{}, {Dropped: dropped[:1]}, {Dropped: dropped}, {Dropped: dropped}}
	var keep Retention
	require.NoError(t, keep.Set("1d"))
	assert.True(t, keep.selectKept(backups)[backups[0]])
	assert.False(t, keep.selectKept(backups[1:])[backups[1]], "if all lack a bucket, the newest is kept")
}

// latePublisher calls stall before it stores a manifest, and published afterward.
type latePublisher struct {
	store.Store
	stall     func()
	published func()
}

func (s latePublisher) Put(ctx context.Context, name string, data []byte) error {
	if _, err := s.Get(ctx, name); err == nil && holdName.MatchString(name) {
		return nil // a stalled process does not renew its hold
	}
	if manifestName.MatchString(name) {
		s.stall()
		defer s.published()
	}
	return s.Store.Put(ctx, name, data)
}

func TestManifestPublishedAfterPruningIsNotListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		location := newMemory()
		backUpLater := func() {
			time.Sleep(3 * day)
			mustWrite(t, newTable(1, 10), location, "9d")
		}
		requireListed := func(count int) {
			catalog, err := ReadCatalog(t.Context(), location)
			require.NoError(t, err)
			require.Len(t, catalog, count)
			for _, b := range catalog.IntactBackups() {
				restore(t, location, b)
			}
		}
		published := func() { // the writer could die here
			requireListed(1)
			backUpLater()
			requireListed(2)
		}
		_, _, err := newTable(10, 10).write(latePublisher{location, backUpLater, published}, "")
		require.ErrorIs(t, err, errFileRemoved)

		// The loss of files must not hide any other backup.
		maps.DeleteFunc(location.files, func(name string, _ []byte) bool { return dataName.MatchString(name) })
		catalog, err := ReadCatalog(t.Context(), location)
		require.NoError(t, err)
		assert.Len(t, catalog, 2)
	})
}
