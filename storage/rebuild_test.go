package storage

import (
	"errors"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// fill writes values, tombstones and values that expire.
func fill(t testing.TB, s *Store, keys int) {
	t.Helper()
	for i := range keys {
		v := vclock.Sibling{Value: []byte("v")}
		switch i % 3 {
		case 1:
			v = vclock.Sibling{Tombstone: true}
		case 2:
			v.Expiry = uint64(i + 1)
		}
		update(t, s, testKey(i), v)
	}
}

// spoil deletes or changes derived records directly in the database, along with everything that
// would reveal it.
func spoil(t testing.TB, s *Store, spaces ...byte) {
	t.Helper()
	var b leveldb.Batch
	for i, space := range spaces {
		it := s.db.NewIterator(util.BytesPrefix([]byte{space}), nil)
		for n := 0; it.Next(); n++ {
			switch k := append([]byte(nil), it.Key()...); {
			case space == record.SpaceTree && len(k) == 4: // the stamp of a partition
			case n%3 == i%3:
				b.Delete(k)
			case n%3 == 1 && space == record.SpaceTree:
				b.Put(k, make([]byte, 8))
			}
		}
		it.Release()
	}
	for i := range 20 { // of objects that are not there
		key := testKey(100_000 + i)
		c := s.groups.groupOf(key)
		b.Put(record.AppendListingKey(nil, c.Partition, key.Bucket, key.Name), []byte{byte(vclock.Live)})
		b.Put(record.AppendGCKey(nil, c, uint64(i+1), key.Bucket, key.Name), nil)
		b.Put(record.AppendGCKey(nil, c, 9, testKey(i).Bucket, testKey(i).Name), nil)
		putLeaf(&b, c, ring.Leaf(key.Token), 7)
	}
	require.NoError(t, s.db.Write(&b, nil))
}

// invalidateAllTrees marks all trees as outdated, in memory and on disk, as a change of replica
// counts does.
func invalidateAllTrees(t testing.TB, s *Store) {
	t.Helper()
	s.trees.regroupMu.Lock()
	defer s.trees.regroupMu.Unlock()
	s.trees.rebuildingLeavesOf = -1
	var b leveldb.Batch
	for p := range s.groups.rebuilt {
		putGeneration(&b, p, 0)
		s.groups.rebuilt[p].Store(false)
	}
	require.NoError(t, s.db.writeSynced(&b))
}

// Missing or outdated trees are rebuilt from the objects.
func TestTreesAreRebuilt(t *testing.T) {
	for name, distrust := range map[string]func(*testing.T, *Store){
		"without trees": func(t *testing.T, s *Store) {
			var b leveldb.Batch
			for _, prefix := range [][]byte{{record.SpaceTree}, {record.SpaceGCQueue}, record.MetadataKey(record.MetaTreeGeneration)} {
				it := s.db.NewIterator(util.BytesPrefix(prefix), nil)
				for it.Next() {
					b.Delete(append([]byte(nil), it.Key()...))
				}
				it.Release()
			}
			require.NoError(t, s.db.Write(&b, nil))
		},
		"distrusted": func(t *testing.T, s *Store) {
			spoil(t, s, record.SpaceTree, record.SpaceListing, record.SpaceGCQueue)
			invalidateAllTrees(t, s)
			s.db.runInBackground("compute trees", s.trees.rebuildOutdatedPartitions)
		},
		"distrusted twice": func(t *testing.T, s *Store) {
			// Only before the first rebuild: records that change behind the back of a running one
			// may be missed, and nothing but this test changes them in that way.
			spoil(t, s, record.SpaceTree, record.SpaceListing, record.SpaceGCQueue)
			for range 2 {
				invalidateAllTrees(t, s)
				s.db.runInBackground("compute trees", s.trees.rebuildOutdatedPartitions)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Dir: t.TempDir()}
			s := mustOpen(t, cfg)
			fill(t, s, 500)
			distrust(t, s)
			mustClose(t, s) // maybe in the middle
			s = mustOpen(t, cfg)
			defer mustClose(t, s)
			for i := range 50 { // while they are computed
				update(t, s, testKey(i*3), vclock.Sibling{Value: []byte("w")})
			}
			wantConsistent(t, s)
		})
	}
}

// Corruption has destroyed all objects but not their trees, which would match those of other
// owners.
func TestTreesWithoutObjectsAreNotTrusted(t *testing.T) {
	cfg := Config{Dir: t.TempDir()}
	s := mustOpen(t, cfg)
	fill(t, s, 50)
	b := &leveldb.Batch{}
	b.Delete(record.MetadataKey(record.MetaTreeGeneration))
	for i := range 50 {
		b.Delete(record.AppendDataKey(nil, testKey(i)))
	}
	require.NoError(t, errors.Join(s.db.Write(b, nil), s.dir.RecordCorruption(ErrCorrupt, false)))
	mustClose(t, s)
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	wantConsistent(t, s)
}

// Trees that are invalidated while the store is open are rebuilt immediately, concurrently with
// writes.
func TestTreesAreRebuiltWhileOpen(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	fill(t, s, 500)
	s.db.background.Wait()
	spoil(t, s, record.SpaceTree)
	for _, c := range s.Trees().Groups() {
		for leaf := range s.groups.get(c).leaves {
			s.groups.get(c).setLeafHash(c.Partition*s.groups.leavesPerGroup+leaf, 0)
		}
	}
	spoil(t, s, record.SpaceTree)
	invalidateAllTrees(t, s)
	s.db.runInBackground("compute trees", s.trees.rebuildOutdatedPartitions)
	for i := range 200 {
		update(t, s, testKey(i), vclock.Sibling{Value: []byte("w")})
	}
	s.db.background.Wait()
	require.Zero(t, mustVerify(t, s, 3).WrongLeaves)
	require.Zero(t, s.trees.countRebuildingPartitions())
}

// The trees of a new store are ready without a rebuild.
func TestNewTreesAreReady(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	if n := s.trees.countRebuildingPartitions(); n > 0 {
		t.Fatalf("rebuilding partitions: got %d, want 0", n)
	}
}

// A rebuild that is interrupted at any point, by power loss or a kill, continues at the next start.
func TestRebuildSurvivesCrashes(t *testing.T) {
	effort.Require(t, effort.Full)
	live := memdisk.New()
	s := mustOpen(t, small(t, live))
	fill(t, s, 200)
	s.db.background.Wait()
	spoil(t, s, record.SpaceTree, record.SpaceListing, record.SpaceGCQueue)
	var broken []*memdisk.Disk
	rng := rand.New(rand.NewPCG(5, 5))
	n := 0
	invalidateAllTrees(t, s)
	_, end := underFault(live, func(op memdisk.Op, _ storage.FileDesc) error {
		if op != memdisk.OpRead && op != memdisk.OpOpen {
			n++
			if n%7 == 0 {
				broken = append(broken, live.Crash(memdisk.Residue(n%3), rng))
			}
		}
		return nil
	})
	s.db.runInBackground("compute trees", s.trees.rebuildOutdatedPartitions)
	s.db.background.Wait()
	end()
	mustClose(t, s)
	require.GreaterOrEqual(t, len(broken), 10, "crash points")
	for i, disk := range broken {
		s := mustOpen(t, small(t, disk))
		s.db.background.Wait()
		if bad := inconsistent(s); bad != "" {
			t.Errorf("crash %d of %d: %s", i, len(broken), bad)
		}
		mustClose(t, s)
	}
}

// Close does not wait until all trees are rebuilt.
func TestCloseInterruptsRebuild(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	fill(t, s, 300)
	s.db.background.Wait()
	invalidateAllTrees(t, s)
	s.db.runInBackground("compute trees", s.trees.rebuildOutdatedPartitions)
	mustClose(t, s)
}

// The trees work in virtual time.
func TestTreesInVirtualTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := mustOpen(t, small(t, memdisk.New()))
		fill(t, s, 100)
		invalidateAllTrees(t, s)
		s.db.runInBackground("compute trees", s.trees.rebuildOutdatedPartitions)
		wantConsistent(t, s)
		mustClose(t, s)
		time.Sleep(3 * time.Second) // goleveldb leaves a goroutine for a while
	})
}

// After a power loss that tears records in the middle of the journal, the trees and the listing
// index match the remaining objects, without a rebuild.
func TestTreesAfterTornJournals(t *testing.T) {
	t.Parallel()
	torn := 0
	for seed := range uint64(40) {
		live := memdisk.New()
		cfg := small(t, live)
		cfg.WriteBuffer = 1 << 20
		s := mustOpen(t, cfg)
		fill(t, s, 40)
		require.NoError(t, wait(s))
		fill(t, s, 80)
		rng := rand.New(rand.NewPCG(seed, 7))
		after := live.Crash(memdisk.Something, rng)
		s.db.background.Wait()
		written := s.Stats().LiveKeys
		mustClose(t, s)
		for _, fd := range after.Files() {
			if fd.Type == storage.TypeJournal && seed%2 == 0 {
				after.Edit(fd, func(b []byte) []byte {
					if len(b) > 200 {
						b[len(b)-1-rng.IntN(len(b)/3)] ^= 0x55
					}
					return b
				})
			}
		}
		s, err := Open(small(t, after))
		if err != nil {
			if errors.Is(err, ErrCorrupt) {
				continue
			}
			t.Fatal(err)
		}
		require.NoError(t, s.SetPartitions(testPartitions))
		if n := s.trees.countRebuildingPartitions(); n > 0 && !s.db.skippedRecords {
			t.Errorf("seed %d: got %d rebuilding partitions, want 0", seed, n)
		}
		if bad := inconsistent(s); bad != "" {
			t.Errorf("seed %d, lenient %v: %s", seed, s.db.skippedRecords, bad)
		}
		if !s.db.skippedRecords && s.Stats().LiveKeys < written {
			torn++
		}
		mustClose(t, s)
	}
	require.GreaterOrEqual(t, torn, 5, "starts that dropped a torn write")
}
