package storage

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/storage/record"
)

// An open table uses about as much memory as its index and filter, even if these are large because
// its records are small or compress well.
func TestOpenTablesTakeLittleMemory(t *testing.T) {
	effort.Require(t, effort.Full)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // so that all goroutines share their pools
	roomy := func() (free, total int64, err error) { return 1 << 40, 1 << 40, nil }
	s := mustOpen(t, Config{Dir: t.TempDir(), CacheBytes: -1, WriteBuffer: 1 << 20, measureVolume: roomy})
	defer mustClose(t, s)
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	const tables = 8
	before := heap()
	for table := range tables {
		var b leveldb.Batch
		prefix := record.AppendListingKey(nil, table, "b", "")
		for n := range 12_000 {
			b.Put(fmt.Append(prefix, n), []byte{1})
		}
		require.NoError(t, s.db.write(&b))
		require.NoError(t, s.db.CompactRange(*util.BytesPrefix(prefix)))
		if held, err := s.db.hasPrefix(prefix); !held { // opens the new table
			t.Fatal("the records are gone: ", err)
		}
	}
	assert.LessOrEqual(t, heap()-before, int64(tables<<20), "memory used by open tables")
}

// Objects in tables are found without goleveldb's search.
func TestObjectsAreLookedUp(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), CacheBytes: -1})
	defer mustClose(t, s)
	mustPut(t, s, testKey(1), "x")
	require.NoError(t, s.db.CompactRange(util.Range{}))
	wantValues(t, s, testKey(1), "x")
	got := s.Stats().Lookups
	assert.Equal(t, 1, got.Tables, "after one lookup")
	assert.NotZero(t, got.Bytes, "after one lookup")
	assert.LessOrEqual(t, got.Fallbacks, uint64(0), "after one lookup")
}

func TestTablesLeaveHandlesForConnections(t *testing.T) {
	for handles, want := range map[int]int{256: 128, 25_000: 4096, 40_000: 15_424, 65_536: 32_768} {
		if got := maxOpenTables(handles); got != want {
			t.Errorf("%d of %d handles are for tables, want %d", got, handles, want)
		}
	}
}
