package storage

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/memdisk"
)

// F35: while a disk operation takes longer than the client timeout, writes are rejected at once as
// not applied. Afterwards they are accepted again.
func TestStalledDiskRefusesWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		live, moves := memdisk.New(), make(chan struct{})
		s := mustOpen(t, small(t, live))
		mustPut(t, s, testKey(1), "before")
		remove := live.Inject(func(op memdisk.Op, _ storage.FileDesc) error {
			if op == memdisk.OpSync {
				<-moves
			}
			return nil
		})
		s.Sync(func(error) {})
		time.Sleep(5*time.Second - time.Millisecond)
		assert.NoError(t, s.Healthy(), "a slow disk")
		mustPut(t, s, testKey(1), "slow")
		time.Sleep(2 * time.Millisecond)
		object, _, err := s.Get(testKey(1))
		require.NoError(t, err)
		for what, err := range map[string]error{
			"merge": s.Merge(testKey(2), object), "health": s.Healthy(),
		} {
			var refused interface{ NotApplied() bool }
			assert.ErrorIs(t, err, ErrStalled, what)
			require.ErrorAs(t, err, &refused, what)
			assert.True(t, refused.NotApplied(), "%s: %v must be marked as not applied", what, err)
		}
		_, _, err = s.Update(testKey(1), nil)
		assert.ErrorIs(t, err, ErrStalled, "update")
		remove()
		close(moves)
		time.Sleep(time.Millisecond)
		assert.NoError(t, s.Healthy(), "the disk moves again")
		mustPut(t, s, testKey(2), "after")
		mustClose(t, s)
		// a goroutine of goleveldb looks up once a second whether its database is closed
		time.Sleep(2 * time.Second)
	})
}
