package memdisk

import (
	"errors"
	"io"
	"io/fs"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

func writeTo(t *testing.T, d *Disk, fd storage.FileDesc, content string, sync bool) {
	t.Helper()
	w, err := d.Create(fd)
	if err == nil {
		_, err = w.Write([]byte(content))
	}
	if err == nil && sync {
		err = errors.Join(w.Sync(), d.SyncDir())
	}
	err = errors.Join(err, w.Close())
	require.NoError(t, err)
}

func contentOf(t *testing.T, d storage.Storage, fd storage.FileDesc) string {
	t.Helper()
	r, err := d.Open(fd)
	if errors.Is(err, fs.ErrNotExist) {
		return "(none)"
	}
	require.NoError(t, err)
	b, err := io.ReadAll(r)
	require.NoError(t, err)
	return string(b)
}

// Corruption is immediately visible to open readers, but not on other disks.
func TestRot(t *testing.T) {
	d := New()
	writeTo(t, d, table, "abc", true)
	other := d.Clone()
	r, err := d.Open(table)
	require.NoError(t, err)
	assert.True(t, d.Rot(table, func(b []byte) { b[1] = 'X' }), "the table has rotted")
	assert.False(t, d.Rot(journal, func([]byte) {}), "the journal has rotted")
	b, err := io.ReadAll(r)
	assert.NoError(t, err)
	assert.Equal(t, "aXc", string(b))
	assert.Equal(t, "abc", contentOf(t, other, table), "the other disk")
}
