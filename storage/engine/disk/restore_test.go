package disk

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// goleveldb closes a full journal before its records are in a table.
func TestClosedJournalIsRestored(t *testing.T) {
	dir := t.TempDir()
	files, err := OpenFiles(dir, func(err error) { t.Error(err) })
	require.NoError(t, err)
	defer func() { assert.NoError(t, files.Close()) }()
	require.NoError(t, files.SetMeta(storage.FileDesc{Type: storage.TypeManifest}))
	fd := storage.FileDesc{Type: storage.TypeJournal, Num: 1}
	writer, err := files.Create(fd)
	require.NoError(t, err)
	_, err = writer.Write([]byte("records"))
	require.NoError(t, err)
	require.NoError(t, writer.Close())

	path := filepath.Join(dir, fd.String())
	require.NoError(t, os.Remove(path))
	deleted, err := files.RestoreDeleted()
	require.NoError(t, err)
	assert.Equal(t, []string{fd.String()}, deleted)
	contents, err := os.ReadFile(path)
	require.NoError(t, err)
	assert.Equal(t, "records", string(contents))
}
