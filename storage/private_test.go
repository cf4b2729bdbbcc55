//go:build unix

package storage

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/util"
)

func TestDatabaseIsPrivate(t *testing.T) {
	cfg := Config{Dir: t.TempDir()}
	database := filepath.Join(cfg.Dir, databaseName)
	foreign := filepath.Join(database, "notes.txt")
	filesWithData := func() (paths []string) {
		for _, pattern := range []string{"*.ldb", "*.log", "MANIFEST-*", "LOG"} {
			found, err := filepath.Glob(filepath.Join(database, pattern))
			require.NoError(t, err)
			require.NotEmpty(t, found, pattern)
			paths = append(paths, found...)
		}
		return paths
	}
	wantMode := func(mode fs.FileMode, paths ...string) {
		t.Helper()
		for _, path := range paths {
			info, err := os.Stat(path)
			require.NoError(t, err)
			assert.Equal(t, mode, info.Mode().Perm(), path)
		}
	}

	require.NoError(t, os.Chmod(cfg.Dir, 0o755))
	s := mustOpen(t, cfg)
	putExpiring(t, s, 1, 10)
	require.NoError(t, s.db.CompactRange(util.Range{}))
	mustClose(t, s)
	wantMode(0o700, database)
	wantMode(0o600, filesWithData()...)
	log, err := os.ReadFile(filepath.Join(database, "LOG"))
	require.NoError(t, err)
	assert.Contains(t, string(log), "memdb@flush created")
	assert.NotContains(t, string(log), `"`, "goleveldb quotes keys")

	require.NoError(t, os.WriteFile(foreign, nil, 0o644))
	for _, path := range append(filesWithData(), database, foreign) {
		require.NoError(t, os.Chmod(path, 0o775))
	}
	mustClose(t, mustOpen(t, cfg))
	wantMode(0o700, database)
	wantMode(0o600, filesWithData()...)
	wantMode(0o775, foreign)
	wantMode(0o755, cfg.Dir)
}
