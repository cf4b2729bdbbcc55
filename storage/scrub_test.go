package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

func mustVerify(t testing.TB, s *Store, partition int) ScrubResult {
	t.Helper()
	v, err := s.Trees().Scrub(partition, func(int) error { return nil })
	require.NoError(t, err)
	return v
}

func TestScrubRepairsLeaves(t *testing.T) {
	key := testKey(1)
	leaf := ring.Leaf(key.Token)
	for name, harm := range map[string]func(*testing.T, *Store, ring.ReplicaGroup){
		"on disk": func(t *testing.T, s *Store, c ring.ReplicaGroup) {
			require.NoError(t, s.db.Put(record.AppendLeafKey(nil, c, leaf), binary.BigEndian.AppendUint64(nil, 7), nil))
		},
		"on disk, gone": func(t *testing.T, s *Store, c ring.ReplicaGroup) {
			require.NoError(t, s.db.Delete(record.AppendLeafKey(nil, c, leaf), nil))
		},
		"on disk, of nothing": func(t *testing.T, s *Store, c ring.ReplicaGroup) {
			require.NoError(t, s.db.Put(record.AppendLeafKey(nil, c, leaf+1), binary.BigEndian.AppendUint64(nil, 7), nil))
		},
		"in memory": func(_ *testing.T, s *Store,
			c ring.ReplicaGroup,
		) {
			s.groups.getOrCreate(c).setLeafHash(leaf, 7)
		},
		"in memory, gone": func(_ *testing.T, s *Store, c ring.ReplicaGroup) {
			s.groups.getOrCreate(c).setLeafHash(leaf, 0)
		},
		"of nothing": func(_ *testing.T, s *Store,
			c ring.ReplicaGroup,
		) {
			s.groups.getOrCreate(c).setLeafHash(leaf+1, 7)
		},
		"of another replica group too": func(_ *testing.T, s *Store, c ring.ReplicaGroup) {
			s.groups.getOrCreate(ring.ReplicaGroup{Partition: c.Partition, N: 5}).setLeafHash(leaf, 7)
		},
		"an object gone": func(t *testing.T, s *Store, _ ring.ReplicaGroup) {
			k := record.AppendDataKey(nil, key)
			require.NoError(t, s.db.Delete(k, nil))
			s.db.cache.Set(key.Token, k, absentValue)
			k = record.AppendListingKey(nil, s.groups.groupOf(key).Partition, key.Bucket, key.Name)
			require.NoError(t, s.db.Delete(k, nil))
			s.listing.live.applyStateChange(key.Bucket, vclock.Live, vclock.Absent)
		},
	} {
		t.Run(name, func(t *testing.T) {
			var s *Store
			told := false
			s = mustOpen(t, Config{Dir: t.TempDir(), OnObjectsMissing: func() error {
				told = len(s.Recovery().RecoveringGroups()) == 0
				return nil
			}})
			defer mustClose(t, s)
			for i := range 50 {
				mustPut(t, s, testKey(i), "v")
			}
			c := s.groups.groupOf(key)
			collect(t, s, []ring.ReplicaGroup{c, {Partition: c.Partition, N: 5}}, 1000)
			v := mustVerify(t, s, c.Partition)
			require.Zero(t, v.WrongLeaves, "before")
			require.NotZero(t, v.Objects, "before")
			require.NotZero(t, v.Bytes, "before")
			harm(t, s, c)
			v = mustVerify(t, s, c.Partition)
			require.Equal(t, 1, v.WrongLeaves)
			require.Zero(t, v.Corrupt)
			assert.True(t, told, "nobody heard of it before groups stopped serving")
			wantConsistent(t, s)
			if v := mustVerify(t, s, c.Partition); v.WrongLeaves != 0 {
				t.Fatalf("second verification: got %+v, want no wrong leaves", v)
			}
			marked := c
			if name == "of another replica group too" {
				marked.N = 5
			}
			m := s.Tombstones().Timestamps(marked)
			require.Zero(t, m.Stable)
			require.Zero(t, m.Collected)
			require.Equal(t, uint64(1000), m.Closed)
		})
	}
}

func TestScrubFindsCorruptObjects(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), CacheBytes: -1})
	defer s.Close()
	key := testKey(1)
	for i := range 50 {
		mustPut(t, s, testKey(i), "v")
	}
	before := mustVerify(t, s, s.groups.groupOf(key).Partition)
	v, err := s.db.Get(record.AppendDataKey(nil, key), nil)
	require.NoError(t, err)
	v[len(v)-1] ^= 1
	require.NoError(t, s.db.Put(record.AppendDataKey(nil, key), v, nil))
	got := mustVerify(t, s, s.groups.groupOf(key).Partition)
	require.Equal(t, before.Objects-1, got.Objects)
	require.Equal(t, 1, got.Corrupt)
	require.Zero(t, got.WrongLeaves)
	require.NotZero(t, s.Stats().CorruptObjects, "not counted")
}

// A scrub proceeds in steps, and stops when pace returns an error.
func TestScrubIsPaced(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	for i := range 40 {
		mustPut(t, s, testKey(i), strings.Repeat("x", scrubStepBytes/2))
	}
	steps, total := 0, int64(0)
	var v ScrubResult
	for p := range testPartitions {
		got, err := s.Trees().Scrub(p, func(bytes int) error {
			if bytes > 0 {
				steps++
			}
			assert.LessOrEqual(t, bytes, 3*scrubStepBytes, "bytes in one step")
			total += int64(bytes)
			mustPut(t, s, testKey(1000), "w") // writes go on between steps
			return nil
		})
		require.NoError(t, err)
		require.LessOrEqual(t, got.WrongLeaves, 0)
		require.LessOrEqual(t, got.Corrupt, 0)
		v.Bytes += got.Bytes
		v.Objects += got.Objects
	}
	require.GreaterOrEqual(t, v.Objects, int64(40))
	require.Equal(t, v.Bytes, total)
	require.GreaterOrEqual(t, steps, 2*testPartitions)
	stop := errors.New("enough")
	_, err := s.Trees().Scrub(0, func(int) error { return stop })
	require.ErrorIs(t, err, stop)
	_, err = s.Trees().Scrub(testPartitions, func(int) error { return nil })
	require.ErrorIs(t, err, ErrPartitions)
}

// Objects that were written before a bucket's replica count changed are found and regrouped without
// a write.
func TestScrubRegroupsObjects(t *testing.T) {
	n := 3
	s := mustOpen(t, Config{Dir: t.TempDir(), Buckets: fakeBuckets{replicaCount: func(string) int { return n }}})
	defer mustClose(t, s)
	for i := range 20 {
		mustPut(t, s, testKey(i), fmt.Sprint(i))
	}
	n = 5
	mustVerify(t, s, s.groups.groupOf(testKey(1)).Partition)
	wantConsistent(t, s)
	for _, c := range s.Trees().Groups() {
		require.Equal(t, 5, c.N, "replica group %v", c)
	}
}
