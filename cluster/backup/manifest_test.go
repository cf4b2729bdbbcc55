package backup

import (
	"bytes"
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/internal/test/golden"
)

func mustWrite(t *testing.T, keys *table, s *memory, keep string) *Backup {
	t.Helper()
	_, b, err := keys.write(s, keep)
	require.NoError(t, err)
	return b
}

func TestForeignFilesStay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		foreign := []string{
			"data/LOCK", "data/dump.zst", "data/sub/" + strings.Repeat("a", 64) + ".zst",
			"backups/settings.json", "backups/2000-01-01T00-00-00Z-1 copy.json",
			"backups/2000-01-01T00-00-00Z.json", "backups/2000-01-01T00-00-00Z-0.json",
			"backups/2000-13-01T00-00-00Z-1.json",
		}
		for _, name := range foreign {
			require.NoError(t, s.Put(t.Context(), name, []byte("{}")))
		}
		time.Sleep(3 * day)
		mustWrite(t, newTable(3, 10), s, "1d")
		for _, name := range foreign {
			if s.files[name] == nil {
				t.Errorf("%s was removed", name)
			}
		}
		catalog, err := ReadCatalog(t.Context(), s)
		all := catalog.IntactBackups()
		damaged := catalog.ManifestErrors()
		require.NoError(t, err)
		require.Len(t, all, 1)
		assert.Empty(t, damaged)
	})
}

// No bit flip changes the meaning of a manifest without being detected.
func TestManifestChecksum(t *testing.T) {
	s := newMemory()
	b := mustWrite(t, newTable(1, 10), s, "")
	original := s.files[b.path()]
	for i := range original {
		text := bytes.Clone(original)
		text[i] ^= 1
		if _, err := decodeManifest(b.path(), text); err == nil {
			t.Fatalf("a flipped bit in byte %d was not noticed: %s", i, text)
		}
	}
}

func TestEveryFormatHasAGoldenBackup(t *testing.T) {
	golden.CheckEveryFormat(t, "backups.zip", "plain/backups/*.json", manifestFormat)
}

// A damaged manifest stops no other backup, and its files stay until it is removed.
func TestDamagedManifest(t *testing.T) {
	for name, text := range map[string]string{
		"truncated":      `{"sha256":`,
		"without number": `{"format":1}`,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newMemory()
				oldKeys := newTable(3, 10)
				old := mustWrite(t, oldKeys, s, "")
				s.files[old.path()] = []byte(text)
				time.Sleep(3 * day)

				keys := newTable(3, 20)
				mustWrite(t, keys, s, "1d")
				catalog, err := ReadCatalog(t.Context(), s)
				all := catalog.IntactBackups()
				damaged := catalog.ManifestErrors()
				require.NoError(t, err)
				require.Len(t, all, 1)
				require.Len(t, damaged, 1)
				require.Equal(t, old.path(), damaged[0].File)
				assert.Equal(t, keys.values, restore(t, s, all[0]))
				assert.Equal(t, oldKeys.values, restore(t, s, old))
				keep := Retention{{1, 'd'}}
				held, err := prune(t, s, keep)
				require.NoError(t, err, "with the damaged manifest")
				assert.NotZero(t, held.HeldBytes, "with the damaged manifest")
				assert.Zero(t, held.Bytes, "with the damaged manifest")
				delete(s.files, old.path())
				forgetLost(t, s)
				freed, err := prune(t, s, keep)
				require.NoError(t, err, "without it")
				assert.Equal(t, PruneResult{Bytes: held.HeldBytes}, freed, "without it")
			})
		})
	}
}

func TestBackupsOfOtherClustersStay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		foreignKeys := newTable(3, 10)
		foreign := mustWrite(t, foreignKeys, s, "")
		foreign.Cluster = "other"
		text, err := encodeManifest(foreign)
		require.NoError(t, err)
		s.files[foreign.path()] = text
		time.Sleep(3 * day)

		for range 3 {
			mustWrite(t, newTable(4, 200), s, "1d")
		}
		if s.files[foreign.path()] == nil {
			t.Fatal("the other cluster's backup was removed")
		}
		if got := restore(t, s, foreign); !maps.Equal(got, foreignKeys.values) {
			t.Errorf("the other cluster's backup differs: got %d keys, want its %d keys and values",
				len(got), len(foreignKeys.values))
		}
	})
}

// A manifest of a later version is unreadable, not damaged: nothing is written or removed beside
// it.
func TestLaterFormatIsUnreadable(t *testing.T) {
	s := newMemory()
	keys := newTable(1, 10)
	const later = `{"format":99,"ranges":{"has":"another type"}}`
	s.files[mustWrite(t, keys, s, "").path()] = fmt.Appendf(nil, `{"sha256":%q,"backup":%s}`, checksum([]byte(later)), later)
	_, _, err := keys.write(s, "")
	assert.ErrorIs(t, err, store.ErrUnreadable)
	keep := Retention{{1, 'd'}}
	_, err = prune(t, s, keep)
	assert.ErrorIs(t, err, store.ErrUnreadable)
}

// Each backup has its own time for --at, and that time is only rounded up.
func TestQuickBackupsHaveTrueTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		var last time.Time
		for range 4 {
			b := mustWrite(t, newTable(1, 10), s, "")
			ahead := time.Until(b.Ended)
			assert.GreaterOrEqual(t, ahead, time.Duration(0), "end of backup %d", b.Number)
			assert.Less(t, ahead, time.Second, "end of backup %d", b.Number)
			assert.Greater(t, b.Ended, last, "end of backup %d", b.Number)
			last = b.Ended
		}
	})
}
