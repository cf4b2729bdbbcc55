package storage

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// writeInHint replaces the hinted values of testKey(1), in the hint for nodeA.
func writeInHint(t *testing.T, s *Store, value string) (dot vclock.Dot, timestampFloor uint64) {
	t.Helper()
	_, err := s.Hints().UpdateHint(nodeA, testKey(1), func(hinted vclock.Object, actor vclock.Actor, floor uint64) (vclock.Object, error) {
		next, _ := hinted.Put(actor, hinted.Clock, vclock.Sibling{Time: floor + 1, Value: []byte(value)})
		dot = next.Siblings[0].Dot
		timestampFloor = floor
		return next, nil
	})
	require.NoError(t, err)
	return dot, timestampFloor
}

func TestUpdateHintNeverRepeatsADot(t *testing.T) {
	cfg := small(t, memdisk.New())
	s := mustOpen(t, cfg)
	defer func() { mustClose(t, s) }()
	first, _ := writeInHint(t, s, "1")
	assert.True(t, first.Actor.IsFallback())
	second, _ := writeInHint(t, s, "2")
	assert.Equal(t, vclock.Dot{Actor: first.Actor, Counter: 2}, second)

	require.NoError(t, s.Hints().DropHint(nodeA, testKey(1), hintsOf(t, s, nodeA, nil)[0].Version))
	require.Empty(t, hintsOf(t, s, nodeA, nil))
	afterDelivery, _ := writeInHint(t, s, "3")
	assert.NotEqual(t, first.Actor, afterDelivery.Actor)

	mustClose(t, s)
	s = mustOpen(t, cfg)
	afterRestart, _ := writeInHint(t, s, "4")
	assert.NotEqual(t, afterDelivery.Actor, afterRestart.Actor)
}

func TestUpdateHintSeesTheHintsForAllTargets(t *testing.T) {
	s := mustOpen(t, small(t, memdisk.New()))
	defer mustClose(t, s)
	mustHint(t, s, nodeB, testKey(1), object(1, 1, "old"))
	writeInHint(t, s, "new")
	merged, _, err := s.Hints().MergedHintedObject(testKey(1))
	require.NoError(t, err)
	assert.Equal(t, []string{"new"}, values(t, merged))
	wantValues(t, s, testKey(1)) // a hint is no replica
}

func TestUpdateHintStoresNothingAfterAnError(t *testing.T) {
	cfg := small(t, memdisk.New())
	cfg.HintLimit = 1000
	s := mustOpen(t, cfg)
	defer mustClose(t, s)
	s.db.background.Wait()
	writeInHint(t, s, "old")
	for want, fromUpdate := range map[error]error{assert.AnError: assert.AnError, ErrHintLimit: nil} {
		_, err := s.Hints().UpdateHint(nodeA, testKey(1), func(hinted vclock.Object, actor vclock.Actor, _ uint64) (vclock.Object, error) {
			next, _ := hinted.Put(actor, hinted.Clock, vclock.Sibling{Time: 9, Value: make([]byte, 2000)})
			return next, fromUpdate
		})
		assert.ErrorIs(t, err, want)
		assert.Equal(t, []string{"old"}, hintsOf(t, s, nodeA, nil)[0].values)
	}
}

func TestCloseHints(t *testing.T) {
	live := memdisk.New()
	s := mustOpen(t, small(t, live))
	defer func() { mustClose(t, s) }()
	for _, step := range []struct{ at, want uint64 }{{100, 100}, {110, 100}, {111, 111}, {50, 111}} {
		closed, err := s.Hints().CloseHints(step.at, 10)
		require.NoError(t, err)
		assert.Equal(t, step.want, closed, "at %d", step.at)
		_, floor := writeInHint(t, s, "v")
		assert.Equal(t, step.want, floor, "at %d", step.at)
	}

	crashed := small(t, live.Crash(memdisk.Nothing, nil))
	mustClose(t, s)
	s = mustOpen(t, crashed)
	_, floor := writeInHint(t, s, "v")
	assert.Equal(t, uint64(111), floor, "after a power loss")

	require.NoError(t, s.Tombstones().SetClosed([]ring.ReplicaGroup{s.groups.groupOf(testKey(1))}, 200))
	_, floor = writeInHint(t, s, "v")
	assert.Equal(t, uint64(200), floor, "on a former owner")
}

// A write that has read the old timestamp must be in the count that follows CloseHints.
func TestCloseHintsWaitsForWrites(t *testing.T) {
	s := mustOpen(t, small(t, memdisk.New()))
	defer mustClose(t, s)
	s.db.background.Wait()
	counted := make(chan int64, 1)
	_, err := s.Hints().UpdateHint(nodeA, testKey(1), func(hinted vclock.Object, actor vclock.Actor, _ uint64) (vclock.Object, error) {
		go func() {
			_, err := s.Hints().CloseHints(100, 0)
			assert.NoError(t, err)
			count, _ := s.Hints().CountHintsInPartition(s.groups.groupOf(testKey(1)).Partition)
			counted <- count
		}()
		time.Sleep(20 * time.Millisecond) // lets a CloseHints that does not wait finish first
		next, _ := hinted.Put(actor, hinted.Clock, vclock.Sibling{Time: 1, Value: []byte("v")})
		return next, nil
	})
	require.NoError(t, err)
	assert.Equal(t, int64(1), <-counted)
}
