package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/engine/directory"
	"github.com/rondodb/rondo/storage/engine/disk"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// inconsistentParts describes a part that is missing or orphaned, or returns "".
func inconsistentParts(s *Store) string {
	wanted := map[string]bool{}
	addParts := func(dbKey, value []byte) error {
		stored, _, err := record.ParseObject(dbKey, value)
		for _, ref := range stored.Values {
			wanted[string(record.AppendPartKey(nil, dbKey, record.CopyID, 0))] = true
			for i := range ref.Parts() {
				wanted[string(record.AppendPartKey(nil, dbKey, ref.ID, i))] = true
			}
		}
		return err
	}
	err := errors.Join(
		s.db.scan(record.KeySpaceRange(record.SpaceData), addParts),
		s.db.scan(record.KeySpaceRange(record.SpaceHint), addParts),
		s.db.scan(record.KeySpaceRange(record.SpaceParts), func(partKey, _ []byte) error {
			if !wanted[string(partKey)] {
				return fmt.Errorf("the part %q is orphaned", partKey)
			}
			delete(wanted, string(partKey))
			return nil
		}),
	)
	if err != nil {
		return err.Error()
	}
	for partKey := range wanted {
		return fmt.Sprintf("the part %q is missing", partKey)
	}
	return ""
}

// noiseOf returns incompressible bytes that depend on the seed.
func noiseOf(seed, size int) []byte {
	value := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(value) // never fails
	return value
}

// ignoresValues is the Overwriter of an update that looks at no value.
type ignoresValues struct{}

func (ignoresValues) IgnoresValues(vclock.Object) bool { return true }

// meteredDisk counts the bytes that are read from tables.
type meteredDisk struct {
	*memdisk.Disk
	read atomic.Int64
}

type meteredReader struct {
	storage.Reader
	read *atomic.Int64
}

func (d *meteredDisk) Open(fd storage.FileDesc) (storage.Reader, error) {
	r, err := d.Disk.Open(fd)
	return meteredReader{r, &d.read}, err
}

func (r meteredReader) ReadAt(p []byte, offset int64) (int, error) {
	r.read.Add(int64(len(p)))
	return r.Reader.ReadAt(p, offset)
}

func (d *meteredDisk) bytesRead(operation func()) int {
	before := d.read.Load()
	operation()
	return int(d.read.Load() - before)
}

// Three replicas write values of all sizes, and the store must hold exactly what a map would.
func TestLargeValuesBehaveLikeSmallOnes(t *testing.T) {
	sizes := []int{0, 5, 127, 128, 10 << 10, record.SplitSize, record.PartSize, record.PartSize + 1, 3 * record.PartSize}
	rapid.Check(t, func(r *rapid.T) {
		cfg := small(t, memdisk.New())
		cfg.WriteBuffer = 1 << 20
		cfg.CacheBytes = rapid.SampledFrom([]int64{-1, 8 << 20}).Draw(r, "cache")
		s := mustOpen(t, cfg)
		defer func() { mustClose(t, s) }()
		key := plainKey(1)
		var replicas [2]vclock.Object
		var want, wantHint vclock.Object
		step := 0
		write := func(object vclock.Object, actor vclock.Actor) (apply func(vclock.Object) vclock.Object) {
			step++
			version := vclock.Sibling{Time: uint64(step), Expiry: 1000 + uint64(step%3), Value: noiseOf(step, rapid.SampledFrom(sizes).Draw(r, "size"))}
			var seen vclock.Clock
			if rapid.Bool().Draw(r, "replaces") {
				seen = object.Clock
			}
			return func(old vclock.Object) vclock.Object {
				next, _ := old.Put(actor, seen, version)
				return next
			}
		}
		replica := func() *vclock.Object { return &replicas[rapid.IntRange(0, 1).Draw(r, "replica")] }
		encode := func(object vclock.Object) []byte {
			if object.Empty() {
				return nil
			}
			return vclock.AppendObject(nil, object)
		}

		r.Repeat(map[string]func(*rapid.T){
			"write elsewhere": func(r *rapid.T) {
				i := rapid.IntRange(0, 1).Draw(r, "replica")
				replicas[i] = write(replicas[i], vclock.Actor(i+1))(replicas[i])
			},
			"replicate": func(*rapid.T) {
				other := replica()
				*other = vclock.MergeObjects(*other, want)
			},
			"overwrite": func(r *rapid.T) {
				apply := write(want, 3)
				want = apply(want)
				got, _, err := s.Overwrite(key, ignoresValues{}, func(old vclock.Object, _ uint64) (vclock.Object, error) { return apply(old), nil })
				require.NoError(r, err)
				require.True(r, bytes.Equal(encode(want), got), "the result of the update")
			},
			"merge": func(r *rapid.T) {
				other := *replica()
				if other.Empty() {
					r.Skip()
				}
				more, err := s.MergeWrite(key, encode(other))
				require.NoError(r, err)
				want = vclock.MergeObjects(want, other)
				require.Equal(r, !bytes.Equal(encode(want), encode(other)), more)
			},
			"expire": func(r *rapid.T) {
				_, _, err := s.shrinkExpired(key, 1000)
				require.NoError(r, err)
				want, _ = want.ShrinkExpired(1000)
			},
			"hint": func(r *rapid.T) {
				other := *replica()
				if other.Empty() {
					r.Skip()
				}
				mustHint(t, s, "n2", key, encode(other))
				wantHint = vclock.MergeObjects(wantHint, other)
			},
			"deliver": func(r *rapid.T) {
				for _, hint := range hintsOf(t, s, "n2", nil) {
					require.True(r, bytes.Equal(encode(wantHint), hint.Object), "the delivered hint")
					require.NoError(r, s.Hints().DropHint("n2", key, hint.Version))
				}
				wantHint = vclock.Object{}
			},
			"reopen": func(*rapid.T) {
				mustClose(t, s)
				s = mustOpen(t, cfg)
			},
			"": func(r *rapid.T) {
				if size := s.ReadSize(key); size > 0 || record.NeedsSplit(want) {
					require.Len(r, encode(want), size)
				}
				require.True(r, bytes.Equal(encode(want), mustGet(t, s, key)), "the stored object")
				hinted, _, err := s.Hints().MergedHintedObject(key)
				require.NoError(r, err)
				require.True(r, bytes.Equal(encode(wantHint), hinted), "the hinted object")
				require.Empty(r, s.miscounted(t))
				require.Empty(r, inconsistent(s))
			},
		})
	})
}

func TestOnlyReadsLoadALargeValue(t *testing.T) {
	const size = 2 << 20
	key := plainKey(1)
	large, _ := vclock.Object{}.Put(1, vclock.Clock{}, vclock.Sibling{Time: 1, Expiry: 50, Value: noiseOf(1, size)})
	remove := func(old vclock.Object, _ uint64) (vclock.Object, error) {
		deleted, _ := old.Put(2, old.Clock, vclock.Sibling{Time: 2, Tombstone: true})
		return deleted, nil
	}
	leaf := ring.Leaf(key.Token)

	for name, operation := range map[string]func(t *testing.T, s *Store){
		"delete": func(t *testing.T, s *Store) {
			_, _, err := s.Overwrite(key, ignoresValues{}, remove)
			require.NoError(t, err)
		},
		"delete in a batch": func(t *testing.T, s *Store) {
			writes := []Write{{Key: key, Update: remove, Overwriter: ignoresValues{}}}
			s.WriteAll(writes)
			require.NoError(t, writes[0].Err)
		},
		"delete by another node": func(t *testing.T, s *Store) {
			deleted, _ := remove(large, 0)
			merge(t, s, key, deleted)
		},
		"the same version again": func(t *testing.T, s *Store) { merge(t, s, key, large) },
		"expiry": func(t *testing.T, s *Store) {
			shrunk, _, err := s.shrinkExpired(key, 100)
			require.NoError(t, err)
			assert.True(t, shrunk)
		},
		"garbage collection": func(t *testing.T, s *Store) { assert.Equal(t, 1, collect(t, s, groupOf(s, key), 100)) },
		"size and digest": func(t *testing.T, s *Store) {
			encoded := vclock.AppendObject(nil, large)
			assert.Len(t, encoded, s.ReadSize(key))
			_, digest, _ := s.TryGet(key, true)
			assert.Equal(t, ring.Digest(encoded), digest)
		},
		"Merkle leaf": func(t *testing.T, s *Store) {
			complete, err := s.Trees().ReadLeaves(groupOf(s, key)[0], []int{leaf}, func(int, ring.Key, ScannedObject, uint64) bool { return true })
			require.NoError(t, err)
			assert.Equal(t, []bool{true}, complete)
		},
		"rebuild": func(t *testing.T, s *Store) {
			_, err := s.trees.rebuildPartition(groupOf(s, key)[0].Partition)
			require.NoError(t, err)
		},
		"scans at the end of each key space": func(t *testing.T, s *Store) {
			for _, space := range []byte{record.SpaceChanges, record.SpaceFields, record.SpaceListing} {
				keys := &util.Range{Start: []byte{space, 0xff}, Limit: []byte{space + 1}}
				require.NoError(t, s.db.scan(keys, func(_, _ []byte) error { return nil }))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			files := &meteredDisk{Disk: memdisk.New()}
			cfg := small(t, files.Disk)
			cfg.Backend = files
			cfg.WriteBuffer = 8 * size
			cfg.CacheBytes = 1 << 20
			s := mustOpen(t, cfg)
			merge(t, s, key, large)
			mustHint(t, s, "n2", key, vclock.AppendObject(nil, large))
			require.NoError(t, s.PutMeta("layout", noiseOf(2, size)))
			mustClose(t, s)
			s = mustOpen(t, cfg)
			defer mustClose(t, s)
			s.db.background.Wait()

			assert.Less(t, files.bytesRead(func() { operation(t, s) }), 10_000)
			wantConsistent(t, s)
			if object, _, _ := s.TryGet(key, false); object == nil && s.ReadSize(key) > 0 {
				assert.Greater(t, files.bytesRead(func() { mustGet(t, s, key) }), size, "a read of the value")
			}
		})
	}
}

func TestSmallReadsLoadNoLargeNeighbor(t *testing.T) {
	bytesReadBeside := func(size int) int {
		files := &meteredDisk{Disk: memdisk.New()}
		cfg := Config{Dir: t.TempDir(), Backend: files, WriteBuffer: 16 << 20}
		s := mustOpen(t, cfg)
		for i := range 200 {
			mustPut(t, s, plainKey(i), string(noiseOf(i, 200)))
			if i%5 == 0 {
				mustPut(t, s, plainKey(1000+i), string(noiseOf(i, size)))
			}
		}
		mustClose(t, s)
		s = mustOpen(t, cfg)
		defer mustClose(t, s)
		s.db.background.Wait()
		return files.bytesRead(func() {
			for i := range 200 {
				s.ReadSize(plainKey(i))
				mustGet(t, s, plainKey(i))
			}
		})
	}
	alone := bytesReadBeside(200)
	for _, size := range []int{record.SplitSize, 300_000} {
		assert.Less(t, bytesReadBeside(size), alone*3/2, "beside values of %d bytes", size)
	}
}

func TestIndexEntriesOfALargeValueAreDeleted(t *testing.T) {
	withUncachedStore(t, func(t *testing.T, s *Store) {
		mustSetIndexes(t, s, map[string][]string{"people": {"age"}})
		large := update(t, s, person(1), jsonValue(`{"age":1,"bio":"%x"}`, noiseOf(1, record.SplitSize)))
		s.db.background.Wait()
		wantConsistent(t, s)

		deleted, _ := large.Put(2, large.Clock, vclock.Sibling{Time: large.MaxTime() + 1, Tombstone: true})
		merge(t, s, person(1), deleted)
		wantConsistent(t, s)
	})
}

func TestKeptValuesAreNotWrittenAgain(t *testing.T) {
	const size = 1 << 20
	registerWith := func(counter uint64, lock string, value []byte) vclock.Object {
		dot := vclock.Dot{Actor: vclock.Register, Counter: counter}
		var clock vclock.Clock
		for i := range counter {
			clock = clock.With(vclock.Dot{Actor: vclock.Register, Counter: i + 1})
		}
		return vclock.Object{Clock: clock, Siblings: []vclock.Sibling{{Dot: dot, Time: 5, Lock: []byte(lock), Value: value}}}
	}
	changes := 0
	s := mustOpen(t, Config{Dir: t.TempDir(), WriteBuffer: 16 * size, OnChange: func(_, _ string) { changes++ }})
	defer mustClose(t, s)
	written := func(key ring.Key, object vclock.Object) int64 {
		before := s.db.disk.JournalOffset()
		merge(t, s, key, object)
		return s.db.disk.JournalOffset() - before
	}

	assert.Greater(t, written(plainKey(1), mustDecode(t, encodedVersion(1, size))), int64(size))
	assert.Less(t, written(plainKey(1), mustDecode(t, encodedVersion(2, 10))), int64(10_000), "a new sibling")

	merge(t, s, plainKey(2), registerWith(1, "", noiseOf(1, size)))
	changes = 0
	assert.Less(t, written(plainKey(2), registerWith(2, "lock", noiseOf(1, size))), int64(10_000), "a lock")
	assert.Zero(t, changes, "changes that a lock has reported")

	other := registerWith(3, "lock", noiseOf(2, size))
	assert.Greater(t, written(plainKey(2), other), int64(size), "another value with the same revision")
	assert.Equal(t, 1, changes)
	assert.True(t, bytes.Equal(vclock.AppendObject(nil, other), mustGet(t, s, plainKey(2))), "the register has the other value")
	wantConsistent(t, s)
}

func TestReadsDuringOverwritesSeeWholeValues(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), CacheBytes: -1})
	defer mustClose(t, s)
	value := func(i int) string { return string(bytes.Repeat([]byte{byte(i)}, 2*record.PartSize)) }
	mustPut(t, s, plainKey(1), value(0))

	done := make(chan struct{})
	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() {
		defer close(done)
		for i := range 200 {
			_, err := put(s, plainKey(1), value(i))
			assert.NoError(t, err)
		}
	})
	for {
		got := values(t, mustGet(t, s, plainKey(1)))[0]
		require.True(t, got == value(int(got[0])), "a mix of two values")
		select {
		case <-done:
			return
		default:
		}
	}
}

const largeKeys = 12

// allKeys has bounds. Without them, goleveldb would replace an empty memtable, and delete a journal that its
// manifest still lists.
var allKeys = util.Range{Start: []byte{0}, Limit: []byte{0xff}}

func nthLargeObject(i int) []byte {
	return object(1, 1, string(noiseOf(i, (i%4+1)*record.PartSize-100)))
}

// fillWithLargeValues gives each key an object and a hint, and closes the store with all of them in tables.
func fillWithLargeValues(t *testing.T, files *memdisk.Disk) Config {
	cfg := small(t, files)
	cfg.WriteBuffer = 1 << 20
	cfg.measureVolume = func() (free, total int64, _ error) { return 100 << 20, 160 << 20, nil } // for tables of 256 KiB
	s := mustOpen(t, cfg)
	for i := range largeKeys {
		require.NoError(t, s.Merge(plainKey(i), nthLargeObject(i)))
		mustHint(t, s, "n2", plainKey(i), nthLargeObject(i))
	}
	require.NoError(t, s.db.CompactRange(allKeys))
	mustClose(t, s)
	return cfg
}

// readLargeValues returns how many of those objects and hints are missing. It fails the test if one is wrong.
func readLargeValues(t *testing.T, s *Store) (missing int, err error) {
	for i := range largeKeys {
		for _, read := range []func(ring.Key) ([]byte, uint64, error){s.Get, s.Hints().MergedHintedObject} {
			got, _, readErr := read(plainKey(i))
			err = errors.Join(err, readErr)
			if got == nil {
				missing++
			} else {
				require.True(t, bytes.Equal(nthLargeObject(i), got), "key %d has a wrong value", i)
			}
		}
	}
	return missing, err
}

// Whichever table is damaged or lost, it costs only the values that were in it, and leaves no orphan.
func TestDamageToLargeValues(t *testing.T) {
	t.Parallel()
	original := memdisk.New()
	base := fillWithLargeValues(t, original)
	tables, err := original.List(storage.TypeTable)
	require.NoError(t, err)
	require.Greater(t, len(tables), largeKeys)
	slices.SortFunc(tables, func(a, b storage.FileDesc) int { return int(b.Num - a.Num) }) // the records are in the first

	for i := 0; i < len(tables); i += effort.Pick(7, 1) {
		for name, damage := range map[string]func(*memdisk.Disk){
			"flipped bit": func(d *memdisk.Disk) { d.Rot(tables[i], func(b []byte) { b[len(b)/3] ^= 1 }) },
			"lost table":  func(d *memdisk.Disk) { require.NoError(t, d.Remove(tables[i])) },
		} {
			files := original.Clone()
			damage(files)
			cfg := base
			cfg.Backend = files
			cfg.Dir = t.TempDir()
			s := mustOpen(t, cfg)
			if _, err := readLargeValues(t, s); err != nil {
				require.ErrorIs(t, err, ErrCorrupt)
				mustClose(t, s)
				s = mustOpen(t, cfg)
			}

			missing, err := readLargeValues(t, s)
			require.NoError(t, err, "%s in table %d", name, i)
			assert.LessOrEqual(t, missing, 3, "%s in table %d", name, i)
			assert.True(t, reportsLoss(t, s), "%s in table %d", name, i)
			s.db.background.Wait()
			assert.Empty(t, inconsistent(s), "%s in table %d", name, i)
			mustClose(t, s)
		}
	}
}

func TestScrubFindsAMissingPart(t *testing.T) {
	cfg := fillWithLargeValues(t, memdisk.New())
	s := mustOpen(t, cfg)
	key := plainKey(3)
	stored, _, err := s.db.readStored(s.db.DB, key, record.AppendDataKey(nil, key))
	require.NoError(t, err)
	require.NoError(t, s.db.Delete(record.AppendPartKey(nil, stored.dbKey, stored.Values[0].ID, 1), nil))
	require.NoError(t, s.db.CompactRange(allKeys))

	result, err := s.Trees().Scrub(groupOf(s, key)[0].Partition, func(int) error { return nil })
	require.NoError(t, err)
	assert.Equal(t, 1, result.Corrupt)
	assert.Equal(t, Corruption, brokenBy(t, s).Cause)
	mustClose(t, s)

	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	assert.Nil(t, mustGet(t, s, key))
	require.NoError(t, s.Merge(key, nthLargeObject(3)), "a repair")
	missing, err := readLargeValues(t, s)
	require.NoError(t, err)
	assert.Zero(t, missing)
	s.db.background.Wait()
	wantConsistent(t, s)
}

// A salvage can bring back a record whose parts were deleted, but are still in a table.
func TestSalvageDropsARecordWithDeletedParts(t *testing.T) {
	cfg := fillWithLargeValues(t, memdisk.New())
	s := mustOpen(t, cfg)
	dbKey := record.AppendDataKey(nil, plainKey(3))
	outdated, err := s.db.readRecord(dbKey)
	require.NoError(t, err)
	mustPut(t, s, plainKey(3), "small")
	require.NoError(t, s.db.Put(dbKey, outdated, nil))
	require.NoError(t, s.dir.RecordCorruption(ErrCorrupt, false))
	mustClose(t, s)

	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	assert.Nil(t, mustGet(t, s, plainKey(3)))
	s.db.background.Wait()
	wantConsistent(t, s)
}

// The newest record is lost, so an older small one shows. The copy and all parts of the newer one are intact.
func TestSalvagePrefersANewerCopy(t *testing.T) {
	cfg := fillWithLargeValues(t, memdisk.New())
	s := mustOpen(t, cfg)
	key := plainKey(100)
	dbKey := record.AppendDataKey(nil, key)
	mustPut(t, s, key, "small")
	outdated, err := s.db.readRecord(dbKey)
	require.NoError(t, err)
	mustPut(t, s, key, string(noiseOf(1, 200_000)))
	require.NoError(t, s.db.Put(dbKey, outdated, nil))
	require.NoError(t, s.dir.RecordCorruption(ErrCorrupt, false))
	mustClose(t, s)

	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	assert.Equal(t, 200_000, len(values(t, mustGet(t, s, key))[0]))
}

// A salvage of unreadable data keeps orphans, and nothing is merged afterwards.
func TestOrphansAreDeletedOnceNoFileIsQuarantined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(2 * time.Second) // a goroutine of goleveldb outlasts Close
		cfg := fillWithLargeValues(t, memdisk.New())
		s := mustOpen(t, cfg)
		key := plainKey(3)
		stored, _, err := s.db.readStored(s.db.DB, key, record.AppendDataKey(nil, key))
		require.NoError(t, err)
		require.NoError(t, s.db.Delete(record.AppendPartKey(nil, stored.dbKey, stored.Values[0].ID, 1), nil))
		require.NoError(t, s.dir.RecordCorruption(directory.ErrUnreadable, false))
		mustClose(t, s)
		s = mustOpen(t, cfg)
		defer mustClose(t, s)
		require.NoError(t, s.Merge(key, nthLargeObject(3)))
		time.Sleep(10 * time.Minute)
		assert.Empty(t, inconsistentParts(s))
	})
}

// Most of these values span several tables.
func TestLargeValuesAreRegainedFromQuarantinedFiles(t *testing.T) {
	before := memdisk.New()
	fillWithLargeValues(t, before)
	tables, err := before.List(storage.TypeTable)
	require.NoError(t, err)
	rand.New(rand.NewPCG(1, 1)).Shuffle(len(tables), func(i, j int) { tables[i], tables[j] = tables[j], tables[i] })

	withUncachedStore(t, func(t *testing.T, s *Store) {
		for _, fd := range tables {
			from, err := before.Open(fd)
			require.NoError(t, err)
			to, err := s.db.disk.Storage.Create(disk.QuarantineName(fd))
			require.NoError(t, err)
			_, err = io.Copy(to, from)
			require.NoError(t, errors.Join(err, to.Close()))
		}
		time.Sleep(3 * initialQuarantineDelay)

		missing, err := readLargeValues(t, s)
		require.NoError(t, err)
		assert.Zero(t, missing)
		wantConsistent(t, s)
	})
}
