package disk

import (
	"bytes"
	"encoding/binary"
	"errors"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	leveljournal "github.com/syndtr/goleveldb/leveldb/journal"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// Each record of a manifest is reported once it is synced, wherever it begins and ends in a block.
func TestOnEdit(t *testing.T) {
	d := testDisk(storage.NewMemStorage())
	var got []ManifestEdit
	d.OnManifestEdit(func(e ManifestEdit) { got = append(got, e) })
	file, err := d.Create(storage.FileDesc{Type: storage.TypeManifest, Num: 1})
	require.NoError(t, err)
	records := leveljournal.NewWriter(file)
	commit := func(record []byte) error {
		got = nil
		w, err := records.Next()
		if err == nil {
			_, err = w.Write(record)
		}
		err = errors.Join(err, records.Flush())
		require.NoError(t, err, "before the sync")
		require.Nil(t, got, "before the sync")
		return file.Sync()
	}
	// The records end at each of the last bytes of a block, and some take several blocks.
	for i := range 200 {
		size := []int{2*framingBlock - len(file.(*manifestFile).tail) - i/4, 1, 3 * framingBlock, 0}
		key := bytes.Repeat([]byte{'k'}, size[i%4])
		record := []byte{fieldJournal, 9, fieldDelTable, 1, 5, fieldAddTable, 2, 5, 99, 1, 'a'}
		record = append(binary.AppendUvarint(record, uint64(len(key))), key...)
		want := []ManifestEdit{{
			Snapshot: i == 0, Journal: 9, Removed: []Table{{Level: 1, Number: 5}},
			Added: []Table{{Level: 2, Number: 5, Size: 99, First: []byte("a"), Last: key}},
		}}
		err := commit(record)
		require.NoError(t, err, "record %d", i)
		require.Equal(t, want, got, "record %d", i)
	}
	err = commit([]byte{99})
	require.ErrorIs(t, err, ErrFailed, "an invalid record")
	assert.Nil(t, got, "an invalid record")
}
