package storage

import (
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
)

// scannedRanges precede the key spaces with large values.
var scannedRanges = []*util.Range{
	record.LogRange(7, record.LogChanges, 0, math.MaxInt64),
	record.KeySpaceRange(record.SpaceFields),
	record.KeySpaceRange(record.SpaceListing),
}

func assertScansLoadNoLargeValue(t *testing.T, s *Store) {
	t.Helper()
	for _, keys := range scannedRanges {
		assert.Less(t, s.db.ScanOverrun(*keys, largeObject), largeObject, "bytes loaded after %q", keys.Limit)
	}
}

// In level 0, a scan searches every table, even one that has nothing but a large value after its range.
func TestScansLoadNoLargeValuesFromLevelZero(t *testing.T) {
	large := encodedVersion(1, largeObject)
	for name, storeLargeValue := range map[string]func(s *Store, key ring.Key) error{
		"object":   func(s *Store, key ring.Key) error { return s.Merge(key, large) },
		"hint":     func(s *Store, key ring.Key) error { return s.hints.AddHint("n2", key, large) },
		"metadata": func(s *Store, key ring.Key) error { return s.PutMeta(key.Name, large) },
		"object in a batch": func(s *Store, key ring.Key) error {
			writes := []Write{{Key: key, Object: large}}
			s.WriteAll(writes)
			return writes[0].Err
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cfg := small(t, memdisk.New())
				cfg.WriteBuffer = minPaddedMemtable / 2 // each value fills a memtable, which has no other padding
				s := mustOpen(t, cfg)
				defer time.Sleep(time.Minute) // goleveldb leaves a goroutine for a while
				defer mustClose(t, s)
				for i := range 3 {
					require.NoError(t, storeLargeValue(s, testKey(i)))
					time.Sleep(time.Second) // the memtable is flushed
				}
				var stats leveldb.DBStats
				require.NoError(t, s.db.Stats(&stats))
				require.GreaterOrEqual(t, stats.LevelTablesCounts[0], 3, "tables in level 0")
				assertScansLoadNoLargeValue(t, s)
			})
		})
	}
}

// The padding of a large value may have moved to a deeper level, which the test imitates by deleting it.
func TestSmallWritesRestoreThePadding(t *testing.T) {
	withUncachedStore(t, func(t *testing.T, s *Store) {
		synctest.Wait() // the snapshots that the store takes after a start would keep the padding
		large := encodedVersion(1, largeObject)
		require.NoError(t, s.db.putSynced(record.LogKey(7, record.LogBackfill, 0, ""), make([]byte, 8)))
		require.NoError(t, s.Merge(testKey(0), large))
		require.NoError(t, s.hints.AddHint("n2", testKey(0), large))
		require.NoError(t, s.PutMeta("layout", large))
		for _, space := range record.PaddedSpaces {
			require.NoError(t, s.db.putSynced(record.PaddingKey(space), nil))
		}
		require.NoError(t, s.db.CompactRange(util.Range{}))
		for _, keys := range scannedRanges {
			require.GreaterOrEqual(t, s.db.ScanOverrun(*keys, largeObject), largeObject, "bytes loaded after %q without padding", keys.Limit)
		}

		require.NoError(t, s.PutMeta("small", []byte("1")))
		require.NoError(t, s.db.CompactRange(util.Range{}))
		assertScansLoadNoLargeValue(t, s)
	})
}

func TestMemtableIsPaddedOnce(t *testing.T) {
	withUncachedStore(t, func(t *testing.T, s *Store) {
		mustPut(t, s, testKey(0), "first")
		before := s.db.disk.JournalOffset()
		mustPut(t, s, testKey(1), "second")
		assert.Less(t, s.db.disk.JournalOffset()-before, int64(tableBlockSize), "bytes written to the journal")
	})
}

func TestMemtableIsNotPaddedWhileSpaceIsLow(t *testing.T) {
	cfg := small(t, memdisk.New())
	cfg.WriteBuffer = 2 << 20
	cfg.measureVolume = func() (free, total int64, err error) { return 14 << 20, 1 << 30, nil }
	s := mustOpen(t, cfg)
	defer mustClose(t, s)

	found, err := s.db.hasPrefix(record.PaddingKey(record.SpaceData))
	require.NoError(t, err)
	assert.False(t, found, "the store has written padding")
}

// A node reopens its store when the probe succeeds. Under a quota, the volume does not look full.
func TestProbeLeavesRoomForPadding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memdisk.New()
		cfg := small(t, disk)
		cfg.WriteBuffer = 2 << 20
		cfg.measureVolume = func() (free, total int64, err error) { return 1 << 29, 1 << 30, nil }
		s := mustOpen(t, cfg)
		defer time.Sleep(time.Minute) // goleveldb leaves a goroutine for a while
		require.NoError(t, s.db.CompactRange(util.Range{}), "this empties the journal")
		synctest.Wait()

		disk.SetCapacity(disk.Used())
		_, err := put(s, testKey(0), "refused")
		require.Error(t, err)
		for free := int64(0); s.Space().ProbeSpace() != nil; free += 1 << 10 {
			require.Less(t, free, int64(1<<20), "the probe still fails")
			disk.SetCapacity(disk.Used() + free)
		}
		_ = s.Close() // it reports the failed write
		mustClose(t, mustOpen(t, cfg))
	})
}

func TestPaddingIsNotTakenForAChangeLog(t *testing.T) {
	withLoggedStore(t, func(t *testing.T, s *loggedStore) {
		mustPut(t, s.Store, ring.NewKey("b", "a"), strings.Repeat("x", largeObject))
		require.NoError(t, s.db.syncAndWait())
		s.losePower()
		s.maintain()

		key := record.PaddingKey(record.SpaceData)
		value, err := s.db.readRecord(key)
		require.NoError(t, err)
		assert.Equal(t, tableBlockSize, len(value), "bytes of padding after unused logs were deleted")
		assert.NoError(t, record.Validate(key, value), "a scrub would report corruption")
	})
}
