package storage

import (
	"bytes"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	leveljournal "github.com/syndtr/goleveldb/leveldb/journal"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/storage/engine/directory"
)

// records splits a manifest or journal into its valid records.
func records(t *testing.T, b []byte) (out [][]byte) {
	t.Helper()
	r := leveljournal.NewReader(bytes.NewReader(b), nil, true, true)
	for {
		record, err := r.Next()
		if err == io.EOF {
			return out
		}
		require.NoError(t, err)
		one, err := io.ReadAll(record)
		require.NoError(t, err)
		out = append(out, one)
	}
}

// F33: after an unclean shutdown, goleveldb silently ignores missing manifest records and journals,
// and deletes tables that it does not know. The store salvages what exists and reports data loss.
// What a crash leaves, it opens normally.
func TestShortManifestAfterUncleanStop(t *testing.T) {
	for name, c := range map[string]struct {
		file storage.FileType
		edit func(t *testing.T, b []byte) []byte
		told bool // that something is lost
	}{
		"untouched": {storage.TypeManifest, func(_ *testing.T, b []byte) []byte { return b }, false},
		"manifest without its last record": {
			storage.TypeManifest,
			func(t *testing.T, b []byte) []byte {
				all := records(t, b)
				return memdisk.Journal(all[:len(all)-1])
			}, true,
		},
		"manifest without all but its first record": {storage.TypeManifest, func(t *testing.T, b []byte) []byte { return memdisk.Journal(records(t, b)[:1]) }, true},
		"manifest with a damaged last record": {
			storage.TypeManifest,
			func(_ *testing.T, b []byte) []byte {
				b[len(b)-2] ^= 4
				return b
			}, true,
		},
		"manifest with half a record more than it needs": {storage.TypeManifest, func(_ *testing.T, b []byte) []byte { return append(b, b[:20]...) }, false},
		"manifest with zeros at its end":                 {storage.TypeManifest, func(_ *testing.T, b []byte) []byte { return append(b, make([]byte, 300)...) }, false},
		"journals removed":                               {storage.TypeJournal, func(*testing.T, []byte) []byte { return nil }, true},
	} {
		t.Run(name, func(t *testing.T) {
			live := memdisk.New()
			cfg := small(t, live)
			s := mustOpen(t, cfg)
			for i := range 100 { // some journals become tables, each with a record of the manifest
				mustPut(t, s, testKey(i), strings.Repeat("x", 500))
			}
			require.NoError(t, wait(s))
			killed := live.Crash(memdisk.Everything, nil)
			mustClose(t, s)
			for _, fd := range killed.Files() {
				if fd.Type == c.file {
					killed.Edit(fd, func(b []byte) []byte { return c.edit(t, b) })
				}
			}
			again := mustOpen(t, small(t, killed))
			defer mustClose(t, again)
			missing := 0
			for i := range 100 {
				object, _, err := again.Get(testKey(i))
				require.NoError(t, err)
				if object == nil {
					missing++
				}
			}
			// Losing a last record that describes a compaction loses no data if the compaction's
			// input still exists.
			harmless := c.file == storage.TypeManifest && missing == 0
			told := reportsLoss(t, again)
			if !c.told || !harmless {
				assert.Equal(t, c.told, told, "loss reported, with %d of 100 keys missing", missing)
			}
			if !c.told || c.file == storage.TypeManifest {
				assert.Zero(t, missing, "missing keys")
			}
		})
	}
}

// Data loss that a start has detected stays on record, however early that start is interrupted by
// kill -9 or power loss.
func TestDetectedLossSurvivesInterruptedStart(t *testing.T) {
	for name, lose := range map[string]func(*memdisk.Disk){
		"journal removed": func(d *memdisk.Disk) {
			for _, fd := range d.Files() {
				if fd.Type == storage.TypeJournal {
					d.Edit(fd, func([]byte) []byte { return nil })
				}
			}
		},
		"database removed": func(d *memdisk.Disk) {
			for _, fd := range d.Files() {
				d.Edit(fd, func([]byte) []byte { return nil })
			}
			assert.NoError(t, d.SetMeta(storage.FileDesc{}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			live := memdisk.New()
			cfg := small(t, live)
			s := mustOpen(t, cfg)
			mustPut(t, s, testKey(1), "v")
			require.NoError(t, wait(s))
			killed := live.Crash(memdisk.Everything, nil)
			mustClose(t, s)
			unclean(t, cfg.Dir)
			lose(killed)
			var broken []Config
			_, end := underFault(killed, func(op memdisk.Op, _ storage.FileDesc) error {
				if op == memdisk.OpRead || op == memdisk.OpOpen {
					return nil
				}
				for _, residue := range []memdisk.Residue{memdisk.Nothing, memdisk.Everything} {
					at := small(t, killed.Crash(residue, nil))
					copyDir(t, at.Dir, cfg.Dir)
					broken = append(broken, at)
				}
				return nil
			})
			cfg.Backend = killed
			again := mustOpen(t, cfg)
			end()
			assert.True(t, reportsLoss(t, again), "loss is not told")
			mustClose(t, again)
			require.GreaterOrEqual(t, len(broken), 10, "crash points")
			for i, at := range broken {
				s := mustOpen(t, at)
				if !reportsLoss(t, s) {
					t.Errorf("start broken off at place %d: loss is not told", i)
				}
				mustClose(t, s)
			}
		})
	}
}

// After a clean shutdown, a corrupt journal means data loss. That still holds if the next start is
// interrupted before it has read the journal.
func TestCleanShutdownSurvivesInterruptedStart(t *testing.T) {
	live := memdisk.New()
	cfg := small(t, live)
	s := mustOpen(t, cfg)
	for i := range 20 { // in the journal alone
		mustPut(t, s, testKey(i), "v")
	}
	mustClose(t, s)
	for _, fd := range live.Files() {
		if fd.Type == storage.TypeJournal {
			live.Rot(fd, func(b []byte) { b[len(b)/2] ^= 1 })
		}
	}
	var broken []Config
	suspected := 0
	_, end := underFault(live, func(memdisk.Op, storage.FileDesc) error {
		at := small(t, nil)
		at.Dir = filepath.Join(at.Dir, "data")
		moveDir(t, at.Dir, cfg.Dir)
		at.Backend = live.Crash(memdisk.Everything, nil)
		broken = append(broken, at)
		if node := identityOf(t, at.Dir); node.CleanShutdown != nil && node.Salvage == nil {
			suspected++
		}
		return nil
	})
	again := mustOpen(t, cfg)
	end()
	assert.True(t, reportsLoss(t, again), "the loss is not told")
	mustClose(t, again)
	if suspected == 0 {
		t.Errorf("of %d broken starts none was between the mark and the finding", len(broken))
	}
	for i, at := range broken {
		s := mustOpen(t, at)
		if !reportsLoss(t, s) {
			t.Errorf("broken off at place %d: the loss is not told", i)
		}
		mustClose(t, s)
	}
}

// After a clean shutdown, power is lost in a start that has created a manifest but not yet recorded
// itself. A torn end of that manifest is not data loss.
func TestTornManifestOfInterruptedStart(t *testing.T) {
	live := memdisk.New()
	cfg := small(t, live)
	s := mustOpen(t, cfg)
	mustPut(t, s, testKey(1), "v")
	mustClose(t, s)
	stopped := s.dir.Identity().CleanShutdown
	s = mustOpen(t, cfg)
	killed := live.Crash(memdisk.Everything, nil)
	mustClose(t, s)
	err := s.dir.UpdateIdentity(func(node *directory.Identity) { node.CleanShutdown = stopped })
	require.NoError(t, err)
	manifest, err := killed.GetMeta()
	require.NoError(t, err)
	require.True(t, killed.Edit(manifest, func(b []byte) []byte { return append(b, b[:20]...) }), "cannot edit %v", manifest)
	cfg.Backend = killed
	again := mustOpen(t, cfg)
	defer mustClose(t, again)
	wantValues(t, again, testKey(1), "v")
	if reportsLoss(t, again) {
		t.Errorf("told as lost: %s", again.Stats().DataLoss)
	}
}
