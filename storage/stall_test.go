package storage

import (
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/memdisk"
)

// F35: while a disk operation takes longer than the client timeout, writes are rejected at once as
// not applied. Afterwards they are accepted again.
func TestStalledDiskRefusesWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		live, moves := memdisk.New(), make(chan struct{})
		s := mustOpen(t, small(t, live))
		mustPut(t, s, testKey(1), "before")
		remove := live.Inject(func(op memdisk.Op, _ storage.FileDesc) error {
			if op == memdisk.OpSync {
				<-moves
			}
			return nil
		})
		s.Sync(func(error) {})
		time.Sleep(5*time.Second - time.Millisecond)
		assert.NoError(t, s.Healthy(), "a slow disk")
		mustPut(t, s, testKey(1), "slow")
		time.Sleep(2 * time.Millisecond)
		object, _, err := s.Get(testKey(1))
		require.NoError(t, err)
		for what, err := range map[string]error{
			"merge": s.Merge(testKey(2), object), "health": s.Healthy(),
		} {
			var refused interface{ NotApplied() bool }
			assert.ErrorIs(t, err, ErrStalled, what)
			require.ErrorAs(t, err, &refused, what)
			assert.True(t, refused.NotApplied(), "%s: %v must be marked as not applied", what, err)
		}
		_, _, err = s.Update(testKey(1), nil)
		assert.ErrorIs(t, err, ErrStalled, "update")
		remove()
		close(moves)
		time.Sleep(time.Millisecond)
		assert.NoError(t, s.Healthy(), "the disk moves again")
		mustPut(t, s, testKey(2), "after")
		mustClose(t, s)
		// a goroutine of goleveldb looks up once a second whether its database is closed
		time.Sleep(2 * time.Second)
	})
}

func TestIdleStoreNoticesDiskFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(time.Minute) // a goroutine of goleveldb outlives Close
		live := memdisk.New()
		s := mustOpen(t, small(t, live))
		assert.NoError(t, s.PutMeta("data", make([]byte, 4096)))
		live.Hang()
		for range 10 {
			time.Sleep(7100 * time.Millisecond)
			assert.ErrorIs(t, s.CheckProbes(), ErrStalled)
			assert.NoError(t, s.Healthy())
		}
		live.Resume()
		synctest.Wait()
		assert.NoError(t, s.CheckProbes())

		repair := live.Inject(func(memdisk.Op, storage.FileDesc) error { return syscall.ENOSPC })
		time.Sleep(7100 * time.Millisecond)
		assert.ErrorIs(t, s.CheckProbes(), ErrProbeFailed)
		assert.NoError(t, s.Healthy())

		live.SetCapacity(live.Used() + 200)
		time.Sleep(2 * spaceCheckInterval)
		assert.True(t, s.Stats().Full)
		assert.NoError(t, s.CheckProbes(), "a full disk is not a failing one")

		repair()
		live.SetCapacity(0)
		time.Sleep(2 * diskProbeInterval)
		assert.False(t, s.Stats().Full)
		assert.NoError(t, s.CheckProbes())
		mustClose(t, s)
	})
}

func TestWritePauseIsNoStallAndHidesNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(time.Minute) // a goroutine of goleveldb outlives Close
		live := memdisk.New()
		s := mustOpen(t, small(t, live))
		defer mustClose(t, s)
		flush := make(chan struct{})
		live.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
			if op == memdisk.OpSync && fd.Type == storage.TypeTable {
				<-flush
			}
			return nil
		})
		var writer sync.WaitGroup
		var finished atomic.Bool
		writer.Go(func() {
			defer finished.Store(true)
			for range 4 {
				assert.NoError(t, s.PutMeta("large", make([]byte, s.cfg.WriteBuffer)))
			}
		})
		time.Sleep(time.Minute)
		assert.False(t, finished.Load(), "the writer must be waiting")
		assert.NoError(t, s.CheckProbes())
		assert.NoError(t, s.Healthy())

		live.Hang()
		time.Sleep(8 * time.Second)
		assert.ErrorIs(t, s.CheckProbes(), ErrStalled)
		live.Resume()
		close(flush)
		writer.Wait()
	})
}
