package storage

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/memdisk"
)

func TestWasRolledBack(t *testing.T) {
	at := func(count, random uint64) uint64 { return count<<32 | random }
	starts := []uint64{at(9, 1), at(7, 5), at(6, 2)}
	for _, c := range []struct {
		what string
		seen uint64
		want bool
	}{
		{"nothing", 0, false},
		{"this start", at(9, 1), false},
		{"one before it", at(7, 5), false},
		{"one that is not remembered any more", at(5, 8), false},
		{"one of a copy that has stood in for it", at(10, 3), true},
		{"one of a clock that was ahead", at(1000, 3), true},
		{"one that followed the same state", at(9, 2), true},
		{"one that was forgotten, and others came since", at(8, 4), true},
	} {
		if got := WasRolledBack(starts, c.seen); got != c.want {
			t.Errorf("%s was seen: forgot %v, want %v", c.what, got, c.want)
		}
	}
}

// A store that detects a rollback asks to be reopened, and then counts as a copy: it has a new
// incarnation, all groups are recovering, and its start is later than any that was seen.
func TestRolledBackStoreReopensAsCopy(t *testing.T) {
	cfg := Config{Dir: t.TempDir()}
	s := mustOpen(t, cfg)
	mustPut(t, s, testKey(1), "v")
	back, err := s.CheckRollback(s.Starts()[0])
	require.NoError(t, err, "this very start was seen")
	require.False(t, back, "this very start was seen")
	seen := s.Starts()[0] ^ 1
	back, err = s.CheckRollback(seen)
	require.NoError(t, err, "another start was seen")
	require.True(t, back, "another start was seen")
	require.Equal(t, RolledBack, brokenBy(t, s).Cause, "another start was seen")
	mustClose(t, s)
	again := mustOpen(t, cfg)
	defer func() { mustClose(t, again) }()
	assert.NotEqual(t, s.Incarnation(), again.Incarnation())
	assert.True(t, again.Recovery().IsRestoredOrLossAccepted(), "restored or loss accepted")
	assert.False(t, again.Recovery().CountsInReadQuorum(again.groups.groupOf(testKey(1))), "the group must not count in read quorums")
	assert.NotEmpty(t, again.DataLossID())
	back, err = again.CheckRollback(seen)
	require.NoError(t, err, "it is rolled back for ever")
	assert.False(t, back, "it is rolled back for ever")
	before := again.DataLossID()
	err = again.MarkRolledBack("a test")
	require.NoError(t, err, "another part has found out")
	assert.Equal(t, RolledBack, brokenBy(t, again).Cause, "another part has found out")
	mustClose(t, again)
	again = mustOpen(t, cfg)
	assert.NotEmpty(t, again.DataLossID())
	assert.NotEqual(t, before, again.DataLossID())
}

// Each start has a higher number than the previous one, regardless of the clock.
func TestStartsOnlyGrow(t *testing.T) {
	dir, last := t.TempDir(), uint64(0)
	for _, seconds := range []int64{1, -1, 1<<32 - 1, 1 << 33, 1 << 30} {
		s := mustOpen(t, Config{Dir: dir, Now: func() time.Time { return time.Unix(seconds, 0) }})
		if start := s.Starts()[0] >> 32; start <= last {
			t.Errorf("start with the clock at %d: got %d, want more than %d", seconds, start, last)
		} else {
			last = start
		}
		mustClose(t, s)
	}
}

// mirror does what rsync -a --delete FROM/ TO/ does: a file of the same size and time is left as it
// is, any other is replaced by a new one.
func mirror(t *testing.T, to, from string) {
	t.Helper()
	kept := map[string]bool{}
	err := filepath.WalkDir(from, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		target := filepath.Join(to, rel)
		kept[target] = true
		if e.IsDir() {
			return os.MkdirAll(target, 0o700)
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		if old, err := os.Stat(target); err == nil && old.Size() == info.Size() &&
			old.ModTime().Equal(info.ModTime()) {
			return nil
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return errors.Join(os.WriteFile(target+"~", b, 0o600),
			os.Chtimes(target+"~", info.ModTime(), info.ModTime()), os.Rename(target+"~", target))
	})
	files, gerr := filepath.Glob(filepath.Join(to, "*", "*"))
	for _, path := range files {
		if !kept[path] {
			err = errors.Join(err, os.Remove(path))
		}
	}
	err = errors.Join(err, gerr)
	require.NoError(t, err)
}

// An old copy of the data directory is restored with rsync. Writes acknowledged since are missing,
// so the store's "not found" must not count.
func TestRsyncRestoreIsDetected(t *testing.T) {
	cfg, backup := Config{
		Dir: filepath.Join(t.TempDir(), "data"),
	}, filepath.Join(t.TempDir(), "backup")
	s := mustOpen(t, cfg)
	mustPut(t, s, testKey(1), "old")
	mustClose(t, s)
	mirror(t, backup, cfg.Dir)
	s = mustOpen(t, cfg)
	mustPut(t, s, testKey(2), "acknowledged")
	mustClose(t, s)
	mirror(t, cfg.Dir, backup)
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	assert.False(t, s.Recovery().CountsInReadQuorum(s.groups.groupOf(testKey(2))), "the group must not count in read quorums")
	assert.True(t, s.Recovery().IsRestoredOrLossAccepted(), "restored or loss accepted")
	assert.NotEmpty(t, s.DataLossID())
}

// The copy is from the same run, only seconds before a kill.
func TestRsyncRestoreOfARecentCopyIsDetected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(time.Minute) // a goroutine of goleveldb outlives Close
		cfg := Config{Dir: t.TempDir()}
		backup := t.TempDir()
		s := mustOpen(t, cfg)
		synctest.Wait()
		mirror(t, backup, cfg.Dir)
		time.Sleep(2 * directoryCheckInterval)
		synctest.Wait()
		killed := Config{Dir: t.TempDir()}
		require.NoError(t, os.Link(filepath.Join(cfg.Dir, identityName), filepath.Join(killed.Dir, identityName)))
		mustClose(t, s)

		mirror(t, killed.Dir, backup)
		s = mustOpen(t, killed)
		defer mustClose(t, s)
		assert.NotZero(t, s.CopyID())
	})
}

// Only the database files are restored, next to the node.json of a later clean shutdown. Neither
// the files nor other nodes, which have seen no later start, reveal it.
func TestDatabaseRolledBackAlone(t *testing.T) {
	// starts that write nothing before the old files come back
	for _, later := range []int{0, 1, -1} {
		live := memdisk.New()
		cfg := small(t, live)
		s := mustOpen(t, cfg)
		mustPut(t, s, testKey(1), "old")
		mustClose(t, s)
		before := live.Clone()
		s = mustOpen(t, cfg)
		mustPut(t, s, testKey(2), "new")
		mustClose(t, s)
		for range later {
			mustClose(t, mustOpen(t, cfg))
		}
		if later < 0 {
			unclean(t, cfg.Dir)
		}
		cfg.Backend = before
		again := mustOpen(t, cfg)
		assert.NotEqual(t, s.Incarnation(), again.Incarnation(), "%d starts later", later)
		if !reportsLoss(t, again) {
			assert.True(t, again.Recovery().IsRestoredOrLossAccepted(), "%d starts later: neither a loss nor a restore is reported", later)
		}
		mustClose(t, again)
	}
}
