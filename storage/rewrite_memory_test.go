package storage

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/storage/vclock"
)

// A small concurrent version makes the store write the whole object again.
func TestMergeIntoALargeObjectWaitsForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := small(t, memdisk.New())
		cfg.WriteBuffer = 16 << 20
		s := mustOpen(t, cfg)
		defer time.Sleep(2 * time.Second) // a goroutine of goleveldb outlasts Close
		defer mustClose(t, s)
		sibling, _ := vclock.Object{}.Put(99, vclock.Object{}.Clock, vclock.Sibling{Time: 1, Tombstone: true})
		var writes []Write
		for i := range 2 {
			mustPut(t, s, testKey(i), strings.Repeat("x", maxBatchBytes))
			writes = append(writes, Write{Key: testKey(i), Object: vclock.AppendObject(nil, sibling)})
		}
		synctest.Wait()

		require.True(t, s.db.rewrites.TryAcquire(maxRewrittenBytes))
		done := make(chan struct{}, 1)
		go func() {
			s.WriteAll(writes)
			done <- struct{}{}
		}()
		synctest.Wait()
		assert.Empty(t, done, "it has not waited")
		mustPut(t, s, testKey(2), "a small write does not wait")

		const roomForOne = 3 * maxBatchBytes / 2
		s.db.rewrites.Release(roomForOne)
		<-done
		for _, write := range writes {
			assert.NoError(t, write.Err)
		}
		assert.True(t, s.db.rewrites.TryAcquire(roomForOne), "the memory is not released")
	})
}
