package storage

import (
	"runtime/debug"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
)

// A background task that fails once for lack of file descriptors is retried until it completes.
func TestBackgroundTasksRetry(t *testing.T) {
	t.Parallel()
	disk := memdisk.New()
	cfg := small(t, disk)
	cfg.WriteBuffer = 1 << 20
	n := 3
	cfg.Buckets = fakeBuckets{replicaCount: func(string) int { return n }}
	s := mustOpen(t, cfg)
	for i := range 300 {
		mustPut(t, s, testKey(i), "v")
		require.NoError(t, s.Hints().AddHint("n2", testKey(i), object(9, 1, "v")))
	}
	require.NoError(t, s.db.CompactRange(util.Range{}))
	for _, function := range []string{
		"rebuildPartition", "countLiveKeys", "countStoredHints", "partitionsWithBucket",
	} {
		s.db.background.Wait()
		invalidateAllTrees(t, s)
		mustClose(t, s)
		var failed atomic.Bool
		remove := disk.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
			if fd.Type == storage.TypeTable && !failed.Load() &&
				strings.Contains(string(debug.Stack()), function) {
				failed.Store(true)
				return syscall.EMFILE
			}
			return nil
		})
		s = mustOpen(t, cfg)
		s.db.background.Wait()
		n = 8 - n
		require.NoError(t, s.trees.regroup("b", n))
		wantConsistent(t, s)
		require.Empty(t, s.miscounted(t), function)
		require.True(t, failed.Load(), "%s: no failure was injected", function)
		remove()
	}
	mustClose(t, s)
}

// Creating buckets with a non-default replica count during a rebuild does not make any partition
// rebuild twice.
func TestNewBucketsLeaveTreesAlone(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), Buckets: fakeBuckets{replicaCount: func(bucket string) int {
		return len(bucket)
	}}})
	defer mustClose(t, s)
	for i := range 100 {
		mustPut(t, s, ring.NewKey("old", testKey(i).Name), "v")
	}
	s.db.background.Wait()
	invalidateAllTrees(t, s)
	for p := range testPartitions {
		_, err := s.trees.rebuildPartition(p)
		require.NoError(t, err)
		for i := range 100 {
			mustPut(t, s, ring.NewKey("fives"[:1+p%5], testKey(i).Name), "v")
		}
		require.NoError(t, s.trees.markRebuilt(p))
		require.Equal(t, testPartitions-1-p, s.trees.countRebuildingPartitions(), "partitions left to rebuild after %d", p+1)
	}
	wantConsistent(t, s)
}
