package storage

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/test/memdisk"
)

// withIdleStore runs a test in virtual time, on a store with memtables of 16 KiB.
func withIdleStore(t *testing.T, test func(t *testing.T, s *Store, live *memdisk.Disk)) {
	synctest.Test(t, func(t *testing.T) {
		live := memdisk.New()
		s := mustOpen(t, small(t, live))
		synctest.Wait()
		test(t, s, live)
		mustClose(t, s)
		time.Sleep(2 * time.Second) // for the goroutines of goleveldb
	})
}

func TestBacklogCountsBothUpperLevels(t *testing.T) {
	withIdleStore(t, func(t *testing.T, s *Store, _ *memdisk.Disk) {
		s.db.backlog.recordLevels(30, 256<<20)
		assert.EqualValues(t, 30, s.Backlog(), "with a full level 0")
		s.db.backlog.recordLevels(2, 10*256<<20)
		assert.EqualValues(t, 41, s.Backlog(), "with a level 1 of ten times its size")
	})
}

func TestSlowFlushBlocksOnlyLargeWrites(t *testing.T) {
	withIdleStore(t, func(t *testing.T, s *Store, live *memdisk.Disk) {
		resume := make(chan struct{})
		live.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
			if op == memdisk.OpCreate && fd.Type == storage.TypeJournal {
				time.Sleep(time.Millisecond) // so that goleveldb cannot miss the signal to flush
			}
			if op == memdisk.OpWrite && fd.Type == storage.TypeTable {
				<-resume
			}
			return nil
		})
		mustPut(t, s, testKey(0), strings.Repeat("v", 12<<10))
		mustPut(t, s, testKey(1), strings.Repeat("v", 12<<10))
		synctest.Wait()
		assert.GreaterOrEqual(t, s.Backlog(), admission.Paced, "during the flush")

		go func() {
			_, err := put(s, testKey(2), strings.Repeat("v", 20<<10))
			assert.NoError(t, err)
		}()
		synctest.Wait()
		start := time.Now()
		mustPut(t, s, testKey(3), "small")
		assert.Zero(t, time.Since(start), "duration of a small write")

		close(resume)
		synctest.Wait()
		assert.Less(t, s.Backlog(), urgentBacklog, "after the flush")
	})
}

func TestEndlessManualCompactionStopsNoWrite(t *testing.T) {
	withIdleStore(t, func(t *testing.T, s *Store, _ *memdisk.Disk) {
		s.db.backlog.manualSince.Store(new(s.db.disk.JournalOffset()))
		for i := range 10 {
			mustPut(t, s, testKey(i), strings.Repeat("v", 12<<10))
		}
		assert.EqualValues(t, maxPacingBacklog, s.Backlog())
	})
}

func TestBackgroundWorkKeepsItsShareOfTheWrites(t *testing.T) {
	withIdleStore(t, func(t *testing.T, s *Store, _ *memdisk.Disk) {
		s.db.backlog.recordLevels(int(admission.StopsLarge), 0)
		s.db.backlog.writeRate.Store(60 << 20)
		start := time.Now()
		for range 2 {
			require.NoError(t, s.AdmitBackground(t.Context(), pacing.Repair, 1, 10<<20))
		}
		assert.InDelta(t, 0.5, time.Since(start).Seconds(), 0.02, "seconds for 10 MiB at a third of 60 MiB/s")
	})
}

func TestBackgroundWorkStopsWithAllOtherWrites(t *testing.T) {
	withIdleStore(t, func(t *testing.T, s *Store, _ *memdisk.Disk) {
		s.db.backlog.recordLevels(int(admission.StopsAll), 0)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		assert.ErrorIs(t, s.AdmitBackground(ctx, pacing.Repair, 1, 0), context.DeadlineExceeded)

		// Close must not wait for such a task.
		s.db.runInBackground("build an index", func() error { return s.db.admitIndexEntries(1) })
	})
}
