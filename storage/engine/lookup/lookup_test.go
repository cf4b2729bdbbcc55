package lookup

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb"
	lderrors "github.com/syndtr/goleveldb/leveldb/errors"
	"github.com/syndtr/goleveldb/leveldb/filter"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/storage/engine/disk"
)

// setup describes a database in which a few hundred keys fill several levels.
type setup struct {
	files   storage.Storage
	options opt.Options
	config  Config
	open    func(storage.Storage, *opt.Options) (*leveldb.DB, error)
}

func newSetup(files storage.Storage) *setup {
	s := &setup{
		files: files, open: leveldb.Open,
		options: opt.Options{
			WriteBuffer: 4 << 10, BlockSize: 256,
			CompactionTableSize: 2 << 10, CompactionTotalSize: 2 << 10,
			CompactionTotalSizeMultiplier: 2, DisableBlockCache: true, DisableSeeksCompaction: true,
			DisableLargeBatchTransaction: true, DisableBufferPool: true,
		},
		config: Config{
			KeySpace: 'd', WriteBuffer: 1 << 20, MaxTables: 1000, MaxBytes: 1 << 30,
			Logger: slog.New(slog.DiscardHandler),
		},
	}
	SetTableFormat(&s.options)
	return s
}

func (s *setup) start(t rapid.TB) *DB {
	t.Helper()
	s.config.Disk = disk.New(s.files, func(error) {}, func(int64) error { return nil })
	db, err := Open(s.config, func() (*leveldb.DB, error) {
		return s.open(s.config.Disk, &s.options)
	})
	require.NoError(t, err)
	return db
}

// stop closes a database as the store does. goleveldb cannot be closed during a flush, so stop
// requests a compaction, which waits for the flush and then fails to create a journal.
func stop(t rapid.TB, db *DB) {
	t.Helper()
	db.cfg.Disk.StopGroupCommit()
	if err := db.CompactRange(util.Range{}); !errors.Is(err, disk.ErrStopped) &&
		!lderrors.IsCorrupted(err) {
		t.Fatalf("compaction after Stop: got %v, want ErrStopped or a corruption error", err)
	}
	require.NoError(t, db.Close())
}

func keyOf(token uint64, name string) []byte {
	return append(binary.BigEndian.AppendUint64([]byte{'d'}, token), name...)
}

func nthKey(n int) []byte {
	return keyOf(rand.New(rand.NewPCG(uint64(n), 0)).Uint64(), fmt.Sprint("key", n))
}

func nthValue(n int) []byte { return fmt.Appendf(nil, "%0100d", n) }

// filled returns a database whose keys are all in tables.
func (s *setup) filled(t *testing.T, keys int) *DB {
	t.Helper()
	db := s.start(t)
	for n := range keys {
		require.NoError(t, db.Put(nthKey(n), nthValue(n), nil))
	}
	require.NoError(t, db.CompactRange(util.Range{}))
	t.Cleanup(func() { stop(t, db) })
	return db
}

// onlyTable returns the one table of a closed database. goleveldb deletes compacted tables in the
// background, and those that are left when it opens, so onlyTable reopens the database first.
func (s *setup) onlyTable(t *testing.T) storage.FileDesc {
	t.Helper()
	stop(t, s.start(t))
	tables, err := s.files.List(storage.TypeTable)
	require.NoError(t, err)
	if len(tables) != 1 {
		t.Fatalf("tables: %v, want one", tables)
	}
	return tables[0]
}

// want checks the value of a key; nil stands for none.
func want(t rapid.TB, db *DB, key, value []byte) {
	t.Helper()
	got, err := db.Get(key, nil)
	if value == nil && errors.Is(err, leveldb.ErrNotFound) {
		return
	}
	require.NoError(t, err, "Get(%q)", key)
	require.NotNil(t, value, "Get(%q) = %.40q, want no value", key, got)
	require.Equal(t, value, got, "Get(%q)", key)
}

// Get agrees with a map, whatever was written, compacted and opened again, and whichever settings
// wrote the tables.
func TestModel(t *testing.T) {
	race.SkipSlow(t)
	keys := [][]byte{[]byte("a"), []byte("d"), []byte("d\x01"), []byte("e"), []byte("z")}
	for _, token := range []uint64{0, 1, 1 << 56, 1<<56 - 1, 1<<56 + 1, math.MaxUint64} {
		keys = append(keys, keyOf(token, ""), keyOf(token, "a"), keyOf(token, "ab"))
	}
	for n := range 60 {
		keys = append(keys, nthKey(n), fmt.Append(nil, "c", n%3), fmt.Append(nil, "i", n%9))
	}
	policies := []filter.Filter{tableFilter{}, filter.NewBloomFilter(14), nil}
	var lookups, fallbacks uint64
	rapid.Check(t, func(t *rapid.T) {
		s, model, version := newSetup(memdisk.New()), map[string][]byte{}, 0
		db := s.start(t)
		defer func() { stop(t, db) }()
		t.Repeat(map[string]func(*rapid.T){
			"write": func(t *rapid.T) {
				var b leveldb.Batch
				random := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
				among := rapid.IntRange(1, len(keys)).Draw(t, "among") // few make many versions
				for range rapid.IntRange(1, 40).Draw(t, "records") {
					key := keys[random.IntN(among)]
					version++
					if random.IntN(4) == 0 {
						b.Delete(key)
						delete(model, string(key))
						continue
					}
					value := bytes.Repeat(fmt.Append(nil, version, " "), random.IntN(80))
					b.Put(key, value)
					model[string(key)] = append([]byte{}, value...)
				}
				require.NoError(t, db.Write(&b, nil))
			},
			"compact": func(t *rapid.T) {
				from := rapid.SampledFrom(keys).Draw(t, "from")
				require.NoError(t, db.CompactRange(util.Range{Start: from, Limit: append(from[:1:1], 0xff)}))
			},
			"open again": func(t *rapid.T) {
				fallbacks += db.LookupStats().Fallbacks
				stop(t, db)
				s.options.FilterBaseLg = rapid.SampledFrom([]int{30, 11}).Draw(t, "filter")
				s.options.Filter = rapid.SampledFrom(policies).Draw(t, "policy")
				s.options.Compression = rapid.SampledFrom([]opt.Compression{opt.SnappyCompression, opt.NoCompression}).Draw(t, "packing")
				s.config.MaxTables = rapid.SampledFrom([]int{1000, 3}).Draw(t, "tables")
				db = s.start(t)
			},
			"": func(t *rapid.T) {
				for _, key := range keys {
					want(t, db, key, model[string(key)])
				}
				lookups += uint64(len(keys))
			},
		})
		fallbacks += db.LookupStats().Fallbacks
	})
	// Otherwise, this would be a test of goleveldb.
	assert.LessOrEqual(t, fallbacks, lookups/20, "lookups that fell back to goleveldb")
}

// After a salvage, all tables are in level 0, and their file numbers do not show which is newer.
func TestTablesOfLevelZeroInAnyOrder(t *testing.T) {
	s := newSetup(memdisk.New())
	db, newest := s.start(t), map[int]int{}
	for version := range 2000 {
		n := rand.IntN(200)
		require.NoError(t, db.Put(nthKey(n), nthValue(version), nil))
		newest[n] = version
	}
	stop(t, db)
	s.open = leveldb.Recover
	s.options.CompactionL0Trigger = 1 << 20
	s.options.WriteL0SlowdownTrigger, s.options.WriteL0PauseTrigger = 1<<20, 1<<20
	db = s.start(t)
	defer stop(t, db)
	for n, version := range newest {
		want(t, db, nthKey(n), nthValue(version))
	}
	assert.Zero(t, db.LookupStats().Fallbacks)
	assert.Len(t, db.view.Load().levels, 1)
}

// While memory tables are flushed and tables are compacted and closed, a read sees each write that
// has ended, and each that an earlier read has seen.
func TestReadsBesideWrites(t *testing.T) {
	files, err := disk.OpenFiles(t.TempDir(), func(err error) { t.Error(err) })
	require.NoError(t, err)
	defer func() { require.NoError(t, files.Close()) }()
	s := newSetup(noSync{files})
	s.config.MaxTables = 8
	db := s.start(t)
	defer stop(t, db)
	const writers, each, rounds = 4, 100, 12
	var known [writers * each]atomic.Int64
	var writing, reading sync.WaitGroup
	var ended atomic.Bool
	raise := func(n int, version int64) {
		for old := known[n].Load(); old < version && !known[n].CompareAndSwap(old, version); {
			old = known[n].Load()
		}
	}
	for w := range writers {
		writing.Go(func() {
			for i := range each * rounds {
				n, version := w*each+i%each, i/each+1
				if err := db.Put(nthKey(n), nthValue(version), nil); err != nil {
					t.Error(err)
					return
				}
				raise(n, int64(version))
			}
		})
		reading.Go(func() {
			for !ended.Load() {
				n, version := rand.IntN(len(known)), int64(0)
				least := known[n].Load()
				value, err := db.Get(nthKey(n), nil)
				if err == nil {
					_, err = fmt.Sscanf(string(value), "%d", &version)
				}
				if errors.Is(err, leveldb.ErrNotFound) {
					err = nil
				}
				if !assert.NoError(t, err, "key %d", n) {
					return
				}
				if version < least {
					t.Errorf("key %d has version %d, want %d or later", n, version, least)
					return
				}
				raise(n, version)
			}
		})
	}
	writing.Wait()
	ended.Store(true)
	reading.Wait()
	if got := db.LookupStats(); got.Evicted == 0 {
		t.Errorf("too few tables were read: %+v", got)
	}
}

// noSync is real files, which are closed and removed under their readers, but wait for no disk.
type noSync struct{ storage.Storage }

type unsynced struct{ storage.Writer }

func (unsynced) Sync() error { return nil }

func (s noSync) Create(fd storage.FileDesc) (storage.Writer, error) {
	w, err := s.Storage.Create(fd)
	return unsynced{w}, err
}

// A write may begin with one journal and arrive in a later one. Its key must stay in the filters
// until that one is flushed, and no longer.
func TestWriteThatWaits(t *testing.T) {
	db := newSetup(memdisk.New()).filled(t, 50)
	key := nthKey(7)
	token, _ := db.token(key)
	r := db.beginWrite()
	r.Put(key, nil)
	require.NoError(t, db.CompactRange(util.Range{})) // flushes the journal with which it began
	require.NoError(t, db.Put(nthKey(8), nil, nil))
	require.NoError(t, db.CompactRange(util.Range{}))
	var batch leveldb.Batch
	batch.Put(key, []byte("late"))
	require.NoError(t, db.DB.Write(&batch, nil))
	want(t, db, key, []byte("late"))
	require.NoError(t, db.carryOver(&batch, r))
	db.endWrite(r)
	db.applyEdit(disk.ManifestEdit{Journal: db.cfg.Disk.NewestJournal()}) // a flush of the journal before its own
	want(t, db, key, []byte("late"))

	require.NoError(t, db.CompactRange(util.Range{}))
	v := db.view.Load()
	assert.False(t, v.mayBeInMemtable(token), "a flushed key must not be looked up in the memtable")
	assert.Empty(t, v.writeFilters, "after a flush")
	want(t, db, key, []byte("late"))
}

// countReads counts the reads of tables from now on.
func countReads(t *testing.T, files *memdisk.Disk) *atomic.Int64 {
	var reads atomic.Int64
	t.Cleanup(files.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
		if op == memdisk.OpRead && fd.Type == storage.TypeTable {
			reads.Add(1)
		}
		return nil
	}))
	return &reads
}

// A key that is in every table of level 0 is read only from the newest one.
func TestOneBlockForOverwrittenKey(t *testing.T) {
	const versions = 8
	files := memdisk.New()
	s := newSetup(files)
	s.options.CompactionL0Trigger = math.MaxInt32
	s.options.WriteL0SlowdownTrigger = math.MaxInt32
	s.options.WriteL0PauseTrigger = math.MaxInt32
	db := s.start(t)
	defer func() { stop(t, db) }()

	for version := range versions {
		if version == versions/2 { // the earlier tables then have no order
			stop(t, db)
			db = s.start(t)
		}
		require.NoError(t, db.Put(nthKey(0), nthValue(version), nil))
		// Each of these fills a memtable, which waits for the flush of the previous one.
		for range 3 {
			require.NoError(t, db.Put([]byte("filler"), make([]byte, s.options.WriteBuffer), nil))
		}
		want(t, db, nthKey(0), nthValue(version))
	}

	reads := countReads(t, files)
	want(t, db, nthKey(0), nthValue(versions-1))
	if got := reads.Load(); got != 1 {
		t.Errorf("the lookup has read %d blocks, want 1", got)
	}
}

// A lookup reads one block if the key exists, and none if it does not, however many tables might
// have it.
func TestOneBlockForEachKey(t *testing.T) {
	const keys = 2000
	files := memdisk.New()
	s := newSetup(files)
	s.options.WriteBuffer, s.options.CompactionL0Trigger = 48<<10, 1<<20
	s.options.WriteL0SlowdownTrigger, s.options.WriteL0PauseTrigger = 1<<20, 1<<20
	db := s.start(t)
	for n := range keys {
		require.NoError(t, db.Put(nthKey(n), nthValue(n), nil))
	}
	stop(t, db)
	db = s.start(t)
	defer stop(t, db)
	for n := range keys { // opens the tables
		want(t, db, nthKey(n), nthValue(n))
	}
	reads := countReads(t, files)
	for n := range keys {
		want(t, db, nthKey(n), nthValue(n))
	}
	found := reads.Swap(0)
	for n := range keys {
		want(t, db, nthKey(keys+n), nil)
	}
	assert.LessOrEqual(t, found, int64(keys*11/10), "reads for keys that exist")
	assert.LessOrEqual(t, reads.Load(), int64(keys/10), "reads for absent keys")
	got := db.LookupStats()
	assert.Zero(t, got.Fallbacks)
	assert.GreaterOrEqual(t, got.Tables, 5)
}

// counting counts the tables that are open for reading.
type counting struct {
	storage.Storage
	open *atomic.Int64
}

type counted struct {
	storage.Reader
	open *atomic.Int64
}

func (c counted) Close() error {
	c.open.Add(-1)
	return c.Reader.Close()
}

func (c counting) Open(fd storage.FileDesc) (storage.Reader, error) {
	r, err := c.Storage.Open(fd)
	if err != nil || fd.Type != storage.TypeTable {
		return r, err
	}
	c.open.Add(1)
	return counted{r, c.open}, nil
}

// closesAll fails the test if tables are still open at its end.
func closesAll(t *testing.T, files storage.Storage) storage.Storage {
	var open atomic.Int64
	t.Cleanup(func() {
		if got := open.Load(); got != 0 {
			t.Errorf("open files after Close: got %d, want 0", got)
		}
	})
	return counting{files, &open}
}

func TestLimits(t *testing.T) {
	for advice, limit := range map[string]Config{
		"ulimit": {MaxTables: 3, MaxBytes: 1 << 30}, "--cache": {MaxTables: 99, MaxBytes: 999},
	} {
		var log strings.Builder
		s := newSetup(closesAll(t, memdisk.New()))
		s.config.MaxTables, s.config.MaxBytes = limit.MaxTables, limit.MaxBytes
		s.config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		db := s.filled(t, 2000)
		for n := range 2000 {
			want(t, db, nthKey(n), nthValue(n))
			got := db.LookupStats()
			require.LessOrEqual(t, got.Tables, limit.MaxTables, "key %d", n)
			require.LessOrEqual(t, got.Bytes, limit.MaxBytes, "key %d", n)
		}
		got := log.String()
		assert.Equal(t, 1, strings.Count(got, "\n"), "lines in the log: %s", got)
		assert.Contains(t, got, advice)
	}
}

// A table that was compacted is closed, so that its space comes back. A lookup that began before
// does not open it again, because its number may be that of another table by then.
func TestCompactedTablesStayClosed(t *testing.T) {
	files := memdisk.New()
	db := newSetup(closesAll(t, files)).filled(t, 1)
	want(t, db, nthKey(0), nthValue(0))
	before := db.view.Load()
	files.Inject(func(op memdisk.Op, _ storage.FileDesc) error {
		if op == memdisk.OpRemove {
			return syscall.EBUSY // so a file of that number exists
		}
		return nil
	})
	require.NoError(t, db.Put(nthKey(0), nthValue(1), nil))
	require.NoError(t, db.CompactRange(util.Range{}))
	token, _ := db.token(nthKey(0))
	if _, err := before.find(&db.tables, nthKey(0), token); !errors.Is(err, errObsolete) {
		t.Errorf("a lookup in an old view: %v, want %v", err, errObsolete)
	}
	got := db.LookupStats()
	assert.Zero(t, got.Tables, "still open")
	assert.Zero(t, got.Bytes, "still open")
}

// Many keys with the same token do not make a lookup scan all of them.
func TestSameToken(t *testing.T) {
	files := memdisk.New()
	s := newSetup(files)
	s.options.CompactionTableSize, s.options.CompactionTotalSize = 1<<20, 1<<20
	db := s.filled(t, 0)
	for n := range 500 {
		require.NoError(t, db.Put(keyOf(7, fmt.Sprint(1000+n)), nthValue(n), nil))
	}
	require.NoError(t, db.CompactRange(util.Range{}))
	reads := countReads(t, files)
	for n := range 500 {
		want(t, db, keyOf(7, fmt.Sprint(1000+n)), nthValue(n))
	}
	assert.LessOrEqual(t, reads.Load(), int64(500*6), "reads for 500 keys")
}

// The caller owns a value, whether its block was small or large.
func TestValuesAreNotShared(t *testing.T) {
	db := newSetup(memdisk.New()).filled(t, 0)
	sizes := []int{0, 1, 300, maxPooledBuffer - 100, maxPooledBuffer, maxPooledBuffer + 1, 1 << 20}
	value := func(n int) []byte { return bytes.Repeat([]byte{byte(n)}, sizes[n%len(sizes)]) }
	var got [28][]byte
	for n := range got {
		require.NoError(t, db.Put(nthKey(n), value(n), nil))
	}
	require.NoError(t, db.CompactRange(util.Range{}))
	for n := range got {
		var err error
		got[n], err = db.Get(nthKey(n), nil)
		require.NoError(t, err)
	}
	for n := range got {
		if !bytes.Equal(got[n], value(n)) {
			t.Errorf("value %d: got %d bytes starting with %.32x, want %d bytes of %02x",
				n, len(got[n]), got[n], len(value(n)), n)
		}
	}
}

// A small value does not keep a large one of the same block in memory, on either lookup path.
func TestSmallValuesAreCopied(t *testing.T) {
	db := newSetup(memdisk.New()).filled(t, 0)
	for _, small := range [][]byte{keyOf(1, "a"), []byte("other")} {
		var b leveldb.Batch
		b.Put(small, []byte("x"))
		b.Put(append(slices.Clone(small), 'z'), make([]byte, 1<<20))
		require.NoError(t, db.Write(&b, nil))
		require.NoError(t, db.CompactRange(util.Range{}))
		got, err := db.Get(small, nil)
		require.NoError(t, err, "key %q", small)
		assert.LessOrEqual(t, cap(got), 64, "key %q", small)
	}
}

// Whichever byte of a table is damaged, a key has its value, or goleveldb reports the damage.
func TestDamageIsNeverAnAnswer(t *testing.T) {
	const keys = 12
	files := memdisk.New()
	s := newSetup(closesAll(t, files))
	db := s.start(t)
	for n := range keys {
		require.NoError(t, db.Put(nthKey(n), nthValue(n), nil))
	}
	require.NoError(t, db.CompactRange(util.Range{}))
	stop(t, db)
	table := s.onlyTable(t)
	var opens atomic.Int64
	files.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
		if op == memdisk.OpOpen && fd == table {
			opens.Add(1)
		}
		return nil
	})
	reported := 0
	for at, size := 0, 1; at < size; at++ {
		flip := func(b []byte) { b[at] ^= 1 << (at % 8); size = len(b) }
		files.Rot(table, flip)
		opens.Store(0)
		before := reported
		db = s.start(t)
		for n := range keys {
			got, err := db.Get(nthKey(n), nil)
			if lderrors.IsCorrupted(err) {
				reported++
			} else {
				require.NoError(t, err, "key %d, byte %d of %d damaged", n, at, size)
				require.Equal(t, nthValue(n), got, "key %d, byte %d of %d damaged", n, at, size)
			}
		}
		stop(t, db)
		if reported == before && opens.Load() > 2 { // nobody will repair it
			t.Errorf("byte %d is damaged: the table was opened %d times, want at most 2", at, opens.Load())
		}
		files.Rot(table, flip)
	}
	if reported == 0 {
		t.Error("no damage was reported")
	}
}

// A file that holds another table, as after a restore that mixed two copies, is damage. Its
// checksums are right, so a lookup would take its keys for missing.
func TestAnotherTableInItsPlace(t *testing.T) {
	var content []byte
	for _, keys := range []int{12, 11, 13} {
		files := memdisk.New()
		s := newSetup(files)
		db := s.start(t)
		for n := range keys {
			require.NoError(t, db.Put(nthKey(100*keys+n), nthValue(n), nil))
		}
		require.NoError(t, db.CompactRange(util.Range{}))
		stop(t, db)
		table := s.onlyTable(t)
		if content == nil {
			files.Edit(table, func(b []byte) []byte { content = bytes.Clone(b); return b })
			continue
		}
		files.Edit(table, func([]byte) []byte { return content })
		db = s.start(t)
		if _, err := db.Get(nthKey(100*keys), nil); !lderrors.IsCorrupted(err) {
			t.Errorf("table of %d keys replaced by 12 others: got %v, want a corruption error", keys, err)
		}
		stop(t, db)
	}
}

func TestEdits(t *testing.T) {
	at := func(level int, numbers ...int64) (tables []disk.Table) {
		for _, n := range numbers {
			key := keyOf(uint64(n), "12345678")
			tables = append(tables, disk.Table{Level: level, Number: n, First: key, Last: key})
		}
		return tables
	}
	var levels [][]tableSpan
	show := func(levels [][]tableSpan) string {
		numbers := make([][]int64, len(levels))
		for level, spans := range levels {
			for _, s := range spans {
				numbers[level] = append(numbers[level], s.number)
			}
		}
		return fmt.Sprint(numbers)
	}
	for _, step := range []struct {
		what string
		edit disk.ManifestEdit
		want string // the levels, and the tables that are gone
	}{
		{"named twice", disk.ManifestEdit{Snapshot: true, Added: at(0, 2, 1, 2, 3)}, "[[2 1 3]] []"},
		{"moved", disk.ManifestEdit{Removed: at(0, 2), Added: at(2, 2)}, "[[1 3] [] [2]] []"},
		{"compacted", disk.ManifestEdit{Removed: at(0, 1, 3), Added: at(1, 5, 4)}, "[[] [4 5] [2]] [1 3]"},
		{"new manifest", disk.ManifestEdit{Snapshot: true, Added: at(0, 5)}, "[[5] [] []] [2 4]"},
	} {
		before := show(levels)
		next, gone := applyToLevels(levels, step.edit, 0, 'd')
		if got := fmt.Sprint(show(next), " ", slices.Sorted(maps.Keys(gone))); got != step.want {
			t.Errorf("%s: got %s, want %s", step.what, got, step.want)
		}
		assert.Equal(t, before, show(levels), step.what)
		levels = next
	}
}

// A read that fails is an error, is not repeated at once, and leaves nothing behind.
func TestFailedRead(t *testing.T) {
	files := memdisk.New()
	db := newSetup(files).filled(t, 1)
	for _, state := range []string{"closed", "open"} {
		var reads atomic.Int64
		heal := files.Inject(func(op memdisk.Op, _ storage.FileDesc) error {
			if op != memdisk.OpRead {
				return nil
			}
			reads.Add(1)
			return syscall.EIO
		})
		_, err := db.Get(nthKey(0), nil)
		require.ErrorIs(t, err, syscall.EIO, "the table is %s", state)
		assert.Equal(t, int64(1), reads.Load(), "the table is %s", state)
		heal()
		want(t, db, nthKey(0), nthValue(0))
	}
}

func TestClosed(t *testing.T) {
	db := newSetup(memdisk.New()).start(t)
	require.NoError(t, db.Close())
	_, read := db.Get(nthKey(0), nil)
	for _, err := range []error{read, db.Put(nthKey(0), nil, nil), db.Close()} {
		if !errors.Is(err, leveldb.ErrClosed) {
			t.Errorf("got %v, want %v", err, leveldb.ErrClosed)
		}
	}
}

// Whatever a block with a right checksum holds, it is read without a panic.
func FuzzBlock(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte{0, 1, 1, 'k', 'v', 1, 1, 0, 'l', 0, 0, 0, 0, 1, 0, 0, 0})
	f.Add([]byte{0xff, 1, 0, 0, 0, 0, 2, 0, 0, 0, 11})
	f.Fuzz(func(t *testing.T, block []byte) {
		entries := 0
		for e := new(blockBuffer).iterate(block); e.next(); {
			entries++
			if entries > len(block) {
				t.Fatalf("entries: got %d, want at most %d (one per byte)", entries, len(block))
			}
		}
		tableFilter{}.Contains(block, block)
	})
}

// BenchmarkGet compares lookups of random keys with those of goleveldb, in 200 MB of tables.
func BenchmarkGet(b *testing.B) {
	files, err := disk.OpenFiles(b.TempDir(), func(err error) { b.Error(err) })
	require.NoError(b, err)
	defer func() { require.NoError(b, files.Close()) }()
	s := newSetup(noSync{files})
	s.options.WriteBuffer, s.options.BlockSize, s.options.CompactionL0Trigger = 4<<20, 4<<10, 6
	s.options.CompactionTableSize, s.options.CompactionTotalSize = 1<<20, 4<<20
	s.options.CompactionTotalSizeMultiplier = 8
	db := s.start(b)
	defer stop(b, db)
	const stored = 200_000
	keys, noise, value := make([][]byte, 2*stored), rand.NewChaCha8([32]byte{}), make([]byte, 1024)
	for n := range keys {
		keys[n] = nthKey(n)
		if n < stored {
			_, _ = noise.Read(value) // never fails
			require.NoError(b, db.Put(keys[n], value, nil))
		}
	}
	b.Run("stored/filters", func(b *testing.B) {
		b.ReportAllocs()
		for n := 0; b.Loop(); n++ {
			db.MayContain(keys[n%stored], 0)
		}
	})
	for _, side := range []struct {
		name string
		get  func([]byte, *opt.ReadOptions) ([]byte, error)
		keys [][]byte
	}{
		{"stored/goleveldb", db.DB.Get, keys[:stored]},
		{"stored/lookup", db.Get, keys[:stored]},
		{"new/goleveldb", db.DB.Get, keys[stored:]},
		{"new/lookup", db.Get, keys[stored:]},
	} {
		b.Run(side.name, func(b *testing.B) {
			b.ReportAllocs()
			for n := 0; b.Loop(); n++ {
				if _, err := side.get(side.keys[n%stored], nil); err != leveldb.ErrNotFound {
					require.NoError(b, err)
				}
			}
		})
	}
}

func TestMayContain(t *testing.T) {
	files := memdisk.New()
	reads := countReads(t, files)
	s := newSetup(files)
	db := s.start(t)
	const count = 2000
	before := func(n int) []byte { return append([]byte{'b'}, nthKey(n)...) }
	mayContain := func(n int) bool {
		token, _ := db.token(nthKey(n))
		return db.MayContain(before(n), token)
	}
	for n := range count {
		var batch leveldb.Batch
		batch.Put(nthKey(n), nthValue(n))
		if n%2 == 0 {
			batch.Put(before(n), nthValue(n))
		}
		require.NoError(t, db.Write(&batch, nil))
		require.True(t, mayContain(n/2*2), "key %d, just written", n)
		require.True(t, mayContain(n/4*2), "an earlier key than %d", n)
	}
	stop(t, db)

	db = s.start(t)
	defer stop(t, db)
	require.NoError(t, db.CompactRange(util.Range{}))
	for n := 0; n < count; n += 2 {
		require.True(t, mayContain(n), "key %d", n)
	}
	mayContain(1)
	reads.Store(0)
	falsePositives := 0
	for n := 1; n < count; n += 2 {
		if mayContain(n) {
			falsePositives++
		}
	}
	assert.Less(t, falsePositives, count/50)
	assert.Zero(t, reads.Load(), "disk reads")
}

func TestMayLoadLargeBlock(t *testing.T) {
	noise := make([]byte, 2*largeBlock)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise) // never fails
	token := func(db *DB) uint64 {
		token, _ := db.token(nthKey(8))
		return token
	}
	for name, c := range map[string]struct {
		largeKey []byte
		want     bool
	}{
		"in the key space":    {append(nthKey(8), 0), true},
		"in the next one":     {[]byte("h"), true},
		"in the previous one": {[]byte("b"), false},
	} {
		s := newSetup(memdisk.New())
		s.options.WriteBuffer = 1 << 20
		db := s.start(t)
		require.NoError(t, db.Put(nthKey(8), nthValue(8), nil))
		require.NoError(t, db.Put(c.largeKey, noise, nil))
		stop(t, db)

		db = s.start(t)
		assert.Equal(t, c.want, db.MayLoadLargeBlock(token(db)), name)
		stop(t, db)
	}
}

// AppendPart decompresses blocks over the end of dst, wherever the part is in its block.
func TestAppendPartKeepsEarlierBytes(t *testing.T) {
	s := newSetup(memdisk.New())
	s.config.PartSpace = 'b'
	db := s.start(t)
	defer stop(t, db)
	partKey := func(n int) []byte { return append([]byte{'b', byte(n)}, strings.Repeat("k", n%3*100)...) }
	sizes := []int{1, 20_000, 20_000, 20_000, 20_000, 5, 5, 20_000, 5}
	part := func(n int) []byte { return bytes.Repeat([]byte{byte(n + 1)}, sizes[n]) }
	var batch leveldb.Batch
	for n := range sizes {
		batch.Put(partKey(n), part(n))
	}
	require.NoError(t, db.Write(&batch, nil))
	require.NoError(t, db.CompactRange(util.Range{}))

	for _, capacity := range []int{0, 20_000, 200_000} {
		joined := make([]byte, 0, capacity)
		var expected []byte
		for n := range sizes {
			var ok bool
			joined, ok = db.AppendPart(joined, partKey(n))
			require.True(t, ok, "part %d", n)
			joined, ok = db.AppendPart(joined, append(partKey(n), 0))
			require.False(t, ok, "a missing part after part %d", n)
			expected = append(expected, part(n)...)
			require.True(t, bytes.Equal(expected, joined), "part %d, capacity %d", n, capacity)
		}
	}
}
