package storage

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
)

// putSyncedValues writes values of random sizes, syncs each, and appends them to acknowledged.
func putSyncedValues(t *testing.T, s *Store, rng *rand.Rand, acknowledged []string) []string {
	t.Helper()
	for range 30 {
		value := strings.Repeat("x", 1+rng.IntN(1<<rng.IntN(14)))
		mustPut(t, s, testKey(len(acknowledged)), value)
		require.NoError(t, wait(s))
		acknowledged = append(acknowledged, value)
	}
	return acknowledged
}

// asAfterKill returns a directory with the present files of an idle store. It does not count as a copy.
func asAfterKill(t *testing.T, dir string) string {
	t.Helper()
	killed := t.TempDir()
	moveDir(t, killed, dir)
	copyDir(t, filepath.Join(killed, databaseName), filepath.Join(dir, databaseName))
	return killed
}

// damagePosition prefers the rare places: the headers in the first block, and the end.
func damagePosition(b []byte, rng *rand.Rand) int {
	headers := frames(b[:min(len(b), 32<<10)])
	switch choice := rng.IntN(3); {
	case choice == 0 && len(headers) > 0:
		return headers[rng.IntN(len(headers))] + rng.IntN(7)
	case choice == 1:
		return len(b) - 1 - rng.IntN(min(len(b), 200))
	}
	return rng.IntN(len(b))
}

// F33: one file is damaged in one place after a kill. Every synced key has its value, or the loss is reported.
func TestNoSingleDamageAfterAKillIsSilent(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), CacheBytes: -1, WriteBuffer: 1 << 20}
	rng := rand.New(rand.NewPCG(1, 1))
	s := mustOpen(t, cfg)
	acknowledged := putSyncedValues(t, s, rng, nil)
	mustClose(t, s)
	s = mustOpen(t, cfg) // moves them to a table
	acknowledged = putSyncedValues(t, s, rng, acknowledged)
	killed := asAfterKill(t, cfg.Dir)
	mustClose(t, s)

	edits := map[string]func(b []byte, at int) []byte{
		"flipped bit":   func(b []byte, at int) []byte { b[at] ^= 1 << (at % 8); return b },
		"zeroed sector": func(b []byte, at int) []byte { clear(b[at/512*512 : min(len(b), at/512*512+512)]); return b },
		"cut":           func(b []byte, at int) []byte { return b[:at] },
	}
	for _, pattern := range []string{"db/*.log", "db/MANIFEST-*", "db/CURRENT", "db/PROBE", identityName} {
		for name, edit := range edits {
			for seed := range uint64(effort.Pick(8, 100)) {
				t.Run(fmt.Sprintf("%s in %s/seed=%d", name, filepath.Base(pattern), seed), func(t *testing.T) {
					cfg.Dir = asAfterKill(t, killed)
					paths, err := filepath.Glob(filepath.Join(cfg.Dir, pattern))
					require.NoError(t, err)
					path := slices.Max(paths)
					content, err := os.ReadFile(path)
					require.NoError(t, err)
					at := damagePosition(content, rand.New(rand.NewPCG(seed, 2)))
					require.NoError(t, os.WriteFile(path, edit(content, at), 0o600))

					again, err := Open(cfg)
					if pattern == identityName && err != nil {
						require.ErrorIs(t, err, ErrForeign)
						return
					}
					require.NoError(t, err)
					defer mustClose(t, again)
					require.NoError(t, again.SetPartitions(testPartitions))
					if reportsLoss(t, again) {
						assert.NotEqual(t, "db/PROBE", pattern, "it holds no data")
						return
					}
					for i, value := range acknowledged {
						wantValues(t, again, testKey(i), value)
					}
				})
			}
		}
	}
}

// Of the unsynced pages, any may survive a power failure.
func TestTornTailAfterSyncedWritesIsNoLoss(t *testing.T) {
	live := memdisk.New()
	s := mustOpen(t, Config{Dir: t.TempDir(), Backend: live})
	defer mustClose(t, s)
	rng := rand.New(rand.NewPCG(1, 1))
	acknowledged := putSyncedValues(t, s, rng, nil)
	for i := range 100 {
		mustPut(t, s, testKey(1000+i), strings.Repeat("never synced ", rng.IntN(200)))
	}
	for range effort.Pick(20, 200) {
		again := mustOpen(t, Config{Dir: t.TempDir(), Backend: live.Crash(memdisk.Something, rng), CacheBytes: -1})
		assert.False(t, reportsLoss(t, again), again.Stats().DataLoss)
		for i, value := range acknowledged {
			wantValues(t, again, testKey(i), value)
		}
		mustClose(t, again)
	}
}

// The journal of a running node is copied before its sync mark. The copy is merely outdated.
func TestCopyOfAGrowingJournalIsNotCorrupt(t *testing.T) {
	live := memdisk.New()
	cfg := Config{Dir: t.TempDir(), Backend: live}
	s := mustOpen(t, cfg)
	defer mustClose(t, s)
	putSyncedValues(t, s, rand.New(rand.NewPCG(1, 1)), nil)
	files := live.Clone()
	journals, err := files.List(storage.TypeJournal)
	require.NoError(t, err)
	files.Edit(journals[0], func(b []byte) []byte { return b[:len(b)-10] })
	copied := Config{Dir: t.TempDir(), Backend: files}
	copyDir(t, copied.Dir, cfg.Dir)

	again := mustOpen(t, copied)
	defer mustClose(t, again)
	assert.True(t, again.Recovery().IsRestoredOrLossAccepted())
}
