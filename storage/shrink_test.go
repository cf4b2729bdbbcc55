package storage

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/vclock"
)

// putExpiring stores values that expire at the same time, all in the same group.
func putExpiring(t *testing.T, s *Store, count int, expiry uint64) (group ring.ReplicaGroup, keys []ring.Key) {
	t.Helper()
	group = s.groups.groupOf(plainKey(0))
	object, _ := vclock.Object{}.Put(1, vclock.Clock{}, vclock.Sibling{Time: 2, Expiry: expiry, Value: []byte("v")})
	for i := 0; len(keys) < count; i++ {
		key := ring.NewKey("b", fmt.Sprint(expiry, "-", i))
		if s.groups.groupOf(key) == group {
			merge(t, s, key, object)
			keys = append(keys, key)
		}
	}
	return group, keys
}

// shrinkAll shrinks the groups that GroupsToShrink returns.
func shrinkAll(t *testing.T, s *Store, cutoff uint64) (shrunk, batches int) {
	t.Helper()
	groups, err := s.Tombstones().GroupsToShrink(cutoff, cutoff)
	require.NoError(t, err)
	for _, group := range groups {
		count, err := s.Tombstones().ShrinkExpired(group, cutoff, func(int) error {
			batches++
			return nil
		})
		require.NoError(t, err)
		shrunk += count
	}
	return shrunk, batches
}

func TestShrinkFindsEachExpiredValueOnce(t *testing.T) {
	cfg := Config{Dir: t.TempDir()}
	s := mustOpen(t, cfg)
	defer func() { mustClose(t, s) }()
	_, early := putExpiring(t, s, 2*shrinkBatchSize+1, 10)
	_, late := putExpiring(t, s, 1, 11)

	shrunk, _ := shrinkAll(t, s, 10)
	assert.Equal(t, len(early), shrunk)
	wantValues(t, s, late[0], "v")
	_, batches := shrinkAll(t, s, 10)
	assert.Zero(t, batches, "batches without newly expired values")
	shrunk, _ = shrinkAll(t, s, 11)
	assert.Equal(t, 1, shrunk, "after the last value has expired")

	concurrent, _ := vclock.Object{}.Put(2, vclock.Clock{}, vclock.Sibling{Time: 3, Expiry: 5, Value: []byte("w")})
	merge(t, s, early[0], concurrent)
	shrunk, _ = shrinkAll(t, s, 11)
	assert.Equal(t, 1, shrunk, "after an expired sibling has arrived beside a marker")
	wantConsistent(t, s)

	putExpiring(t, s, 1, 12)
	mustClose(t, s)
	s = mustOpen(t, cfg)
	shrunk, batches = shrinkAll(t, s, 12)
	assert.Equal(t, 1, shrunk, "after a restart")
	assert.Equal(t, 1, batches, "the markers must not be read again")
}

func TestShrinkContinuesAfterAFailure(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	group, _ := putExpiring(t, s, shrinkBatchSize+3, 10)
	_, err := s.Tombstones().ShrinkExpired(group, 10, func(int) error { return context.Canceled })
	require.ErrorIs(t, err, context.Canceled)

	shrunk, _ := shrinkAll(t, s, 10)
	assert.Equal(t, 3, shrunk)
}

func TestShrinkReportsAnExpiredRegisterUntilItIsDeleted(t *testing.T) {
	reports := 0
	s := mustOpen(t, Config{Dir: t.TempDir(), OnExpired: func(ring.Key) bool { reports++; return true }})
	defer mustClose(t, s)
	value, _ := vclock.Object{}.Put(vclock.Register, vclock.Clock{}, vclock.Sibling{Time: 2, Expiry: 10, Value: []byte("v")})
	merge(t, s, plainKey(0), value)
	shrinkAll(t, s, 10)
	shrinkAll(t, s, 10)
	assert.Equal(t, 2, reports)

	deleted, _ := value.Put(vclock.Register, value.Clock, vclock.Sibling{Time: 11, Tombstone: true})
	merge(t, s, plainKey(0), deleted)
	shrinkAll(t, s, 12)
	assert.Equal(t, 2, reports, "after the delete")
}

func TestShrinkReportsADeclinedDocumentOnce(t *testing.T) {
	reports := 0
	s := mustOpen(t, Config{Dir: t.TempDir(), OnExpired: func(ring.Key) bool { reports++; return false }})
	defer mustClose(t, s)
	expired := vclock.Sibling{Time: 2, Expiry: 10, ContentType: vclock.TypeDocument, Value: document.Document{}.Encode()}
	value, _ := vclock.Object{}.Put(1, vclock.Clock{}, expired)
	merge(t, s, plainKey(0), value)
	shrinkAll(t, s, 10)
	shrinkAll(t, s, 10)
	assert.Equal(t, 1, reports)
}
