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
	"github.com/rondodb/rondo/storage/vclock"
)

// withUncachedStore runs a test in virtual time.
func withUncachedStore(t *testing.T, test func(t *testing.T, s *Store)) {
	synctest.Test(t, func(t *testing.T) {
		cfg := small(t, memdisk.New())
		cfg.WriteBuffer = 16 << 20
		cfg.CacheBytes = -1
		s := mustOpen(t, cfg)
		defer time.Sleep(2 * time.Second) // a goroutine of goleveldb outlasts Close
		defer mustClose(t, s)
		synctest.Wait() // the hints are counted
		test(t, s)
	})
}

// assertOnlyLargeWaits fills a limit. The large operation must wait until there is room for one object, and
// the small one must not.
func assertOnlyLargeWaits(t *testing.T, limit loadLimiter, largeOperation, smallOperation func()) {
	t.Helper()
	synctest.Wait()
	require.True(t, limit.bytes.TryAcquire(maxLargeObjectBytes))
	done := make(chan struct{}, 1)
	go func() {
		largeOperation()
		done <- struct{}{}
	}()
	synctest.Wait()
	assert.Empty(t, done, "the large operation has not waited")
	smallOperation()

	const roomForOne = 3 * largeObject / 2
	limit.release(roomForOne)
	<-done
	assert.True(t, limit.bytes.TryAcquire(roomForOne), "the memory is not released")
	limit.release(maxLargeObjectBytes)
}

func encodedVersion(actor vclock.Actor, bytes int) []byte {
	object, _ := vclock.Object{}.Put(actor, vclock.Object{}.Clock, vclock.Sibling{Time: 1, Value: make([]byte, bytes)})
	return vclock.AppendObject(nil, object)
}

// A small concurrent version makes the store write the whole object again.
func TestMergeIntoALargeObjectWaitsForMemory(t *testing.T) {
	withUncachedStore(t, func(t *testing.T, s *Store) {
		var writes []Write
		for i := range 2 {
			mustPut(t, s, testKey(i), strings.Repeat("x", largeObject))
			writes = append(writes, Write{Key: testKey(i), Object: encodedVersion(99, 1), WaitUntil: time.Now().Add(time.Minute)})
		}
		assertOnlyLargeWaits(t, s.db.largeRewrites,
			func() { s.WriteAll(writes) },
			func() { mustPut(t, s, testKey(2), "small") },
		)
		for _, write := range writes {
			assert.NoError(t, write.Err)
		}
	})
}

func TestBlindRewritesAreRefusedInsteadOfQueued(t *testing.T) {
	withUncachedStore(t, func(t *testing.T, s *Store) {
		for i := range 4 {
			mustPut(t, s, testKey(i), strings.Repeat("x", 2*largeObject))
		}
		results := make(chan error, 1)
		start := func(key, bytes int) {
			go func() {
				_, err := s.MergeWrite(testKey(key), encodedVersion(99, bytes))
				results <- err
			}()
			synctest.Wait()
		}
		fill := func() { require.True(t, s.db.largeRewrites.bytes.TryAcquire(maxLargeObjectBytes)) }
		empty := func() { s.db.largeRewrites.release(maxLargeObjectBytes) }

		fill()
		start(0, 1)
		require.Empty(t, results, "the first such write waits")
		time.Sleep(2 * maxBlindRewriteDelay)
		s.db.blindRewrites.record()
		empty()
		assert.ErrorIs(t, <-results, tooManyRewritesError{}, "a write that was waiting")
		time.Sleep(blindRewritePeriod)

		start(0, 1)
		require.NoError(t, <-results)
		start(1, 1)
		require.NoError(t, <-results, "a write that need not wait")

		fill()
		start(2, 1)
		assert.ErrorIs(t, <-results, tooManyRewritesError{}, "a write that would have to wait")
		wantValues(t, s, testKey(2), strings.Repeat("x", 2*largeObject))
		start(3, 2*largeObject)
		assert.Empty(t, results, "a large write waits")
		empty()
		assert.NoError(t, <-results)

		time.Sleep(blindRewritePeriod)
		stored, _, err := s.Get(testKey(3))
		require.NoError(t, err)
		large, err := vclock.DecodeObject(stored)
		require.NoError(t, err)
		deleted, _ := large.Put(99, large.Clock, vclock.Sibling{Time: large.MaxTime() + 1, Tombstone: true})
		_, err = s.MergeWrite(testKey(3), vclock.AppendObject(nil, deleted))
		require.NoError(t, err)
		assert.False(t, s.db.blindRewrites.isRecent(), "after an ordinary delete")

		fill()
		start(2, 1)
		assert.Empty(t, results, "a later write waits again")
		empty()
		assert.NoError(t, <-results)
	})
}

func TestBlindRewriteWaitsUntilItsOwnTime(t *testing.T) {
	withUncachedStore(t, func(t *testing.T, s *Store) {
		mustPut(t, s, testKey(0), strings.Repeat("x", largeObject))
		writes := []Write{
			{Key: testKey(0), Object: encodedVersion(98, 1)},
			{Key: testKey(0), Object: encodedVersion(99, 1), WaitUntil: time.Now().Add(time.Minute)},
			{Key: testKey(1), Object: encodedVersion(99, 1)},
		}
		s.db.blindRewrites.record()
		require.True(t, s.db.largeRewrites.bytes.TryAcquire(maxLargeObjectBytes))
		time.AfterFunc(blindRewritePeriod/2, func() { s.db.largeRewrites.release(maxLargeObjectBytes) })

		s.WriteAll(writes)
		assert.ErrorIs(t, writes[0].Err, tooManyRewritesError{})
		assert.NoError(t, writes[1].Err, "a write that may wait")
		assert.NoError(t, writes[2].Err, "a write to a small object")
	})
}

// Objects that are too small to be reserved still fill a batch.
func TestPreviousObjectsCountTowardABatch(t *testing.T) {
	withUncachedStore(t, func(t *testing.T, s *Store) {
		const size = largeObject / 2
		var writes []Write
		for i := range 2 * maxBatchBytes / size {
			mustPut(t, s, testKey(i), strings.Repeat("x", size))
			writes = append(writes, Write{Key: testKey(i), Update: func(old vclock.Object, _ uint64) (vclock.Object, error) {
				small, _ := old.Put(s.Incarnation(), old.Clock, vclock.Sibling{Time: old.MaxTime() + 1, Value: []byte("small")})
				return small, nil
			}})
		}
		var pending []*Write
		for i := range writes {
			pending = append(pending, &writes[i])
		}
		assert.Len(t, s.writeBatch(pending, time.Now()), len(writes)/2, "writes that are left for the next batch")
	})
}

func TestLargeReadsAreLimited(t *testing.T) {
	withUncachedStore(t, func(t *testing.T, s *Store) {
		mustPut(t, s, testKey(0), strings.Repeat("x", largeObject))
		mustPut(t, s, testKey(1), "small")
		get := func(i int) {
			_, _, err := s.Get(testKey(i))
			assert.NoError(t, err)
		}
		assertOnlyLargeWaits(t, s.db.largeReads, func() { get(0) }, func() { get(1) })

		require.True(t, s.db.largeRewrites.bytes.TryAcquire(maxLargeObjectBytes))
		get(0) // stalled writes do not delay it
	})
}

// assertScanIsLimited checks that a scan needs memory only if a large value follows its range without padding.
func assertScanIsLimited(t *testing.T, s *Store, storeLargeValue func(), scan func() error) {
	t.Helper()
	limit := s.db.largeScans
	require.True(t, limit.bytes.TryAcquire(maxLargeObjectBytes))
	require.NoError(t, s.db.CompactRange(util.Range{}))
	require.NoError(t, scan(), "without a large value")

	storeLargeValue()
	require.NoError(t, s.db.CompactRange(util.Range{}))
	require.NoError(t, scan(), "with padding before the large value")
	s.db.scans = scanCache{} // the cache would otherwise answer the next scan

	synctest.Wait() // the snapshots that the store takes after a start would keep the padding
	require.NoError(t, s.db.writeSynced(new(leveldb.Batch)), "the first write to a memtable adds padding")
	for _, space := range record.PaddedSpaces {
		require.NoError(t, s.db.putSynced(record.PaddingKey(space), nil))
	}
	require.NoError(t, s.db.CompactRange(util.Range{}))
	started := time.Now()
	require.ErrorIs(t, scan(), tooManyScansError{})
	assert.Equal(t, maxScanDelay, time.Since(started))

	time.AfterFunc(maxScanDelay/2, func() { limit.release(maxLargeObjectBytes) })
	require.NoError(t, scan(), "when memory becomes free in time")
	assert.True(t, limit.bytes.TryAcquire(maxLargeObjectBytes), "the memory is not released")
}

func TestChangeLogScansBesideALargeObjectAreLimited(t *testing.T) {
	for name, after := range map[string]uint64{"from the start": 0, "from the end": math.MaxUint64} {
		t.Run(name, func(t *testing.T) {
			withLoggedStore(t, func(t *testing.T, s *loggedStore) {
				s.putExpiring("a", time.Hour)
				storeLargeValue := func() {
					mustPut(t, s.Store, ring.NewKey("b", "a"), strings.Repeat("x", largeObject))
				}
				assertScanIsLimited(t, s.Store, storeLargeValue, func() error {
					_, err := s.Changes().Read(ChangeQuery{Bucket: "b", LogID: 7, After: after, MaxBytes: 1 << 20})
					return err
				})
			})
		})
	}
}

func TestIndexScansBesideALargeHintAreLimited(t *testing.T) {
	withUncachedStore(t, func(t *testing.T, s *Store) {
		mustSetIndexes(t, s, map[string][]string{"people": {"age"}})
		synctest.Wait() // the index is built
		update(t, s, person(1), jsonValue(`{"age":1}`))
		storeLargeValue := func() {
			require.NoError(t, s.hints.AddHint("n2", testKey(0), encodedVersion(1, largeObject)))
		}
		assertScanIsLimited(t, s, storeLargeValue, func() error {
			_, err := s.Indexes().Find("people", "age", "", "\xff", false, func(string, int) bool { return true })
			return err
		})
	})
}

func TestListingsBesideLargeMetadataAreLimited(t *testing.T) {
	withUncachedStore(t, func(t *testing.T, s *Store) {
		mustPut(t, s, person(1), "1")
		storeLargeValue := func() { require.NoError(t, s.PutMeta("layout", make([]byte, largeObject))) }
		assertScanIsLimited(t, s, storeLargeValue, func() error {
			lastPartition := s.db.partitionCount() - 1
			return s.Listing().Range("people", lastPartition, "", "\xff", false, func(int, string, vclock.State) bool { return true })
		})
	})
}

func TestLargeHintsAreLimited(t *testing.T) {
	withUncachedStore(t, func(t *testing.T, s *Store) {
		require.NoError(t, s.hints.AddHint("n2", testKey(0), encodedVersion(1, largeObject)))
		add := func(i int) { assert.NoError(t, s.hints.AddHint("n2", testKey(i), encodedVersion(2, 1))) }
		assertOnlyLargeWaits(t, s.db.largeRewrites, func() { add(0) }, func() { add(1) })

		read := func(i int) {
			_, _, err := s.hints.MergedHintedObject(testKey(i))
			assert.NoError(t, err)
		}
		assertOnlyLargeWaits(t, s.db.largeReads, func() { read(0) }, func() { read(1) })

		s.hints.counted.Store(false)
		assert.GreaterOrEqual(t, s.hints.sizeToReserve(testKey(1)), largeObject, "any hint may be large until all are counted")
	})
}
