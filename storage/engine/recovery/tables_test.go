package recovery

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/table"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/storage/engine/disk"
)

// A repaired table is readable for any block length: no block is mistaken for the footer.
func TestRepairedTableCanBeRead(t *testing.T) {
	files := memdisk.New()
	d := disk.New(files, func(error) {}, func(int64) error { return nil })
	validate := func(k, _ []byte) error {
		if k[0] == 'i' {
			return errors.New("nonsense")
		}
		return nil
	}
	put := []byte{1, 0, 0, 0, 0, 0, 0, 0} // how goleveldb's key of a value ends
	noise := make([]byte, 64)
	for i := range noise {
		noise[i] = byte(7 * i * i)
	}
	for size := range 64 {
		fd := storage.FileDesc{Type: storage.TypeTable, Num: int64(1000 + size)}
		file, err := files.Create(fd)
		require.NoError(t, err)
		w := table.NewWriter(file, &opt.Options{Comparer: internalKeyComparer{}}, nil, 0)
		err = errors.Join(
			w.Append(append([]byte("ix"), put...), []byte("nonsense")),
			w.Append(append([]byte("note"), put...), noise[:size]),
			w.Close(), repairTable(d, fd, validate))
		require.NoError(t, err)
		repaired, err := d.Open(fd)
		require.NoError(t, err)
		found := 0
		damaged, err := ScanTableRecords(repaired, fd, validate, func(_, _ []byte) error {
			found++
			return nil
		})
		require.NoError(t, err, "a value of %d bytes", size)
		require.False(t, damaged, "a value of %d bytes", size)
		assert.Equal(t, 1, found, "a value of %d bytes", size)
	}
}

// A repaired table keeps the size recorded in the manifest, whichever block size it was written
// with. Otherwise the manifest would be rebuilt, with all tables in level 0.
func TestRepairedTableKeepsItsSize(t *testing.T) {
	for _, blockSize := range []int{4 << 10, 8 << 10} {
		files := memdisk.New()
		d := disk.New(files, func(error) {}, func(int64) error { return nil })
		fd := storage.FileDesc{Type: storage.TypeTable, Num: 1}
		file, err := files.Create(fd)
		require.NoError(t, err)
		options := &opt.Options{Comparer: internalKeyComparer{}, BlockSize: blockSize}
		w := table.NewWriter(file, options, nil, 0)
		for n := range 20_000 {
			key := fmt.Appendf(nil, "d%08d\x01\x00\x00\x00\x00\x00\x00\x00", n)
			value := fmt.Appendf(nil, `{"id":%d,"status":"shipped","carrier":"parcel post"}`, n)
			err = errors.Join(err, w.Append(key, value))
		}
		err = errors.Join(err, w.Close())
		require.NoError(t, err)
		files.Rot(fd, func(b []byte) { b[100] ^= 1 })
		err = repairTable(d, fd, func(_, _ []byte) error { return nil })
		size, serr := d.FileSize(fd)
		require.NoError(t, err, "blocks of %d", blockSize)
		require.NoError(t, serr, "blocks of %d", blockSize)
		assert.Equal(t, int64(w.BytesLen()), size, "blocks of %d", blockSize)
	}
}
