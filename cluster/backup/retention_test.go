package backup

import (
	"context"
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
				time.Sleep(2 * orphanGracePeriod)
				return b
			}
			write(10)
			write(0)
			write(0)

			var later *Backup
			var keep Retention
			require.NoError(t, keep.Set("1h"))
			stall := sync.OnceFunc(func() { later = write(10) })
			pruned, err := keep.Prune(t.Context(), stallingStore{location, atRemove, stall}, "c")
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
