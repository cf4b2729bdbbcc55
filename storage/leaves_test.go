package storage

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
)

// ReadLeaf is ReadLeaves for one leaf.
func (s *Store) ReadLeaf(c ring.ReplicaGroup, leaf int, yield func(key ring.Key, object []byte, digest uint64) bool) (sound bool, err error) {
	all, err := s.Trees().ReadLeaves(c, []int{leaf},
		func(_ int, key ring.Key, object ScannedObject, digest uint64) bool {
			encoded, ok := object.Load()
			return !ok || yield(key, encoded, digest)
		})
	return err == nil && all[0], err
}

// readLeaf reads a leaf of a key's group to its end.
func readLeaf(t testing.TB, s *Store, c ring.ReplicaGroup, leaf int) (keys []ring.Key, sound bool) {
	t.Helper()
	sound, err := s.ReadLeaf(c, leaf, func(key ring.Key, object []byte, digest uint64) bool {
		if ring.Digest(object) != digest {
			t.Errorf("digest of %q: got %x, want %x", key.Name, digest, ring.Digest(object))
		}
		keys = append(keys, key)
		return true
	})
	require.NoError(t, err)
	return keys, sound
}

func TestReadLeaf(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), Buckets: fakeBuckets{replicaCount: func(b string) int {
		if b == "two" {
			return 2
		}
		return 3
	}}})
	defer mustClose(t, s)
	key := testKey(1)
	leaf := ring.Leaf(key.Token)
	neighbour := sameLeaf(t, key)
	foreign := sameLeaf(t, ring.Key{Bucket: "two", Token: key.Token})
	for _, k := range []ring.Key{key, neighbour, foreign, testKey(2), testKey(3)} {
		mustPut(t, s, k, "v")
	}
	want := []ring.Key{key, neighbour}
	slices.SortFunc(want, func(a, b ring.Key) int { return int(a.Token>>32) - int(b.Token>>32) })
	c := groupOf(s, key)[0]
	got, sound := readLeaf(t, s, c, leaf)
	require.Equal(t, want, got)
	require.True(t, sound, "the leaf must be sound")
	got, sound = readLeaf(t, s, ring.ReplicaGroup{Partition: c.Partition, N: 2}, leaf)
	require.Equal(t, []ring.Key{foreign}, got)
	require.True(t, sound, "sound")
	got, sound = readLeaf(t, s, ring.ReplicaGroup{Partition: c.Partition, N: 7}, leaf)
	require.Nil(t, got, "empty replica group")
	require.True(t, sound, "an empty leaf must be sound")
	n := 0
	sound, err := s.ReadLeaf(c, leaf, func(ring.Key, []byte, uint64) bool { n++; return false })
	require.NoError(t, err, "stopped after %d", n)
	require.False(t, sound, "stopped after %d", n)
	require.Equal(t, 1, n, "stopped after %d", n)
	if _, err := s.ReadLeaf(ring.ReplicaGroup{Partition: c.Partition + 1, N: 3}, leaf, nil); err == nil {
		t.Fatal("a leaf of another partition was read")
	}

	s.groups.rebuilt[c.Partition].Store(false)
	got, sound = readLeaf(t, s, c, leaf)
	require.Len(t, got, 2, "while trees are computed")
	require.False(t, sound, "while trees are computed")
	s.groups.rebuilt[c.Partition].Store(true)
	require.NoError(t, s.db.Delete(record.AppendDataKey(nil, neighbour), nil))
	got, sound = readLeaf(t, s, c, leaf)
	require.Equal(t, []ring.Key{key}, got, "where an object has vanished")
	require.False(t, sound, "where an object has vanished")
	require.NoError(t, s.db.Put(record.AppendDataKey(nil, neighbour), append(make([]byte, record.DigestLen), object1...), nil))
	got, sound = readLeaf(t, s, c, leaf)
	require.Equal(t, []ring.Key{key}, got, "where an object is damaged")
	require.False(t, sound, "where an object is damaged")
}

// A leaf is read from a snapshot, regardless of concurrent writes, including those of the reader.
func TestReadLeafIsASnapshot(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	key := testKey(1)
	neighbour := sameLeaf(t, key)
	mustPut(t, s, key, "v")
	mustPut(t, s, neighbour, "v")
	n := 0
	sound, err := s.ReadLeaf(groupOf(s, key)[0], ring.Leaf(key.Token),
		func(_ ring.Key, object []byte, _ uint64) bool {
			n++
			assert.Equal(t, []string{"v"}, values(t, object))
			mustPut(t, s, key, "w")
			mustPut(t, s, neighbour, "w")
			return true
		})
	require.NoError(t, err)
	require.True(t, sound, "the leaf must be sound")
	require.Equal(t, 2, n)
}

// damagedStore holds keys in a table of which some blocks are damaged.
func damagedStore(t *testing.T, keys int) *Store {
	t.Helper()
	live := memdisk.New()
	cfg := small(t, live)
	cfg.WriteBuffer = 4 << 20
	s := mustOpen(t, cfg)
	for i := range keys {
		mustPut(t, s, testKey(i), strings.Repeat("x", 300+i%100))
	}
	mustClose(t, s)
	mustClose(t, mustOpen(t, cfg))
	for _, fd := range live.Files() {
		if fd.Type == storage.TypeTable {
			live.Edit(fd, func(b []byte) []byte {
				for at := 1000; at < len(b)/2; at += 5000 {
					b[at] ^= 1
				}
				return b
			})
		}
	}
	return mustOpen(t, cfg)
}

// Objects after a corrupt block are still found, and no leaf with missing objects is reported as
// complete.
func TestReadLeavesSkipsCorruptBlocks(t *testing.T) {
	const keys = 1000
	s := damagedStore(t, keys)
	defer s.Close()
	readable := map[ring.Key]bool{}
	for i := range keys {
		if _, _, err := s.Get(testKey(i)); err == nil {
			readable[testKey(i)] = true
		} else if !errors.Is(err, ErrCorrupt) {
			t.Fatalf("key %d: got error %v, want nil or ErrCorrupt", i, err)
		}
	}
	require.NotEmpty(t, readable, "the test needs intact keys")
	require.NotEqual(t, keys, len(readable), "the test needs damaged keys")
	found, unsound := 0, 0
	for i := range keys {
		key := testKey(i)
		got, sound := readLeaf(t, s, groupOf(s, key)[0], ring.Leaf(key.Token))
		if there := slices.Contains(got, key); there != readable[key] {
			t.Fatalf("%q: in its leaf %v, can be read %v", key.Name, there, readable[key])
		} else if there {
			found++
		} else if sound {
			t.Fatalf("leaf of the unreadable key %q: got sound, want unsound", key.Name)
		}
		if !sound {
			unsound++
		}
	}
	t.Logf("%d of %d keys found, %d read in leaves that are not sound", found, keys, unsound)

	var v ScrubResult
	for p := range testPartitions {
		got, err := s.Trees().Scrub(p, func(int) error { return nil })
		require.NoError(t, err)
		v.Objects += got.Objects
		v.Corrupt += got.Corrupt
		v.WrongLeaves += got.WrongLeaves
	}
	require.Equal(t, int64(len(readable)), v.Objects)
	require.NotZero(t, v.Corrupt)
	require.Zero(t, v.WrongLeaves)
}
