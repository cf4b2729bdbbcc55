package storage

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// dropAll drops a group, few objects at a time, and returns how many went.
func dropAll(t testing.TB, s *Store, c ring.ReplicaGroup, limit int) (dropped int) {
	t.Helper()
	for {
		n, more, err := s.Tombstones().EvictGroup(c, limit)
		require.NoError(t, err)
		dropped += n
		if !more {
			return dropped
		}
		if n != limit {
			t.Fatalf("%d dropped, more is left, the limit is %d", n, limit)
		}
	}
}

// filled is a store with values, deletes and values that expire, under two replica counts.
func filled(t testing.TB, cfg Config, keys int) *Store {
	t.Helper()
	cfg.Buckets = fakeBuckets{replicaCount: func(bucket string) int { return map[string]int{"b": 3, "five": 5}[bucket] }}
	s := mustOpen(t, cfg)
	for i := range keys {
		key := testKey(i)
		if i%3 == 0 {
			key = ring.NewKey("five", key.Name)
		}
		update(t, s, key, vclock.Sibling{Value: []byte("v")})
		switch i % 4 {
		case 0:
			update(t, s, key, vclock.Sibling{Tombstone: true})
		case 1:
			update(t, s, key, vclock.Sibling{Value: []byte("w"), Expiry: uint64(1000 + i)})
		}
	}
	return s
}

func TestDropRemovesAGroupAndNothingElse(t *testing.T) {
	for _, limit := range []int{1, 7, 1000} {
		s := filled(t, Config{Dir: t.TempDir()}, 600)
		var gone []ring.ReplicaGroup
		count := map[ring.ReplicaGroup]int{}
		for i := range 600 {
			for _, key := range []ring.Key{testKey(i), ring.NewKey("five", testKey(i).Name)} {
				if !stored(t, s, key).Empty() {
					count[s.groups.groupOf(key)]++
				}
			}
		}
		for _, c := range s.Trees().Groups() {
			if c.Partition%2 == 0 && c.N == 3 || c.Partition == 5 && c.N == 5 {
				gone = append(gone, c)
			}
		}
		_, _, err := s.Tombstones().EvictGroup(gone[0], 10)
		require.ErrorIs(t, err, ErrServing, "a serving replica group")
		require.NoError(t, errors.Join(s.Tombstones().SetClosed(gone, 50), s.Tombstones().SetStable(gone, 50), s.Tombstones().SetCollected(gone, 50)))
		require.NoError(t, s.Recovery().SetState(gone, Transferring, "for a test"))
		dropped := map[ring.ReplicaGroup]bool{}
		for _, c := range gone {
			if got := dropAll(t, s, c, limit); got != count[c] {
				t.Errorf("%v: %d dropped, want %d", c, got, count[c])
			}
			dropped[c] = true
			if got, want := s.Tombstones().Timestamps(c), (Timestamps{Closed: 50}); got != want {
				t.Errorf("%v: timestamps %+v, want %+v", c, got, want)
			}
		}
		for i := range 600 {
			key := testKey(i)
			if i%3 == 0 {
				key = ring.NewKey("five", key.Name)
			}
			if got, want := stored(t, s, key).Empty(), dropped[s.groups.groupOf(key)]; got != want {
				t.Fatalf("%q gone: %v, want %v", key.Name, got, want)
			}
		}
		wantConsistent(t, s)
		require.NoError(t, s.Recovery().SetState(gone, Serving, ""))
		if got := s.Recovery().RecoveringGroups(); got != nil {
			t.Errorf("recovering groups: got %v, want nil", got)
		}
		mustClose(t, s)
	}
}

func TestDropOfMissingGroup(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	for _, bad := range []ring.ReplicaGroup{
		{Partition: -1, N: 3}, {Partition: testPartitions, N: 3}, {Partition: 1, N: 0}, {Partition: 1, N: 8},
	} {
		if _, _, err := s.Tombstones().EvictGroup(bad, 1); err == nil {
			t.Errorf("replica group %v was dropped", bad)
		}
	}
	n, more, err := s.Tombstones().EvictGroup(ring.ReplicaGroup{Partition: 1, N: 3}, 1)
	require.NoError(t, err, "an empty replica group")
	assert.Zero(t, n, "an empty replica group")
	assert.False(t, more, "an empty replica group")
	err = s.Recovery().SetState(nil, Transferring, "for a test")
	require.NoError(t, err)
	assert.Nil(t, s.Recovery().RecoveringGroups())
}

// Gaining a group resets its timestamps on disk, even if it is already excluded from read quorums.
func TestTransferResetsTimestampsAgain(t *testing.T) {
	live := memdisk.New()
	s := mustOpen(t, small(t, live))
	c := []ring.ReplicaGroup{{Partition: 3, N: 3}}
	require.NoError(t, s.Recovery().SetState(c, Transferring, "for a test"))
	require.NoError(t, errors.Join(s.Tombstones().SetClosed(c, 9), s.Tombstones().SetStable(c, 9)))
	require.NoError(t, s.Recovery().SetState(c, Transferring, "for a test, again"))
	if got, want := s.Tombstones().Timestamps(c[0]), (Timestamps{Closed: 9}); got != want {
		t.Errorf("timestamps %+v, want %+v", got, want)
	}
	after := small(t, live.Crash(memdisk.Nothing, nil))
	mustClose(t, s)
	s = mustOpen(t, after)
	defer mustClose(t, s)
	assert.Equal(t, Timestamps{Closed: 9}, s.Tombstones().Timestamps(c[0]), "after a crash")
	assert.False(t, s.Recovery().CountsInReadQuorum(c[0]), "after a crash")
	assert.Empty(t, s.Stats().DataLoss, "after a crash")
	assert.True(t, s.Recovery().CountsInReadQuorum(ring.ReplicaGroup{Partition: 4, N: 3}), "another replica group has stopped serving")
}

// The floor covers the clocks of all dropped objects, so none of their dots is issued again.
func TestDropKeepsTheCounterFloor(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), CacheBytes: -1}
	s := mustOpen(t, cfg)
	highest := map[ring.ReplicaGroup]uint64{}
	for i := range 500 {
		key := testKey(i)
		for range 1 + i%9 {
			update(t, s, key, vclock.Sibling{Value: []byte("v")})
		}
		highest[s.groups.groupOf(key)] = max(highest[s.groups.groupOf(key)], uint64(1+i%9))
	}
	top := uint64(0)
	for _, c := range s.Trees().Groups() {
		require.NoError(t, s.Recovery().SetState([]ring.ReplicaGroup{c}, Transferring, "for a test"))
		dropAll(t, s, c, 10_000)
		top = max(top, highest[c])
		if s.incarnation.floor.Load() != top {
			t.Fatalf("floor %d, want %d", s.incarnation.floor.Load(), top)
		}
	}
	mustClose(t, s)
	s = mustOpen(t, cfg) // the same incarnation
	defer mustClose(t, s)
	if dot := update(t, s, testKey(1), vclock.Sibling{Value: []byte("w")}).
		Siblings[0].Dot; dot.Counter != 10 {
		t.Errorf("the next version is %v, want counter 10", dot)
	}
}

// A corrupt object is skipped and reported. It disappears when the store is reopened.
func TestDropSkipsCorruptObjects(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), CacheBytes: -1}
	s := mustOpen(t, cfg)
	for i := range 60 {
		update(t, s, testKey(i), vclock.Sibling{Tombstone: true, Time: uint64(10 + i)})
	}
	key := testKey(7)
	require.NoError(t, s.db.Put(record.AppendDataKey(nil, key), append(make([]byte, record.DigestLen), object1...), nil))
	groups := s.Trees().Groups()
	require.NoError(t, s.Recovery().SetState(groups, Transferring, "for a test"))
	dropped, damaged := besideDamage(t, groups, s.Tombstones().EvictGroup)
	require.Equal(t, 59, dropped)
	require.Equal(t, 1, damaged)
	for range 2 { // the first start makes a table of the journal
		mustClose(t, s)
		s = mustOpen(t, cfg)
		s.db.background.Wait()
	}
	defer mustClose(t, s)
	for _, c := range groups { // without the damaged record, the one before it is there
		dropAll(t, s, c, 10)
	}
	wantConsistent(t, s)
	assert.Empty(t, s.Trees().Groups(), "left")
	assert.Empty(t, s.Tombstones().TombstoneStats(), "left")
}

// A leaf is cleared even if some of its objects were missing.
func TestDropClearsLeavesOfMissingObjects(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), CacheBytes: -1})
	defer mustClose(t, s)
	mustPut(t, s, testKey(1), "v")
	require.NoError(t, s.db.Delete(record.AppendDataKey(nil, testKey(1)), nil))
	c := s.groups.groupOf(testKey(1))
	require.NoError(t, s.Recovery().SetState([]ring.ReplicaGroup{c}, Transferring, "for a test"))
	assert.Zero(t, dropAll(t, s, c, 10))
	assert.Empty(t, s.Trees().Groups())
}

// Injects power loss or a kill at every point while groups are dropped and written again.
func TestDropSurvivesCrashes(t *testing.T) {
	t.Parallel()
	every := effort.Pick(29, 1)
	live := memdisk.New()
	s := filled(t, small(t, live), 300)
	var cuts []*memdisk.Disk
	rng := rand.New(rand.NewPCG(8, 8))
	n := 0
	_, end := underFault(live, func(op memdisk.Op, _ storage.FileDesc) error {
		if op == memdisk.OpRead || op == memdisk.OpOpen {
			return nil
		}
		n++
		if n%every == 0 {
			cuts = append(cuts, live.Crash(memdisk.Residue(n/every%3), rng))
		}
		return nil
	})
	groups := s.Trees().Groups()
	for i, c := range groups {
		if i%2 == 0 {
			continue
		}
		require.NoError(t, s.Recovery().SetState([]ring.ReplicaGroup{c}, Transferring, "for a test"))
		dropAll(t, s, c, 5)
		mustPut(t, s, testKey(i), strings.Repeat("x", 3000))
	}
	end()
	first := s.Incarnation()
	mustClose(t, s)
	t.Logf("%d crashes", len(cuts))
	for i, disk := range cuts {
		cfg := small(t, disk)
		cfg.Buckets = s.cfg.Buckets
		s := mustOpen(t, cfg)
		if bad := inconsistent(s); bad != "" {
			t.Errorf("crash %d: %s", i, bad)
		}
		for k, c := range groups {
			if k%2 == 0 && !s.Recovery().CountsInReadQuorum(c) {
				t.Errorf("crash %d: %v is not serving", i, c)
			}
		}
		if s.Incarnation() == first {
			t.Errorf("crash %d: the incarnation was used again, and the counter floor may be lost", i)
		}
		mustClose(t, s)
	}
}

// Writes to other groups of the same leaves, reads and scrubs continue during a drop.
func TestDropUnderConcurrency(t *testing.T) {
	s := filled(t, Config{Dir: t.TempDir(), WriteBuffer: 64 << 10, CacheBytes: 1 << 20}, 2000)
	defer mustClose(t, s)
	var groups []ring.ReplicaGroup
	for p := range testPartitions {
		groups = append(groups, ring.ReplicaGroup{Partition: p, N: 3})
	}
	require.NoError(t, s.Recovery().SetState(groups, Transferring, "for a test"))
	failed := make(chan error, 3)
	stop := make(chan struct{})
	loop := func(fn func(i int) error) {
		go func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					failed <- nil
					return
				default:
				}
				if err := fn(i); err != nil {
					failed <- err
					<-stop
					return
				}
			}
		}()
	}
	loop(func(i int) error {
		_, err := put(s, ring.NewKey("five", fmt.Sprint(i%700)), "v")
		return err
	})
	loop(func(i int) error {
		_, err := put(s, testKey(i%2000), "v")
		return err
	})
	loop(func(i int) error {
		v, err := s.Trees().Scrub(i%testPartitions, func(int) error { return nil })
		if v.WrongLeaves > 0 || v.Corrupt > 0 {
			return fmt.Errorf("verification: %+v", v)
		}
		return err
	})
	rounds := effort.Pick(1, 5)
	for range rounds {
		for _, c := range groups {
			_, _, err := s.Tombstones().EvictGroup(c, 300)
			require.NoError(t, err)
		}
	}
	close(stop)
	for range 3 {
		assert.NoError(t, <-failed)
	}
	wantConsistent(t, s)
}

func BenchmarkDrop(b *testing.B) {
	const keys = 20_000
	s := mustOpen(b, Config{Dir: b.TempDir()})
	defer s.Close()
	value := strings.Repeat("x", 1000)
	var groups []ring.ReplicaGroup
	for p := range testPartitions {
		groups = append(groups, ring.ReplicaGroup{Partition: p, N: 3})
	}
	for b.Loop() {
		b.StopTimer()
		for i := range keys {
			mustPut(b, s, testKey(i), value)
		}
		if err := s.Recovery().SetState(groups, Transferring, "for a test"); err != nil {
			b.Fatal(err)
		}
		b.StartTimer()
		dropped := 0
		for _, c := range groups {
			dropped += dropAll(b, s, c, 1024)
		}
		if dropped != keys {
			b.Fatalf("dropped: got %d, want %d", dropped, keys)
		}
	}
	b.ReportMetric(float64(b.N*keys)/b.Elapsed().Seconds(), "objects/s")
}

// A node that receives objects before their bucket's settings groups them under the default replica
// count. If it owns them under the correct count, dropping the wrong group keeps them.
func TestDropKeepsMisgroupedObjects(t *testing.T) {
	n := 3
	s := mustOpen(t, Config{Dir: t.TempDir(), Buckets: fakeBuckets{replicaCount: func(bucket string) int {
		if bucket == "five" {
			return n
		}
		return 3
	}}})
	defer mustClose(t, s)
	key := ring.NewKey("five", "key")
	update(t, s, key, vclock.Sibling{Value: []byte("v")})
	group := s.groups.groupOf(key)
	other := ring.NewKey("b", "key")
	for i := 0; s.groups.groupOf(other) != group; i++ {
		other = testKey(i)
	}
	update(t, s, other, vclock.Sibling{Value: []byte("v")})
	n = 5 // the settings come
	require.NoError(t, s.Recovery().SetState([]ring.ReplicaGroup{group}, Transferring, "a test"))
	for more := true; more; {
		var err error
		_, more, err = s.Tombstones().EvictGroup(group, 10)
		if errors.Is(err, ErrTreeNotReady) {
			s.db.background.Wait() // the trees are being rebuilt
			more = true
		} else if err != nil {
			t.Fatal(err)
		}
	}
	assert.False(t, stored(t, s, key).Empty(), "an object was dropped with a replica group to which it does not belong")
	assert.True(t, stored(t, s, other).Empty(), "the replica group is still there")
	got := s.Trees().Groups()
	require.Len(t, got, 1)
	assert.Equal(t, 5, got[0].N)
}

// Objects that arrived before their bucket's settings move to the correct group with the next write
// to the bucket.
func TestObjectsFollowTheSettings(t *testing.T) {
	n := 0 // not known yet
	s := mustOpen(t, Config{Dir: t.TempDir(), Buckets: fakeBuckets{replicaCount: func(string) int { return n }}})
	defer mustClose(t, s)
	for i := range 100 {
		update(t, s, testKey(i), vclock.Sibling{Value: []byte("v")})
	}
	before := s.Trees().Groups()
	n = 5
	update(t, s, testKey(0), vclock.Sibling{Value: []byte("w")})
	s.db.background.Wait() // the trees are rebuilt
	after := s.Trees().Groups()
	for i, c := range after {
		assert.Equal(t, 5, c.N, "replica group %d", i)
		assert.Equal(t, before[i].Partition, c.Partition, "replica group %d", i)
	}
	if len(after) != len(before) {
		t.Errorf("%d replica groups, there were %d", len(after), len(before))
	}
	wantConsistent(t, s)
}
