package storage

import (
	"cmp"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// If a bucket's replica count arrives late or changes, its objects move to the groups with that
// count, and stay there after a restart.
func TestObjectsAreGroupedByReplicaCount(t *testing.T) {
	var n atomic.Int64
	cfg := Config{Dir: t.TempDir(), Buckets: fakeBuckets{replicaCount: func(bucket string) int {
		if bucket == "b" {
			return int(n.Load())
		}
		return 3
	}}}
	s := mustOpen(t, cfg)
	defer func() { mustClose(t, s) }()
	other := ring.NewKey("other", "k")
	mustPut(t, s, other, "v")
	wantN := func(want int) {
		t.Helper()
		wantConsistent(t, s)
		for _, c := range s.Trees().Groups() {
			if c.N != want && c != s.groups.groupOf(other) {
				t.Fatalf("replica group %v holds something, want n=%d", c, want)
			}
		}
		if got := s.groups.groupOf(testKey(0)).N; got != want {
			t.Fatalf("grouped under %d, want %d", got, want)
		}
	}
	for i := range 30 {
		mustPut(t, s, testKey(i), "v") // 0 = not known: as usual
	}
	wantN(3)
	for _, step := range []int64{5, 2, 0, 3, 9, 1} {
		n.Store(step)
		s.Trees().Groups() // follows at once where the bucket is noted, else
		mustPut(t, s, testKey(1), "w")
		want := int(step)
		switch step {
		case 0:
			want = 2
		case 9:
			want = 3
		}
		wantN(want)
		mustClose(t, s)
		s = mustOpen(t, cfg)
		wantN(want)
	}
}

// Changing the replica count of an empty bucket rebuilds no tree, even with concurrent writers.
func TestRegroupOfEmptyBucketRebuildsNothing(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), Buckets: fakeBuckets{replicaCount: func(b string) int { return len(b) }}})
	defer mustClose(t, s)
	mustPut(t, s, testKey(1), "v")
	var group sync.WaitGroup
	for w := range 8 {
		group.Go(func() {
			for i := range 20 {
				_, err := put(s, ring.NewKey("fives", fmt.Sprint(w, i)), "v")
				assert.NoError(t, err)
			}
		})
	}
	group.Wait()
	if n := s.trees.countRebuildingPartitions(); n > 0 {
		t.Fatalf("rebuilding partitions: got %d, want 0", n)
	}
	wantConsistent(t, s)
}

// The trees end up correct if the replica count of a non-empty bucket changes repeatedly during
// writes and rebuilds.
func TestRegroupUnderLoad(t *testing.T) {
	var n atomic.Int64
	n.Store(3)
	s := mustOpen(t, Config{Dir: t.TempDir(), Buckets: fakeBuckets{replicaCount: func(string) int { return int(n.Load()) }}})
	defer mustClose(t, s)
	var group sync.WaitGroup
	for w := range 4 {
		group.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(w), 1))
			for i := range 300 {
				if w == 0 && i%30 == 0 {
					n.Store(int64(1 + rng.IntN(7)))
				}
				if w == 1 && i%50 == 0 {
					invalidateAllTrees(t, s)
					s.db.runInBackground("compute trees", s.trees.rebuildOutdatedPartitions)
				}
				update(t, s, testKey(rng.IntN(100)), vclock.Sibling{
					Value: []byte("v"), Expiry: rng.Uint64N(2) * 9,
				})
			}
		})
	}
	group.Wait()
	s.Trees().Groups()
	wantConsistent(t, s)
}

// A stable timestamp does not cover the versions of a bucket whose keys were in other groups then.
func TestStableTimestampExcludesLaterBuckets(t *testing.T) {
	var n atomic.Int64
	n.Store(3)
	s := mustOpen(t, Config{Dir: t.TempDir(), Buckets: fakeBuckets{replicaCount: func(b string) int {
		if b == "b" {
			return int(n.Load())
		}
		return 5
	}}})
	defer mustClose(t, s)
	key := testKey(1)
	five := []ring.ReplicaGroup{{Partition: s.groups.groupOf(key).Partition, N: 5}}
	update(t, s, ring.NewKey("five", "k"), vclock.Sibling{Value: []byte("v"), Time: 5})
	collect(t, s, five, 100)
	require.NoError(t, s.Tombstones().SetClosed(five, 200))
	update(t, s, testKey(2), vclock.Sibling{Value: []byte("under n=3"), Time: 40})
	n.Store(5)
	early, _ := vclock.Object{}.Put(7, vclock.Clock{}, vclock.Sibling{Value: []byte("early"), Time: 50})
	merge(t, s, key, early) // written elsewhere under n=3, and never in an exchange of n=5
	wantSiblings(t, s, key, "early")
	s.db.background.Wait() // for the rebuild of the trees
	require.Error(t, s.Tombstones().SetStable(five, 200), "a round that began before the bucket came went on")
	update(t, s, key, vclock.Sibling{Tombstone: true, Time: 150})
	require.Equal(t, 1, collect(t, s, five, 300), "tombstones collected")
	wantPurged(t, s.Merge(key, encoded(early)))
	wantConsistent(t, s)
}

// Injects power loss or a kill at every point of a change of a bucket's replica count.
func TestRegroupSurvivesCrashes(t *testing.T) {
	effort.Require(t, effort.Full)
	live := memdisk.New()
	n := 3
	replicas := func(string) int { return n }
	cfg := small(t, live)
	cfg.Buckets = fakeBuckets{replicaCount: replicas}
	s := mustOpen(t, cfg)
	for i := range 40 {
		mustPut(t, s, testKey(i), "v")
	}
	var broken []*memdisk.Disk
	rng := rand.New(rand.NewPCG(3, 3))
	_, end := underFault(live, func(op memdisk.Op, _ storage.FileDesc) error {
		if op != memdisk.OpRead && op != memdisk.OpOpen {
			for _, residue := range []memdisk.Residue{
				memdisk.Nothing, memdisk.Something, memdisk.Everything,
			} {
				broken = append(broken, live.Crash(residue, rng))
			}
		}
		return nil
	})
	n = 5
	mustPut(t, s, testKey(1), "w")
	s.db.background.Wait()
	mustClose(t, s)
	end()
	t.Logf("%d crashes", len(broken))
	for i, disk := range broken {
		again := small(t, disk)
		again.Buckets = fakeBuckets{replicaCount: replicas}
		s := mustOpen(t, again)
		if bad := inconsistent(s); bad != "" {
			t.Errorf("crash %d: %s", i, bad)
		}
		mustPut(t, s, testKey(2), "x")
		if bad := inconsistent(s); bad != "" {
			t.Errorf("crash %d, after a write: %s", i, bad)
		}
		mustClose(t, s)
	}
}

type writerFunc func(string)

func (f writerFunc) Write(b []byte) (int, error) { f(string(b)); return len(b), nil }

// A regroup cannot record which trees it has invalidated, for example for lack of file descriptors.
// The next regroup does not treat it as finished.
func TestFailedRegroupIsNotForgotten(t *testing.T) {
	live := memdisk.New()
	cfg := small(t, live)
	counts := map[string]int{}
	cfg.Buckets = fakeBuckets{replicaCount: func(bucket string) int { return cmp.Or(counts[bucket], api.DefaultReplicas) }}
	var s *Store
	remove := func() {}
	cfg.Logger = slog.New(slog.NewTextHandler(writerFunc(func(line string) {
		if !strings.Contains(line, "has changed") {
			return
		}
		remove = live.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
			if op == memdisk.OpCreate && fd.Type == storage.TypeJournal {
				return syscall.EMFILE
			}
			return nil
		})
		for i, err := 0, error(nil); err == nil; i++ { // until a memory table is full
			_, err = put(s, ring.NewKey("other", fmt.Sprint(i)), "v")
		}
	}), nil))
	s = mustOpen(t, cfg)
	for i := range 40 {
		mustPut(t, s, testKey(i), "v")
	}
	s.db.background.Wait()
	s.trees.rebuildMu.Lock() // no tree is computed
	counts["b"] = 5
	if _, err := put(s, testKey(1), "w"); err == nil {
		t.Error("the change was not refused")
	}
	remove()
	counts["new"] = 4
	mustPut(t, s, ring.NewKey("new", "k"), "v")
	killed := live.Crash(memdisk.Everything, nil)
	s.trees.rebuildMu.Unlock()
	mustClose(t, s)
	cfg.Dir, cfg.Backend = t.TempDir(), killed
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	wantConsistent(t, s)
}

// The store knows how many keys of each bucket have a value, also after a restart.
func TestKeyCounts(t *testing.T) {
	cfg := Config{Dir: t.TempDir()}
	s := mustOpen(t, cfg)
	put := func(bucket string, i int) {
		t.Helper()
		mustPut(t, s, ring.NewKey(bucket, fmt.Sprint(i)), "x")
	}
	check := func(want map[string]int64) {
		t.Helper()
		var got map[string]int64
		poll.Until(t, "the key counts", 10*time.Second, time.Millisecond, func() (err error) {
			got, err = s.Listing().KeyCounts()
			return err
		})
		assert.Equal(t, want, got)
	}
	for i := range 300 {
		put("a", i)
		put("bb", i%7)
	}
	update(t, s, ring.NewKey("a", "1"), vclock.Sibling{Tombstone: true, Time: 1000})
	check(map[string]int64{"a": 299, "bb": 7})
	mustClose(t, s)
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	check(map[string]int64{"a": 299, "bb": 7})
	update(t, s, ring.NewKey("a", "2"), vclock.Sibling{Tombstone: true, Time: 1000})
	put("c", 1)
	check(map[string]int64{"a": 298, "bb": 7, "c": 1})
}
