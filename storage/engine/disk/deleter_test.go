package disk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// files opens what a store on real files writes to.
func files(t *testing.T, path string) *Files {
	t.Helper()
	d, err := OpenFiles(path, func(err error) { t.Error(err) })
	require.NoError(t, err)
	return d
}

func names(t *testing.T, path string) map[string]bool {
	t.Helper()
	entries, err := os.ReadDir(path)
	require.NoError(t, err)
	out := map[string]bool{}
	for _, e := range entries {
		out[e.Name()] = true
	}
	return out
}

// A large file is away for goleveldb at once, and bit by bit for the file system; a store that
// closes does not wait for the rests, and one that was killed meanwhile leaves the next to go on.
func TestLargeFilesAreRemovedInPieces(t *testing.T) {
	path := t.TempDir()
	d := files(t, path)
	write := func(fd storage.FileDesc, size int) {
		w, err := d.Create(fd)
		require.NoError(t, err)
		_, err = w.Write(make([]byte, size))
		require.NoError(t, err)
		require.NoError(t, w.Close())
	}
	large, small := storage.FileDesc{Type: storage.TypeJournal, Num: 1},
		storage.FileDesc{Type: storage.TypeTable, Num: 2}
	write(large, 40*truncateStep)
	write(small, truncateStep)
	for _, fd := range []storage.FileDesc{large, small} {
		require.NoError(t, d.Remove(fd))
	}
	fds, err := d.List(storage.TypeAll)
	require.NoError(t, err)
	assert.Empty(t, fds, "files that goleveldb sees")
	left := names(t, path)
	assert.Contains(t, left, large.String()+deletingSuffix, "a large file is deleted gradually")
	assert.NotContains(t, left, small.String(), "a small file is deleted at once")
	for last, deadline := int64(40*truncateStep), time.Now().Add(time.Minute); ; {
		info, err := os.Stat(filepath.Join(path, large.String()+deletingSuffix))
		if errors.Is(err, fs.ErrNotExist) {
			break
		}
		require.NoError(t, err)
		require.LessOrEqual(t, info.Size(), last)
		require.Less(t, time.Now(), deadline, "%d bytes are left at the deadline", info.Size())
		last = info.Size()
		time.Sleep(time.Millisecond) // a poll, bounded by the deadline
	}

	write(large, truncateStep)
	if err := os.Truncate(filepath.Join(path, large.String()), 1000*truncateStep); err != nil {
		// its rests take 5 s
		t.Fatal(err)
	}
	began := time.Now()
	require.NoError(t, d.Remove(large))
	require.NoError(t, d.Close())
	if names(t, path)[large.String()+deletingSuffix] {
		t.Errorf("still there when the store has closed, after %v", time.Since(began))
	}

	require.NoError(t, os.WriteFile(filepath.Join(path, "000007.log"+deletingSuffix), make([]byte, 3*truncateStep), 0o600))
	d = files(t, path)
	require.NoError(t, d.Close())
	if names(t, path)["000007.log"+deletingSuffix] {
		t.Error("what a killed process left is still there")
	}
	assert.ErrorIs(t, d.Remove(large), storage.ErrClosed, "after Close")
}

// Many files that wait are removed without rests, so that they cannot pile up.
func TestManyRemovedFilesDoNotWait(t *testing.T) {
	path := t.TempDir()
	gone := &fileDeleter{path: path, closing: make(chan struct{}), queue: make(chan string, 2*maxPacedBacklog)}
	for range maxPacedBacklog {
		gone.queue <- ""
	}
	if !gone.pause() {
		t.Error("few files hurry")
	}
	gone.queue <- ""
	if gone.pause() {
		t.Error("many files rest")
	}
	gone.queue = nil
	close(gone.closing)
	if gone.pause() {
		t.Error("rests while the store closes")
	}
}

// A snapshot made with "cp -al" shares its tables with the database.
func TestRemovingAFileKeepsItsHardLinks(t *testing.T) {
	const size = 2 * truncateStep
	table := filepath.Join(t.TempDir(), "000001.ldb"+deletingSuffix)
	require.NoError(t, os.WriteFile(table, make([]byte, size), 0o600))
	snapshot := filepath.Join(t.TempDir(), "000001.ldb")
	require.NoError(t, os.Link(table, snapshot))

	deleter := &fileDeleter{}
	require.NoError(t, deleter.remove(table))

	_, err := os.Stat(table)
	assert.ErrorIs(t, err, fs.ErrNotExist, "the table was not removed")
	info, err := os.Stat(snapshot)
	require.NoError(t, err)
	if info.Size() != size {
		t.Errorf("the snapshot has %d bytes, want %d", info.Size(), size)
	}
}
