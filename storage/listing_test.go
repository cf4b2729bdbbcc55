package storage

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// A listing entry gives the object's state at any time, and survives encoding.
func TestListingEntryMatchesObject(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var o vclock.Object
		for i := range rapid.IntRange(1, 4).Draw(t, "siblings") {
			v := vclock.Sibling{
				Time:      uint64(i + 1),
				Tombstone: rapid.IntRange(0, 3).Draw(t, "delete") == 0,
			}
			if !v.Tombstone && rapid.Bool().Draw(t, "expires") {
				v.Expiry = uint64(rapid.IntRange(1, 6).Draw(t, "expiry"))
			}
			one, _ := vclock.Object{}.Put(vclock.Actor(i+1), vclock.Clock{}, v)
			o = vclock.MergeObjects(o, one)
		}
		e := record.ListingEntryOf(o)
		if o.State() == vclock.Deleted {
			if e != (record.ListingEntry{}) {
				t.Fatalf("listing entry of %+v, which has no value: got %+v, want the zero entry", o, e)
			}
			return
		}
		encoded := e.Append(nil)
		again, err := record.ParseListingEntry(encoded)
		require.NoError(t, err, "encoded as %x", encoded)
		require.Equal(t, e, again, "encoded as %x", encoded)
		for now := uint64(vclock.ExpiryDeleted); now < 8; now++ {
			if got, want := e.StateAt(now), o.StateAt(now); got != want {
				t.Fatalf("at %d: got %v, want %v of %+v", now, got, want, o)
			}
		}
		if got, want := e.StateAt(math.MaxUint64), o.StateAt(math.MaxUint64); got != want {
			t.Fatalf("at the end of time: got %v, want %v of %+v", got, want, o)
		}
	})
	for _, bad := range [][]byte{
		{},
		{0},
		{4},
		{1, 0},
		{2, 0, 0, 0, 0, 0, 0, 0, 9},
		append([]byte{1}, make([]byte, 16)...),
		append([]byte{3}, make([]byte, 16)...),
	} {
		_, err := record.ParseListingEntry(bad)
		assert.ErrorIs(t, err, ErrCorrupt, "entry %x", bad)
	}
}

func TestListHidesWhatHasExpired(t *testing.T) {
	clock := newTestClock()
	cfg := Config{Dir: t.TempDir(), Now: clock.Now}
	s := mustOpen(t, cfg)
	defer func() { mustClose(t, s) }()
	start := clock.now()
	mustPut(t, s, testKey(0), "stays")
	update(t, s, testKey(1), vclock.Sibling{Value: []byte("v"), Time: start, Expiry: start + 10})
	update(t, s, testKey(2), vclock.Sibling{Value: []byte("v"), Time: start, Expiry: start + 10})
	beside, _ := vclock.Object{}.Put(5, vclock.Clock{}, vclock.Sibling{Value: []byte("beside"), Time: start, Expiry: start + 20})
	merge(t, s, testKey(2), beside)
	lasting, _ := vclock.Object{}.Put(5, vclock.Clock{}, vclock.Sibling{Value: []byte("lasting"), Time: start})
	update(t, s, testKey(3), vclock.Sibling{Value: []byte("v"), Time: start, Expiry: start + 10})
	merge(t, s, testKey(3), lasting)
	list := func() map[string]vclock.State {
		out := map[string]vclock.State{}
		err := s.Listing().List("b", "", allPartitions(), -1, "",
			func(_ int, name string, state vclock.State) bool {
				out[name] = state
				return true
			})
		require.NoError(t, err)
		return out
	}
	want := func(states ...vclock.State) {
		t.Helper()
		m := map[string]vclock.State{}
		for i, st := range states {
			m[testKey(i).Name] = st
		}
		if got := list(); !maps.Equal(got, m) {
			t.Fatalf("listed %v, want %v", got, m)
		}
	}
	const l, d, m = vclock.Live, vclock.Deleted, vclock.Mixed
	want(l, l, l, l)
	clock.nanos.Add(9)
	want(l, l, l, l)
	clock.nanos.Add(1)
	want(l, d, m, m)
	mustClose(t, s)
	s = mustOpen(t, cfg)
	want(l, d, m, m)
	clock.nanos.Add(10)
	want(l, d, d, m)
	update(t, s, testKey(1), vclock.Sibling{Value: []byte("again")}) // for good
	want(l, l, d, m)
	s.db.background.Wait()
	if got := s.Stats().LiveKeys; got != 4 {
		t.Fatalf("%d live keys, want 4: what has expired counts until it is collected", got)
	}
	collect(t, s, s.Trees().Groups(), clock.now())
	if got := s.Stats().LiveKeys; got != 3 {
		t.Fatalf("%d live keys after collection, want 3", got)
	}
	wantConsistent(t, s)
}

// Values are counted once they have expired, and not before, also after restarts and in large
// numbers.
func TestTombstoneStats(t *testing.T) {
	clock := newTestClock()
	cfg := Config{Dir: t.TempDir(), Now: clock.Now}
	s := mustOpen(t, cfg)
	defer func() { mustClose(t, s) }()
	start := clock.now()
	count := func() (n int64, oldest uint64) {
		t.Helper()
		wantConsistent(t, s) // which compares the counts
		oldest = math.MaxUint64
		for _, st := range s.Tombstones().TombstoneStats() {
			n += st.Count
			oldest = min(oldest, st.Oldest)
		}
		return n, oldest
	}
	want := func(n int64, oldest uint64) {
		t.Helper()
		got, at := count()
		require.Equal(t, n, got)
		if n > 0 {
			require.Equal(t, oldest, at)
		}
	}
	want(0, 0)
	const keys = 300
	for i := range keys {
		v := vclock.Sibling{Time: start, Value: []byte("v"), Expiry: start + uint64(i) + 1}
		if i%3 == 0 {
			v = vclock.Sibling{Time: start - 7, Tombstone: true}
		}
		update(t, s, testKey(i), v)
	}
	want(keys/3, start-7)
	clock.nanos.Add(150)
	want(keys/3+100, start-7)
	mustClose(t, s)
	s = mustOpen(t, cfg)
	want(keys/3+100, start-7)
	require.Equal(t, keys/3, collect(t, s, s.Trees().Groups(), start-1), "tombstones collected")
	want(100, start+2)
	for i := range keys {
		if i%3 == 1 {
			update(t, s, testKey(i), vclock.Sibling{Value: []byte("written again")})
		}
	}
	want(50, start+3)
	clock.nanos.Add(1000)
	want(100, start+3)
	require.Equal(t, 100, collect(t, s, s.Trees().Groups(), clock.now()), "tombstones collected")
	want(0, 0)
	clock.nanos.Add(-5000) // a clock that is rolled back counts nothing twice
	update(t, s, testKey(1), vclock.Sibling{Tombstone: true})
	if n := s.Tombstones().TombstoneStats(); len(n) != 0 {
		t.Fatalf("due tombstones: got %v, want none", n)
	}
	clock.nanos.Add(50_000)
	want(1, s.Tombstones().TombstoneStats()[0].Oldest)
}

// Counting skips collected entries, over which goleveldb would iterate one by one. A new entry that
// is earlier than all others is still found.
func TestTombstoneCountStartsAtQueueHead(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), CacheBytes: -1})
	defer mustClose(t, s)
	key := testKey(1)
	c, first := s.groups.groupOf(key), &s.groups.getOrCreate(s.groups.groupOf(key)).gcHead.time
	want := func(count int, oldest uint64) {
		t.Helper()
		got := s.Tombstones().TombstoneStats()
		require.Len(t, got, count)
		if count > 0 {
			require.Equal(t, TombstoneStat{ReplicaGroup: c, Count: 1, Oldest: oldest}, got[0])
		}
	}
	update(t, s, key, vclock.Sibling{Time: 70, Tombstone: true})
	want(1, 70)
	collect(t, s, s.Trees().Groups(), 80)
	want(0, 0)
	require.Equal(t, uint64(math.MaxUint64), first.Load())
	for _, at := range []uint64{200, 100} {
		update(t, s, key, vclock.Sibling{Time: at, Tombstone: true})
		want(1, at)
	}
}

// A queue whose finished jobs are deleted lists the open job without iterating over the others.
func TestIndexHasNoDeletedKeys(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	mustPut(t, s, testKey(0), "open")
	for i := range 20 {
		mustPut(t, s, testKey(1+i), "done")
		update(t, s, testKey(1+i), vclock.Sibling{Tombstone: true})
	}
	seen := 0
	err := s.Listing().List("b", "", allPartitions(), 0, "", func(int, string, vclock.State) bool {
		seen++
		return true
	})
	require.NoError(t, err)
	require.Equal(t, 1, seen, "entries visited")
}

// A range has the keys of one partition between two names, in both directions.
func TestRange(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	names := []string{
		"a", "a/", "a/\x00", "a/1", "a/1\x00", "a/10", "a/2", "a/\xff", "a/\xff\xff", "a0", "b/1",
	}
	for _, name := range names {
		for i, bucket := range []string{"b", "b2", "a"} {
			mustPut(t, s, ring.NewKey(bucket, name).InPartition(5+i%2, testPartitions), "v")
		}
	}
	update(t, s, ring.NewKey("b", "a/15").InPartition(5, testPartitions), vclock.Sibling{Tombstone: true})
	bounds := append(slices.Clone(names), "", "a/15", "a1", "c")
	for _, from := range bounds {
		for _, to := range bounds {
			var want []string
			for _, name := range names {
				if name >= from && name < to {
					want = append(want, name)
				}
			}
			for _, reverse := range []bool{false, true} {
				if reverse {
					slices.Reverse(want)
				}
				for _, limit := range []int{1, 3, 100} {
					var got []string
					err := s.Listing().Range("b", 5, from, to, reverse,
						func(partition int, name string, state vclock.State) bool {
							got = append(got, name)
							return len(got) < limit && partition == 5 && state == vclock.Live
						})
					want := want[:min(len(want), limit)]
					require.NoError(t, err, "from %q to %q, reverse %v", from, to, reverse)
					if !slices.Equal(got, want) {
						t.Errorf("from %q to %q, reverse %v: got %q, want %q", from, to, reverse, got, want)
					}
				}
			}
		}
	}
}

// A listing after many deletes iterates over each deleted key once, not once per partition. Work is
// measured in allocations, which goleveldb makes for each block that it visits.
func TestListAmongDeletedKeys(t *testing.T) {
	synctest.Test(t, testListAmongDeletedKeys)
}

func testListAmongDeletedKeys(t *testing.T) {
	t.Cleanup(func() { time.Sleep(2 * time.Second) }) // for the goroutines of goleveldb
	partitions := make([]int, 256)
	for i := range partitions {
		partitions[i] = i
	}
	storeWithDeleted := func(keys int) *Store {
		cfg := Config{Dir: t.TempDir()}
		s, err := Open(cfg)
		require.NoError(t, err)
		require.NoError(t, s.SetPartitions(len(partitions)))
		for i := range keys {
			key := ring.NewKey("b", fmt.Sprintf("a/%d", i))
			mustPut(t, s, key, "v")
			update(t, s, key, vclock.Sibling{Tombstone: true, Time: 1000})
		}
		// Reopening moves the deleted keys from the journal into a table.
		mustClose(t, s)
		s, err = Open(cfg)
		require.NoError(t, err)
		t.Cleanup(func() { mustClose(t, s) })
		s.db.scans.limitTo(0) // it would hide the deleted keys from all listings but the first
		return s
	}
	work := func(s *Store, prefix string) float64 {
		return allocationsWhenIdle(3, func() {
			if err := s.Listing().List("b", prefix, partitions, 0, "", func(int, string, vclock.State) bool { return true }); err != nil {
				t.Fatal(err)
			}
		})
	}
	few := storeWithDeleted(100)
	many := storeWithDeleted(10_000)
	for _, prefix := range []string{"a/", "b/"} {
		base := work(few, prefix)
		got := work(many, prefix)
		t.Logf("%s: %.0f allocations beside 100 deleted keys, %.0f beside 10,000", prefix, base, got)
		if got > 2*base {
			t.Errorf("%s: 100 times as many deleted keys take %.1f times the work, want at most 2", prefix, got/base)
		}
	}
}
