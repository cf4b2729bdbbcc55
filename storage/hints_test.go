package storage

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

var (
	nodeA = ring.NodeID(strings.Repeat("a", 32))
	nodeB = ring.NodeID(strings.Repeat("b", 32))
)

// heldHint is a Hint to keep.
type heldHint struct {
	Hint
	values []string
}

func hintsOf(t testing.TB, s *Store, target ring.NodeID, after *ring.Key) (out []heldHint) {
	t.Helper()
	err := s.Hints().ScanHints(target, after, func(h Hint) bool {
		out = append(out, heldHint{h, values(t, h.Object)})
		return true
	})
	require.NoError(t, err)
	return out
}

func mustHint(t testing.TB, s *Store, target ring.NodeID, key ring.Key, object []byte) {
	t.Helper()
	require.NoError(t, s.Hints().AddHint(target, key, object))
}

func TestHintedObjectsAreMerged(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	k := ring.NewKey("b", "k\x00\xff")
	mustHint(t, s, nodeA, k, object(1, 1, "one"))
	first := hintsOf(t, s, nodeA, nil)[0]
	mustHint(t, s, nodeA, k, object(2, 2, "two"))
	mustHint(t, s, nodeB, k, object(1, 2, "one more"))
	a, b := hintsOf(t, s, nodeA, nil), hintsOf(t, s, nodeB, nil)
	require.Len(t, a, 1)
	assert.Equal(t, k, a[0].Key)
	assert.False(t, a[0].Own, "the hint must carry its object")
	assert.Equal(t, []string{"two", "one"}, a[0].values)
	assert.NotEqual(t, first.Version, a[0].Version, "a merge must change the hint's version")
	require.Len(t, b, 1)
	assert.Equal(t, []string{"one more"}, b[0].values)
	all, digest, err := s.Hints().MergedHintedObject(k)
	require.NoError(t, err, "for all")
	assert.Equal(t, ring.Digest(all), digest, "for all")
	assert.Equal(t, []string{"two", "one more"}, values(t, all), "for all")
	none, digest, err := s.Hints().MergedHintedObject(testKey(1))
	require.NoError(t, err, "nothing is kept")
	assert.Nil(t, none, "nothing is kept")
	assert.Zero(t, digest, "nothing is kept")
	object, _, err := s.Get(k)
	require.NoError(t, err)
	assert.Nil(t, object, "a hint must not be read as an object")
	require.NoError(t, s.Hints().DropHint(nodeA, k, first.Version))
	assert.Len(t, hintsOf(t, s, nodeA, nil), 1, "a hint that has changed must not be dropped")
	for range 2 {
		require.NoError(t, s.Hints().DropHint(nodeA, k, a[0].Version))
		assert.Empty(t, hintsOf(t, s, nodeA, nil))
		assert.Len(t, hintsOf(t, s, nodeB, nil), 1)
	}
	if what := s.miscounted(t); what != "" {
		t.Error(what)
	}
}

// A hint that refers to this node's replica yields the object as it is at delivery.
func TestOwnHintsAreReferences(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	k := testKey(1)
	mustHint(t, s, nodeA, k, nil)
	got := hintsOf(t, s, nodeA, nil)
	require.Len(t, got, 1, "of nothing")
	assert.True(t, got[0].Own, "of nothing")
	assert.Nil(t, got[0].Object, "of nothing")
	mustPut(t, s, k, "v")
	mustPut(t, s, k, "w")
	before := hintsOf(t, s, nodeA, nil)[0]
	assert.True(t, before.Own, "before.Own")
	assert.Equal(t, []string{"w"}, before.values)
	object, _, err := s.Hints().MergedHintedObject(k)
	require.NoError(t, err, "an own object is kept for others")
	assert.Nil(t, object, "an own object is kept for others")
	mustPut(t, s, k, "x")
	mustHint(t, s, nodeA, k, nil)
	require.NoError(t, s.Hints().DropHint(nodeA, k, before.Version))
	assert.Len(t, hintsOf(t, s, nodeA, nil), 1, "a later write must keep the hint")
	s.db.background.Wait() // what an earlier run left is counted by then
	n, known := s.Hints().CountHintsInPartition(partitionOf(k.Token, testPartitions))
	assert.Zero(t, n)
	assert.True(t, known, "the hints must have been counted")
}

// A node that was a fallback replica and is now an owner, or vice versa, keeps the data of both
// kinds of hints.
func TestBothHintKindsForOneKey(t *testing.T) {
	for _, keptFirst := range []bool{true, false} {
		s := mustOpen(t, Config{Dir: t.TempDir()})
		k := testKey(1)
		mustPut(t, s, k, "own")
		steps := []func(){func() { mustHint(t, s, nodeA, k, object(9, 1, "kept")) }, func() {
			mustHint(t, s, nodeA, k, nil)
		}}
		if !keptFirst {
			slices.Reverse(steps)
		}
		for _, step := range steps {
			step()
		}
		got := hintsOf(t, s, nodeA, nil)
		require.Len(t, got, 1)
		require.False(t, got[0].Own, "got[0].Own")
		slices.Sort(got[0].values)
		assert.Equal(t, []string{"kept", "own"}, got[0].values, "kept first %v", keptFirst)
		if what := s.miscounted(t); what != "" {
			t.Error(what)
		}
		mustClose(t, s)
	}
}

func TestScanHintsResumesAfterKey(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	for i := range 50 {
		mustHint(t, s, nodeA, testKey(i), object(1, 1, "v"))
		mustHint(t, s, nodeB, testKey(i), nil)
	}
	all := hintsOf(t, s, nodeA, nil)
	require.Len(t, all, 50)
	byKey := func(a, b heldHint) int {
		return bytes.Compare(record.AppendDataKey(nil, a.Key), record.AppendDataKey(nil, b.Key))
	}
	require.Equal(t, slices.SortedStableFunc(slices.Values(all), byKey), all, "hints must be in key order")
	for i, h := range all {
		rest := hintsOf(t, s, nodeA, &h.Key)
		require.Len(t, rest, 49-i, "after hint %d", i)
		if len(rest) > 0 {
			require.Equal(t, all[i+1].Key, rest[0].Key, "after hint %d", i)
		}
	}
	gone := ring.Key{Bucket: "b", Name: "none", Token: all[20].Key.Token}
	assert.GreaterOrEqual(t, len(hintsOf(t, s, nodeA, &gone)), 29, "hints after a key that is gone")
	n := 0
	err := s.Hints().ScanHints(nodeA, nil, func(Hint) bool { n++; return n < 7 })
	require.NoError(t, err)
	assert.Equal(t, 7, n, "hints scanned")
}

// Above the limit, a hint is rejected, and its partition is marked as divergent until it has been
// repaired.
func TestHintLimit(t *testing.T) {
	live := memdisk.New()
	cfg := small(t, live)
	cfg.HintLimit = 2000
	s := mustOpen(t, cfg)
	value := strings.Repeat("v", 3000)
	mustHint(t, s, nodeA, testKey(1), object(1, 1, value)) // the first always
	for i, o := range [][]byte{nil, object(1, 1, "v")} {
		if err := s.Hints().AddHint(nodeA, testKey(2+i), o); !errors.Is(err, ErrHintLimit) {
			t.Errorf("got %v, want ErrHintLimit", err)
		}
	}
	assert.ErrorIs(t, s.Hints().AddHint(nodeA, testKey(1), object(2, 1, "more")), ErrHintLimit, "a hint that grows")
	mustHint(t, s, nodeA, testKey(1), object(1, 2, "")) // less
	mustHint(t, s, nodeB, testKey(1), nil)
	for i := range 12 {
		mustHint(t, s, nodeA, testKey(100+i), nil)
	}
	var want []int
	for i := 1; i <= 3; i++ {
		if p := partitionOf(testKey(i).Token, testPartitions); !slices.Contains(want, p) {
			want = append(want, p)
		}
	}
	slices.Sort(want)
	for range 2 {
		s.db.background.Wait()
		stats, known := s.Hints().HintStats()
		require.True(t, known, "the hints must have been counted")
		require.Len(t, stats, 2)
		require.Equal(t, int64(13), stats[0].Count)
		require.Equal(t, want, stats[0].Divergent)
		require.Nil(t, stats[1].Divergent)
		if what := s.miscounted(t); what != "" {
			t.Error(what)
		}
		mustClose(t, s)
		s = mustOpen(t, cfg)
	}
	for _, p := range append(want, 15) {
		require.NoError(t, errors.Join(s.Hints().ClearDivergent(nodeA, p), s.Hints().ClearDivergent(nodeB, p)))
	}
	mustClose(t, s)
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	if stats, _ := s.Hints().HintStats(); len(stats) > 0 && stats[0].Divergent != nil {
		t.Errorf("hint stats: got %+v, want nothing divergent", stats)
	}
}

func TestHintsNeedThePartitionCount(t *testing.T) {
	s, err := Open(Config{Dir: t.TempDir()})
	require.NoError(t, err)
	defer mustClose(t, s)
	for what, err := range map[string]error{
		"hint": s.Hints().AddHint(nodeA, testKey(1), nil), "drop": s.Hints().DropHint(nodeA, testKey(1), 1),
	} {
		assert.ErrorIs(t, err, ErrPartitions, what)
	}
	if _, known := s.Hints().HintStats(); known {
		t.Error("the hints are known")
	}
}

func TestHintAges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := mustOpen(t, small(t, memdisk.New()))
		began := time.Now().UnixNano()
		for i := range 5 {
			mustHint(t, s, nodeA, testKey(i), nil)
			time.Sleep(10 * time.Minute)
		}
		mustHint(t, s, nodeA, testKey(0), nil) // as old as it was
		for i := range 5 {
			stats, _ := s.Hints().HintStats()
			want := began + int64(i)*int64(10*time.Minute)
			assert.Equal(t, want, stats[0].Oldest, "%d dropped", i)
			assert.Equal(t, int64(5-i), stats[0].Count, "%d dropped", i)
			for _, h := range hintsOf(t, s, nodeA, nil) {
				if h.Key == testKey(i) {
					require.NoError(t, s.Hints().DropHint(nodeA, h.Key, h.Version))
				}
			}
		}
		stats, known := s.Hints().HintStats()
		assert.Empty(t, stats, "nothing is left")
		assert.True(t, known, "nothing is left")
		mustClose(t, s)
		time.Sleep(2 * time.Second) // a goroutine of goleveldb
	})
}

// The hints of an earlier run are counted correctly while hints are added and dropped.
func TestHintsAreCountedDuringWrites(t *testing.T) {
	effort.Require(t, effort.Full)
	cfg := small(t, memdisk.New())
	s := mustOpen(t, cfg)
	for i := range 2000 {
		o := object(1, 1, "v")
		if i%3 == 0 {
			o = nil
		}
		mustHint(t, s, nodeA, testKey(i), o)
	}
	for range 5 {
		mustClose(t, s)
		s = mustOpen(t, cfg)
		var writers sync.WaitGroup
		for w := range 4 {
			writers.Go(func() {
				for i := w; i < 200; i += 4 {
					key, target := testKey(i*7), nodeA
					if i%5 == 0 {
						target = nodeB
					}
					assert.NoError(t, s.Hints().AddHint(target, key, object(2, 1, "w")))
					if i%2 == 0 {
						for _, h := range hintsOf(t, s, target, nil)[:1] {
							assert.NoError(t, s.Hints().DropHint(target, h.Key, h.Version))
						}
					}
				}
			})
		}
		writers.Wait()
		if what := s.miscounted(t); what != "" {
			t.Fatal(what)
		}
	}
	mustClose(t, s)
}

// oneValuePerDot makes an object of one history fit those of others: as in a real cluster, a dot
// names one version.
func oneValuePerDot(o vclock.Object) vclock.Object {
	for i := range o.Siblings {
		s := &o.Siblings[i]
		s.Time, s.Tombstone, s.Value = uint64(s.Dot.Actor)*1000+s.Dot.Counter, s.Dot.Counter%3 == 0,
			nil
		if !s.Tombstone {
			s.Value = fmt.Append(nil, s.Dot)
		}
	}
	slices.SortFunc(o.Siblings, func(a, b vclock.Sibling) int { return cmp.Compare(b.Time, a.Time) })
	return o
}

// modelHint is what should be kept.
type modelHint struct {
	own     bool
	object  vclock.Object
	version uint64
}

func TestHintsMatchModel(t *testing.T) {
	race.SkipSlow(t)
	test := t
	rapid.Check(t, func(rt *rapid.T) {
		cfg := small(t, memdisk.New())
		s := mustOpen(t, cfg)
		defer func() { mustClose(test, s) }()
		model := map[ring.NodeID]map[ring.Key]modelHint{nodeA: {}, nodeB: {}}
		target := rapid.SampledFrom([]ring.NodeID{nodeA, nodeB})
		look := func(t *rapid.T) {
			for id, want := range model {
				n := 0
				err := s.Hints().ScanHints(id, nil, func(h Hint) bool {
					n++
					m, there := want[h.Key]
					require.True(t, there, "hint of %q", h.Key.Name)
					require.Equal(t, m.own, h.Own, "hint of %q", h.Key.Name)
					o := m.object
					if h.Own {
						object, _, err := s.Get(h.Key)
						require.NoError(t, err, "key %q", h.Key.Name)
						require.Equal(t, string(object), string(h.Object), "key %q", h.Key.Name)
					} else if !bytes.Equal(h.Object, vclock.AppendObject(nil, o)) {
						t.Fatalf("kept %x, want %x", h.Object, vclock.AppendObject(nil, o))
					}
					m.version = h.Version
					want[h.Key] = m
					return true
				})
				require.NoError(t, err)
				require.Equal(t, len(want), n)
			}
			if what := s.miscounted(test); what != "" {
				t.Fatal(what)
			}
		}
		rt.Repeat(map[string]func(*rapid.T){
			"write": func(t *rapid.T) {
				_, err := put(s, drawKey(t), fmt.Sprint(rapid.Int().Draw(t, "value")))
				require.NoError(t, err)
			},
			"own": func(t *rapid.T) {
				id, k := target.Draw(t, "target"), drawKey(t)
				require.NoError(t, s.Hints().AddHint(id, k, nil))
				m, there := model[id][k]
				if !there || m.own {
					m.own = true
				} else if object, _, err := s.Get(k); err != nil {
					t.Fatal(err)
				} else if object != nil {
					o, err := vclock.DecodeObject(object)
					require.NoError(t, err)
					m.object = vclock.MergeObjects(m.object, o)
				}
				model[id][k] = m
			},
			"keep": func(t *rapid.T) {
				id, k, o := target.Draw(t, "target"), drawKey(t), oneValuePerDot(history(t)[0])
				err := s.Hints().AddHint(id, k, vclock.AppendObject(nil, o))
				if o.Empty() {
					require.Error(t, err, "an empty object was kept")
					return
				}
				require.NoError(t, err)
				m := model[id][k]
				if m.own {
					if object, _, err := s.Get(k); err != nil {
						t.Fatal(err)
					} else if object != nil {
						m.object, err = vclock.DecodeObject(object)
						require.NoError(t, err)
					}
				}
				m.own, m.object = false, vclock.MergeObjects(o, m.object)
				model[id][k] = m
			},
			"drop": func(t *rapid.T) {
				id, k := target.Draw(t, "target"), drawKey(t)
				m, there := model[id][k]
				wrong := rapid.Bool().Draw(t, "another version")
				if wrong {
					m.version++
				}
				require.NoError(t, s.Hints().DropHint(id, k, m.version))
				if there && !wrong {
					delete(model[id], k)
				}
			},
			"for": func(t *rapid.T) {
				k := drawKey(t)
				var want vclock.Object
				for _, id := range []ring.NodeID{nodeA, nodeB} {
					if m, there := model[id][k]; there && !m.own {
						want = vclock.MergeObjects(want, m.object)
					}
				}
				got, digest, err := s.Hints().MergedHintedObject(k)
				switch {
				case err != nil:
					t.Fatal(err)
				case want.Empty() && (got != nil || digest != 0):
					t.Fatalf("nothing is kept, got %x", got)
				case !want.Empty() && (!bytes.Equal(got, vclock.AppendObject(nil, want)) ||
					digest != ring.Digest(got)):
					t.Fatalf("got %x, want %x", got, vclock.AppendObject(nil, want))
				}
			},
			"reopen": func(t *rapid.T) {
				if rapid.IntRange(0, 4).Draw(t, "seldom") == 0 {
					mustClose(test, s)
					s = mustOpen(test, cfg)
				}
			},
			"": look,
		})
	})
}

func TestHintedSize(t *testing.T) {
	const size = 2 * largeHint
	cfg := Config{Dir: t.TempDir()}
	s := mustOpen(t, cfg)
	key := testKey(0)
	object, _ := vclock.Object{}.Put(1, vclock.Object{}.Clock, vclock.Sibling{Time: 1, Value: make([]byte, size)})
	for range 2 {
		require.NoError(t, s.hints.AddHint("n2", key, vclock.AppendObject(nil, object)))
	}
	assert.InDelta(t, size, s.hints.HintedSize(key), 200)
	assert.Zero(t, s.hints.HintedSize(testKey(1)))

	mustClose(t, s)
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	s.db.background.Wait()
	assert.InDelta(t, size, s.hints.HintedSize(key), 200, "after a restart")

	require.NoError(t, s.hints.ScanHints("n2", nil, func(hint Hint) bool {
		return assert.NoError(t, s.hints.DropHint("n2", key, hint.Version))
	}))
	assert.Empty(t, s.hints.largeBytes, "after the delivery")
}
