package storage

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/storage/engine/directory"
)

func TestRemovedDirectoryFailsTheStore(t *testing.T) {
	empty := func(path string) error { return errors.Join(os.RemoveAll(path), os.Mkdir(path, 0o700)) }
	replace := func(path string) error {
		return errors.Join(os.Rename(path, path+".was"), os.CopyFS(path, os.DirFS(path+".was")))
	}
	for name, c := range map[string]struct {
		change func(path string) error
		path   string
	}{
		"deleted":           {os.RemoveAll, "."},
		"emptied":           {empty, "."},
		"replaced":          {replace, "."},
		"database deleted":  {os.RemoveAll, databaseName},
		"database emptied":  {empty, databaseName},
		"database replaced": {replace, databaseName},
		"identity deleted":  {os.Remove, identityName},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				defer time.Sleep(time.Minute) // a goroutine of goleveldb outlives Close
				dir := filepath.Join(t.TempDir(), "data")
				s := mustOpen(t, Config{Dir: dir})
				mustPut(t, s, testKey(1), "v")
				synctest.Wait()
				assert.NoError(t, c.change(filepath.Join(dir, c.path)))
				before, _ := os.ReadFile(filepath.Join(dir, identityName)) // empty if it is missing

				time.Sleep(2 * directoryCheckInterval)
				err := s.Healthy()
				require.ErrorIs(t, err, ErrFailed)
				assert.NotEmpty(t, s.Broken())
				time.Sleep(directory.RewriteInterval)
				if err := s.Close(); !errors.Is(err, ErrDirectoryLost) {
					t.Errorf("close: got %v, want ErrDirectoryLost", err)
				}
				after, _ := os.ReadFile(filepath.Join(dir, identityName))
				assert.Equal(t, string(before), string(after))
			})
		})
	}
}

func TestWriteToADeletedDirectoryIsNotDurable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(time.Minute) // a goroutine of goleveldb outlives Close
		dir := filepath.Join(t.TempDir(), "data")
		s := mustOpen(t, Config{Dir: dir})
		synctest.Wait()
		require.NoError(t, os.RemoveAll(dir))

		assert.NoError(t, s.Merge(testKey(1), object(7, 1, "v")))
		assert.ErrorIs(t, s.db.syncAndWait(), ErrDirectoryLost)
		assert.ErrorIs(t, s.Close(), ErrDirectoryLost)
	})
}

func TestCopiesAndTransientErrorsAreNoRemoval(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	s := mustOpen(t, Config{Dir: dir})
	defer mustClose(t, s)
	copyDir(t, dir+".copy", dir)

	// A link to itself makes stat fail with ELOOP.
	lock := filepath.Join(dir, lockName)
	require.NoError(t, errors.Join(os.Link(lock, lock+".was"), os.Symlink(lock, lock+".loop"), os.Rename(lock+".loop", lock)))
	assert.NoError(t, s.CheckDirectory())
	require.NoError(t, os.Rename(lock+".was", lock))
}

func TestDeletedJournalIsRestored(t *testing.T) {
	rotate := func(path string) error {
		return errors.Join(os.Rename(path, path+".1"), os.WriteFile(path, nil, 0o600))
	}
	for name, c := range map[string]struct {
		change  func(path string) error
		pattern string
	}{
		"journal":         {os.Remove, "*.log"},
		"rotated journal": {rotate, "*.log"},
		"emptied journal": {func(path string) error { return os.Truncate(path, 0) }, "*.log"},
		"manifest":        {os.Remove, "MANIFEST-*"},
		"current":         {os.Remove, "CURRENT*"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				defer time.Sleep(time.Minute) // a goroutine of goleveldb outlives Close
				dir := filepath.Join(t.TempDir(), "data")
				deleteFiles := func() {
					synctest.Wait()
					paths, err := filepath.Glob(filepath.Join(dir, databaseName, c.pattern))
					require.NoError(t, err)
					require.NotEmpty(t, paths)
					for _, path := range paths {
						require.NoError(t, c.change(path))
					}
				}
				s := mustOpen(t, Config{Dir: dir, WriteBuffer: 64 << 10})
				require.NoError(t, s.PutMeta("rotates the journal", make([]byte, 128<<10)))
				mustPut(t, s, testKey(0), "before")
				time.Sleep(2 * directoryCheckInterval)
				assert.Zero(t, s.JournalDeletedAt())

				deleteFiles()
				mustPut(t, s, testKey(1), "unnoticed")
				time.Sleep(2 * directoryCheckInterval)
				assert.NotZero(t, s.JournalDeletedAt())
				mustPut(t, s, testKey(2), "after")
				synctest.Wait()
				copyDir(t, dir+".killed", dir)
				deleteFiles()
				mustClose(t, s)

				for _, dir := range []string{dir, dir + ".killed"} {
					s := mustOpen(t, Config{Dir: dir})
					assert.Empty(t, s.Stats().DataLoss, dir)
					for i := range 3 {
						object, _, err := s.Get(testKey(i))
						assert.NoError(t, err, dir)
						assert.NotEmpty(t, object, dir)
					}
					mustClose(t, s)
				}
			})
		})
	}
}
