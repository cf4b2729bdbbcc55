package storage

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/fields"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// testClock is a wall clock that only tests move.
type testClock struct{ nanos atomic.Int64 }

func newTestClock() *testClock {
	c := &testClock{}
	c.nanos.Store(1_000_000)
	return c
}

func (c *testClock) Now() time.Time { return time.Unix(0, c.nanos.Load()) }
func (c *testClock) now() uint64    { return uint64(c.nanos.Load()) }

// inconsistent compares everything that is computed from objects with the objects; "" = it agrees.
func inconsistent(s *Store) string {
	s.db.background.Wait()
	if n := s.trees.countRebuildingPartitions(); n > 0 {
		return fmt.Sprintf("%d partitions are unsound", n)
	}
	type leafOf struct {
		ring.ReplicaGroup
		leaf int
	}
	wantLeaves, wantIndex, wantDue := map[leafOf]uint64{}, map[string]string{}, map[string]bool{}
	wantFields := map[string]string{}
	backlog, live := map[ring.ReplicaGroup]int64{}, int64(0)
	bad := ""
	all := func(space byte, fn func(k, v []byte)) {
		it := s.db.NewIterator(util.BytesPrefix([]byte{space}), nil)
		defer it.Release()
		for it.Next() {
			fn(it.Key(), it.Value())
		}
		if it.Error() != nil {
			bad = it.Error().Error()
		}
	}
	if problem := inconsistentParts(s); problem != "" {
		return problem
	}
	all(record.SpaceData, func(k, _ []byte) {
		key, err1 := record.ParseDataKey(k)
		whole, _ := s.db.readWhole(key, k, nil) // an error leaves it invalid
		object, digest, err2 := record.SplitAndVerifyValue(whole)
		if err1 != nil || err2 != nil {
			bad = fmt.Sprintf("object %x: %v, %v", k, err1, err2)
			return
		}
		o, err := vclock.DecodeObject(object)
		if err != nil {
			bad = err.Error()
		}
		c := s.groups.groupOf(key)
		var b [16]byte
		binary.BigEndian.PutUint64(b[:], key.Token)
		binary.BigEndian.PutUint64(b[8:], digest)
		wantLeaves[leafOf{c, ring.Leaf(key.Token)}] ^= ring.Digest(b[:])
		if e := record.ListingEntryOf(o); e != (record.ListingEntry{}) {
			wantIndex[string(record.AppendListingKey(nil, c.Partition, key.Bucket, key.Name))] = string(e.Append(nil))
		}
		if at, ok := o.CollectableAt(); ok {
			wantDue[string(record.AppendGCKey(nil, c, at, key.Bucket, key.Name))] = true
			if at <= s.db.nowNanos() {
				backlog[c] = min(backlog[c]+1, maxTombstoneCount)
			}
		}
		if !ring.IsHistoryBucket(key.Bucket) {
			live += liveCount(o.State())
		}
		for _, x := range s.indexes.indexesOfBucket(key.Bucket) {
			if !x.complete.Load() {
				bad = "an index is never completed"
			}
			for _, v := range fields.EntryValues(key.Name, o, []fields.Index{x.definition()})[0] {
				entry, size := fields.IndexEntry(v, key.Name)
				wantFields[string(record.AppendFieldKey(nil, x.id, entry))] = string([]byte{
					byte(size >> 8), byte(size),
				})
			}
		}
	})
	index, dues, leaves := map[string]string{}, map[string]bool{}, map[leafOf]uint64{}
	entries := map[string]string{}
	all(record.SpaceFields, func(k, v []byte) { entries[string(k)] = string(v) })
	all(record.SpaceListing, func(k, v []byte) { index[string(k)] = string(v) })
	all(record.SpaceGCQueue, func(k, _ []byte) { dues[string(k)] = true })
	all(record.SpaceTree, func(k, v []byte) {
		if c, rest, _ := record.ParseGroupPrefix(k); c.N > 0 {
			leaves[leafOf{c, int(binary.BigEndian.Uint32(rest))}] = binary.BigEndian.Uint64(v)
		}
	})
	held := map[leafOf]uint64{}
	var groups []ring.ReplicaGroup
	s.groups.forEachGroup(func(t *groupState) {
		if t.nonEmptyLeaves.Load() == 0 {
			return // where it lies, leaves are missing
		}
		groups = append(groups, t.group)
		for i := range t.leaves {
			if h := t.leaves[i].Load(); h != 0 {
				held[leafOf{t.group, t.group.Partition*s.groups.leavesPerGroup + i}] = h
			}
		}
	})
	counted := map[ring.ReplicaGroup]int64{}
	for _, st := range s.Tombstones().TombstoneStats() {
		counted[st.ReplicaGroup] = st.Count
	}
	gotLive, known := s.listing.live.total.Load(), s.listing.live.known.Load()
	switch {
	case bad != "":
	case !maps.Equal(leaves, wantLeaves):
		bad = fmt.Sprintf("leaves on disk %v, want %v", leaves, wantLeaves)
	case !maps.Equal(held, wantLeaves):
		bad = fmt.Sprintf("leaves in memory %v, want %v", held, wantLeaves)
	case fmt.Sprint(s.Trees().Groups()) != fmt.Sprint(groups):
		bad = fmt.Sprintf("replica groups %v, want %v", s.Trees().Groups(), groups)
	case !maps.Equal(index, wantIndex):
		bad = fmt.Sprintf("index %q, want %q", index, wantIndex)
	case !maps.Equal(entries, wantFields):
		bad = fmt.Sprintf("entries of field indexes %q, want %q", entries, wantFields)
	case !maps.Equal(dues, wantDue):
		bad = fmt.Sprintf("to be collected %v, want %v", dues, wantDue)
	case !maps.Equal(counted, backlog):
		bad = fmt.Sprintf("counted as to be collected now %v, want %v", counted, backlog)
	case !known || gotLive != live:
		bad = fmt.Sprintf("%d live keys (%v), want %d", gotLive, known, live)
	}
	return bad
}

func wantConsistent(t testing.TB, s *Store) {
	t.Helper()
	if bad := inconsistent(s); bad != "" {
		t.Fatal(bad)
	}
}

// update writes one version over all that is there.
func update(t testing.TB, s *Store, key ring.Key, v vclock.Sibling) vclock.Object {
	t.Helper()
	object, _, err := s.Update(key, func(o vclock.Object, after uint64) (vclock.Object, error) {
		if v.Time == 0 {
			v.Time = max(o.MaxTime(), after) + 1
		}
		o, _ = o.Put(s.Incarnation(), o.Clock, v)
		return o, nil
	})
	require.NoError(t, err)
	o, err := vclock.DecodeObject(object)
	require.NoError(t, err)
	return o
}

func merge(t testing.TB, s *Store, key ring.Key, o vclock.Object) {
	t.Helper()
	require.NoError(t, s.Merge(key, vclock.AppendObject(nil, o)))
}

// stored is the object that is stored under a key.
func stored(t testing.TB, s *Store, key ring.Key) vclock.Object {
	t.Helper()
	object, _, err := s.Get(key)
	require.NoError(t, err)
	if object == nil {
		return vclock.Object{}
	}
	o, err := vclock.DecodeObject(object)
	require.NoError(t, err)
	return o
}

func groupOf(s *Store, key ring.Key) []ring.ReplicaGroup {
	return []ring.ReplicaGroup{s.groups.groupOf(key)}
}

// collect takes a round of collection at one owner, which all others are assumed to agree with, and
// returns how much was dropped.
func collect(t testing.TB, s *Store, groups []ring.ReplicaGroup, at uint64) (dropped int) {
	t.Helper()
	for _, step := range []func([]ring.ReplicaGroup, uint64) error{
		s.Tombstones().SetClosed, s.Tombstones().SetStable, s.Tombstones().SetCollected,
	} {
		require.NoError(t, step(groups, at))
	}
	return purgeAll(t, s, groups)
}

func purgeAll(t testing.TB, s *Store, groups []ring.ReplicaGroup) (dropped int) {
	t.Helper()
	for _, c := range groups {
		for more := true; more; {
			var n int
			var err error
			n, more, err = s.Tombstones().Collect(c, 3)
			require.NoError(t, err)
			dropped += n
		}
	}
	return dropped
}

func TestLeavesFollowTheObjects(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), Buckets: fakeBuckets{replicaCount: func(b string) int { return len(b) }}}
	s := mustOpen(t, cfg)
	for i := range 200 {
		key := ring.NewKey(strings.Repeat("b", 1+i%7), fmt.Sprint(i%90))
		update(t, s, key, vclock.Sibling{Value: []byte("v"), Tombstone: false})
		if i%5 == 0 {
			update(t, s, key, vclock.Sibling{Tombstone: true})
		}
	}
	wantConsistent(t, s)
	require.GreaterOrEqual(t, len(s.Trees().Groups()), testPartitions)
	require.Len(t, s.Trees().Leaves(nil, ring.ReplicaGroup{Partition: 1, N: 3}), ring.Leaves/testPartitions)
	for _, c := range []ring.ReplicaGroup{
		{Partition: -1, N: 3}, {Partition: testPartitions, N: 3}, {Partition: 0, N: 0}, {Partition: 0, N: 8},
	} {
		if got := s.Trees().Leaves(nil, c); got != nil {
			t.Fatalf("leaves of %v: got %v, want nil", c, got)
		}
	}
	before := s.Trees().Leaves(nil, ring.ReplicaGroup{Partition: 1, N: 3})
	mustClose(t, s)
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	if got := s.Trees().Leaves(nil, ring.ReplicaGroup{Partition: 1, N: 3}); fmt.Sprint(got) != fmt.Sprint(before) {
		t.Fatalf("leaves after a restart: got %v, want %v", got, before)
	}
	wantConsistent(t, s)
}

// Stores with the same objects have the same leaves, regardless of the order of writes. A
// difference affects only the leaf of its key.
func TestEqualObjectsHaveEqualLeaves(t *testing.T) {
	a, b := mustOpen(t, Config{Dir: t.TempDir()}), mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, a)
	defer mustClose(t, b)
	const keys = 50
	for i := range keys {
		merge(t, a, testKey(i), mustDecode(t, object(7, i%3+1, "v")))
		j := keys - 1 - i
		merge(t, b, testKey(j), mustDecode(t, object(7, 1, "v")))
		merge(t, b, testKey(j), mustDecode(t, object(7, j%3+1, "v")))
	}
	differ := func() (out []int) {
		for p := range testPartitions {
			c := ring.ReplicaGroup{Partition: p, N: 3}
			la, lb := a.Trees().Leaves(nil, c), b.Trees().Leaves(nil, c)
			for i := range la {
				if la[i] != lb[i] {
					out = append(out, p*len(la)+i)
				}
			}
			if rootsEqual := a.Trees().Root(c) == b.Trees().Root(c); rootsEqual != slices.Equal(la, lb) {
				t.Errorf("partition %d: roots equal: got %v, want %v as for the leaves", p, rootsEqual, !rootsEqual)
			}
		}
		return out
	}
	if got := differ(); len(got) > 0 {
		t.Fatalf("differing leaves: got %v, want none", got)
	}
	key := testKey(11)
	update(t, a, key, vclock.Sibling{Value: []byte("w")})
	got := differ()
	require.Len(t, got, 1, "leaves that differ")
	require.Equal(t, ring.Leaf(key.Token), got[0], "leaves that differ")
}

func mustDecode(t testing.TB, object []byte) vclock.Object {
	t.Helper()
	o, err := vclock.DecodeObject(object)
	require.NoError(t, err)
	return o
}

// A start reads no object, so the amount that it reads does not grow with the values.
func TestStartReadsNoObject(t *testing.T) {
	reads := func(size int) int64 {
		live := memdisk.New()
		cfg := small(t, live)
		cfg.WriteBuffer = 1 << 20
		s := mustOpen(t, cfg)
		for i := range 200 {
			mustPut(t, s, testKey(i), strings.Repeat("x", size))
		}
		s.db.background.Wait()
		mustClose(t, s)
		mustClose(t, mustOpen(t, cfg)) // the journal becomes tables
		var n atomic.Int64
		defer live.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
			if op == memdisk.OpRead && fd.Type == storage.TypeTable {
				n.Add(1)
			}
			return nil
		})()
		s = mustOpen(t, cfg)
		wantTrees := len(s.Trees().Groups())
		s.db.background.Wait()
		got := n.Load()
		require.NotZero(t, wantTrees, "there are no trees")
		mustClose(t, s)
		return got
	}
	few, many := reads(10), reads(8<<10) // 1.6 MB in 200 blocks
	t.Logf("%d and %d reads", few, many)
	require.LessOrEqual(t, many, few+60, "reads with large values")
}
