package recovery

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/table"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/storage/engine/disk"
)

// version is a record of a table. Its value is its sequence number.
type version struct {
	key      string
	sequence uint64
}

func (v version) isDeletion() bool { return v.sequence%5 == 0 }

func (v version) internalKey() []byte {
	tag := v.sequence << 8
	if !v.isDeletion() {
		tag++
	}
	return binary.LittleEndian.AppendUint64([]byte(v.key), tag)
}

func writeVersions(t *testing.T, files *memdisk.Disk, number int, versions []version) {
	slices.SortFunc(versions, func(a, b version) int { return internalKeyComparer{}.Compare(a.internalKey(), b.internalKey()) })
	file, err := files.Create(storage.FileDesc{Type: storage.TypeTable, Num: int64(number)})
	require.NoError(t, err)
	writer := table.NewWriter(file, &opt.Options{Comparer: internalKeyComparer{}}, nil, 0)
	for _, v := range slices.Compact(versions) {
		require.NoError(t, writer.Append(v.internalKey(), fmt.Append(nil, v.sequence)))
	}
	require.NoError(t, errors.Join(writer.Close(), file.Sync(), file.Close(), files.SyncDir()))
}

// writeRandomTables writes tables in no order: two of them may share a record, or each hide a record of the
// other. It returns the newest version of each key.
func writeRandomTables(t *testing.T, files *memdisk.Disk, rng *rand.Rand) map[string]version {
	newest := map[string]version{}
	for number := range 1 + rng.IntN(30) {
		var versions []version
		start := rng.IntN(100)
		age := rng.IntN(20)
		for range rng.IntN(12) {
			v := version{fmt.Sprintf("%03d", start+rng.IntN(12)), uint64(1 + age + rng.IntN(4))}
			versions = append(versions, v)
			if v.sequence > newest[v.key].sequence {
				newest[v.key] = v
			}
		}
		writeVersions(t, files, number+1, versions)
	}
	return newest
}

func salvage(t *testing.T, files *memdisk.Disk) *leveldb.DB {
	d := disk.New(files, func(err error) { t.Error(err) }, func(int64) error { return nil })
	options := &opt.Options{WriteBuffer: 4 << 10, CompactionTotalSize: 50, CompactionTotalSizeMultiplier: 3, DisableSeeksCompaction: true}
	db, err := Salvage(d, options, true, func(_, _ []byte) error { return nil }, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	return db
}

func wantNewest(t *testing.T, db *leveldb.DB, newest map[string]version) {
	t.Helper()
	for _, key := range slices.Sorted(maps.Keys(newest)) {
		value, err := db.Get([]byte(key), nil)
		if newest[key].isDeletion() {
			require.ErrorIs(t, err, leveldb.ErrNotFound, "key %s has %s", key, value)
			continue
		}
		require.NoError(t, err, "key %s", key)
		require.Equal(t, fmt.Sprint(newest[key].sequence), string(value), "key %s", key)
	}
}

// Whatever the tables are, reads return the newest record of each key, also after compactions, and later
// writes are newer still.
func TestRebuiltManifestKeepsNewestRecords(t *testing.T) {
	for seed := range uint64(effort.Pick(50, 300)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			files := memdisk.New()
			newest := writeRandomTables(t, files, rand.New(rand.NewPCG(seed, 1)))
			db := salvage(t, files)
			defer func() { assert.NoError(t, db.Close()) }()
			wantNewest(t, db, newest)

			require.NoError(t, db.Put([]byte("050"), []byte("99"), nil))
			newest["050"] = version{"050", 99}
			require.NoError(t, db.CompactRange(util.Range{}))
			wantNewest(t, db, newest)
		})
	}
}

func TestRebuildOfManifestSurvivesPowerLoss(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 2))
	files := memdisk.New()
	newest := writeRandomTables(t, files, rng)
	var crashed []*memdisk.Disk
	remove := files.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
		if fd.Type == storage.TypeManifest && op != memdisk.OpRead {
			crashed = append(crashed, files.Crash(memdisk.Nothing, nil), files.Crash(memdisk.Everything, nil))
		}
		return nil
	})
	d := disk.New(files, func(err error) { t.Error(err) }, func(int64) error { return nil })
	require.NoError(t, rebuildManifest(d, &opt.Options{}))
	remove()
	crashed = append(crashed, files.Crash(memdisk.Nothing, nil))

	require.Greater(t, len(crashed), 6)
	for _, files := range crashed {
		db := salvage(t, files)
		wantNewest(t, db, newest)
		require.NoError(t, db.Close())
	}
}

// A table that spans all keys, as a flushed memtable does, must not lie directly above a large level. Its
// compaction would rewrite all of that at once.
func TestWideTableStaysAwayFromLargeLevel(t *testing.T) {
	newTable := func(first, last int) *foundTable {
		return &foundTable{
			Size:     1 << 20,
			First:    version{fmt.Sprintf("%03d", first), 1}.internalKey(),
			Last:     version{fmt.Sprintf("%03d", last), 1}.internalKey(),
			isNeeded: true,
		}
	}
	wide := newTable(0, 999)
	tables := []*foundTable{wide}
	for i := range 200 {
		tables = append(tables, newTable(i, i))
	}
	require.Len(t, assignLevels(tables, &opt.Options{CompactionTotalSize: 1 << 20}), len(tables))
	for _, narrow := range tables[1:] {
		require.Equal(t, 3, narrow.Level)
	}
	assert.Equal(t, 1, wide.Level)
}
