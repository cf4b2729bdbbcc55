package storage

import (
	"bytes"
	"errors"
	"runtime/debug"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/storage/record"
)

// The reclaimer measures ranges while the store may be closing. goleveldb must stay open until then.
func TestCloseWaitsForSizeOf(t *testing.T) {
	disk := memdisk.New()
	s := mustOpen(t, small(t, disk))
	s.db.background.Wait()
	mustPut(t, s, testKey(0), "x")
	require.NoError(t, s.db.CompactRange(util.Range{})) // the new table is not open yet

	closed := make(chan error, 1)
	var once sync.Once
	disk.Inject(func(memdisk.Op, storage.FileDesc) error {
		if !bytes.Contains(debug.Stack(), []byte("leveldb.(*DB).SizeOf")) {
			return nil
		}
		once.Do(func() {
			go func() { closed <- s.Close() }()
			time.Sleep(100 * time.Millisecond)
			assert.False(t, s.db.isClosing(), "Close has not waited")
		})
		return nil
	})
	_, err := s.db.SizeOf([]util.Range{*record.KeySpaceRange(record.SpaceData)})
	assert.NoError(t, err)
	once.Do(func() { closed <- errors.New("SizeOf has not read from the disk") })
	assert.NoError(t, <-closed)
}
