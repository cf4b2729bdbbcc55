package backup

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup/store"
)

const day = 24 * time.Hour

func asCluster(id string) LocationOptions {
	return LocationOptions{Lineage: func(context.Context) (*api.Lineage, error) { return &api.Lineage{Cluster: id}, nil }}
}

// withLocation opens a store as the cluster "c", without claiming it.
func withLocation[T any](t *testing.T, s store.Store, use func(*Location) (T, error)) (T, error) {
	t.Helper()
	l, err := OpenLocation(t.Context(), s, asCluster("c"))
	require.NoError(t, err)
	defer func() { assert.NoError(t, l.Close(t.Context())) }()
	return use(l)
}

func prune(t *testing.T, s store.Store, rules Retention) (PruneResult, error) {
	t.Helper()
	return withLocation(t, s, func(l *Location) (PruneResult, error) { return l.Prune(t.Context(), rules) })
}

func deleteBackup(t *testing.T, s store.Store, b *Backup) (PruneResult, error) {
	t.Helper()
	return withLocation(t, s, func(l *Location) (PruneResult, error) { return l.Delete(t.Context(), b.Name()) })
}

func keepBackup(t *testing.T, s store.Store, b *Backup, until time.Time) {
	t.Helper()
	_, err := withLocation(t, s, func(l *Location) (any, error) { return nil, l.Keep(t.Context(), b.Name(), until) })
	require.NoError(t, err)
}

func scrub(t *testing.T, s store.Store) ScrubResult {
	t.Helper()
	result, err := withLocation(t, s, func(l *Location) (ScrubResult, error) { return l.Scrub(t.Context()) })
	require.NoError(t, err)
	return result
}

func overview(t *testing.T, s store.Store) *Overview {
	t.Helper()
	o, err := ReadOverview(t.Context(), s)
	require.NoError(t, err)
	return o
}

func (m *memory) namesIn(dir string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.files)), func(name string) bool { return !strings.HasPrefix(name, dir+"/") })
}

// writeUnrelated makes backups that share no files.
func writeUnrelated(t *testing.T, s *memory, count int) (backups []*Backup) {
	t.Helper()
	for i := range count {
		backups = append(backups, mustWrite(t, newTable(3, 100<<i), s, ""))
	}
	return backups
}

// hookedStore calls before ahead of each change, and fails with its error.
type hookedStore struct {
	store.Store
	before func(operation, name string) error
}

func (s hookedStore) Put(ctx context.Context, name string, data []byte) error {
	if err := s.before("put", name); err != nil {
		return err
	}
	return s.Store.Put(ctx, name, data)
}

func (s hookedStore) Remove(ctx context.Context, name string) error {
	if err := s.before("remove", name); err != nil {
		return err
	}
	return s.Store.Remove(ctx, name)
}

// fullStore takes no file until a data file has been removed.
func fullStore(s *memory) store.Store {
	capacity := len(s.namesIn(dataDir))
	return hookedStore{s, func(operation, _ string) error {
		if operation == "put" && len(s.namesIn(dataDir)) >= capacity {
			return syscall.ENOSPC
		}
		return nil
	}}
}

var keepOneDay = Retention{{count: 1, unit: 'd'}}

func TestRetentionSparesRecentBackups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		writeUnrelated(t, s, 4)
		time.Sleep(47 * time.Hour)
		pruned, err := prune(t, s, keepOneDay)
		require.NoError(t, err)
		assert.Zero(t, pruned.Backups)

		time.Sleep(2 * time.Hour)
		pruned, err = prune(t, s, keepOneDay)
		require.NoError(t, err)
		assert.Equal(t, 2, pruned.Backups)
	})
}

// skewedStore has a clock that is ahead of this machine's.
type skewedStore struct {
	store.Store
	skew time.Duration
}

func (s *skewedStore) List(ctx context.Context, dir string) ([]store.File, error) {
	files, err := s.Store.List(ctx, dir)
	for i := range files {
		files[i].Modified = files[i].Modified.Add(s.skew)
	}
	return files, err
}

// This machine's clock is a year behind when a backup begins, and is corrected before it prunes.
func TestRetentionSparesRecentBackupsWhenClockIsSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		writeUnrelated(t, s, 4)
		skewed := &skewedStore{Store: s, skew: 365 * day}
		pruned, err := withLocation(t, skewed, func(l *Location) (PruneResult, error) {
			require.NoError(t, l.Claim(t.Context()))
			skewed.skew = 0
			return l.Prune(t.Context(), keepOneDay)
		})
		require.NoError(t, err)
		assert.Zero(t, pruned.Backups)
	})
}

func TestFullLocationCanBeFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		backups := writeUnrelated(t, s, 4)
		_, err := deleteBackup(t, fullStore(s), backups[3])
		require.NoError(t, err)
		assert.Len(t, s.namesIn(dataDir), 3)

		time.Sleep(3 * day)
		_, err = prune(t, fullStore(s), keepOneDay)
		require.NoError(t, err)
		assert.Len(t, s.namesIn(dataDir), 2)
	})
}

func TestDeletionSparesSharedFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		keys := newTable(10, 100)
		first := mustWrite(t, keys, s, "")
		second := mustWrite(t, keys, s, "")
		_, err := deleteBackup(t, s, first)
		require.NoError(t, err)
		assert.Equal(t, keys.values, restore(t, s, second))
		_, err = deleteBackup(t, s, first)
		assert.ErrorIs(t, err, ErrNoBackup)

		_, err = deleteBackup(t, s, second)
		require.NoError(t, err)
		assert.Empty(t, s.namesIn(dataDir))
		_, err = OpenLocation(t.Context(), s, asCluster("other"))
		assert.ErrorIs(t, err, ErrNotOwner, "an empty location keeps its owner")
	})
}

func TestKeptBackupStaysUntilItsDate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		kept := writeUnrelated(t, s, 3)[0]
		keepBackup(t, s, kept, kept.Ended.Add(100*day))
		keepBackup(t, s, kept, kept.Ended.Add(10*day))
		assert.Equal(t, kept.Ended.Add(10*day), overview(t, s).Describe(kept).KeepUntil)

		time.Sleep(9 * day)
		mustWrite(t, newTable(1, 1), s, "1d")
		_, err := deleteBackup(t, s, kept)
		assert.ErrorIs(t, err, ErrKept)
		assert.Len(t, restore(t, s, kept), 3)

		time.Sleep(2 * day)
		mustWrite(t, newTable(1, 1), s, "1d")
		assert.Contains(t, s.namesIn(manifestDir), kept.path(), "the clock may be wrong during one backup")
		assert.Len(t, s.namesIn(holdDir), 1)

		mustWrite(t, newTable(1, 1), s, "1d")
		assert.NotContains(t, s.namesIn(manifestDir), kept.path())
		assert.Empty(t, s.namesIn(holdDir))
	})
}

func TestKeptBackupCanBeDeletedAfterItsDate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		kept := writeUnrelated(t, s, 1)[0]
		keepBackup(t, s, kept, kept.Ended.Add(day))
		time.Sleep(2 * day)
		_, err := deleteBackup(t, s, kept)
		assert.NoError(t, err)
	})
}

// The restore begins at the last moment, when Prune has already decided to remove its backup.
func TestRunningRestoreKeepsItsFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		oldest := writeUnrelated(t, s, 3)[0]
		time.Sleep(3 * day)
		reader, err := NewReader(s, oldest, nil)
		require.NoError(t, err)
		var lease *Lease
		racing := hookedStore{s, func(operation, name string) (err error) {
			if operation == "remove" && name == oldest.path() {
				lease, err = reader.Hold(t.Context())
			}
			return err
		}}
		_, err = prune(t, racing, keepOneDay)
		require.NoError(t, err)

		time.Sleep(3 * day)
		_, err = prune(t, s, keepOneDay)
		require.NoError(t, err)
		_, err = deleteBackup(t, s, oldest)
		assert.ErrorIs(t, err, ErrInUse)
		assert.Len(t, restore(t, s, oldest), 3)

		require.NoError(t, lease.Release(t.Context()))
		_, err = deleteBackup(t, s, oldest)
		require.NoError(t, err)
		_, err = reader.Hold(t.Context())
		assert.ErrorIs(t, err, ErrNoBackup)
	})
}

func TestPruneSparesRunningBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		writeUnrelated(t, s, 1)
		slow := hookedStore{s, func(_, name string) (err error) {
			if manifestName.MatchString(name) {
				time.Sleep(3 * day)
				_, err = prune(t, s, keepOneDay)
			}
			return err
		}}
		keys := newTable(10, 500)
		_, b, err := keys.write(slow, "")
		require.NoError(t, err)
		assert.Equal(t, keys.values, restore(t, s, b))
	})
}

func TestFailedBackupLeavesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		writeUnrelated(t, s, 1)
		before := slices.Sorted(maps.Keys(s.files))
		var once sync.Once
		failing := hookedStore{s, func(operation, name string) (err error) {
			if operation == "put" && dataName.MatchString(name) {
				err = syscall.ENOSPC
				once.Do(func() { err = nil })
			}
			return err
		}}
		_, _, err := newTable(500, 1000).write(failing, "")
		require.ErrorIs(t, err, syscall.ENOSPC)
		assert.Equal(t, before, slices.Sorted(maps.Keys(s.files)))
	})
}

func TestBackupFailsIfLocationIsTakenOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		first := writeUnrelated(t, s, 1)[0]
		_, err := OpenLocation(t.Context(), s, asCluster("other"))
		require.ErrorIs(t, err, ErrNotOwner)

		racing := hookedStore{s, func(_, name string) error {
			if !manifestName.MatchString(name) {
				return nil
			}
			return writeRecord(t.Context(), s, ownerPath, owner{Cluster: "other"})
		}}
		_, _, err = newTable(1, 1).write(racing, "")
		require.ErrorIs(t, err, ErrNotOwner)
		assert.Equal(t, []string{first.path()}, s.namesIn(manifestDir))

		s.files[ownerPath][20] ^= 1
		_, err = OpenLocation(t.Context(), s, asCluster("other"))
		assert.ErrorIs(t, err, ErrNotOwner, "without an intact record, the newest backup decides")
	})
}

func TestWhoMaySucceedAnOwner(t *testing.T) {
	marks := func(process string, number int64) []api.LineageMark {
		return []api.LineageMark{{Process: process, Number: number}, {Process: "restarted", Number: 9}}
	}
	current := owner{Cluster: "c", Epoch: 1, Mark: api.LineageMark{Process: "p", Number: 5}, Processes: []string{"p", "q"}}
	for name, test := range map[string]struct {
		lineage api.Lineage
		want    error
	}{
		"itself":                  {api.Lineage{Cluster: "c", Epoch: 1, Marks: marks("p", 6)}, nil},
		"itself, moved long ago":  {api.Lineage{Cluster: "c", Epoch: 1, Marks: marks("p", 6), CopiedAfter: 4}, nil},
		"new primary":             {api.Lineage{Cluster: "c", Epoch: 2, Marks: marks("p", 4), Running: []string{"q"}}, nil},
		"former primary":          {api.Lineage{Cluster: "c", Marks: marks("q", 7)}, ErrNotOwner},
		"test cluster":            {api.Lineage{Cluster: "test"}, ErrNotOwner},
		"older snapshot":          {api.Lineage{Cluster: "c", Epoch: 1, Marks: marks("p", 4)}, ErrNotOwner},
		"fresh copy":              {api.Lineage{Cluster: "c", Epoch: 1, Marks: marks("p", 5), CopiedAfter: 5}, ErrNotOwner},
		"copy in a failover test": {api.Lineage{Cluster: "c", Epoch: 2, Marks: marks("p", 4), Running: []string{"new"}}, ErrNotOwner},
	} {
		assert.ErrorIs(t, current.checkSuccessor(&test.lineage), test.want, name)
	}
}

func TestDamageIsFoundAndNotReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		keys := newTable(50, 100)
		_, first := writeChanges(t, keys, s, keys.digests())
		s.files[first.Digests.Base.path()][7] ^= 1
		assert.Empty(t, scrub(t, s).Backups, "a restore needs no digests")

		victim := s.files[first.Ranges[0].File.path()]
		victim[7] ^= 1
		assert.Equal(t, []string{first.Name()}, scrub(t, s).Backups)
		_, second := writeChanges(t, keys, s, keys.digests())
		assert.Equal(t, keys.values, restore(t, s, second))
		assert.Equal(t, []string{first.Name()}, overview(t, s).Damaged())

		victim[7] ^= 1
		assert.Empty(t, scrub(t, s).Backups, "after a good copy was put back")
	})
}

// failingReader fails to read the files for which fault returns an error.
type failingReader struct {
	store.Store
	fault func(name string) error
}

func (s failingReader) Get(ctx context.Context, name string) ([]byte, error) {
	if err := s.fault(name); err != nil {
		return nil, err
	}
	return s.Store.Get(ctx, name)
}

func TestBriefReadErrorIsNotDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		writeUnrelated(t, s, 1)
		recovery := time.Now().Add(time.Second)
		flaky := failingReader{s, func(name string) error {
			if dataName.MatchString(name) && time.Now().Before(recovery) {
				return store.ErrUnreadable
			}
			return nil
		}}
		assert.Empty(t, scrub(t, flaky).Backups)
	})
}

func TestOutageDuringScrubIsNotDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		writeUnrelated(t, s, 1)
		isDown := false
		failing := failingReader{s, func(name string) error {
			isDown = isDown || dataName.MatchString(name)
			if isDown {
				return store.ErrUnreadable
			}
			return nil
		}}
		result, err := withLocation(t, failing, func(l *Location) (ScrubResult, error) { return l.Scrub(t.Context()) })
		assert.ErrorIs(t, err, store.ErrUnreadable)
		assert.Empty(t, result.Backups)
	})
}

// The store does not say that the error concerns only these files, like S3 when it has lost an object.
func TestFileThatAlwaysFailsIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		keys := newTable(50, 100)
		_, first := writeChanges(t, keys, s, keys.digests())
		failing := failingReader{s, func(name string) error {
			if first.NeedsFile(name) {
				return errors.New("500 Internal Server Error")
			}
			return nil
		}}
		assert.Equal(t, []string{first.Name()}, scrub(t, failing).Backups)
		_, second := writeChanges(t, keys, failing, keys.digests())
		assert.Equal(t, keys.values, restore(t, failing, second))
	})
}

func TestDamagedBackupsDoNotDisplaceGoodOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		backups := writeUnrelated(t, s, 3)
		for _, b := range backups[1:] {
			delete(s.files, b.Ranges[0].File.path())
		}
		scrub(t, s)
		time.Sleep(3 * day)
		pruned, err := prune(t, s, keepOneDay)
		require.NoError(t, err)
		assert.Zero(t, pruned.Backups)
	})
}

func TestEveryFileIsVerifiedWithinAWeek(t *testing.T) {
	files := make([]File, 500)
	for i := range files {
		files[i] = File{Name: checksum([]byte{byte(i), byte(i >> 8)}), Size: minScrubBytes}
	}
	for _, interval := range []time.Duration{time.Hour, day, day + time.Minute, 4 * day, 7 * day} {
		record := scrubRecord{Began: time.Now(), Cursor: 1 << 63}
		verified := map[File]bool{}
		reads := 0
		for range 7 * day / interval {
			now := record.Began.Add(interval)
			share, cursor := record.nextShare(files, now, minScrubBytes)
			record = scrubRecord{Began: now, Cursor: cursor}
			maps.Copy(verified, share)
			reads += len(share)
		}
		assert.Equal(t, len(files), len(verified), "files verified with a backup every %v", interval)
		assert.Less(t, reads, 2*len(files), "reads with a backup every %v", interval)
	}
}

func TestDeletedValuesLeaveTheLocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		keys := newTable(50, 100)
		_, first := writeChanges(t, keys, s, keys.digests())
		delete(keys.values, keys.keys[0])
		var reasons []string
		for range 11 {
			time.Sleep(3 * day)
			if _, b := writeChanges(t, keys, s, keys.digests()); b.FullReason != "" {
				reasons = append(reasons, b.FullReason)
			}
		}
		_, err := prune(t, s, keepOneDay)
		require.NoError(t, err)
		assert.Equal(t, []string{"the files of the previous backup are too old to be reused"}, reasons)
		for file := range first.Files() {
			assert.NotContains(t, s.namesIn(dataDir), file.path())
		}
	})
}

func TestLostBackupKeepsItsFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		backups := writeUnrelated(t, s, 3)
		delete(s.files, markerPath(backups[0].path())) // as if an earlier version had written it
		scrub(t, s)
		delete(s.files, backups[0].path())
		_, err := deleteBackup(t, s, backups[2])
		require.NoError(t, err)
		assert.Equal(t, backups[0].Name(), overview(t, s).NewestLost(), "a deleted backup is not lost")
		assert.Len(t, restore(t, s, backups[0]), 3)

		catalog, err := ReadCatalog(t.Context(), s)
		require.NoError(t, err)
		assert.Equal(t, []*FileError{{File: backups[0].path(), Err: errMissing}}, catalog.ManifestErrors())

		_, err = deleteBackup(t, s, backups[0])
		require.NoError(t, err)
		assert.Empty(t, overview(t, s).NewestLost())
		assert.Len(t, s.namesIn(dataDir), 1)
	})
}

func forgetLost(t *testing.T, s store.Store) {
	t.Helper()
	_, err := withLocation(t, s, func(l *Location) (any, error) { return nil, l.ForgetLost(t.Context()) })
	require.NoError(t, err)
}

// forgetfulStore lists a file, but does not find it.
type forgetfulStore struct {
	store.Store
	path string
}

func (s forgetfulStore) Get(ctx context.Context, name string) ([]byte, error) {
	if name == s.path {
		return nil, store.ErrNotFound
	}
	return s.Store.Get(ctx, name)
}

func TestManifestThatIsBrieflyMissingKeepsItsFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		oldest := writeUnrelated(t, s, 2)[0]
		_, err := prune(t, forgetfulStore{s, oldest.path()}, keepOneDay)
		require.NoError(t, err)
		assert.Len(t, restore(t, s, oldest), 3)
	})
}

func TestCleanupOfFullLocationSurvivesFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		require.NoError(t, s.Put(t.Context(), newFile([]byte("orphan")).path(), []byte("orphan")))
		_, err := OpenLocation(t.Context(), s, asCluster("c"))
		require.ErrorIs(t, err, ErrOnlyDataFiles, "without an owner, the location may be an unfinished copy")
		require.NoError(t, writeRecord(t.Context(), s, ownerPath, owner{Cluster: "c"}))
		require.NoError(t, s.Put(t.Context(), holdPath(holdCommand, strings.Repeat("A", 26)), holdContent))
		time.Sleep(2 * holdTimeout)
		failing := hookedStore{fullStore(s), func(_, name string) error {
			if dataName.MatchString(name) {
				return errKilled
			}
			return nil
		}}
		_, err = prune(t, failing, nil)
		require.ErrorIs(t, err, errKilled)

		_, err = prune(t, fullStore(s), nil)
		require.NoError(t, err)
		assert.Empty(t, s.namesIn(dataDir))
	})
}

func TestManifestCannotPassUnencryptedFilesAsEncrypted(t *testing.T) {
	s := newMemory()
	forged := mustWrite(t, newTable(1, 1), s, "")
	forged.Encrypted = true
	identity, _ := newKey(t)
	_, err := NewReader(s, forged, Identities{identity})
	assert.ErrorContains(t, err, "has unencrypted data")
}

func TestInterruptedDeletionInFullLocationIsFinished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		only := writeUnrelated(t, s, 1)[0]
		capacity := len(s.files)
		failing := hookedStore{s, func(operation, name string) error {
			if operation == "put" && len(s.files) >= capacity {
				return syscall.ENOSPC
			}
			if dataName.MatchString(name) {
				return errKilled
			}
			return nil
		}}
		l, err := OpenLocation(t.Context(), failing, asCluster("c"))
		require.NoError(t, err)
		_, err = l.Delete(t.Context(), only.Name())
		require.ErrorIs(t, err, errKilled)
		_ = l.Close(t.Context()) // the location may be full again

		time.Sleep(2 * holdTimeout)
		_, err = prune(t, s, keepOneDay)
		require.NoError(t, err)
		assert.Empty(t, s.namesIn(dataDir))
	})
}

func TestRenewalDuringBackupDoesNotLookLikeRollback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		writeUnrelated(t, s, 1)
		mark := api.LineageMark{Process: "p"}
		advance := func(context.Context) (*api.Lineage, error) {
			mark.Number++
			return &api.Lineage{Cluster: "c", Marks: []api.LineageMark{mark}}, nil
		}
		l, err := OpenLocation(t.Context(), s, LocationOptions{Lineage: advance})
		require.NoError(t, err)
		defer func() { assert.NoError(t, l.Close(t.Context())) }()
		require.NoError(t, l.Claim(t.Context()))
		require.NoError(t, RenewOwnership(t.Context(), s, advance))
		_, err = l.Prune(t.Context(), keepOneDay)
		require.NoError(t, err)

		w, err := l.NewWriter(t.Context(), Recipients{})
		require.NoError(t, err)
		b, err := w.Close(t.Context())
		require.NoError(t, err)
		assert.False(t, overview(t, s).Predates("c", b.Mark.Number))
	})
}

func TestUnreadableOwnerDoesNotLookLikeLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		b := writeUnrelated(t, s, 1)[0]
		failing := failingReader{s, func(name string) error {
			if name == ownerPath {
				return store.ErrUnreadable
			}
			return nil
		}}
		assert.False(t, overview(t, failing).Predates("c", b.Mark.Number))
	})
}

func TestBackupsThatArePutBackPrecedeLaterOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lost := writeUnrelated(t, newMemory(), 3)
		time.Sleep(time.Hour)
		assert.Greater(t, writeUnrelated(t, newMemory(), 1)[0].Number, lost[2].Number)
	})
}

func TestConcurrentBackupsGetDifferentIDs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		var other *Backup
		racing := hookedStore{s, func(_, name string) error {
			if manifestName.MatchString(name) {
				other = mustWrite(t, newTable(2, 1), s, "")
			}
			return nil
		}}
		_, b, err := newTable(1, 1).write(racing, "")
		require.NoError(t, err)
		assert.NotEqual(t, other.Name(), b.Name())
	})
}

// concealingStore reports missing files as forbidden, as Ceph does if a policy limits listings to a prefix.
type concealingStore struct{ store.Store }

func (s concealingStore) Get(ctx context.Context, name string) ([]byte, error) {
	content, err := s.Store.Get(ctx, name)
	if errors.Is(err, store.ErrNotFound) {
		return nil, store.ErrUnreadable
	}
	return content, err
}

func TestStoreThatConcealsMissingFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := concealingStore{newMemory()}
		_, _, err := newTable(3, 100).write(s, "")
		require.NoError(t, err)

		_, err = OpenLocation(t.Context(), s, asCluster("other"))
		assert.ErrorIs(t, err, ErrNotOwner)
	})
}
