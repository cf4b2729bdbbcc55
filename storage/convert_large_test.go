package storage

import (
	"encoding/json"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/storage/engine/directory"
	"github.com/rondodb/rondo/storage/record"
)

// format12WithLargeValues is fillWithLargeValues as format 12 stores it, with a setting in the caller's metadata.
func format12WithLargeValues(t *testing.T, files *memdisk.Disk) Config {
	cfg := fillWithLargeValues(t, files)
	s := mustOpen(t, cfg)
	require.Empty(t, s.Stats().DataLoss)
	var batch leveldb.Batch
	batch.Put(append([]byte{record.SpaceFormerCallerMetadata}, "setting"...), []byte("value"))
	for _, space := range []byte{record.SpaceData, record.SpaceHint} {
		require.NoError(t, s.db.scan(record.KeySpaceRange(space), func(dbKey, _ []byte) error {
			key, _ := record.ParseOwnerKey(dbKey)
			whole, err := s.db.readWhole(key, dbKey, nil)
			batch.Put(dbKey, whole)
			return err
		}))
	}
	require.NoError(t, s.db.scan(record.KeySpaceRange(record.SpaceParts), func(partKey, _ []byte) error {
		batch.Delete(partKey)
		return nil
	}))
	require.NoError(t, s.db.writeSynced(&batch))
	require.NoError(t, s.db.CompactRange(allKeys))
	require.NoError(t, s.dir.UpdateIdentity(func(identity *directory.Identity) { identity.Format = 12 }))
	mustClose(t, s)
	cfg.measureVolume = func() (free, total int64, _ error) { return 16 << 20, 160 << 20, nil } // for several steps
	return cfg
}

// awaitConversion checks that a store ends up without large records, and returns how many values it has lost.
func awaitConversion(t *testing.T, s *Store) (missing int) {
	time.Sleep(10 * time.Minute)
	require.False(t, s.dir.Identity().NeedsSplit, "the conversion has not ended")
	for _, space := range []byte{record.SpaceData, record.SpaceHint} {
		require.NoError(t, s.db.scan(record.KeySpaceRange(space), func(dbKey, value []byte) error {
			assert.Less(t, len(value), 1000, "bytes of the record %q", dbKey)
			return nil
		}))
	}
	for i := range largeKeys {
		assert.False(t, s.db.MayLoadLargeBlock(plainKey(i).Token), "a large block is left")
	}
	missing, err := readLargeValues(t, s)
	require.NoError(t, err)
	assert.Empty(t, s.miscounted(t))
	wantConsistent(t, s)
	return missing
}

func TestLargeValuesAreConvertedInTheBackground(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(2 * time.Second) // a goroutine of goleveldb outlasts Close
		s := mustOpen(t, format12WithLargeValues(t, memdisk.New()))
		defer mustClose(t, s)
		setting, err := s.GetMeta("setting")
		require.NoError(t, err)
		assert.Equal(t, "value", string(setting))
		missing, err := readLargeValues(t, s)
		require.NoError(t, err)
		assert.Zero(t, missing, "before the conversion")
		assert.Len(t, nthLargeObject(3), s.ReadSize(plainKey(3)))

		otherReads := occupy(s.db.memory, readsUser, s.db.memory.Size())
		read := make(chan struct{}, 1)
		go func() {
			mustGet(t, s, plainKey(0))
			read <- struct{}{}
		}()
		synctest.Wait()
		assert.Empty(t, read, "a read of a table with large blocks has not waited for memory")
		otherReads.Release()
		<-read

		assert.Zero(t, awaitConversion(t, s))
	})
}

func TestConversionSurvivesPowerLossAndBitRot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(2 * time.Second) // a goroutine of goleveldb outlasts Close
		live := memdisk.New()
		cfg := format12WithLargeValues(t, live)
		identity := identityOf(t, cfg.Dir)
		identity.CleanShutdown = nil
		identity.FileID = directory.Identity{}.FileID

		var mu sync.Mutex
		var crashed []*memdisk.Disk
		rng := rand.New(rand.NewPCG(1, 2))
		every := effort.Pick(197, 41)
		writes := 0
		live.Inject(func(op memdisk.Op, _ storage.FileDesc) error {
			mu.Lock()
			defer mu.Unlock()
			if op == memdisk.OpRead || op == memdisk.OpOpen {
				return nil
			}
			if writes++; writes%every == 0 {
				crashed = append(crashed, live.Crash(memdisk.Residue(rng.IntN(3)), rng))
			}
			return nil
		})
		s := mustOpen(t, cfg)
		awaitConversion(t, s)
		mustClose(t, s)
		require.GreaterOrEqual(t, len(crashed), 4)

		for i, files := range crashed {
			cfg.Backend = files
			cfg.Dir = t.TempDir()
			hasRot := i%2 == 1
			identity.Salvage = nil
			if hasRot {
				files.FlipBit(rng, storage.TypeTable)
				identity.Salvage = &directory.PendingSalvage{Reason: "a flipped bit"}
			}
			content, err := json.Marshal(identity)
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(filepath.Join(cfg.Dir, identityName), content, 0o600))

			s := mustOpen(t, cfg)
			if missing := awaitConversion(t, s); hasRot {
				assert.LessOrEqual(t, missing, 3, "crash %d", i)
			} else {
				assert.Zero(t, missing, "crash %d", i)
			}
			mustClose(t, s)
		}
	})
}

func TestConversionCompactsAnInterruptedStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(2 * time.Second) // a goroutine of goleveldb outlasts Close
		cfg := format12WithLargeValues(t, memdisk.New())
		s := mustOpen(t, cfg)
		_, _, err := s.db.splitRecordsFrom(*record.KeySpaceRange(record.SpaceData), maxSplitStepBytes)
		require.NoError(t, err)
		mustClose(t, s)

		s = mustOpen(t, cfg)
		defer mustClose(t, s)
		assert.Zero(t, awaitConversion(t, s))
	})
}

func TestConversionEndsUnderSteadyWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(2 * time.Second) // a goroutine of goleveldb outlasts Close
		cfg := format12WithLargeValues(t, memdisk.New())
		cfg.measureVolume = func() (free, total int64, _ error) { return 20 << 20, 160 << 20, nil }
		s := mustOpen(t, cfg)
		defer mustClose(t, s)
		for i := 0; s.dir.Identity().NeedsSplit; i++ {
			require.Less(t, i, 200, "seconds without an end of the conversion")
			mustPut(t, s, plainKey(1000), string(noiseOf(i, cfg.WriteBuffer/16)))
			time.Sleep(time.Second)
		}
	})
}
