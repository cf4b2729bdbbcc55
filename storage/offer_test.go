package storage

import (
	"errors"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// A round is in progress, and has closed the timestamp of one of two siblings.
func TestMergeIfSafeIsAllOrNothing(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	key := testKey(1)
	require.NoError(t, s.Tombstones().SetClosed(groupOf(s, key), 20))
	object, early := vclock.Object{}.Put(5, vclock.Clock{}, vclock.Sibling{Value: []byte("early"), Time: 10})
	object, late := object.Put(6, vclock.Clock{}, vclock.Sibling{Value: []byte("late"), Time: 30})

	for range 2 { // the first response may be lost
		var unsafeMerge *UnsafeMergeError
		if err := s.MergeIfSafe(key, encoded(object)); !errors.As(err, &unsafeMerge) {
			t.Fatalf("got %v, want an UnsafeMergeError", err)
		}
		if want := []vclock.Dot{late, early}; !slices.Equal(unsafeMerge.Unresolved, want) {
			t.Errorf("unresolved versions are %v, want %v", unsafeMerge.Unresolved, want)
		}
		wantSiblings(t, s, key)
	}
}

// A new owner adopts the stable timestamp before it has seen any key of a bucket with another n.
func TestFirstKeyOfABucketMayBeCollected(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), Buckets: fakeBuckets{replicaCount: func(string) int { return 2 }}})
	defer mustClose(t, s)
	key := testKey(1)
	collect(t, s, []ring.ReplicaGroup{{Partition: groupOf(s, key)[0].Partition, N: 2}}, 20)
	object, _ := vclock.Object{}.Put(5, vclock.Clock{}, vclock.Sibling{Value: []byte("deleted"), Time: 10})
	wantPurged(t, s.Merge(key, encoded(object)))
}
