package memdisk

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

var (
	journal  = storage.FileDesc{Type: storage.TypeJournal, Num: 1}
	table    = storage.FileDesc{Type: storage.TypeTable, Num: 2}
	manifest = storage.FileDesc{Type: storage.TypeManifest, Num: 3}
)

// script runs operations, and fails the test if one fails.
type script struct {
	t *testing.T
	*Disk
}

func (s script) create(fd storage.FileDesc) storage.Writer {
	s.t.Helper()
	w, err := s.Create(fd)
	require.NoError(s.t, err)
	return w
}

func (s script) write(w storage.Writer, text string) {
	s.t.Helper()
	n, err := io.WriteString(w, text)
	require.NoError(s.t, err, "wrote %d of %q", n, text)
	require.Equal(s.t, len(text), n, "wrote %d of %q", n, text)
}

func (s script) ok(err error) {
	s.t.Helper()
	require.NoError(s.t, err)
}

// saved writes a file durably.
func (s script) saved(fd storage.FileDesc, text string) {
	s.t.Helper()
	w := s.create(fd)
	s.write(w, text)
	s.ok(w.Sync())
	s.ok(w.Close())
	s.ok(s.SyncDir())
}

// content returns the contents of a file, or "none" if it does not exist.
func (s script) content(d *Disk, fd storage.FileDesc) string {
	s.t.Helper()
	r, err := d.Open(fd)
	if errors.Is(err, os.ErrNotExist) {
		return "none"
	}
	s.ok(err)
	got, err := io.ReadAll(r)
	s.ok(err)
	s.ok(r.Close())
	return string(got)
}

func (s script) want(d *Disk, fd storage.FileDesc, want string) {
	s.t.Helper()
	if got := s.content(d, fd); got != want {
		s.t.Errorf("%s has %q, want %q", fd, got, want)
	}
}

func TestCrash(t *testing.T) {
	s := script{t, New()}
	s.saved(table, "old")
	w := s.create(journal)
	s.write(w, "synced")
	s.ok(w.Sync())
	s.want(s.Crash(Nothing, nil), journal, "none") // the directory entry is not synced
	s.ok(s.SyncDir())
	s.write(w, " not")
	s.ok(s.Remove(table))
	gone := s.Crash(Nothing, nil)
	s.want(gone, journal, "synced")
	s.want(gone, table, "old")
	all := s.Crash(Everything, nil)
	s.want(all, journal, "synced not")
	s.want(all, table, "none")
	seen := map[string]bool{}
	for seed := range uint64(100) {
		some := s.Crash(Something, rand.New(rand.NewPCG(seed, 1)))
		got := s.content(some, journal)
		require.Regexp(t, "^synced", got)
		require.LessOrEqual(t, len(got), len("synced not"), "%q", got)
		seen[got+s.content(some, table)] = true
	}
	assert.GreaterOrEqual(t, len(seen), 10, "different disks after 100 crashes")
	if got, want := gone.Used(), int64(len("synced")+len("old")); got != want {
		t.Errorf("%d bytes are found, want %d", got, want)
	}
}

func TestManifestSyncsTheDirectory(t *testing.T) {
	s := script{t, New()}
	s.create(journal)
	w := s.create(manifest)
	s.ok(w.Sync())
	s.want(s.Crash(Nothing, nil), journal, "")
	s.ok(s.SetMeta(manifest))
	got, err := s.Crash(Nothing, nil).GetMeta()
	require.NoError(t, err)
	assert.Equal(t, manifest, got)
	s.ok(s.Rename(manifest, storage.FileDesc{Type: storage.TypeManifest, Num: 9}))
	_, err = s.GetMeta()
	assert.ErrorIs(t, err, os.ErrNotExist)
}

func TestOps(t *testing.T) {
	s := script{t, New()}
	w := s.create(journal)
	s.write(w, "abc")
	r, err := s.Open(journal)
	s.ok(err)
	s.write(w, "def") // after the reader's end
	got := make([]byte, 10)
	n, err := r.ReadAt(got, 1)
	assert.ErrorIs(t, err, io.EOF)
	assert.Equal(t, "bc", string(got[:n]))
	s.ok(w.Close())
	for what, err := range map[string]error{"close": w.Close(), "sync": w.Sync()} {
		assert.ErrorIs(t, err, errClosed, "%s of a closed file", what)
	}
	_, err = w.Write([]byte("x"))
	assert.ErrorIs(t, err, errClosed, "write to a closed file")
	assert.ErrorIs(t, s.Remove(table), os.ErrNotExist)
	assert.ErrorIs(t, s.Rename(table, journal), os.ErrNotExist)
	_, err = s.Create(storage.FileDesc{})
	assert.ErrorIs(t, err, storage.ErrInvalidFile)
	s.saved(table, "t")
	tables, err := s.List(storage.TypeTable)
	assert.NoError(t, err)
	assert.Equal(t, []storage.FileDesc{table}, tables)
	lock, err := s.Lock()
	s.ok(err)
	_, err = s.Lock()
	assert.ErrorIs(t, err, storage.ErrLocked, "locked twice")
	lock.Unlock()
	_, err = s.Lock()
	s.ok(err)
}

// A killed process's unsynced bytes are visible to the next process, but still not durable.
func TestClone(t *testing.T) {
	s := script{t, New()}
	s.saved(table, "saved")
	s.ok(s.Rename(table, journal))
	w := s.create(table)
	s.write(w, "new")
	next := script{t, s.Clone()}
	s.write(w, " and more")
	s.ok(w.Sync())
	s.ok(s.SyncDir())
	next.want(next.Disk, table, "new")
	next.want(next.Disk, journal, "saved")
	lost := next.Crash(Nothing, nil)
	next.want(lost, table, "saved")
	next.want(lost, journal, "none")
	if got, want := next.Used(), int64(len("new")+len("saved")); got != want {
		t.Errorf("%d bytes used, want %d", got, want)
	}
	next.ok(next.SyncDir())
	next.want(next.Crash(Nothing, nil), table, "") // the file exists, but is empty
	next.want(next.Crash(Nothing, nil), journal, "saved")
}

// goleveldb runs on the disk, and recovers after its process is killed.
func TestDatabase(t *testing.T) {
	disk := New()
	db, err := leveldb.Open(disk, &opt.Options{WriteBuffer: 4 << 10})
	require.NoError(t, err)
	key := func(i int) []byte { return []byte{byte(i >> 8), byte(i)} }
	for i := range 1000 {
		require.NoError(t, db.Put(key(i), bytes.Repeat(key(i), 50), nil))
	}
	found := disk.Crash(Everything, nil) // goleveldb alone does not sync the name of a new journal
	require.NoError(t, db.Close())
	db, err = leveldb.Open(found, nil)
	require.NoError(t, err)
	for i := range 1000 {
		got, err := db.Get(key(i), nil)
		require.NoError(t, err, "key %d", i)
		require.Equal(t, bytes.Repeat(key(i), 50), got, "key %d", i)
	}
	require.NoError(t, db.Close())
	var sum int64
	for _, fd := range found.Files() {
		sum += int64(len(script{t, found}.content(found, fd)))
	}
	assert.NotZero(t, sum)
	assert.Equal(t, sum, found.Used())
}
