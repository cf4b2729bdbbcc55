package storage

import (
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// The space of deleted values, evicted groups and delivered hints is reclaimed without further
// writes.
func TestSpaceIsReclaimed(t *testing.T) {
	const keys = 300
	for name, remove := range map[string]func(t *testing.T, s *Store){
		"deletes": func(t *testing.T, s *Store) {
			for i := range keys {
				update(t, s, testKey(i), vclock.Sibling{Tombstone: true})
			}
		},
		"drop": func(t *testing.T, s *Store) {
			for _, c := range s.Trees().Groups() {
				require.NoError(t, s.Recovery().SetState([]ring.ReplicaGroup{c}, Transferring, "moved"))
				dropAll(t, s, c, keys)
			}
		},
		"hints": func(t *testing.T, s *Store) {
			var hints []Hint
			err := s.Hints().ScanHints(nodeA, nil, func(h Hint) bool { hints = append(hints, h); return true })
			require.NoError(t, err)
			for _, h := range hints {
				require.NoError(t, s.Hints().DropHint(nodeA, h.Key, h.Version))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				live := memdisk.New()
				s := mustOpen(t, small(t, live))
				s.db.background.Wait() // a lock that it waits for would stop the clock
				rng := rand.NewChaCha8([32]byte{})
				for i := range keys {
					if name != "hints" {
						mustPut(t, s, testKey(i), noise(rng, 5000))
					} else if err := s.Hints().AddHint(nodeA, testKey(i), object(1, 1, noise(rng, 5000))); err != nil {
						t.Fatal(err)
					}
				}
				// Remove between two checks. A check in the middle of the removal could leave less garbage
				// than is worth a compaction.
				time.Sleep(10*reclaimInterval + reclaimInterval/2)
				full := live.Used()
				remove(t, s)
				time.Sleep(10 * reclaimInterval)
				assert.GreaterOrEqual(t, full, int64(5000*keys), "bytes before the removal")
				assert.LessOrEqual(t, live.Used(), full/4, "bytes after the removal")
				mustClose(t, s)
				time.Sleep(2 * time.Second)
			})
		})
	}
}

// At a quarter of a memtable per interval, a manual compaction of twenty seconds would stall the writes. It
// waits until they have calmed down.
func TestReclaimingWaitsForHeavyWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys = 300
		s := mustOpen(t, small(t, memdisk.New()))
		s.db.background.Wait() // a lock that it waits for would stop the clock
		rng := rand.NewChaCha8([32]byte{})
		for i := range keys {
			mustPut(t, s, testKey(i), noise(rng, 5000))
		}
		time.Sleep(10*reclaimInterval + reclaimInterval/2)
		garbage := func() (bytes int64) {
			for i := range s.space.garbage {
				bytes += s.space.garbage[i].Load()
			}
			return bytes
		}

		for i := range keys {
			update(t, s, testKey(i), vclock.Sibling{Tombstone: true})
		}
		deleted := garbage()
		for i := range 5 {
			mustPut(t, s, testKey(keys+i), noise(rng, s.db.writeBuffer/4))
			time.Sleep(reclaimInterval)
		}
		assert.Greater(t, garbage(), deleted/2, "garbage during the writes")

		time.Sleep(quietPeriod / 2)
		assert.Greater(t, garbage(), deleted/2, "garbage after a short lull")

		time.Sleep(10 * reclaimInterval)
		assert.Less(t, garbage(), deleted/2, "garbage after the writes")
		mustClose(t, s)
		time.Sleep(2 * time.Second)
	})
}

// A writer that obeys the backlog does not keep a manual compaction from ending. goleveldb would compact nothing
// else meanwhile, and tables of other ranges would pile up.
func TestManualCompactionEndsUnderLoad(t *testing.T) {
	const keys, most = 500, 300
	live := memdisk.New()
	live.SetCapacity(64 << 20)
	s := mustOpen(t, small(t, live))
	defer mustClose(t, s)
	rng := rand.NewChaCha8([32]byte{})
	for i := range keys {
		mustPut(t, s, testKey(i), noise(rng, 2000))
	}
	// A memory table is filled for every fourth table that is made.
	var made atomic.Int64
	fill := make(chan struct{}, most)
	defer live.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
		if op == memdisk.OpCreate && fd.Type == storage.TypeTable {
			if n := made.Add(1); n%4 == 0 && n/4 <= most {
				fill <- struct{}{}
			}
		}
		return nil
	})()
	merged := make(chan error, 1)
	go func() { merged <- s.db.compactManually(s.space.partitionKeyRanges(0, 1)[0]) }()
	for n := range most {
		select {
		case err := <-merged:
			assert.NoError(t, err)
			return
		case <-fill:
			if s.Backlog() >= admission.Paced {
				continue
			}
			for i := range 10 {
				mustPut(t, s, testKey((10*n+i)%keys), noise(rng, 2000))
			}
		}
	}
	t.Errorf("the merge goes on after %d new tables", most)
}

// A range whose tables exceed the compaction budget is split, even if all keys share a prefix. The
// parts cover exactly the range.
func TestRangesAreSplit(t *testing.T) {
	s := mustOpen(t, small(t, memdisk.New()))
	defer mustClose(t, s)
	rng := rand.NewChaCha8([32]byte{})
	for i := range 500 {
		mustPut(t, s, testKey(i), noise(rng, 2000))
		require.NoError(t, s.PutMeta("all-begin-alike-"+testKey(i).Name, []byte(noise(rng, 2000))))
	}
	for _, space := range []byte{record.SpaceData, record.SpaceCallerMetadata} {
		whole := *util.BytesPrefix([]byte{space})
		require.NoError(t, s.db.CompactRange(whole))
		const most = 100_000
		parts, at := 0, whole.Start
		for rest := []util.Range{whole}; len(rest) > 0; rest = rest[1:] {
			var size int64
			var err error
			rest, size, err = s.space.splitFirstRange(rest, most)
			require.NoError(t, err, "range from %q", at)
			require.LessOrEqual(t, size, int64(most), "range from %q", at)
			require.Equal(t, at, rest[0].Start, "range from %q", at)
			if size > 0 {
				parts++
			}
			at = rest[0].Limit
		}
		assert.Equal(t, whole.Limit, at, "key space %c", space)
		assert.GreaterOrEqual(t, parts, 10, "key space %c", space)
		assert.LessOrEqual(t, parts, 40, "key space %c", space)
	}
}

// On a full volume, all garbage is reclaimed, even if only little can be compacted at once.
func TestDeletesFreeSpace(t *testing.T) {
	effort.Require(t, effort.Full)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const total = 32 << 20
		live := memdisk.New()
		live.SetCapacity(total)
		cfg := small(t, live)
		cfg.Reserve = total / 20
		s, err := Open(cfg)
		if err == nil {
			err = s.SetPartitions(256)
		}
		require.NoError(t, err)
		rng := rand.NewChaCha8([32]byte{})
		written := 0
		for refused := 0; refused < 20; { // some room comes back by itself
			if _, err := put(s, testKey(written), noise(rng, 5000)); err != nil {
				refused++
				time.Sleep(spaceCheckInterval)
				continue
			}
			written, refused = written+1, 0
		}
		for i, refused := 0, 0; i < written/2; {
			_, _, err := s.Update(testKey(i),
				func(o vclock.Object, after uint64) (vclock.Object, error) {
					o, _ = o.Put(s.Incarnation(), o.Clock, vclock.Sibling{
						Time: max(o.MaxTime(), after) + 1, Tombstone: true,
					})
					return o, nil
				})
			if err != nil { // a merge may need all room for a moment
				refused++
				if refused == 20 {
					t.Fatal(err)
				}
				time.Sleep(spaceCheckInterval)
				continue
			}
			i, refused = i+1, 0
			time.Sleep(time.Millisecond)
		}
		time.Sleep(10 * reclaimInterval)
		assert.GreaterOrEqual(t, total-live.Used(), int64(total/3), "free bytes after deleting half of the values")
		mustClose(t, s)
		time.Sleep(2 * time.Second)
	})
}

// Level 1 stays small, and is smaller on a small volume.
func TestLevelSizes(t *testing.T) {
	for _, test := range []struct{ volume, first, second int64 }{
		{0, 256 << 20, 2 << 30},
		{1 << 40, 256 << 20, 2 << 30},
		{10 << 30, 64 << 20, 512 << 20},
	} {
		o := databaseOptions(32<<20, test.volume, minHandles)
		first, second := o.GetCompactionTotalSize(1), o.GetCompactionTotalSize(2)
		assert.Equal(t, test.first, first, "volume of %d bytes", test.volume)
		assert.Equal(t, test.second, second, "volume of %d bytes", test.volume)
	}
}
