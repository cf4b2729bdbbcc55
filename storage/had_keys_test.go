package storage

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// forgotten reports whether nothing is known of a bucket: neither a key nor that there was one.
func forgotten(t testing.TB, s *Store, bucket string) bool {
	t.Helper()
	held, err := s.Listing().HadKeys(bucket)
	require.NoError(t, err)
	return !held
}

// However the last key of a bucket is removed, the store remembers that there was one, even after a
// restart or a salvage.
func TestHadKeys(t *testing.T) {
	cfg := Config{Dir: t.TempDir()}
	s := mustOpen(t, cfg)
	defer func() { mustClose(t, s) }()
	collected, forgot, dropped, vanished, unread := ring.NewKey("collected", "k"),
		ring.NewKey("forgot", "k"), ring.NewKey("dropped", "k"), ring.NewKey("vanished", "k"),
		ring.NewKey("unread", "k")
	all := []ring.Key{collected, forgot, dropped, vanished, unread}
	update(t, s, collected, vclock.Sibling{Tombstone: true, Time: 10})
	for _, key := range all[1:] {
		update(t, s, key, vclock.Sibling{Value: []byte("v")})
	}
	for _, key := range all[1:] {
		require.False(t, forgotten(t, s, key.Bucket), "bucket %q has a value", key.Bucket)
		marker, err := s.db.readMetadata(record.MetaHadKeys+key.Bucket, 1)
		require.NoError(t, err, "bucket %q", key.Bucket)
		require.Nil(t, marker, "bucket %q still has its value", key.Bucket)
	}
	require.Zero(t, s.db.scans.bytes, "HadKeys has filled the scan cache")

	collect(t, s, groupOf(s, collected), 10)
	_, digest, err := s.Get(forgot)
	require.NoError(t, err)
	gone, err := s.Tombstones().RemoveIfUnchanged(forgot, digest)
	require.NoError(t, err)
	require.True(t, gone, "gone")
	require.NoError(t, s.Recovery().SetState(groupOf(s, dropped), Transferring, "for a test"))
	dropAll(t, s, s.groups.groupOf(dropped), 10)
	require.NoError(t, s.db.Delete(record.AppendDataKey(nil, vanished), nil))
	changed, err := s.trees.repairDerivedRecords(vanished)
	require.NoError(t, err)
	require.True(t, changed, "changed")
	require.NoError(t, s.db.Put(record.AppendDataKey(nil, unread), []byte("nonsense"), nil))
	s.db.cache.Set(unread.Token, record.AppendDataKey(nil, unread), absentValue)

	for _, state := range []string{"at once", "after a restart", "in a copy"} {
		for _, key := range all {
			if forgotten(t, s, key.Bucket) {
				t.Errorf("%s: nothing is known of bucket %q", state, key.Bucket)
			}
		}
		if !forgotten(t, s, "never") {
			t.Errorf("%s: a bucket without keys has held one", state)
		}
		names, err := s.Listing().Buckets(len(all) + 1)
		want := []string{"collected", "dropped", "forgot", "unread", "vanished"}
		require.NoError(t, err, state)
		assert.Equal(t, want, names, state)
		names, err = s.Listing().Buckets(2)
		require.NoError(t, err, state)
		assert.Len(t, names, 2, state)
		if state == "after a restart" {
			s.db.reportFailure(ErrCorrupt)
		}
		mustClose(t, s)
		s = mustOpen(t, cfg)
	}
}

// A hint may be the only trace of a key, so its bucket counts as having had keys, even after
// delivery. A bucket that is new on this node invalidates no tree.
func TestHintsCountAsHadKeys(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), Buckets: fakeBuckets{replicaCount: func(string) int { return 5 }}})
	defer mustClose(t, s)
	kept, own := ring.NewKey("kept", "k"), ring.NewKey("own", "k")
	s.db.background.Wait()
	mustHint(t, s, nodeA, own, nil)
	assert.True(t, forgotten(t, s, own.Bucket), "a hint without an object says that a bucket has held a key")
	mustHint(t, s, nodeA, kept, object(1, 1, "v"))
	assert.False(t, forgotten(t, s, kept.Bucket), "nothing is known of the bucket of a key that is kept for another node")
	for _, h := range hintsOf(t, s, nodeA, nil) {
		require.NoError(t, s.Hints().DropHint(nodeA, h.Key, h.Version))
	}
	assert.False(t, forgotten(t, s, kept.Bucket), "nothing is known of the bucket once the key is with the other node")
	mustPut(t, s, kept, "v")
	if n := s.trees.countRebuildingPartitions(); n != 0 {
		t.Errorf("rebuilding partitions: got %d, want 0", n)
	}
}

// After power loss at any point while the last keys of buckets are collected or dropped, each
// bucket is still known to have had keys.
func TestHadKeysSurvivesCrashes(t *testing.T) {
	live := memdisk.New()
	s := mustOpen(t, small(t, live))
	keys := make([]ring.Key, 40)
	for i := range keys {
		keys[i] = ring.NewKey(fmt.Sprint("bucket", i), "k")
		update(t, s, keys[i], vclock.Sibling{Tombstone: true, Time: 10})
	}
	require.NoError(t, wait(s))
	rng := rand.New(rand.NewPCG(1, 1))
	var cuts []*memdisk.Disk
	_, end := underFault(live, func(op memdisk.Op, _ storage.FileDesc) error {
		if op == memdisk.OpWrite && len(cuts) < 60 {
			cuts = append(cuts, live.Crash(memdisk.Residue(len(cuts)%3), rng))
		}
		return nil
	})
	groups := s.Trees().Groups()
	collect(t, s, groups[:len(groups)/2], 10)
	require.NoError(t, s.Recovery().SetState(groups, Transferring, "for a test"))
	for _, c := range groups {
		dropAll(t, s, c, 10)
	}
	end()
	mustClose(t, s)
	for i, cut := range append(cuts, live) {
		s := mustOpen(t, small(t, cut))
		for _, key := range keys {
			if forgotten(t, s, key.Bucket) {
				t.Errorf("cut %d: nothing is known of bucket %q", i, key.Bucket)
			}
		}
		mustClose(t, s)
	}
}
