package storage

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/semaphore"

	"github.com/rondodb/rondo/internal/test/memdisk"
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
func assertOnlyLargeWaits(t *testing.T, limit *semaphore.Weighted, largeOperation, smallOperation func()) {
	t.Helper()
	synctest.Wait()
	require.True(t, limit.TryAcquire(maxLargeObjectBytes))
	done := make(chan struct{}, 1)
	go func() {
		largeOperation()
		done <- struct{}{}
	}()
	synctest.Wait()
	assert.Empty(t, done, "the large operation has not waited")
	smallOperation()

	const roomForOne = 3 * largeObject / 2
	limit.Release(roomForOne)
	<-done
	assert.True(t, limit.TryAcquire(roomForOne), "the memory is not released")
	limit.Release(maxLargeObjectBytes)
}

func encodedVersion(actor vclock.Actor, bytes int) []byte {
	object, _ := vclock.Object{}.Put(actor, vclock.Object{}.Clock, vclock.Sibling{Time: 1, Value: make([]byte, bytes)})
	return vclock.AppendObject(nil, object)
}

// A small concurrent version makes the store read the large value, for the digest of the new object.
func TestMergeIntoALargeObjectWaitsForMemory(t *testing.T) {
	withUncachedStore(t, func(t *testing.T, s *Store) {
		var writes []Write
		for i := range 2 {
			mustPut(t, s, testKey(i), strings.Repeat("x", largeObject))
			writes = append(writes, Write{Key: testKey(i), Object: encodedVersion(99, 1)})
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
		assert.Len(t, s.writeBatch(pending), len(writes)/2, "writes that are left for the next batch")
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

		require.True(t, s.db.largeRewrites.TryAcquire(maxLargeObjectBytes))
		get(0) // stalled writes do not delay it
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
