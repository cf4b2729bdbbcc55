package storage

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/budget"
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

// occupy holds bytes of a stage for a user, until the grant is released.
func occupy(stage *budget.Stage, user string, bytes int64) *budget.Grant {
	grant := stage.NewGuaranteedGrant(user)
	grant.TryGrow(bytes)
	return &grant
}

// assertOnlyLargeWaits fills the stage with other work of a user. The large operation must wait until there is
// room for it, and the small one must not.
func assertOnlyLargeWaits(t *testing.T, stage *budget.Stage, user string, largeOperation, smallOperation func()) {
	t.Helper()
	synctest.Wait()
	defer occupy(stage, user, stage.Size()).Release()
	var objects []*budget.Grant // they use up what the stage keeps for their size
	for range stage.Size() / 8 / (2 * largeObject) {
		objects = append(objects, occupy(stage, user, 2*largeObject))
	}
	done := make(chan struct{}, 1)
	go func() {
		largeOperation()
		done <- struct{}{}
	}()
	synctest.Wait()
	assert.Empty(t, done, "the large operation has not waited")
	smallOperation()

	for _, object := range objects {
		object.Release()
	}
	<-done
	assert.Equal(t, stage.Size(), stage.Used(), "the memory is not released")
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
		assertOnlyLargeWaits(t, s.db.memory, writesUser,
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
		assertOnlyLargeWaits(t, s.db.memory, readsUser, func() { get(0) }, func() { get(1) })
	})
}

// Each write loads a large value, and keeps its memory while it stalls.
func TestReadsGoOnWhileWritesStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		const keys = 8
		cfg := small(t, memdisk.New())
		cfg.WriteBuffer = 32 << 20
		cfg.Memory = budget.NewStage("store_memory", 4*size)
		s := mustOpen(t, cfg)
		defer time.Sleep(2 * time.Second) // a goroutine of goleveldb outlasts Close
		defer mustClose(t, s)
		for i := range keys + 1 {
			mustPut(t, s, testKey(i), strings.Repeat("x", size))
		}

		resume := make(chan struct{})
		var writers sync.WaitGroup
		for i := range keys {
			writers.Go(func() {
				_, _, err := s.Update(testKey(i), func(old vclock.Object, _ uint64) (vclock.Object, error) {
					<-resume
					updated, _ := old.Put(s.Incarnation(), old.Clock, vclock.Sibling{Time: old.MaxTime() + 1, Value: []byte("small")})
					return updated, nil
				})
				assert.NoError(t, err)
			})
		}
		synctest.Wait()
		assert.Positive(t, cfg.Memory.Used())
		assert.LessOrEqual(t, cfg.Memory.Used(), cfg.Memory.Size())
		mustGet(t, s, testKey(keys))

		overdraft := occupy(cfg.Memory, writesUser, 10*size) // as by one write of many siblings
		mustGet(t, s, testKey(keys))
		overdraft.Release()
		close(resume)
		writers.Wait()
	})
}

func TestLargeHintsAreLimited(t *testing.T) {
	withUncachedStore(t, func(t *testing.T, s *Store) {
		require.NoError(t, s.hints.AddHint("n2", testKey(0), encodedVersion(1, largeObject)))
		add := func(i int) { assert.NoError(t, s.hints.AddHint("n2", testKey(i), encodedVersion(2, 1))) }
		assertOnlyLargeWaits(t, s.db.memory, writesUser, func() { add(0) }, func() { add(1) })

		read := func(i int) {
			_, _, err := s.hints.MergedHintedObject(testKey(i))
			assert.NoError(t, err)
		}
		assertOnlyLargeWaits(t, s.db.memory, readsUser, func() { read(0) }, func() { read(1) })

		s.hints.counted.Store(false)
		assert.GreaterOrEqual(t, s.hints.sizeToReserve(testKey(1)), largeObject, "any hint may be large until all are counted")
	})
}

func TestLargeObjectsAreLookedUpOnlyAfterAWriteHasLoadedOne(t *testing.T) {
	withUncachedStore(t, func(t *testing.T, s *Store) {
		for _, key := range []int{1, 2} {
			require.NoError(t, s.Merge(testKey(key), object(1, 1, strings.Repeat("x", largeObject))))
		}
		require.NoError(t, s.Merge(testKey(3), object(1, 1, "small")))
		assert.False(t, s.MayLoadLargeObject(testKey(2)), "before any load")

		require.NoError(t, s.Merge(testKey(1), object(2, 1, "a sibling")))
		assert.True(t, s.MayLoadLargeObject(testKey(2)))
		assert.False(t, s.MayLoadLargeObject(testKey(3)), "a small object")

		time.Sleep(time.Minute)
		assert.False(t, s.MayLoadLargeObject(testKey(2)), "a minute later")
	})
}
