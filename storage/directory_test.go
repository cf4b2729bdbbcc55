package storage

import (
	"bytes"
	"cmp"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/storage/engine/directory"
)

// tree reads all files of a directory but the lock file.
func tree(t *testing.T, dir string) map[string]string {
	t.Helper()
	out := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || e.Name() == lockName {
			return err
		}
		b, err := os.ReadFile(path)
		out[path] = string(b)
		return err
	})
	require.NoError(t, err)
	return out
}

func TestDirectoryInUseIsRefusedUntouched(t *testing.T) {
	cfg := Config{Dir: t.TempDir()}
	s := mustOpen(t, cfg)
	mustPut(t, s, testKey(1), "v")
	before := tree(t, cfg.Dir)
	_, err := Open(cfg)
	require.ErrorIs(t, err, ErrLocked)
	require.ErrorContains(t, err, strconv.Itoa(os.Getpid()))
	if after := tree(t, cfg.Dir); !maps.Equal(before, after) {
		t.Fatalf("files after a refused start: got %.200q, want %.200q", after, before)
	}
	mustPut(t, s, testKey(1), "w")
	mustClose(t, s)
	mustClose(t, mustOpen(t, cfg))
}

// A store that is reopened while its volume is unmounted finds an empty directory, or none. It must
// not create a new node there.
func TestUnmountedVolume(t *testing.T) {
	cfg := Config{Dir: filepath.Join(t.TempDir(), "data")}
	s := mustOpen(t, cfg)
	id := s.NodeID()
	mustClose(t, s)
	cfg.MustExist = true
	require.NoError(t, os.Rename(cfg.Dir, cfg.Dir+".away"))
	if _, err := Open(cfg); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without the directory: got %v, want that it does not exist", err)
	}
	require.NoError(t, os.Mkdir(cfg.Dir, 0o700), "the directory was made")
	if _, err := Open(cfg); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("with an empty directory: got %v, want that there is no node", err)
	}
	assert.NoError(t, os.Remove(cfg.Dir), "something was left where the volume belongs")
	require.NoError(t, os.Rename(cfg.Dir+".away", cfg.Dir))
	s = mustOpen(t, cfg)
	if got := s.NodeID(); got != id {
		t.Errorf("with the volume back it is node %s, want %s", got, id)
	}
	mustClose(t, s)
}

func TestFirstStartBesideHiddenFiles(t *testing.T) {
	dir := t.TempDir()
	files := []string{".gitkeep", ".DS_Store", ".snapshot/hourly", "lost+found/1"}
	for _, name := range files {
		path := filepath.Join(dir, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.WriteFile(path, nil, 0o600))
	}
	mustClose(t, mustOpen(t, Config{Dir: dir}))
	for _, name := range files {
		assert.FileExists(t, filepath.Join(dir, name))
	}
}

func TestForeignDirectoryIsRefusedUntouched(t *testing.T) {
	const id = `"id":"0123456789abcdef0123456789abcdef"`
	for name, files := range map[string]map[string]string{
		"later format":     {identityName: `{"format":99,` + id + `}`, "db/CURRENT": "x"},
		"no format":        {identityName: `{` + id + `}`},
		"not JSON":         {identityName: "\x00\x00"},
		"malformed id":     {identityName: `{"format":3,"id":"ABC"}`},
		"somebody else's":  {".gitkeep": "", "photo.jpg": "x"},
		"identity removed": {"db/CURRENT": "MANIFEST-000000\n"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for path, content := range files {
				path = filepath.Join(dir, path)
				require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
				require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
			}
			before := tree(t, dir)
			if _, err := Open(Config{Dir: dir}); !errors.Is(err, ErrForeign) {
				t.Fatalf("got %v, want ErrForeign", err)
			}
			if after := tree(t, dir); !maps.Equal(before, after) {
				t.Fatalf("files after a refused start: got %.200q, want %.200q", after, before)
			}
			_, err := os.Stat(filepath.Join(dir, lockName))
			require.ErrorIs(t, err, fs.ErrNotExist, "a refused start left a lock file")
		})
	}
}

func TestFileInPlaceOfTheDirectory(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, nil, 0o600))
	_, err := Open(Config{Dir: path})
	require.ErrorIs(t, err, syscall.ENOTDIR)
	if _, err := Open(Config{}); err == nil {
		t.Fatal("opened without a directory")
	}
}

func TestIdentityAndIncarnation(t *testing.T) {
	cfg := Config{Dir: filepath.Join(t.TempDir(), "a", "b")}
	s := mustOpen(t, cfg)
	id, first := s.NodeID(), s.Incarnation()
	require.Regexp(t, "^[0-9a-f]{32}$", id)
	require.NotZero(t, first, "incarnation")
	mustClose(t, s)
	s = mustOpen(t, cfg)
	require.Equal(t, id, s.NodeID(), "after a clean stop")
	require.Equal(t, first, s.Incarnation(), "after a clean stop")
	require.False(t, s.Stats().UncleanStart, "after a clean stop")
	require.Nil(t, s.dir.Identity().CleanShutdown, "an open store is noted as stopped")
	mustPut(t, s, testKey(1), "v")

	// A copy of the running store's directory is what kill -9 leaves.
	killed := Config{Dir: filepath.Join(t.TempDir(), "copy")}
	copyDir(t, killed.Dir, cfg.Dir)
	mustClose(t, s)
	k := mustOpen(t, killed)
	require.Equal(t, id, k.NodeID(), "after an unclean stop")
	require.NotEqual(t, first, k.Incarnation(), "after an unclean stop")
	require.True(t, k.Stats().UncleanStart, "after an unclean stop")
	wantValues(t, k, testKey(1), "v")
	require.NoError(t, k.Healthy())
	mustClose(t, k)

	// A copy of a cleanly stopped one may be put back at any time: it must not mint the same dots
	// again.
	restored := Config{Dir: filepath.Join(t.TempDir(), "restored")}
	copyDir(t, restored.Dir, cfg.Dir)
	r := mustOpen(t, restored)
	defer mustClose(t, r)
	require.NotEqual(t, first, r.Incarnation(), "a restored copy uses the incarnation again")
}

// Some file systems renumber inodes at each mount. That does not make the directory a copy.
func TestRenumberedInodesAreNotACopy(t *testing.T) {
	cfg := Config{Dir: t.TempDir()}
	s := mustOpen(t, cfg)
	before := s.Incarnation()
	mustClose(t, s)
	if s.dir.Identity().BirthTime == 0 {
		t.Skip("SKIPPED: this file system does not say when a file was made")
	}
	path := filepath.Join(cfg.Dir, identityName)
	b, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, bytes.Replace(b, []byte(`"inode": `), []byte(`"inode": 1`), 1), 0o600)
	}
	require.NoError(t, err)
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	assert.False(t, s.Recovery().IsRestoredOrLossAccepted(), "restored or loss accepted")
	assert.Equal(t, before, s.Incarnation())
}

// An older build must reject the directory rather than mistake objects of a newer format for
// corruption. So a new object format requires a new directory format.
func TestDirectoryKnowsTheFormatOfObjects(t *testing.T) {
	if got := int(object1[0]); got > directory.Format {
		t.Errorf("object format: got %d, want at most the directory format %d", got, directory.Format)
	}
}

func copyDir(t *testing.T, to, from string) {
	t.Helper()
	require.NoError(t, os.CopyFS(to, os.DirFS(from)))
}

// Checks what a start logs and does if files were corrupted while the store was stopped.
func TestCorruptionWhileStopped(t *testing.T) {
	journal := func(f storage.FileDesc) bool { return f.Type == storage.TypeJournal }
	manifest := func(f storage.FileDesc) bool { return f.Type == storage.TypeManifest }
	flip := func(at float64) func([]byte) []byte {
		return func(b []byte) []byte { b[int(at*float64(len(b)))] ^= 0x10; return b }
	}
	for _, c := range []struct {
		name    string
		file    func(storage.FileDesc) bool
		edit    func([]byte) []byte
		clean   bool
		damaged bool // it says so, and serves no reads
	}{
		{"torn journal after a crash", journal, func(b []byte) []byte { return b[:len(b)-3] }, false, false},
		{"flipped bit in the last journal after a crash", journal, flip(0.5), false, false},
		{"flipped bit in a journal after a clean stop", journal, flip(0.5), true, true},
		{"cut journal after a clean stop", journal, func(b []byte) []byte { return b[:0] }, true, true},
		{"removed journal after a clean stop", journal, func([]byte) []byte { return nil }, true, true},
		{"flipped bit in the manifest after a clean stop", manifest, flip(0.9), true, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			live := memdisk.New()
			cfg := small(t, live)
			var logged bytes.Buffer
			cfg.Logger = slog.New(slog.NewJSONHandler(&logged, nil))
			s := mustOpen(t, cfg)
			for i := range 100 {
				mustPut(t, s, testKey(i), strings.Repeat("x", 300))
			}
			for i := 0; i < 100; i += 3 {
				mustPut(t, s, testKey(i), strings.Repeat("y", 300))
			}
			if !c.clean { // leave the disk to the crash, and the directory without a mark
				cfg.Backend = live.Crash(memdisk.Everything, nil)
				mustClose(t, s)
				cfg.Dir = t.TempDir()
			} else {
				mustClose(t, s)
			}
			disk := cfg.Backend.(*memdisk.Disk)
			damaged := slices.DeleteFunc(disk.Files(), func(fd storage.FileDesc) bool { return !c.file(fd) })
			slices.SortFunc(damaged, func(a, b storage.FileDesc) int { return cmp.Compare(a.Num, b.Num) })
			if !c.clean { // a crash tears the end alone
				damaged = damaged[len(damaged)-1:]
			}
			for _, fd := range damaged {
				disk.Edit(fd, c.edit)
			}
			logged.Reset()
			again := mustOpen(t, cfg)
			if what := inconsistent(again); what != "" {
				t.Error(what)
			}
			assert.NotEqual(t, s.Incarnation(), again.Incarnation(), "the incarnation was used again")
			if told := reportsLoss(t, again); told != c.damaged {
				t.Errorf("loss told: %v, want %v", told, c.damaged)
			}
			if loud := strings.Contains(logged.String(), `"level":"ERROR"`); loud != c.damaged {
				t.Errorf("logged as an error: %v, want %v:\n%s", loud, c.damaged, logged.String())
			}
			_, err := put(again, testKey(1), "after")
			assert.NoError(t, err, "cannot be written")
			mustClose(t, again)
			again = mustOpen(t, cfg) // what was lost is still lost
			defer mustClose(t, again)
			if told := reportsLoss(t, again); told != c.damaged {
				t.Errorf("loss told after another start: %v, want %v", told, c.damaged)
			}
			ok, err := again.Recovery().AcceptLoss(again.Recovery().UnacceptedLossID())
			require.NoError(t, err, "accepted")
			assert.Equal(t, c.damaged, ok, "accepted")
		})
	}
}

func TestCleanStopNamesTheFiles(t *testing.T) {
	cfg := Config{Dir: t.TempDir()}
	s := mustOpen(t, cfg)
	mustPut(t, s, testKey(1), "v")
	mustClose(t, s)
	node := identityOf(t, cfg.Dir)
	if node.CleanShutdown == nil {
		t.Fatalf("%+v", node)
	}
	names := slices.Sorted(maps.Keys(node.CleanShutdown.FileSizes))
	require.Len(t, names, 2)
	require.Regexp(t, `\.log$`, names[0])
	require.Regexp(t, "^MANIFEST-", names[1])
	a := node.CleanShutdown.Incarnation
	require.Equal(t, s.Incarnation(), a)
	require.NotZero(t, a)
}
