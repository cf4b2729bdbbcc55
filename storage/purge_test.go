package storage

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// purgeFixture is a store with one key in bucket "kept". Bucket "old" has values, a tombstone and a
// hinted object, and its generation has the given state.
func purgeFixture(t *testing.T, state ring.GenerationState) (*Store, Config) {
	var ended atomic.Bool
	config := small(t, memdisk.New())
	config.Buckets = fakeBuckets{generationState: func(bucket string) ring.GenerationState {
		if bucket == "old" && ended.Load() {
			return state
		}
		return ring.GenerationCurrent
	}}
	s := mustOpen(t, config)
	mustPut(t, s, ring.NewKey("kept", "k"), "v")
	for i := range 10 {
		mustPut(t, s, ring.NewKey("old", fmt.Sprint(i)), "v")
	}
	tombstone, _ := vclock.Object{}.Put(1, vclock.Clock{}, vclock.Sibling{Time: 1, Tombstone: true})
	require.NoError(t, s.Merge(ring.NewKey("old", "deleted"), encoded(tombstone)))
	mustHint(t, s, "target", ring.NewKey("old", "hinted"), object(1, 1, "v"))
	ended.Store(true)
	return s, config
}

func purgeOptions(save func(ring.Key, vclock.Object) error) PurgeOptions {
	return PurgeOptions{Save: save, Pace: func() {}, Done: func(string, int) {}}
}

// wantOnlyKept checks that nothing of bucket "old" is left, and that the Merkle trees agree.
func wantOnlyKept(t *testing.T, s *Store) {
	t.Helper()
	buckets, err := s.Listing().Buckets(10)
	assert.NoError(t, err)
	assert.Equal(t, []string{"kept"}, buckets)
	if hints := hintsOf(t, s, "target", nil); len(hints) > 0 {
		t.Errorf("hints left: got %v, want none", hints)
	}
	objects := int64(0)
	for partition := range testPartitions {
		result, err := s.Trees().Scrub(partition, func(int) error { return nil })
		require.NoError(t, err, "partition %d", partition)
		require.LessOrEqual(t, result.WrongLeaves, 0, "partition %d", partition)
		objects += result.Objects
	}
	if objects != 1 {
		t.Errorf("%d objects are left, want 1", objects)
	}
}

func TestPurgeContinuesAfterARestart(t *testing.T) {
	s, config := purgeFixture(t, ring.GenerationDropped)
	options := purgeOptions(func(key ring.Key, _ vclock.Object) error { return fmt.Errorf("dropped key %v was saved", key) })
	interrupted := options
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	steps := 0
	interrupted.Pace = func() {
		steps++
		if steps == 11 { // only the tombstone is left, which has no listing entry
			cancel()
		}
	}
	err := s.PurgeEndedGenerations(ctx, interrupted)
	require.ErrorIs(t, err, context.Canceled, "after %d deletions", steps)
	require.Equal(t, 11, steps, "after %d deletions", steps)
	mustClose(t, s)

	s = mustOpen(t, config)
	defer mustClose(t, s)
	require.NoError(t, s.PurgeEndedGenerations(t.Context(), options))
	wantOnlyKept(t, s)
}

// A shutdown waits for the purge, so the purge must not wait for a rebuild, or do it.
func TestPurgeLeavesOutdatedIndexesToTheRebuild(t *testing.T) {
	s, _ := purgeFixture(t, ring.GenerationDropped)
	defer mustClose(t, s)
	s.trees.rebuildMu.Lock() // keeps the first background rebuild from finding the partition
	s.groups.rebuilt[0].Store(false)

	options := purgeOptions(nil)
	err := s.PurgeEndedGenerations(t.Context(), options)
	s.trees.rebuildMu.Unlock()
	if !errors.Is(err, ErrTreeNotReady) {
		t.Fatalf("got %v, want ErrTreeNotReady", err)
	}
	require.NoError(t, s.trees.rebuildOutdatedPartitions())
	require.NoError(t, s.PurgeEndedGenerations(t.Context(), options))
	wantOnlyKept(t, s)
}

func TestPurgeDeletesSupersededKeysOnlyAfterSavingThem(t *testing.T) {
	s, _ := purgeFixture(t, ring.GenerationSuperseded)
	defer mustClose(t, s)
	errUnavailable := errors.New("unavailable")
	saved := map[string]bool{}
	for failAt := range 12 {
		err := s.PurgeEndedGenerations(t.Context(), purgeOptions(func(key ring.Key, _ vclock.Object) error {
			if len(saved) == failAt {
				return errUnavailable
			}
			saved[key.Name] = true
			return nil
		}))
		require.ErrorIs(t, err, errUnavailable, "after %d keys", len(saved))
	}

	err := s.PurgeEndedGenerations(t.Context(), purgeOptions(func(key ring.Key, _ vclock.Object) error {
		saved[key.Name] = true
		return nil
	}))
	require.NoError(t, err)
	assert.Len(t, saved, 12)
	wantOnlyKept(t, s)
}

func TestOnlyCurrentGenerationsAreWritten(t *testing.T) {
	for _, state := range []ring.GenerationState{ring.GenerationDropped, ring.GenerationSuperseded, ring.GenerationFuture} {
		s, _ := purgeFixture(t, state)
		key := ring.NewKey("old", "late")
		_, updateErr := put(s, key, "v")
		batch := []Write{{Key: key, Object: object(1, 1, "v")}}
		s.WriteAll(batch)

		for _, err := range []error{updateErr, batch[0].Err, s.Merge(key, object(1, 1, "v")), s.Hints().AddHint("target", key, object(1, 1, "v"))} {
			var refusal *generationError
			if !errors.As(err, &refusal) {
				t.Fatalf("state %d: got %v, want a refusal", state, err)
			}
			// The sender deletes its replica if this is true.
			assert.Equal(t, state == ring.GenerationDropped, refusal.Collected(), "state %d", state)
		}
		mustClose(t, s)
	}
}

func TestPurgeSparesAGenerationThatResumes(t *testing.T) {
	s, superseded := supersedableStore(t)
	defer mustClose(t, s)
	keys := []ring.Key{ring.NewKey("b", "1"), ring.NewKey("b", "2")}
	for _, key := range keys {
		mustPut(t, s, key, "old")
	}
	superseded.Store(true)

	saves := 0
	err := s.PurgeEndedGenerations(t.Context(), purgeOptions(func(key ring.Key, _ vclock.Object) error {
		saves++
		superseded.Store(false)
		mustPut(t, s, key, "new")
		return nil
	}))
	require.NoError(t, err)
	if saves != 1 {
		t.Errorf("saved %d keys, want 1", saves)
	}
	for _, key := range keys {
		stored, err := s.getWithoutCaching(key)
		require.NoError(t, err)
		if stored == nil {
			t.Errorf("key %s was deleted, want it kept", key.Name)
		}
	}
}

// supersedableStore returns a store whose buckets are all superseded while the flag is set.
func supersedableStore(t *testing.T) (*Store, *atomic.Bool) {
	superseded := new(atomic.Bool)
	config := small(t, memdisk.New())
	config.Buckets = fakeBuckets{generationState: func(string) ring.GenerationState {
		if superseded.Load() {
			return ring.GenerationSuperseded
		}
		return ring.GenerationCurrent
	}}
	return mustOpen(t, config), superseded
}

func TestPurgeDeletesOnlyTheObjectThatItSaved(t *testing.T) {
	s, superseded := supersedableStore(t)
	defer mustClose(t, s)
	key := ring.NewKey("b", "k")
	mustPut(t, s, key, "old")
	superseded.Store(true)

	var written, saved []byte
	resumeAndEndAgain := func(ring.Key, vclock.Object) error {
		superseded.Store(false)
		written = mustPut(t, s, key, "new")
		superseded.Store(true)
		return nil
	}
	require.NoError(t, s.PurgeEndedGenerations(t.Context(), purgeOptions(resumeAndEndAgain)))

	save := func(_ ring.Key, object vclock.Object) error {
		saved = encoded(object)
		return nil
	}
	require.NoError(t, s.PurgeEndedGenerations(t.Context(), purgeOptions(save)))
	assert.Equal(t, written, saved, "object saved by the second purge")
}

func TestPurgeKeepsTheHadKeysMarkerOfAGenerationThatResumes(t *testing.T) {
	s, superseded := supersedableStore(t)
	defer mustClose(t, s)
	mustPut(t, s, ring.NewKey("a", "k"), "v")
	mustPut(t, s, ring.NewKey("b", "k"), "v")
	superseded.Store(true)

	options := purgeOptions(func(ring.Key, vclock.Object) error { return nil })
	options.Done = func(bucket string, _ int) {
		if bucket == "a" {
			superseded.Store(false)
			mustHint(t, s, "target", ring.NewKey("b", "hinted"), object(1, 1, "v"))
		}
	}
	require.NoError(t, s.PurgeEndedGenerations(t.Context(), options))

	hadKeys, err := s.Listing().HadKeys("b")
	require.NoError(t, err)
	assert.True(t, hadKeys, "HadKeys of a bucket with a hint")
}
