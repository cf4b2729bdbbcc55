package storage

import (
	"encoding/json"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	leveldbstorage "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/storage/engine/directory"
	"github.com/rondodb/rondo/storage/record"
)

// diskState is a data directory whose database is in memory.
type diskState struct {
	identity directory.Identity
	disk     *memdisk.Disk
}

// format1State returns a golden directory of format 1, which has objects and hints of every kind.
func format1State(t *testing.T) diskState {
	dir := filepath.Join(golden.Extract(t, "../internal/test/golden/testdata/d3451d5/cluster.zip"), "n1")
	state := diskState{disk: memdisk.New()}
	require.NoError(t, json.Unmarshal(golden.ReadFile(t, filepath.Join(dir, identityName)), &state.identity))

	files, err := leveldbstorage.OpenFile(filepath.Join(dir, databaseName), true)
	require.NoError(t, err)
	defer files.Close()
	all, err := files.List(leveldbstorage.TypeAll)
	require.NoError(t, err)
	for _, fd := range all {
		file, err := state.disk.Create(fd)
		require.NoError(t, err)
		_, err = file.Write(golden.ReadFile(t, filepath.Join(dir, databaseName, fd.String())))
		require.NoError(t, errors.Join(err, file.Sync(), file.Close()))
	}
	manifest, err := files.GetMeta()
	require.NoError(t, errors.Join(err, state.disk.SetMeta(manifest), state.disk.SyncDir()))
	return state
}

func (d diskState) config(t *testing.T) Config {
	cfg := small(t, d.disk)
	cfg.WriteBuffer = 4 << 10 // for many batches
	d.identity.Inode, d.identity.BirthTime = 0, 0
	content, err := json.Marshal(d.identity)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(cfg.Dir, identityName), content, 0o600))
	return cfg
}

// convertedRecords returns the objects, the hints and the caller's metadata.
func convertedRecords(t *testing.T, s *Store) map[string]string {
	records := map[string]string{}
	for _, space := range []byte{record.SpaceData, record.SpaceHint, record.SpaceCallerMetadata} {
		require.NoError(t, s.db.scan(record.KeySpaceRange(space), func(dbKey, value []byte) error {
			records[string(dbKey)] = string(value)
			return record.Validate(dbKey, value)
		}))
	}
	return records
}

func TestConversionSurvivesPowerLoss(t *testing.T) {
	live := format1State(t)
	cfg := live.config(t)
	var mu sync.Mutex
	var crashes []diskState
	rng := rand.New(rand.NewPCG(1, 1))
	stopCrashing := live.disk.Inject(func(op memdisk.Op, _ leveldbstorage.FileDesc) error {
		mu.Lock()
		defer mu.Unlock()
		if op == memdisk.OpRead || op == memdisk.OpOpen || rng.IntN(4) > 0 {
			return nil
		}
		var crash diskState
		content, err := os.ReadFile(filepath.Join(cfg.Dir, identityName))
		err = errors.Join(err, json.Unmarshal(content, &crash.identity))
		crash.disk = live.disk.Crash(memdisk.Residue(rng.IntN(3)), rng)
		crashes = append(crashes, crash)
		return err
	})
	s := mustOpen(t, cfg)
	stopCrashing()
	want := convertedRecords(t, s)
	mustClose(t, s)

	interrupted := 0
	for i, crash := range crashes {
		if crash.identity.Format < 1 { // which builds of format 1 refuse
			interrupted++
		}
		s := mustOpen(t, crash.config(t))
		assert.False(t, s.Stats().SkippedRecords, "crash %d", i)
		require.Equal(t, want, convertedRecords(t, s), "crash %d", i)
		require.NoError(t, s.Trees().rebuildOutdatedPartitions())
		for partition := range s.db.partitionCount() {
			result, err := s.Trees().Scrub(partition, func(int) error { return nil })
			require.NoError(t, err)
			require.Zero(t, result.WrongLeaves, "crash %d", i)
		}
		mustClose(t, s)
	}
	assert.Greater(t, interrupted, 2, "crashes during the conversion")
}

func TestSalvageKeepsRecordsOfFormat1(t *testing.T) {
	s := mustOpen(t, format1State(t).config(t))
	want := convertedRecords(t, s)
	mustClose(t, s)

	damaged := format1State(t)
	damaged.identity.Salvage = &directory.PendingSalvage{Reason: "test"}
	s = mustOpen(t, damaged.config(t))
	defer mustClose(t, s)
	assert.Equal(t, want, convertedRecords(t, s))
}
