package storage

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// withStoreInVirtualTime runs a test on a small store.
func withStoreInVirtualTime(t *testing.T, test func(t *testing.T, s *Store, live *memdisk.Disk)) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(time.Minute) // a goroutine of goleveldb outlives Close
		live := memdisk.New()
		s := mustOpen(t, small(t, live))
		defer mustClose(t, s)
		test(t, s, live)
	})
}

// obsoleteTablesAfterOverwrites makes compactions replace tables, and counts those that stay on the disk.
func obsoleteTablesAfterOverwrites(t *testing.T, s *Store, live *memdisk.Disk) int {
	rng := rand.NewChaCha8([32]byte{})
	for i := range 100 {
		mustPut(t, s, ring.NewKey("hot", fmt.Sprint(i%10)), noise(rng, 1000))
	}
	require.NoError(t, s.db.CompactRange(util.Range{}))
	time.Sleep(time.Second)
	synctest.Wait()

	files, err := live.List(storage.TypeTable)
	require.NoError(t, err)
	var stats leveldb.DBStats
	require.NoError(t, s.db.Stats(&stats))
	obsolete := len(files)
	for _, count := range stats.LevelTablesCounts {
		obsolete -= count
	}
	return obsolete
}

func TestWaitingScanKeepsNoObsoleteTables(t *testing.T) {
	for name, scan := range map[string]func(s *Store, visit func()) error{
		"records": func(s *Store, visit func()) error {
			return s.db.scan(record.KeySpaceRange(record.SpaceHint), func(_, _ []byte) error {
				visit()
				return nil
			})
		},
		"listing": func(s *Store, visit func()) error {
			return s.Listing().List("b", "", allPartitions(), -1, "", func(int, string, vclock.State) bool {
				visit()
				return true
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withStoreInVirtualTime(t, func(t *testing.T, s *Store, live *memdisk.Disk) {
				for i := range 3 {
					mustPut(t, s, plainKey(i), "v")
					require.NoError(t, s.Hints().AddHint(damageTarget, plainKey(i), nil))
				}
				var obsolete []int
				require.NoError(t, scan(s, func() { obsolete = append(obsolete, obsoleteTablesAfterOverwrites(t, s, live)) }))
				assert.Equal(t, []int{0, 0, 0}, obsolete)
			})
		})
	}
}

// The removal of a dropped index waits for admission control, and leaves the other indexes alone.
func TestDroppedIndexKeepsNoObsoleteTables(t *testing.T) {
	withStoreInVirtualTime(t, func(t *testing.T, s *Store, live *memdisk.Disk) {
		const keys = entryDeletesPerBatch + 100
		mustSetIndexes(t, s, map[string][]string{"people": {"a", "b", "c"}})
		for i := range keys {
			update(t, s, ring.NewKey("people", fmt.Sprint(i)), jsonValue(`{"a":1,"b":2,"c":3}`))
		}
		s.db.background.Wait()
		countEntries := func() (count int) {
			require.NoError(t, s.db.scan(record.KeySpaceRange(record.SpaceFields), func(_, _ []byte) error {
				count++
				return nil
			}))
			return count
		}
		time.Sleep(time.Second)
		synctest.Wait()

		s.db.backlog.ofLevels.Store(int64(admission.StopsAll))
		mustSetIndexes(t, s, map[string][]string{"people": {"b"}})
		time.Sleep(2 * iteratorLifetime)
		var stats leveldb.DBStats
		require.NoError(t, s.db.Stats(&stats))
		assert.Zero(t, stats.AliveIterators)
		require.Greater(t, countEntries(), keys, "the removal is not waiting")

		assert.Zero(t, obsoleteTablesAfterOverwrites(t, s, live))
		s.db.background.Wait()
		assert.Equal(t, keys, countEntries())
	})
}

// A scan that renews its iterator after every record visits each key once, in both directions, and its
// arguments stay valid meanwhile.
func TestRenewedScanVisitsEachKeyOnce(t *testing.T) {
	for _, reverse := range []bool{false, true} {
		withStoreInVirtualTime(t, func(t *testing.T, s *Store, _ *memdisk.Disk) {
			want := []string{"~a", "~a\x00", "~a\x00\x00", "~b", "~c"}
			for _, key := range append([]string{"~", "~c\x00"}, want...) {
				require.NoError(t, s.db.Put([]byte(key), []byte(key), nil))
			}
			require.NoError(t, s.db.CompactRange(util.Range{}))

			var got []string
			keys := scanRange{Start: []byte("~a"), Limit: []byte("~c\x00"), reverse: reverse}
			require.NoError(t, readRange(s.db, keys, nil, func(dbKey, value []byte) bool {
				time.Sleep(2 * iteratorLifetime)
				assert.Equal(t, dbKey, value)
				got = append(got, string(dbKey))
				return len(got) < 10
			}))
			if reverse {
				slices.Reverse(got)
			}
			assert.Equal(t, want, got)
		})
	}
}

func TestWaitingIndexScanReadsOneMoment(t *testing.T) {
	withStoreInVirtualTime(t, func(t *testing.T, s *Store, _ *memdisk.Disk) {
		require.NoError(t, s.db.Put([]byte("~a"), nil, nil))
		require.NoError(t, s.db.Put([]byte("~b"), nil, nil))
		var got []string
		_, err := s.db.scanIndex(*util.BytesPrefix([]byte("~")), false, func(dbKey, _ []byte) (bool, error) {
			got = append(got, string(dbKey))
			time.Sleep(2 * iteratorLifetime)
			return true, s.db.Delete([]byte("~b"), nil)
		})
		require.NoError(t, err)
		assert.Equal(t, []string{"~a", "~b"}, got)
	})
}
