package storage

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

func wantPurged(t *testing.T, err error) {
	t.Helper()
	var late interface {
		Collected() bool
		NotApplied() bool
	}
	require.ErrorAs(t, err, &late)
	require.True(t, late.Collected(), "%v must be marked as collected", err)
	require.True(t, late.NotApplied(), "%v must be marked as not applied", err)
}

func wantSiblings(t *testing.T, s *Store, key ring.Key, want ...string) {
	t.Helper()
	got := []string{}
	for _, v := range stored(t, s, key).Siblings {
		if v.Tombstone {
			got = append(got, "-")
		} else {
			got = append(got, string(v.Value))
		}
	}
	if !slices.Equal(got, want) {
		t.Fatalf("%q holds %q, want %q", key.Name, got, want)
	}
}

func encoded(o vclock.Object) []byte { return vclock.AppendObject(nil, o) }

// A key on two owners is written, deleted and collected. Older versions are then rejected, and new
// ones accepted.
func TestLateVersionsAreRefused(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), Now: newTestClock().Now})
	defer mustClose(t, s)
	key, group := testKey(1), groupOf(s, testKey(1))
	first := update(t, s, key, vclock.Sibling{Value: []byte("first"), Time: 10})
	beside, _ := vclock.Object{}.Put(5, vclock.Clock{}, vclock.Sibling{Value: []byte("beside"), Time: 20})
	merge(t, s, key, beside)
	deleted := update(t, s, key, vclock.Sibling{Tombstone: true, Time: 30})
	if got := collect(t, s, group, 30); got != 1 {
		t.Fatalf("%d objects dropped, want 1", got)
	}
	if o := stored(t, s, key); !o.Empty() {
		t.Fatalf("%+v is left", o)
	}
	for name, o := range map[string]vclock.Object{
		"the value": first, "another's value": beside, "the tombstone": deleted,
	} {
		t.Run(name, func(t *testing.T) {
			wantPurged(t, s.Merge(key, encoded(o)))
			if o := stored(t, s, key); !o.Empty() {
				t.Fatalf("%+v is back", o)
			}
		})
	}
	// A version written later on another owner, concurrent with the late one.
	later, _ := beside.Put(6, vclock.Clock{}, vclock.Sibling{Value: []byte("later"), Time: 40})
	merge(t, s, key, later)
	wantSiblings(t, s, key, "later")
	if o := stored(t, s, key); !o.Clock.Covers(beside.Clock) {
		t.Fatalf("the stored clock %+v has not seen what was refused", o.Clock)
	}
	wantPurged(t, s.Merge(key, encoded(first))) // what is stored has not seen it
	merge(t, s, key, beside)                    // this it has: an ordinary merge
	wantSiblings(t, s, key, "later")
	// The replica that held the late version receives the result.
	require.Len(t, vclock.MergeObjects(later, stored(t, s, key)).Siblings, 1)
	wantConsistent(t, s)
}

// An expired value is collected like a tombstone.
func TestExpiredValuesAreCollected(t *testing.T) {
	clock := newTestClock()
	s := mustOpen(t, Config{Dir: t.TempDir(), Now: clock.Now})
	defer mustClose(t, s)
	key := testKey(1)
	at := clock.now()
	o := update(t, s, key, vclock.Sibling{Value: []byte("v"), Time: at, Expiry: at + 100})
	require.Zero(t, collect(t, s, groupOf(s, key), at+99), "collected before it had expired")
	wantSiblings(t, s, key, "v")
	if got := collect(t, s, groupOf(s, key), at+100); got != 1 {
		t.Fatalf("%d dropped, want 1", got)
	}
	wantPurged(t, s.Merge(key, encoded(o)))
	wantConsistent(t, s)
}

// A key is written again after it was collected here, while another owner still has the tombstone.
// Neither supersedes the other.
func TestRecreatedKeyAndOldTombstone(t *testing.T) {
	a, b := mustOpen(t, Config{Dir: t.TempDir()}), mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, a)
	defer mustClose(t, b)
	key := testKey(1)
	for range 5 {
		update(t, a, key, vclock.Sibling{Value: []byte("old")})
	}
	tombstone := update(t, a, key, vclock.Sibling{Tombstone: true})
	merge(t, b, key, tombstone)
	at := tombstone.MaxTime()
	for _, s := range []*Store{a, b} {
		for _, step := range []func([]ring.ReplicaGroup, uint64) error{s.Tombstones().SetClosed, s.Tombstones().SetStable} {
			require.NoError(t, step(groupOf(s, key), at))
		}
	}
	require.NoError(t, a.Tombstones().SetCollected(groupOf(a, key), at))
	require.Equal(t, 1, purgeAll(t, a, groupOf(a, key)), "tombstones collected")
	again := update(t, a, key, vclock.Sibling{Value: []byte("new")})
	require.Equal(t, uint64(7), again.Siblings[0].Dot.Counter)
	require.Greater(t, again.Siblings[0].Time, at)
	merge(t, b, key, again)
	wantSiblings(t, b, key, "new")
	merge(t, a, key, tombstone) // seen, for its dot is below the floor
	wantSiblings(t, a, key, "new")

	// The same where the tombstone is another's, which the new version has not seen.
	other := testKey(2)
	dead, _ := vclock.Object{}.Put(9, vclock.Clock{}, vclock.Sibling{Tombstone: true, Time: 1})
	merge(t, a, other, dead)
	merge(t, b, other, dead)
	require.Equal(t, 1, collect(t, a, groupOf(a, other), at), "tombstones collected")
	again = update(t, a, other, vclock.Sibling{Value: []byte("new")})
	merge(t, b, other, again)
	wantSiblings(t, b, other, "new", "-") // until b collects, or hears from a
	merge(t, a, other, stored(t, b, other))
	wantSiblings(t, a, other, "new")
	merge(t, b, other, stored(t, a, other))
	wantSiblings(t, b, other, "new")
	if got, want := encoded(stored(t, a, other)),
		encoded(stored(t, b, other)); !slices.Equal(got, want) {
		t.Fatalf("object on owner a: got %x, want %x as on owner b", got, want)
	}
}

// A key that was collected here returns with an old clock. Its next version does not reuse a dot.
func TestCounterFloorHoldsForKeysThatCameBack(t *testing.T) {
	cfg := Config{Dir: t.TempDir()}
	s := mustOpen(t, cfg)
	key := testKey(1)
	early := update(t, s, key, vclock.Sibling{Value: []byte("1")})
	for range 5 {
		update(t, s, key, vclock.Sibling{Value: []byte("x")})
	}
	gone := update(t, s, key, vclock.Sibling{Tombstone: true})
	collect(t, s, groupOf(s, key), gone.MaxTime())
	back, _ := early.Put(5, early.Clock, vclock.Sibling{
		Value: []byte("from an old disk"), Time: gone.MaxTime() + 10,
	})
	merge(t, s, key, back)
	mustClose(t, s) // clean: the incarnation is used again, and the floor must be known
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	next := update(t, s, key, vclock.Sibling{Value: []byte("next")})
	if dot := next.Siblings[0].Dot; gone.Clock.Contains(dot) {
		t.Fatalf("dot: got %v, want one outside the earlier clock %v", dot, gone.Clock)
	}
	got := vclock.MergeObjects(gone, next)
	require.Len(t, got.Siblings, 1, "merged with the tombstone")
	require.Equal(t, "next", string(got.Siblings[0].Value), "merged with the tombstone")
}

// The counters of a new incarnation begin at 1.
func TestFloorIsPerIncarnation(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	key := testKey(1)
	var o vclock.Object
	for i := range 9 {
		o, _ = o.Put(5, o.Clock, vclock.Sibling{Tombstone: true, Time: uint64(i + 1)})
	}
	merge(t, s, key, o)
	collect(t, s, groupOf(s, key), 100)
	dot := update(t, s, key, vclock.Sibling{Value: []byte("v")}).Siblings[0].Dot
	require.Equal(t, vclock.Dot{Actor: s.Incarnation(), Counter: 1}, dot)
}

// If objects are missing from a leaf, nothing is rejected as collected, because it may be a missing
// object. The group becomes recovering.
func TestIncompleteLeafAcceptsLateVersions(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), CacheBytes: -1})
	defer mustClose(t, s)
	key := testKey(1)
	o := update(t, s, key, vclock.Sibling{Value: []byte("v"), Time: 10})
	collect(t, s, groupOf(s, key), 20)
	require.NoError(t, s.db.Delete(record.AppendDataKey(nil, key), nil))
	require.NoError(t, s.Merge(key, encoded(o)))
	wantSiblings(t, s, key, "v")
	got := s.Tombstones().Timestamps(groupOf(s, key)[0])
	require.Zero(t, got.Stable)
	require.Zero(t, got.Collected)
	require.Equal(t, uint64(20), got.Closed)
	require.Equal(t, uint64(1), s.Stats().WrongLeaves, "wrong leaves")
}

// If another object of the leaf is corrupt, the store cannot tell what is missing.
func TestCorruptLeafProvesNothing(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), CacheBytes: -1})
	defer s.Close()
	key := testKey(1)
	neighbour := sameLeaf(t, key)
	gone := update(t, s, key, vclock.Sibling{Tombstone: true, Time: 10})
	update(t, s, neighbour, vclock.Sibling{Value: []byte("v"), Time: 11})
	require.Equal(t, 1, collect(t, s, groupOf(s, key), 20), "tombstones collected")
	wantPurged(t, s.Merge(key, encoded(gone)))
	require.NoError(t, s.db.Put(record.AppendDataKey(nil, neighbour), append(make([]byte, record.DigestLen), object1...), nil))
	var late interface{ Collected() bool }
	err := s.Merge(key, encoded(gone))
	require.ErrorIs(t, err, ErrCorrupt)
	require.NotErrorAs(t, err, &late)
	if o := stored(t, s, key); !o.Empty() {
		t.Fatalf("%+v is back", o)
	}
}

// sameLeaf finds another key in the leaf of a key.
func sameLeaf(t *testing.T, key ring.Key) ring.Key {
	for i := range 50_000_000 {
		if k := ring.NewKey(key.Bucket, fmt.Sprint("n", i)); ring.Leaf(k.Token) == ring.Leaf(key.Token) {
			return k
		}
	}
	t.Fatal("no key found")
	return ring.Key{}
}

// During a rebuild, a late version is neither accepted nor reported as collected. The sender has to
// retry.
func TestLateVersionsWaitForRebuild(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	s.db.background.Wait() // counting keys would compute the trees
	key := testKey(1)
	group := groupOf(s, key)
	gone := update(t, s, key, vclock.Sibling{Tombstone: true, Time: 10})
	collect(t, s, group, 20)
	s.groups.rebuilt[group[0].Partition].Store(false)
	var refused interface{ NotApplied() bool }
	var purged interface{ Collected() bool }
	err := s.Merge(key, encoded(gone))
	require.ErrorIs(t, err, ErrTreeNotReady)
	require.ErrorAs(t, err, &refused)
	require.NotErrorAs(t, err, &purged)
	fresh, _ := vclock.Object{}.Put(5, vclock.Clock{}, vclock.Sibling{Value: []byte("new"), Time: 21})
	merge(t, s, key, fresh)
	wantSiblings(t, s, key, "new")
	for what, err := range map[string]error{
		"closed": s.Tombstones().SetClosed(group, 30), "stable": s.Tombstones().SetStable(group, 30),
		"purge": func() error { _, _, err := s.Tombstones().Collect(group[0], 1); return err }(),
	} {
		if !errors.Is(err, ErrTreeNotReady) {
			t.Errorf("%s: %v, want ErrTreeNotReady", what, err)
		}
	}
	s.groups.rebuilt[group[0].Partition].Store(true)
	wantConsistent(t, s)
}

// A store that was rolled back to before a delete still has the value. It accepts the delete,
// although that was collected elsewhere and is below the stable timestamp.
func TestLateDeleteOfExistingValueIsAccepted(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	key := testKey(1)
	o := update(t, s, key, vclock.Sibling{Value: []byte("v"), Time: 10})
	deleted, _ := o.Put(5, o.Clock, vclock.Sibling{Tombstone: true, Time: 15})
	collect(t, s, groupOf(s, key), 20)
	merge(t, s, key, deleted)
	wantSiblings(t, s, key, "-")
}

// Owners collect a tombstone at different times, so a restore may not have read one that is still here.
func TestRestoredVersionReplacesOnlyStableTombstone(t *testing.T) {
	restored, _ := vclock.Object{}.Put(5, vclock.Clock{}, vclock.Sibling{Value: []byte("saved"), Time: 40, Precedence: vclock.Weak})
	for name, test := range map[string]struct {
		old  vclock.Sibling
		want []string
	}{
		"stable tombstone": {vclock.Sibling{Time: 30, Tombstone: true}, []string{"saved"}},
		"expired value":    {vclock.Sibling{Time: 10, Expiry: 30, Value: []byte("old")}, []string{"saved"}},
		"recent tombstone": {vclock.Sibling{Time: 31, Tombstone: true}, []string{"saved", "-"}},
		"live value":       {vclock.Sibling{Time: 10, Value: []byte("old")}, []string{"saved", "old"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := mustOpen(t, Config{Dir: t.TempDir()})
			defer mustClose(t, s)
			key := testKey(1)
			update(t, s, key, test.old)
			for _, stable := range []uint64{30, 50} { // the second message is a late duplicate
				require.NoError(t, s.Tombstones().SetClosed(s.Trees().Groups(), stable))
				require.NoError(t, s.Tombstones().SetStable(s.Trees().Groups(), stable))
				merge(t, s, key, restored)
				wantSiblings(t, s, key, test.want...)
			}
			wantConsistent(t, s)
		})
	}
}
