package storage

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
)

// A bit flips in the middle of a journal, and the process is killed. Synced records after the hole
// show that no crash caused it. Otherwise, a stable timestamp after the hole would make the lost
// versions count as collected.
func TestHoleBeforeAStableTimestampIsALoss(t *testing.T) {
	for name, c := range map[string]struct {
		at   float64 // where the bit flips, as a part of the journal
		told bool
	}{
		"before the stable timestamp":       {0.1, true},
		"behind it, in what was not synced": {0.98, false},
	} {
		t.Run(name, func(t *testing.T) {
			live := memdisk.New()
			cfg := small(t, live)
			cfg.WriteBuffer = 4 << 20
			s := mustOpen(t, cfg)
			for i := range 200 {
				mustPut(t, s, testKey(i), strings.Repeat("x", 500))
			}
			all := []ring.ReplicaGroup{}
			for p := range testPartitions {
				all = append(all, ring.ReplicaGroup{Partition: p, N: 3})
			}
			for _, set := range []func([]ring.ReplicaGroup, uint64) error{
				s.Tombstones().SetClosed, s.Tombstones().SetStable, s.Tombstones().SetCollected,
			} {
				require.NoError(t, set(all, 1_000_000))
			}
			for i := range 200 {
				mustPut(t, s, testKey(1000+i), strings.Repeat("y", 500))
			}
			killed := live.Crash(memdisk.Everything, nil)
			mustClose(t, s)
			for _, fd := range killed.Files() {
				if fd.Type == storage.TypeJournal {
					killed.Rot(fd, func(b []byte) { b[int(c.at*float64(len(b)))] ^= 1 })
				}
			}
			again := mustOpen(t, small(t, killed))
			defer mustClose(t, again)
			if told := reportsLoss(t, again); told != c.told {
				t.Errorf("loss is told: %v, want %v", told, c.told)
			}
			got := again.Tombstones().Timestamps(all[0]).Stable
			assert.Equal(t, c.told, got == 0, "stable timestamp %d", got)
		})
	}
}

// openTwoJournals opens a store and fills two journals. Until remove is called, it cannot write a
// table.
func openTwoJournals(t *testing.T, live *memdisk.Disk, cfg Config) (s *Store, remove func()) {
	t.Helper()
	s = mustOpen(t, cfg)
	remove = live.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
		if op == memdisk.OpCreate && fd.Type == storage.TypeTable {
			return syscall.EAGAIN // so the first journal stays
		}
		return nil
	})
	for i := range 25 { // more than one memory table takes
		mustPut(t, s, testKey(i), strings.Repeat("x", 1000))
	}
	return s, remove
}

// twoJournals leaves a store that could not write a table, and returns its journals.
func twoJournals(t *testing.T, live *memdisk.Disk, cfg Config) []storage.FileDesc {
	t.Helper()
	s, remove := openTwoJournals(t, live, cfg)
	if err := s.Close(); err != nil {
		t.Log(err)
	}
	remove()
	journals, err := live.List(storage.TypeJournal)
	require.NoError(t, err)
	require.Len(t, journals, 2)
	slices.SortFunc(journals, func(a, b storage.FileDesc) int { return cmp.Compare(a.Num, b.Num) })
	return journals
}

// A journal that ends between two records and is followed by another journal has lost data.
func TestJournalCutBetweenRecords(t *testing.T) {
	live := memdisk.New()
	s, remove := openTwoJournals(t, live, small(t, live))
	killed := live.Crash(memdisk.Everything, nil)
	remove()
	if err := s.Close(); err != nil && !errors.Is(err, syscall.EAGAIN) { // of a table that failed
		t.Fatalf("Close: got %v, want nil or EAGAIN", err)
	}
	journals, err := killed.List(storage.TypeJournal)
	require.NoError(t, err)
	require.Len(t, journals, 2)
	first := slices.MinFunc(journals, func(a, b storage.FileDesc) int {
		return cmp.Compare(a.Num, b.Num)
	})
	killed.Edit(first, func(b []byte) []byte {
		all := records(t, b)
		return memdisk.Journal(all[:len(all)-1])
	})
	require.NoError(t, killed.WriteSyncMark(nil)) // so that only the sequence numbers show the cut
	again := mustOpen(t, small(t, killed))
	defer mustClose(t, again)
	assert.True(t, reportsLoss(t, again), "nobody is told of the loss")
}

// Power is lost while metadata is being synced, and among the concurrent writes, a page is missing
// before others that survived. Nothing that was reported as synced is lost.
func TestPowerLossIsNotCorruption(t *testing.T) {
	live := memdisk.New()
	s := mustOpen(t, Config{Dir: t.TempDir(), Backend: live})
	mustPut(t, s, testKey(0), "synced")
	journals, err := live.List(storage.TypeJournal)
	require.NoError(t, err)
	require.Len(t, journals, 1)
	journal := journals[0]
	var synced int64
	var found *memdisk.Disk
	syncs := 0
	remove := live.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
		if op != memdisk.OpSync || fd != journal {
			return nil
		}
		syncs++
		if syncs == 1 { // of all that the note may rest on
			synced = s.db.disk.JournalBytes()
			for i := 1; i < 100; i++ {
				mustPut(t, s, testKey(i), strings.Repeat("never synced ", 100))
			}
		} else if found == nil { // of the note
			found = live.Crash(memdisk.Everything, nil)
		}
		return nil
	})
	require.NoError(t, s.PutMeta("layout", []byte("version 7")))
	remove()
	mustClose(t, s)
	page := (synced/4096 + 2) * 4096
	found.Edit(journal, func(b []byte) []byte { clear(b[page : page+4096]); return b })
	again := mustOpen(t, Config{Dir: t.TempDir(), Backend: found})
	defer mustClose(t, again)
	wantValues(t, again, testKey(0), "synced")
	if reportsLoss(t, again) {
		t.Errorf("a loss is told: %s", again.Stats().DataLoss)
	}
	o, _, err := again.Get(testKey(99))
	require.NoError(t, err)
	assert.Nil(t, o, "a write after the missing page must be gone")
	if n := again.trees.countRebuildingPartitions(); n > 0 {
		t.Errorf("rebuilding partitions: got %d, want 0", n)
	}
}

// A bit flips in synced data, and the process is killed. The first write after the sync reveals the
// loss, regardless of which caller requested the sync.
func TestHoleBeforeASyncIsALoss(t *testing.T) {
	live := memdisk.New()
	cfg := small(t, live)
	cfg.WriteBuffer = 4 << 20
	s := mustOpen(t, cfg)
	for i := range 200 {
		mustPut(t, s, testKey(i), strings.Repeat("x", 500))
	}
	require.NoError(t, wait(s))
	mustPut(t, s, testKey(200), "later")
	killed := live.Crash(memdisk.Everything, nil)
	require.NoError(t, killed.WriteSyncMark(nil)) // as if power had failed before the next probe
	mustClose(t, s)
	for _, fd := range killed.Files() {
		if fd.Type == storage.TypeJournal {
			killed.Rot(fd, func(b []byte) { b[len(b)/2] ^= 1 })
		}
	}
	again := mustOpen(t, small(t, killed))
	defer mustClose(t, again)
	assert.True(t, reportsLoss(t, again), "nobody is told of the loss")
}
